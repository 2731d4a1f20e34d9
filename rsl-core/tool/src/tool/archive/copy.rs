//! Copies a base: a member's newest checkpoint, or a secondary's state on disk. It asks nobody to save.

use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use rsl_core::replica::Tls;
use rsl_core::types::{Decree, MemberId, SetId};
use rsl_core_net::admin::{self, Way};
use rsl_core_node::files::Watch;
use rsl_core_protocol::format::{CheckpointHeader, PAGE};
use rsl_core_protocol::wire::Message;
use rsl_core_protocol::wire::admin::{Answer, KEEP_ALIVE, Request};
use rsl_core_storage::tools::{BackupFile, Exactly};
use rsl_core_storage::{CheckpointReader, Disk, StoredPosition};

use super::confirm::is_unsound;
use super::follower::open;
use super::members::{Member, Members, TIMEOUT, View, checkpoint_of};
use super::names::{Base, UNFINISHED};
use super::progress::Progress;
use super::standing::Standing;
use crate::tool::ask;

/// How long a source may be silent, and how long it may send nothing but keep-alives.
const SILENCE: Duration = Duration::from_secs(20);
const STANDSTILL: Duration = Duration::from_secs(600);
/// A source gives its state on disk to one receiver at a time. So the copy ends when a member has been
/// catching up for this long.
const YIELD_AFTER: Duration = Duration::from_secs(10);
/// A copy leaves this much of the disk to the log, or a quarter of what is free if that is less.
const RESERVE: u64 = 64 << 20;
/// A checkpoint that only points to a state on disk has a shorter body.
const SHORT_BODY: u64 = 4096;

/// What the checkpoints have shown about the service.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Known {
    is_on_disk: bool,
    /// The checkpoints up to this decree are no pointers, and no use as a new base.
    useless_through: Decree,
}

pub(super) enum Outcome {
    Taken(Base, Standing, MemberId),
    /// No member has a checkpoint or a state that is new enough.
    TooOld,
    Failed(String),
}

/// One attempt to get a base, which runs on a thread of its own.
pub(super) struct Copier {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) dir: PathBuf,
    pub(super) set: SetId,
    pub(super) members: Members,
    pub(super) progress: Progress,
    /// The lowest decree that is wanted.
    pub(super) at_least: Decree,
}

impl Known {
    /// Whether an attempt may bring a base of `at_least` or later.
    pub(super) fn is_worth_asking(self, view: &View, at_least: Decree) -> bool {
        if self.is_on_disk {
            view.passed >= at_least
        } else {
            view.newest_checkpoint() > Some(self.useless_through)
        }
    }
}

impl Copier {
    pub(super) fn run(&self, view: &View, known: &mut Known) -> Outcome {
        let mut failures = Vec::new();
        let mut sound = Vec::new();
        for member in &view.members {
            if member.findings().is_some_and(|findings| is_unsound(&findings)) {
                failures.push(format!("member {}: its state is in doubt", member.id()));
            } else {
                sound.push(member);
            }
        }
        sound.sort_by_key(|member| std::cmp::Reverse(checkpoint_of(&member.answer)));

        for member in &sound {
            if known.is_on_disk {
                break;
            }
            match self.copy_checkpoint(member, known, failures.is_empty()) {
                Ok(Some(base)) => return Outcome::Taken(base, Standing::Confirmed, member.id()),
                Ok(None) => {}
                Err(error) => failures.push(format!("member {}: {error}", member.id())),
            }
        }
        if known.is_on_disk && view.passed >= self.at_least {
            for member in sound.iter().filter(|member| member.is_secondary() || view.size == 1) {
                match self.copy_state(member) {
                    Ok(base) => {
                        let standing = member.incarnation().map_or(Standing::Unconfirmed, Standing::Awaits);
                        return Outcome::Taken(base, standing, member.id());
                    }
                    Err(error) => failures.push(format!("member {}: {error}", member.id())),
                }
            }
            if failures.is_empty() {
                failures.push("no secondary answers".to_owned());
            }
        }
        if failures.is_empty() { Outcome::TooOld } else { Outcome::Failed(failures.join("; ")) }
    }

    /// Returns `None` if the member's checkpoint is too old, or holds no state. `is_newest` says that no
    /// better one has failed.
    fn copy_checkpoint(
        &self,
        member: &Member,
        known: &mut Known,
        is_newest: bool,
    ) -> io::Result<Option<Base>> {
        let answer = self.status(member)?;
        let Some(decree) = checkpoint_of(&answer).filter(|decree| *decree > known.useless_through) else {
            return Ok(None);
        };
        let size = answer.status.log.checkpoint_size;
        let stream = open(member, self.set, Message::FetchCheckpoint, decree).map_err(io::Error::other)?;
        let mut stream = Exactly(self.watched(stream, Yields::Never)?.take(size));
        let mut page = Vec::new();
        (&mut stream).take(PAGE).read_to_end(&mut page)?;
        let header_len =
            CheckpointHeader::length_from(&Bytes::from(page.clone()), size).map_err(io::Error::other)?;

        // An old checkpoint is copied only to see whether it points to a state on disk.
        if decree >= self.at_least || size.saturating_sub(header_len) < SHORT_BODY {
            let incoming = self.incoming();
            self.file(&incoming).write_checkpoint(&mut page.as_slice().chain(stream))?;
            let mut state = CheckpointReader::open(&*self.disk, &incoming).map_err(io::Error::other)?;
            let header = state.header().clone();
            known.is_on_disk = StoredPosition::pointer_in(&mut state)?.is_some();
            drop(state);
            let has_state = header.state_saved && !known.is_on_disk;
            if has_state && header.executed >= self.at_least && header.version.has_configuration() {
                return self.publish(header.executed).map(Some);
            }
            self.disk.remove(&incoming)?;
            if !header.version.has_configuration() {
                return Err(io::Error::other("a checkpoint of protocol version 1 or 2 cannot be restored"));
            }
        }
        if is_newest {
            known.useless_through = decree;
        }
        Ok(None)
    }

