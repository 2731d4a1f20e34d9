//! A whole set of an application inside one test, with real replicas on loopback and in a temporary
//! directory. It needs a runtime of tokio with timers, and ignores the environment variables of settings.
//!
//! ```
//! # use std::io::{self, Read, Write};
//! # use std::time::Duration;
//! # use rsl_core::replicated::{Application, Codec};
//! # #[derive(Default)]
//! # struct Sum(u64);
//! # impl Application for Sum {
//! #     type Command = u64;
//! #     type Answer = u64;
//! #     fn apply(&mut self, more: u64) -> u64 { self.0 += more; self.0 }
//! #     fn save(&self, into: &mut dyn Write) -> io::Result<()> { self.0.encode(into) }
//! #     fn load(&mut self, from: &mut dyn Read) -> io::Result<()> {
//! #         let mut bytes = [0; 8];
//! #         from.read_exact(&mut bytes).map(|()| self.0 = u64::from_le_bytes(bytes))
//! #     }
//! # }
//! # #[tokio::main] async fn main() {
//! let mut set = rsl_core::testing::TestSet::start(3, Sum::default).await;
//! assert_eq!(set.write(&5).await, 5);
//! set.stop(set.leader().await).await;
//! assert_eq!(set.write(&2).await, 7);
//! assert_eq!(set.same_state(|sum| sum.0).await, 7);
//! # }
//! ```
//!
//! The methods panic on a failure, as a test does, and wait a minute at most. [`TestSet::shake`] looks for
//! faults of the application, and [`TestSet::advance_time`] lets a lease end at once.

mod addresses;
mod contract;
mod flaw;
mod history;
mod shake;
#[cfg(test)]
mod tests;
mod time;

use std::fmt::{self, Debug};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::RwLock;
use tempfile::TempDir;

use crate::node::replicated::Store;
use crate::replica::{FinishUpgrades, Role, Setup, write_spare_secret};
use crate::replicated::probe::ReadNote;
use crate::replicated::{
    Application, DiskApplication, Member, OnDisk, Replicable, Replicated, RequestId, Settings, StartFailure,
    StoreResult, bindings,
};
use crate::types::MemberId;
use addresses::Addresses;
pub use flaw::Flaw;
use time::TestClock;

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const WAIT_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The retry interval of the members. Their heartbeat interval is twice as long. Both are short, so that
/// tests need not wait long for checkpoints and rejoining members.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

type Starting<A> = Pin<Box<dyn Future<Output = Result<Replicated<A>, StartFailure>> + Send>>;
/// `Open` creates an application whose files are in a directory. `Start` starts a member with such an
/// application.
type Open<A> = Arc<dyn Fn(&Path) -> A + Send + Sync>;
type Start<A> = Box<dyn Fn(Settings, &Path) -> Starting<A> + Send + Sync>;

/// The members of a set, which are numbered from 0. Dropping the set stops the members and removes their
/// files.
pub struct TestSet<A: Replicable> {
    running: Vec<Option<Replicated<A>>>,
    members: Vec<Member>,
    _addresses: Addresses,
    /// For each member, the members from which it receives no messages.
    cut_off: Vec<Arc<RwLock<Vec<MemberId>>>>,
    clock: TestClock,
    open: Open<A>,
    /// Reads one entry of the `Notes`, the library's metadata in the store. `None` if the application keeps
    /// its state in memory.
    note: Option<ReadNote<A>>,
    start: Start<A>,
    adjust: Box<dyn Fn(Settings) -> Settings + Send + Sync>,
    /// The next client id. Each call of `write` uses a new id.
    clients: AtomicU64,
    spare_secret: Option<PathBuf>,
    directory: TempDir,
}

impl<A: Replicable> Debug for TestSet<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TestSet").field("members", &self.members).finish_non_exhaustive()
    }
}

impl<A: Replicable> Drop for TestSet<A> {
    fn drop(&mut self) {
        for member in self.running.iter().flatten() {
            member.replica().unload();
        }
    }
}

impl<A: Application> TestSet<A> {
    /// Starts `count` members, and waits until all vote and one leads. `create` makes an application without
    /// any state.
    pub async fn start(count: u8, create: impl Fn() -> A + Clone + Send + Sync + 'static) -> TestSet<A> {
        if let Some(flaw) = create().flaw_of_type() {
            panic!("{flaw}");
        }
        let factory = create.clone();
        let start: Start<A> =
            Box::new(move |settings, _| Box::pin(Replicated::start(settings, factory.clone())));
        TestSet::found_set(count, Arc::new(move |_| create()), None, start).await
    }
}

impl<D: DiskApplication> TestSet<OnDisk<D>> {
    /// Like [`start`](TestSet::start). `open` opens or creates the application's store in a directory that
    /// exists.
    pub async fn start_on_disk<E: Debug>(
        count: u8,
        open: impl Fn(&Path) -> Result<D, E> + Clone + Send + Sync + 'static,
    ) -> TestSet<OnDisk<D>> {
        let open = move |path: &Path| open(path).expect("the application opens its store");
        let factory = open.clone();
        let start: Start<OnDisk<D>> = Box::new(move |settings, path| {
            let application = factory(path);
            Box::pin(Replicated::start_on_disk(settings.store(path), |_| StoreResult::Ok(application)))
        });
        TestSet::found_set(count, Arc::new(move |path| OnDisk(open(path))), Some(Store::note), start).await
    }
}

