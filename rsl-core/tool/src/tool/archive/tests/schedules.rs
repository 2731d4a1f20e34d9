//! Seeded schedules of faults against `Store`, `Outline` and the plan. `restores.rs` has what must hold after
//! each step. `RSL_ARCHIVE_SEEDS=FIRST..END` runs other seeds.

#![expect(clippy::print_stderr, reason = "the test harness captures it")]

use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use rsl_core_node::replicated::{Basis, Kind, Time};
use rsl_core_storage::OpenMode;
use rsl_core_storage::mem::PowerFailure;

use super::super::clock::Now;
use super::super::outline::{Depth, Outline};
use super::super::resume::lock;
use super::super::standing::Standing;
use super::super::store::Store;
use super::history::{KEYED, State, copy_base, digest};
use super::restores::{Batch, Reached, Truth};
use super::*;
use crate::common::random_requests::Random;

const SEEDS: std::ops::Range<u64> = 0..32;
const STEPS: usize = 80;
const KEEP: Duration = Duration::from_secs(100);
/// A deleted file may take this long to show.
const NOTICE: Duration = Duration::from_secs(61);

pub(super) struct Dice(Random);

impl Dice {
    pub(super) fn below(&mut self, end: u64) -> u64 {
        (u64::from_le_bytes(self.0.request(8).try_into().unwrap()) >> 16) % end
    }

    fn index(&mut self, len: usize) -> usize {
        usize::try_from(self.below(len as u64)).unwrap()
    }

    pub(super) fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    pub(super) fn pick<T: Clone>(&mut self, items: &[T]) -> Option<T> {
        (!items.is_empty()).then(|| items[self.index(items.len())].clone())
    }
}

impl PowerFailure for Dice {
    fn kept_names(&mut self, unsynced: usize) -> usize {
        self.index(unsynced + 1)
    }

    fn kept_bytes(&mut self, _: &Path, unsynced: usize) -> usize {
        if self.one_in(2) { 0 } else { self.index(unsynced + 1) }
    }

