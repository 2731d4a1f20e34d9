//! The simulator's `App` with a clock and an alarm, as an application of the core.

use std::io::{self, Read, Write};

use rsl_core_node::replicated::{
    self, Batch, ByteApplication, Fingerprint, Notes, Position, Snapshot, Time, Traits,
};
use rsl_core_protocol::types::Decree;
use rsl_core_protocol::wire::checksum;

use super::{ApplyClock, Build, Defect, FAILED_DIGEST, Flaw, POISON, STRAY, Store};
use crate::world::app::App;

/// One of this many commands sets the alarm.
const ALARM_EVERY: u64 = 8;
/// How far ahead an alarm may be set.
const MAX_ALARM_MICROS: u64 = 1_000_000;

/// The bits in the flags of a saved state.
const STRAYED_FLAG: u8 = 1;
const SPOILED_FLAG: u8 = 2;

/// The state of the application.
#[derive(Clone, Debug, Default)]
pub(super) struct Data {
    pub(super) app: App,
    /// The time of the last batch.
    pub(super) time: Time,
    pub(super) alarm: Option<Time>,
    /// The sum of the times at which alarms have rung.
    sum_of_alarm_times: u64,
    /// How many transactions an unfinished load still lacks. Only the digest shows this, and the application
    /// continues regardless.
    missing_transactions: u64,
    /// A command has had a different effect at this member. Only the digest that the members compare shows
    /// it.
    pub(super) has_strayed: bool,
    /// A bad build has corrupted the state. Again only that digest shows it.
    pub(super) is_spoiled: bool,
}

impl Data {
    /// Everything but `app`.
    pub(super) fn numbers(&self) -> [u64; 4] {
        [self.time.0, self.alarm.unwrap_or_default().0, self.sum_of_alarm_times, self.missing_transactions]
    }

    fn advance(&mut self, time: Time) {
        self.time = time;
        if self.alarm.take_if(|at| *at <= time).is_some() {
            self.sum_of_alarm_times = self.sum_of_alarm_times.wrapping_add(time.0);
        }
    }

    /// The answer depends on the whole history, so a second execution gives another one.
    fn execute(&mut self, command: &[u8], at: Position, is_timed: bool) -> Vec<u8> {
        self.app.execute(at.decree, command);
        if is_timed && self.app.count.is_multiple_of(ALARM_EVERY) {
            self.alarm.get_or_insert(Time(self.time.0 + 1 + self.app.hash % MAX_ALARM_MICROS));
        }
        self.app.hash.to_le_bytes().to_vec()
    }

    /// Like many applications, this one loses the error of its last write, because it leaves that write to
    /// the drop of its buffer.
    fn save(&self, build: &Build, into: &mut dyn Write) -> io::Result<()> {
        let into = &mut io::BufWriter::new(into);
        into.write_all(self.numbers().map(u64::to_le_bytes).as_flattened())?;
        let spoils_saves = build.has(Flaw::Saves) || build.planted.get() == Some(Defect::Snapshot);
        let mut flags = 0;
        if self.has_strayed {
            flags |= STRAYED_FLAG;
        }
        if self.is_spoiled || spoils_saves {
            flags |= SPOILED_FLAG;
        }
        into.write_all(&[flags])?;
        into.write_all(&build.version.to_le_bytes())?;
        if build.has(Flaw::SavesWhatNobodyLoads) {
            // The save reports success, although `app` is missing.
            return Ok(());
        }
        if build.has(Flaw::FailsToSave) {
            return Err(io::Error::other("this build cannot save"));
        }
        self.app.save(into)
    }

    /// Each version saves the state in a shape of its own, which an older one misreads without an error.
    pub(super) fn load(from: &mut dyn Read, version: u32) -> io::Result<Data> {
        let mut numbers = [[0; 8]; 4];
        from.read_exact(numbers.as_flattened_mut())?;
        let [time, alarm, sum_of_alarm_times, missing_transactions] = numbers.map(u64::from_le_bytes);
        let mut flags = [0];
        from.read_exact(&mut flags)?;
        let mut saved_version = [0; 4];
        from.read_exact(&mut saved_version)?;
        // Like many applications, this one takes an error for the end of the stream.
        let mut app_bytes = Vec::new();
        let _ = from.read_to_end(&mut app_bytes);
        let app = App::load(&mut &app_bytes[..]).ok_or(io::ErrorKind::InvalidData)?;
        let is_misread = u32::from_le_bytes(saved_version) > version;
        Ok(Data {
            app,
            time: Time(time),
            alarm: (alarm > 0).then_some(Time(alarm)),
            sum_of_alarm_times,
            missing_transactions,
            has_strayed: flags[0] & STRAYED_FLAG != 0,
            is_spoiled: flags[0] & SPOILED_FLAG != 0 || is_misread,
        })
    }
}

/// `Model::digest` puts `is_spoiled` into the lowest bit, so that the checks can judge a digest in the log.
pub(super) const fn is_of_spoiled_state(digest: u64) -> bool {
    digest & 1 == 1
}