impl<A: Replicable> TestSet<A> {
    /// For the C ABI: starts a set whose state is in memory or on disk. `adjust` changes the settings of
    /// every start.
    #[doc(hidden)]
    pub async fn start_any(
        count: u8,
        open: impl Fn(&Path) -> A + Clone + Send + Sync + 'static,
        (note, objects): (Option<ReadNote<A>>, bindings::Objects),
        adjust: impl Fn(Settings) -> Settings + Send + Sync + 'static,
    ) -> TestSet<A> {
        let factory = open.clone();
        let start: Start<A> = Box::new(move |settings, path| {
            let open = factory.clone();
            let own = path.to_owned();
            // Only a state in memory, which has no notes, is created anew for each load.
            let create = note.is_none().then(|| (Arc::new(move || open(&own)) as _, objects));
            Box::pin(bindings::start(adjust(settings), factory(path), create))
        });
        TestSet::found_set(count, Arc::new(open), note, start).await
    }

    /// Like [`member`](Self::member). `None` if the member is stopped, or there is no such member.
    #[must_use]
    pub fn running(&self, member: usize) -> Option<&Replicated<A>> {
        self.running.get(member)?.as_ref()
    }

    /// Founds the set: starts all members, and waits until they vote and one leads.
    async fn found_set(count: u8, open: Open<A>, note: Option<ReadNote<A>>, start: Start<A>) -> TestSet<A> {
        assert!((1..255).contains(&count), "a set has 1 to 254 members");
        let addresses = Addresses::find(count);
        let member = |(id, address): (usize, _)| {
            Member::new(&id.to_string(), &format!("{address}")).expect("a valid member")
        };
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut set = TestSet {
            running: (0..count).map(|_| None).collect(),
            members: addresses.members.iter().enumerate().map(member).collect(),
            cut_off: (0..count).map(|_| Arc::default()).collect(),
            _addresses: addresses,
            clock: TestClock::default(),
            open,
            note,
            start,
            adjust: Box::new(|settings| settings),
            clients: AtomicU64::new(u64::MAX),
            spare_secret: write_spare_secret(directory.path()).expect("a secret for the set"),
            directory,
        };
        for member in 0..usize::from(count) {
            set.restart(member).await;
        }
        // Wait until all members vote, because only then does the set tolerate a fault. A founder that missed
        // the first election cannot vote until every member has replied to it.
        let votes = |member: &Replicated<A>| {
            member
                .replica()
                .status()
                .is_some_and(|status| matches!(status.role, Role::Primary | Role::Secondary))
        };
        wait("the vote of every member", || set.running.iter().flatten().all(votes).then_some(())).await;
        set.leader().await;
        set
    }

    /// Restarts all members with the settings that `adjust` returns. Later restarts use these settings too.
    pub async fn with(mut self, adjust: impl Fn(Settings) -> Settings + Send + Sync + 'static) -> TestSet<A> {
        self.adjust = Box::new(adjust);
        for member in 0..self.members.len() {
            self.restart(member).await;
        }
        self.leader().await;
        self
    }

    /// The handle of a running member. Drop all clones of the handle before the member stops, or its store
    /// would stay open.
    ///
    /// # Panics
    /// When the member is stopped.
    #[must_use]
    pub fn member(&self, member: usize) -> &Replicated<A> {
        self.running[member].as_ref().unwrap_or_else(|| panic!("member {member} is stopped"))
    }

    /// The directory of a member. Its subdirectory `store` holds the application's store, and `log` holds the
    /// log.
    #[must_use]
    pub fn directory(&self, member: usize) -> PathBuf {
        self.directory.path().join(member.to_string())
    }