    fn copy_state(&self, member: &Member) -> io::Result<Base> {
        self.status(member)?;
        let is_spare = false;
        let request = Request::copy(Some(self.at_least), SILENCE, is_spare).within(Some(self.set));
        let stream =
            admin::open_copy(Way::Port(member.port, &Tls::process()), &request, ask::timeouts(TIMEOUT))?;
        let mut stream = self.watched(stream, Yields::ToMembers)?;
        let watch = Watch::default();
        match watch.receive_answer(&mut stream)? {
            Answer::State(decree, number, members) | Answer::RolledBackState(decree, number, members, _)
                if decree >= self.at_least =>
            {
                let receive = |into: &mut dyn io::Write| watch.receive_state(&mut stream, into);
                self.file(&self.incoming()).write_state(decree, number, members, receive)?;
                self.publish(decree)
            }
            Answer::Failed(why) => Err(io::Error::other(why)),
            _ => Err(io::Error::other("it has sent no state")),
        }
    }

    /// Fails if the member has restarted since the set was compared with the archive.
    fn status(&self, member: &Member) -> io::Result<ask::Answer> {
        member.status_of_process(self.set).map_err(io::Error::other)
    }

    fn incoming(&self) -> PathBuf {
        self.dir.join(format!("base{UNFINISHED}"))
    }

    /// Such a file is verified and synced before it gets its name.
    fn file<'a>(&'a self, path: &'a Path) -> BackupFile<'a> {
        BackupFile { disk: &self.disk, path, random: 0, protect: &|_, _| Ok(()) }
    }

    fn publish(&self, decree: Decree) -> io::Result<Base> {
        let base = Base::new(decree, SystemTime::now(), self.set);
        self.disk.rename(&self.incoming(), &self.dir.join(base.name()))?;
        self.disk.sync_dir(&self.dir)?;
        Ok(base)
    }

    fn watched<R: Read>(&self, stream: R, yields: Yields) -> io::Result<Watched<'_, R>> {
        let reserve = RESERVE.min(self.disk.free_space(&self.dir)? / 4);
        let now = Instant::now();
        Ok(Watched { stream, copier: self, yields, reserve, received: 0, moved_at: now, undisturbed_at: now })
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Yields {
    Never,
    ToMembers,
}

/// A stream with short timeouts, which ends when the copy should.
struct Watched<'a, R> {
    stream: R,
    copier: &'a Copier,
    yields: Yields,
    reserve: u64,
    received: u64,
    moved_at: Instant,
    /// When no member was catching up.
    undisturbed_at: Instant,
}

impl<R> Watched<'_, R> {
    fn check(&mut self) -> io::Result<()> {
        let catching_up = self.copier.members.view().and_then(|view| view.catching_up);
        match catching_up.filter(|_| self.yields == Yields::ToMembers) {
            Some(member) if self.undisturbed_at.elapsed() > YIELD_AFTER => {
                return Err(io::Error::other(format!(
                    "the copy gives way to member {member}, which catches up"
                )));
            }
            Some(_) => {}
            None => self.undisturbed_at = Instant::now(),
        }
        if self.moved_at.elapsed() > STANDSTILL {
            return Err(io::Error::other("the copy stands still"));
        }
        if self.copier.progress.is_stopping() {
            return Err(io::Error::other("the archiver stops"));
        }
        Ok(())
    }

    fn count(&mut self, bytes: usize) -> io::Result<()> {
        let Copier { disk, dir, progress, .. } = self.copier;
        let mebibytes = self.received >> 20;
        self.received += bytes as u64;
        if bytes > KEEP_ALIVE.len() {
            self.moved_at = Instant::now();
        }
        if self.received >> 20 > mebibytes {
            progress.set_copied(Some(self.received));
            if disk.free_space(dir)? < self.reserve {
                return Err(io::Error::other(format!("{} has no room for the base", dir.display())));
            }
        }
        Ok(())
    }
}

impl<R: Read> Read for Watched<'_, R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let began = Instant::now();
        loop {
            self.check()?;
            match self.stream.read(into) {
                Ok(count) => return self.count(count).map(|()| count),
                Err(error) if is_quiet(&error) && began.elapsed() < SILENCE => {}
                Err(error) => return Err(error),
            }
        }
    }
}

fn is_quiet(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::TimedOut | ErrorKind::WouldBlock)
}