/// The application in one process.
pub(super) struct Model {
    /// On disk, the state after the last transaction.
    pub(super) data: Data,
    pub(super) store: Option<Store>,
    pub(super) has_snapshots: bool,
    pub(super) is_timed: bool,
    pub(super) build: Build,
    pub(super) clock: ApplyClock,
    /// The version of the set, as the core has last told the application.
    pub(super) version: u32,
}

impl Model {
    fn commit(&mut self, data: Data, notes: Notes) -> io::Result<()> {
        if let Some(store) = &self.store {
            store.commit(data.clone(), notes)?;
        }
        self.data = data;
        Ok(())
    }

    fn read(&self) -> io::Result<&Data> {
        if let Some(store) = &self.store {
            store.check()?;
        }
        Ok(&self.data)
    }
}

impl ByteApplication for Model {
    type Answer = Vec<u8>;

    /// The fingerprint of a JSON command whose members come in either order.
    fn fingerprint(command: &[u8]) -> Fingerprint {
        let class = super::audit::fingerprint(command) + 1;
        let json = if command.len().is_multiple_of(2) {
            format!(r#"{{"classes":[{class}],"name":"a \"b\""}}"#)
        } else {
            format!(r#"{{"name":"a \"b\"","classes":[{class}]}}"#)
        };
        Fingerprint::of(json.as_bytes())
    }

    fn traits(&mut self) -> Traits {
        let Build { has_digest, version, .. } = self.build;
        Traits {
            keeps_time: self.is_timed,
            has_digest,
            digest_scheme: self.build.digest_scheme(),
            version,
            digest_changed_in: self.build.digest_since(),
            ..Traits::default()
        }
    }

    fn loaded(&mut self, version: u32) {
        self.version = version;
    }

    fn digest(&self) -> io::Result<u64> {
        let data = self.read()?;
        if let Some(Defect::DigestFails { every }) = self.build.planted.get()
            && data.app.count.is_multiple_of(every)
        {
            return Err(io::Error::other(FAILED_DIGEST));
        }
        let has_strayed = data.has_strayed && !self.build.mended.has_ended_before(Decree(data.app.last_seq));
        let extras =
            [has_strayed.into(), self.build.digest_since().into(), self.build.digest_scheme().into(), 0];
        let parts = [data.app.digest(), data.numbers(), extras].map(|part| part.map(u64::to_le_bytes));
        Ok(checksum(parts.as_flattened().as_flattened()) << 1 | u64::from(data.is_spoiled))
    }

    fn apply(&mut self, batch: Batch<'_, Vec<u8>>) -> io::Result<()> {
        let mut data = self.read()?.clone();
        data.advance(batch.time());
        self.version = batch.version();
        let notes = batch.run(|command, at| {
            if command.starts_with(POISON) && self.build.fails_at_poison {
                if checksum(command).is_multiple_of(2) {
                    // Half of the failures are panics. This one avoids the hook, which would print it.
                    std::panic::resume_unwind(Box::new("poison"));
                }
                return Err(io::Error::other("poison"));
            }
            self.clock.pass_command(command);
            let mut answer = data.execute(command, at, self.is_timed);
            data.is_spoiled |= self.build.spoils_commands_of(at.decree);
            let strays = self.build.strays && !self.build.mended.is_done();
            if strays && command.starts_with(STRAY) {
                data.has_strayed = true;
                answer.push(1);
            }
            Ok(answer)
        })?;
        self.clock.end_step();
        self.commit(data, notes)
    }

    fn alarm(&mut self) -> io::Result<Option<Time>> {
        Ok(self.read()?.alarm)
    }

    fn snapshot(&self) -> io::Result<Option<Snapshot>> {
        if !self.has_snapshots {
            return Ok(None);
        }
        let data = self.read()?.clone();
        let build = self.build.clone();
        Ok(Some(Box::new(move |into| data.save(&build, into))))
    }

    fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        self.read()?.save(&self.build, into)
    }

    fn load(&mut self, from: &mut dyn Read) -> io::Result<()> {
        if let Some(store) = &self.store {
            store.begin_load();
        }
        // Like a real store, this one destroys the old state before it knows that the new one is readable.
        // It then loads in two more transactions, so that a crash can leave half a state.
        self.commit(Data { missing_transactions: 2, ..Data::default() }, Notes::default())?;
        let mut loaded = Data::load(from, self.build.version)?;
        loaded.is_spoiled |= self.build.has(Flaw::Loads) || self.build.planted.get() == Some(Defect::Load);
        self.commit(
            Data { app: loaded.app.clone(), missing_transactions: 1, ..Data::default() },
            Notes::default(),
        )?;
        self.commit(loaded, Notes::default())
    }

    fn as_store(&mut self) -> Option<&mut dyn replicated::Store> {
        Some(self.store.as_mut()?)
    }
}