    /// The running members that are not cut off from the majority by a partition.
    fn connected(&self) -> impl Iterator<Item = usize> + '_ {
        let is_connected = |member: &usize| 2 * self.cut_off[*member].read().len() < self.members.len();
        let runs = |member: &usize| {
            self.running[*member].as_ref().is_some_and(|run| !run.progress().borrow().has_ended)
        };
        (0..self.members.len()).filter(runs).filter(is_connected)
    }

    /// Waits until there is a leader that is not cut off from the majority, and returns its number.
    pub async fn leader(&self) -> usize {
        // After `advance_time` without a majority, a new leader may still know only the earlier clocks.
        let leads = |member: &Replicated<A>| member.is_leader() && self.clock.is_known_to(member);
        wait("a leader", || self.connected().find(|member| leads(self.member(*member)))).await
    }

    /// Applies a command exactly once, even if an election happens meanwhile, and returns its answer.
    ///
    /// # Panics
    /// When the write fails.
    pub async fn write(&self, command: &A::Command) -> A::Answer {
        let id = RequestId { client: self.clients.fetch_sub(1, Ordering::Relaxed), number: u64::MAX };
        let answer = self.member(self.leader().await).write_once_anywhere(id, command, WAIT_TIMEOUT).await;
        answer.unwrap_or_else(|error| panic!("the write has failed: {error}"))
    }

    /// If the member is running, stops it without a handover.
    pub async fn stop(&mut self, member: usize) {
        if let Some(running) = self.running[member].take() {
            let exists = running.stop_at_once().await;
            wait("the end of all clones of the member", || (!exists()).then_some(())).await;
        }
    }

    /// Stops a member, and starts it again with its existing files.
    ///
    /// # Panics
    /// When the member does not start.
    pub async fn restart(&mut self, member: usize) {
        self.try_restart(member)
            .await
            .unwrap_or_else(|error| panic!("member {member} does not start: {error}"));
    }

    /// Like [`restart`](Self::restart), but returns an error instead of panicking.
    ///
    /// # Errors
    /// When the member does not start.
    pub async fn try_restart(&mut self, member: usize) -> Result<(), StartFailure> {
        self.stop(member).await;
        let store = self.directory(member).join("store");
        let cut_off = Arc::clone(&self.cut_off[member]);
        std::fs::create_dir_all(&store).expect("a directory for the store");
        let settings = Settings::new(self.directory(member).join("log"), &member.to_string(), &self.members);
        let settings = settings.expect("a member of the set").ignore_environment().config(|config| {
            config
                .heartbeat_interval(2 * RETRY_INTERVAL)
                .initialize_retry_interval(RETRY_INTERVAL)
                .checkpoint_query_interval(RETRY_INTERVAL)
        });
        let wall_clock = self.clock.for_member();
        let settings = settings.setup(|setup| setup.finish_upgrades(FinishUpgrades::Auto));
        let settings = (self.adjust)(settings).setup(|setup| Setup {
            cut_off: Some(cut_off),
            wall_clock,
            // A test may wipe every member, and then gets an empty set.
            marks_directory: true,
            spare_secret: self.spare_secret.clone(),
            ..setup
        });
        let settings = settings.setup(|mut setup| {
            setup.environment.is_for_test = true;
            setup
        });
        self.running[member] = Some((self.start)(settings, &store).await?);
        Ok(())
    }

    /// Restarts a member without any of its files. It votes again when all others have answered it and it has
    /// caught up.
    ///
    /// # Panics
    /// When the files cannot be removed.
    pub async fn wipe(&mut self, member: usize) {
        self.stop(member).await;
        std::fs::remove_dir_all(self.directory(member)).expect("the files of a member can be removed");
        self.restart(member).await;
    }

    /// Separates these members from all others. This replaces any earlier partition.
    pub fn partition(&self, side: &[usize]) {
        for (member, cut_off) in self.cut_off.iter().enumerate() {
            let others =
                (0..self.members.len()).filter(|other| side.contains(other) != side.contains(&member));
            *cut_off.write() = others.map(|other| self.members[other].id()).collect();
        }
    }

    /// Ends the partition.
    pub fn heal(&self) {
        self.partition(&[]);
    }

    /// Waits until all running members that are not cut off are up to date, and returns what `view` shows of
    /// their states.
    ///
    /// # Panics
    /// When the result of `view` differs between the members.
    pub async fn same_state<V: PartialEq + Debug>(&self, view: impl Fn(&A) -> V) -> V {
        self.compare(&view).await.unwrap_or_else(|views| panic!("the states differ: {views}"))
    }

    /// Returns the view that all connected members agree on, or else a text with the view of each.
    async fn compare<V: PartialEq + Debug>(&self, view: &impl Fn(&A) -> V) -> Result<V, String> {
        let mut previous_decrees = Vec::new();
        let end = Instant::now() + WAIT_TIMEOUT;
        loop {
            let mut decrees = Vec::new();
            let mut views = Vec::new();
            for member in self.connected() {
                let read = self.member(member).read_with_decree(view).await;
                let (decree, seen) =
                    read.unwrap_or_else(|error| panic!("member {member} cannot read: {error}"));
                decrees.push(decree);
                views.push((member, seen));
            }
            if views.windows(2).all(|pair| pair[0].1 == pair[1].1) {
                return Ok(views.pop().expect("a member runs").1);
            }
            // An alarm or another writer may have changed the state between the reads. So retry until the
            // decrees stop changing, or time runs out.
            let is_stable = decrees == previous_decrees;
            previous_decrees = decrees;
            if is_stable || Instant::now() > end {
                let shown: Vec<_> =
                    views.iter().map(|(member, seen)| format!("member {member} has {seen:?}")).collect();
                return Err(shown.join("; "));
            }
        }
    }
}

async fn wait<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let end = Instant::now() + WAIT_TIMEOUT;
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(Instant::now() < end, "waited in vain for {what}");
        tokio::time::sleep(WAIT_POLL_INTERVAL).await;
    }
}