    fn overwrite(&mut self, _: &Path, file: &mut [u8], at: usize, bytes: &[u8], prefix: usize) {
        file[at..at + prefix].copy_from_slice(&bytes[..prefix]);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Service {
    Ported,
    /// Only its commands with a key have a timestamp.
    Untimed,
    Timed,
    /// Some of its members stamp all commands, as during an upgrade.
    Mixed,
    OnDisk,
}

/// A copy of the archive that takes a file now and then.
struct Copy {
    disk: MemDisk,
    left: Vec<PathBuf>,
    /// What the archive had durably when the copy began.
    durable: Decree,
}

struct World {
    dice: Dice,
    service: Service,
    truth: Truth,
    /// The head of the state after each decree.
    states: Vec<State>,
    /// The right time, and how many seconds the clocks of the archiver and of the set are ahead.
    elapsed: Duration,
    errors: [i64; 2],
    began: Instant,
    now: Arc<Mutex<Now>>,
    disk: MemDisk,
    store: Option<Store>,
    /// The last decree of a commit that has succeeded, unless files were deleted after it.
    durable: Decree,
    /// When a file was deleted or cut, until the archiver must have noticed.
    tampered: Option<Duration>,
    is_tampered_in_this_run: bool,
    /// What the set had committed at each time that the archiver has noted as caught up.
    promises: BTreeMap<SystemTime, Decree>,
    /// The last of those times in this run of the archiver.
    caught_up: Option<Time>,
    copy: Option<Copy>,
}

impl World {
    fn new(seed: u64) -> World {
        let mut dice = Dice(Random::seeded(rsl_core::checksum(&seed.to_le_bytes())));
        let services = [Service::Ported, Service::Untimed, Service::Mixed, Service::Timed, Service::OnDisk];
        let service = dice.pick(&services).unwrap();
        let truth = Truth {
            batches: Vec::new(),
            has_right_clocks: dice.one_in(2),
            withdrawn: Vec::new(),
            lacked: BTreeMap::new(),
        };
        let began = Instant::now();
        let mut world = World {
            dice,
            service,
            truth,
            states: vec![State::default()],
            elapsed: Duration::ZERO,
            errors: [0, 0],
            began,
            now: Arc::new(Mutex::new(Now { wall: UNIX_EPOCH, steady: began })),
            disk: MemDisk::with_directory(Path::new(DIR)),
            store: None,
            durable: Decree::ZERO,
            tampered: None,
            is_tampered_in_this_run: false,
            promises: BTreeMap::new(),
            caught_up: None,
            copy: None,
        };
        (0..3).for_each(|_| world.commit_batch());
        world
    }

    fn time(&self, error: i64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(1_800_000_000_u64.strict_add_signed(error)) + self.elapsed
    }

    fn pass(&mut self, millis: u64) {
        self.elapsed += Duration::from_millis(1 + self.dice.below(millis));
        *self.now.lock() = Now { wall: self.time(self.errors[0]), steady: self.began + self.elapsed };
    }

    fn passed(&self) -> Decree {
        Decree(self.truth.batches.len() as u64)
    }

    fn commit_batch(&mut self) {
        self.pass(500);
        let decree = self.passed().0 + 1;
        let mut state = *self.states.last().unwrap();
        // A write is stamped when it is called, and may wait for its commit.
        let wait = Duration::from_millis(if self.dice.one_in(12) { self.dice.below(6000) } else { 0 });
        let stamp = Some(Time::reaching(self.time(self.errors[1]) - wait));
        let stamps_all = match self.service {
            Service::Ported | Service::Untimed => false,
            Service::Mixed => self.dice.one_in(2),
            Service::Timed | Service::OnDisk => true,
        };
        let own_stamp = stamp.filter(|_| stamps_all);
        let command = |kind: Kind, stamp| [&kind.bare(stamp)[..], &decree.to_le_bytes()].concat().into();
        let mut choice = None;
        let (requests, has_command, stamp): (Vec<Bytes>, _, _) = match self.dice.below(24) {
            0..4 => (Vec::new(), false, None),
            _ if self.service == Service::Ported => (vec![format!("request {decree}").into()], true, None),
            4..8 => {
                state.has_keys = true;
                (vec![command(KEYED, stamp)], true, stamp)
            }
            8 if !self.truth.has_right_clocks => (vec![Kind::ResetTime.bare(stamp)], false, stamp),
            9 if decree > 2 => {
                choice = Some(Decree(decree - 1));
                let records = [(2, Basis::Majority), (1, Basis::Operator)];
                // An earlier digest of the same decree would hide the choice.
                let is_hidden = self.truth.batches.iter().rev().take(2).any(|batch| batch.choice.is_some());
                choice.take_if(|_| is_hidden);
                let records = records.map(|(back, basis)| digest(decree - back, decree, basis));
                (if is_hidden { Vec::new() } else { records.to_vec() }, false, None)
            }
            10 => {
                state.version = state.build;
                state.build += u32::from(self.dice.one_in(2));
                (vec![Kind::Version(state.version).bare(None)], false, None)
            }
            _ => (vec![command(Kind::Command, own_stamp)], true, own_stamp),
        };
        let vote = Vote::new(header(decree, 1), &VoteContent { requests, ..VoteContent::default() }).unwrap();
        if self.service != Service::Ported {
            state.time = state.time.after(&vote);
        }
        self.states.push(state);
        let committed = Time::reaching(self.time(0));
        self.truth.batches.push(Batch { vote, committed, stamp, has_command, choice });
    }

    fn open(&mut self) -> io::Result<Store> {
        let disk = shared(&self.disk);
        let outline = Outline::read(&disk, Path::new(DIR), Depth::Headers).map_err(io::Error::other)?;
        let now = Arc::clone(&self.now);
        let store = Store::open(&disk, Path::new(DIR), SET, outline.as_ref(), Arc::new(move || *now.lock()))?;
        if std::mem::take(&mut self.is_tampered_in_this_run) {
            self.durable = Decree::ZERO;
        }
        self.tampered = None;
        self.caught_up = None;
        Ok(store)
    }

    /// Appends some entries, and notes when it has all. The last one may wait for its proof if it is empty.
    fn follow(&mut self, store: &mut Store) -> io::Result<()> {
        let passed = self.passed();
        if store.position().is_none() || (store.position() < Some(passed) && self.dice.one_in(25)) {
            store.continue_after(passed);
        }
        let is_idle = self.truth.batch(passed).vote.is_empty();
        let proved = if is_idle { passed.previous() } else { passed };
        while let Some(position) = store.position().filter(|position| *position < proved) {
            if self.dice.one_in(12) {
                return store.flush();
            }
            self.pass(5);
            let vote = self.truth.batch(position.next()).vote.clone();
            let received = Time::reaching(self.time(self.errors[0]));
            if let Some(caught_up) = self.caught_up.filter(|caught_up| *caught_up <= received) {
                self.truth.lacked.insert((vote.decree(), received), caught_up);
            }
            store.append(vote, received)?;
        }
        self.pass(5);
        let now = self.time(self.errors[0]);
        self.promises.entry(now).or_insert(proved);
        self.caught_up = Some(Time::reaching(now));
        store.note_caught_up(now, passed);
        store.flush()
    }

    fn take_base(&mut self, store: &mut Store) -> io::Result<()> {
        let lag = if self.service == Service::OnDisk { 0 } else { self.dice.below(3) };
        let decree = Decree(self.passed().0 - lag).max(Decree(2));
        if store.position().is_none() || store.newest_base().is_some_and(|newest| newest.decree >= decree) {
            return Ok(());
        }
        let state = self.states[usize::try_from(decree.0).unwrap()];
        let state = if self.service == Service::Ported { b"ported".to_vec() } else { state.bytes() };
        let standing =
            if self.service == Service::OnDisk { Standing::Awaits(1) } else { Standing::Confirmed };
        self.pass(5);
        let now = self.time(self.errors[0]);
        // A new copy under the same name replaces the withdrawn one.
        self.truth.withdrawn.retain(|withdrawn| *withdrawn != decree);
        copy_base(store, decree.0, now, &state, standing).map(drop)
    }

    fn judge_base(&mut self, store: &mut Store) -> io::Result<()> {
        let waiting = store.held().iter().filter(|held| held.standing == Standing::Awaits(1));
        let Some(base) = self.dice.pick(&waiting.map(|held| held.base).collect::<Vec<_>>()) else {
            return Ok(());
        };
        if !self.dice.one_in(3) {
            return store.set_standing(base, Standing::Confirmed);
        }
        store.set_standing(base, Standing::Withdrawn)?;
        if store.bases().iter().all(|other| other.decree != base.decree) {
            self.truth.withdrawn.push(base.decree);
        }
        Ok(())
    }

    /// One thing that an archiver does, and then its tick.
    fn work(&mut self, store: &mut Store) -> io::Result<()> {
        match self.dice.below(10) {
            0..5 => self.follow(store)?,
            5 | 6 => self.take_base(store)?,
            7 => self.judge_base(store)?,
            8 => {
                if let Some(expiry) = store.expired(KEEP) {
                    store.begin_deleting(&expiry);
                    let result = expiry.delete(&self.disk, Path::new(DIR));
                    store.end_deleting(&expiry, &result);
                }
            }
            _ => {
                store.commit()?;
                self.durable = store.last_archived();
            }
        }
        store.tick()?;
        self.tampered.take_if(|at| self.elapsed >= *at + NOTICE);
        Ok(())
    }

    fn run_archiver(&mut self) {
        let store = self.store.take().map_or_else(|| self.open(), Ok);
        // As the archiver does, it opens the directory again after any error.
        self.store = store.and_then(|mut store| self.work(&mut store).map(|()| store)).ok();
        if self.disk.is_off() {
            self.end_process(true);
        }
    }

    fn end_process(&mut self, loses_power: bool) {
        self.store = None;
        self.mend_disk();
        if loses_power {
            self.disk.lose_power(&mut self.dice);
        } else {
            self.disk.end_process();
        }
        if let Err(why) = lock(&self.disk, Path::new(DIR)) {
            // A damaged index alone could be the file of another program, so the operator has to remove it.
            assert!(why.contains("it holds index.json and no archive"), "{why}");
            self.disk.remove(&Path::new(DIR).join("index.json")).unwrap();
        }
    }

    fn mend_disk(&self) {
        self.disk.fail_after(None);
        self.disk.set_full(false);
        self.disk.set_broken(false);
        self.disk.disarm();
    }

    fn run_with_fault(&mut self) {
        match self.dice.below(5) {
            0 => self.disk.fail_after(Some(self.dice.below(8))),
            1 => self.disk.set_full(true),
            2 => self.disk.arm(self.dice.below(8)),
            _ => self.disk.set_broken(true),
        }
        for _ in 0..=self.dice.below(3) {
            self.commit_batch();
            self.run_archiver();
        }
        self.mend_disk();
    }

    fn tamper(&mut self) {
        let Some(path) = self.dice.pick(&self.disk.paths()) else { return };
        // The change must not make the archiver's own writes durable.
        let mut state = self.disk.state();
        if self.dice.one_in(3) {
            let id = state.names[&path];
            let file = &mut state.files[id];
            let len = self.dice.index(file.durable.len().max(1));
            file.live.truncate(len);
            file.durable.truncate(len);
            drop(state);
            drop(self.disk.open(&path, OpenMode::Write).unwrap().set_len(len as u64));
        } else {
            state.durable_names.remove(&path);
            drop(state);
            self.disk.remove(&path).unwrap();
        }
        self.tampered = Some(self.elapsed);
        self.is_tampered_in_this_run = true;
        if path.ends_with("index.json") {
            self.truth.withdrawn.clear();
        }
    }

    /// Takes some files, in any order and perhaps over an earlier copy. The last one may break off.
    fn copy_some(&mut self, reached: &mut Reached) {
        let mut copy =
            self.copy.take().filter(|copy| !copy.left.is_empty() || self.dice.one_in(2)).unwrap_or_else(
                || Copy {
                    disk: MemDisk::with_directory(Path::new(DIR)),
                    left: Vec::new(),
                    durable: Decree::ZERO,
                },
            );
        if copy.left.is_empty() {
            copy.left = self.disk.paths();
            copy.durable = self.durable;
        }
        for _ in 0..self.dice.index(copy.left.len() + 1) {
            let path = copy.left.swap_remove(self.dice.index(copy.left.len()));
            let Some(mut bytes) = self.disk.get(&path) else { continue };
            if self.dice.one_in(10) {
                bytes.truncate(self.dice.index(bytes.len() + 1));
            }
            copy.disk.put(&path, &bytes);
        }
        let floor = named_by_index(&copy.disk).unwrap_or(copy.durable);
        // The index of the copy may be older than a withdrawal.
        let withdrawn = std::mem::take(&mut self.truth.withdrawn);
        self.truth.check_restores(&copy.disk, floor, &mut self.dice, reached);
        self.truth.withdrawn = withdrawn;
        self.copy = Some(copy);
    }

    fn step(&mut self, reached: &mut Reached) {
        let longest = if self.dice.one_in(12) { 150_000 } else { 1500 };
        self.pass(longest);
        for _ in 0..self.dice.below(3) {
            self.commit_batch();
        }
        match self.dice.below(40) {
            0..4 => self.run_with_fault(),
            4 => self.end_process(false),
            5 => self.end_process(true),
            6 => self.tamper(),
            7..10 => self.copy_some(reached),
            10..13 if !self.truth.has_right_clocks => {
                let errors = [0, 0, 0, -3, 3, -100, 100, -86_400, 86_400];
                self.errors[self.dice.index(2)] = self.dice.pick(&errors).unwrap();
            }
            _ => self.run_archiver(),
        }
    }

    fn check(&mut self, reached: &mut Reached) {
        let after_power_cut = self.disk.fork();
        after_power_cut.lose_power(&mut self.dice);
        for disk in [self.disk.fork(), after_power_cut] {
            let named = named_by_index(&disk);
            let floor = match named {
                Some(named) if self.is_tampered_in_this_run => named,
                _ => named.unwrap_or_default().max(self.durable),
            };
            let restorable = self.truth.check_restores(&disk, floor, &mut self.dice, reached);
            let Some(store) = self.store.as_ref().filter(|_| self.tampered.is_none()) else { continue };
            let Some(time) = store.durably_caught_up() else { continue };
            reached.note("a promise");
            let promised = self.promises[&time];
            assert!(restorable.last >= promised, "caught up with {promised}, but {restorable:?}");
            assert!(restorable.is_whole || store.needed_base().is_some(), "no alert, but {restorable:?}");
        }
    }
}

/// The last decree that a sound index says can be restored.
fn named_by_index(disk: &MemDisk) -> Option<Decree> {
    let index = super::super::index::Index::read(disk, Path::new(DIR)).ok()??;
    Some(Decree(index.spans.iter().chain(&index.newest_segment).map(|[_, last]| *last).max().unwrap_or(0)))
}

/// Names the seed and the step of a failure.
struct Place(u64, usize);

impl Drop for Place {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("step {1} fails: RSL_ARCHIVE_SEEDS={0}..{2}", self.0, self.1, self.0 + 1);
        }
    }
}

#[test]
fn a_restore_gives_what_was_asked_for_or_refuses() {
    let given = std::env::var("RSL_ARCHIVE_SEEDS").ok().map(|text| {
        let (first, end) = text.split_once("..").expect("FIRST..END");
        first.parse().unwrap()..end.parse().unwrap()
    });
    let mut reached = Reached::default();
    for seed in given.clone().unwrap_or(SEEDS) {
        let mut world = World::new(seed);
        for step in 0..STEPS {
            let _place = Place(seed, step);
            world.step(&mut reached);
            world.check(&mut reached);
        }
    }
    eprintln!("{reached:?}");
    if given.is_none() {
        reached.assert_all();
    }
}
