//! The members of a set that run in this process. They start, end, join, leave and lose their disks while
//! clients use them.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use rsl_core::replica::{ByteSize, ConfigBuilder, Setup, Status};
use rsl_core::replicated::{ChangeError, Member, Replicated, Settings, WriteError};
use rsl_core::types::{MemberSet, Node};

use crate::network::{Network, own_address, proxy_address};
use crate::store::Sums;

/// The options of all members of a set.
pub(crate) type Options = Arc<dyn Fn(Setup) -> Setup + Send + Sync>;

/// Between two calls of a client.
pub(crate) const PAUSE: Duration = Duration::from_millis(5);
/// The members that can run.
pub(crate) const IDS: [u8; 4] = [1, 2, 3, 4];
/// Those that found the set.
pub(crate) const FOUNDERS: [u8; 3] = [1, 2, 3];

/// Elections come soon, and logs are deleted soon.
fn config(config: ConfigBuilder) -> ConfigBuilder {
    let second = Duration::from_secs(1);
    config
        .election_delay(2 * second)
        .new_leader_grace_period(second)
        .receive_timeout(second)
        .max_checkpoints(1)
        .max_logs(1)
        .max_log_len(ByteSize::mib(1))
}

/// The running members, by number, and where their files are.
pub(crate) struct Members<A: Sums> {
    directory: PathBuf,
    port: u16,
    options: Options,
    pub(crate) network: Network,
    running: Mutex<Vec<(u8, Replicated<A>)>>,
    /// Counts the calls of [`leader`](Self::leader).
    turn: AtomicUsize,
}

impl<A: Sums> Members<A> {
    /// A set of which no member runs yet. No other set of the process has this port or the next one.
    pub(crate) async fn new(directory: &Path, port: u16, options: Options) -> Self {
        std::fs::create_dir(directory).unwrap();
        let network = Network::start(&IDS, port).await;
        Members {
            directory: directory.to_owned(),
            port,
            options,
            network,
            running: Mutex::default(),
            turn: AtomicUsize::new(0),
        }
    }

    /// A member as the set knows it.
    pub(crate) fn member(&self, id: u8) -> Member {
        Member::new(&id.to_string(), &format!("{}:{}", proxy_address(id), self.port)).unwrap()
    }

    /// Starts a member as its service does each time: a founder with the first list, any other one without.
    pub(crate) async fn run(&self, id: u8) {
        let node = |id: u8| Node {
            id: self.member(id).id(),
            ip: proxy_address(id),
            rsl_port: self.port,
            learn_port: 0,
            app_port: 0,
            host_name: bytes::Bytes::new(),
        };
        let first = MemberSet { nodes: FOUNDERS.map(node).into(), ..MemberSet::default() };
        let options = Arc::clone(&self.options);
        let setup = move |setup: Setup| {
            // Member 1 restarts in place after a handover. Only that restart begins with an older state than
            // it had.
            let setup = if id == 1 { setup.step_down_in_place(false) } else { setup };
            let setup = setup.apply_on_loop(id % 2 == 1);
            options(if FOUNDERS.contains(&id) { setup.members(first.clone()) } else { setup })
        };
        let own = Member::new(&id.to_string(), &format!("{}:{}", own_address(id), self.port)).unwrap();
        let settings = Settings::joining(&self.directory, own)
            .config(config)
            .setup(|setup| setup.fast_failover(true))
            .setup(setup);
        let handle = A::start(settings.read_timeout(Duration::from_secs(20)), self.store_file(id)).await;
        self.change(|running| running.push((id, handle)));
    }

    /// Where a member keeps a state on disk.
    pub(crate) fn store_file(&self, id: u8) -> PathBuf {
        self.directory.join(format!("store-{id}/sums"))
    }

    /// Ends a member without a handover. Clients that use it meanwhile get errors.
    pub(crate) async fn kill(&self, id: u8) {
        let member = self.get(id);
        tokio::task::spawn_blocking(move || member.replica().unload()).await.unwrap();
        self.change(|running| running.retain(|(running, _)| *running != id));
    }

    /// Ends a member, and starts it again on an empty directory.
    pub(crate) async fn wipe(&self, id: u8) {
        self.kill(id).await;
        std::fs::remove_dir_all(self.directory.join(id.to_string())).unwrap();
        // A state in memory has none.
        drop(std::fs::remove_file(self.store_file(id)));
        self.run(id).await;
    }

    fn change<R>(&self, change: impl FnOnce(&mut Vec<(u8, Replicated<A>)>) -> R) -> R {
        change(&mut self.running.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(crate) fn all(&self) -> Vec<(u8, Replicated<A>)> {
        self.change(|running| running.clone())
    }

    pub(crate) fn find(&self, id: u8) -> Option<Replicated<A>> {
        self.all().into_iter().find(|(running, _)| *running == id).map(|(_, handle)| handle)
    }

    pub(crate) fn get(&self, id: u8) -> Replicated<A> {
        self.find(id).expect("it runs")
    }

    /// Waits while the member restarts in place.
    pub(crate) async fn status(&self, id: u8) -> Status {
        loop {
            if let Some(status) = self.get(id).replica().status() {
                return status;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// A member that believes that it leads, when there is one. If there are several, callers get each in
    /// turn.
    pub(crate) async fn leader(&self) -> (u8, Replicated<A>) {
        loop {
            let mut leaders = self.all();
            leaders.retain(|(_, handle)| handle.is_leader());
            if let Some(index) = self.turn.fetch_add(1, Ordering::Relaxed).checked_rem(leaders.len()) {
                return leaders.swap_remove(index);
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// One of the members that run, when there is one. Consecutive numbers give each in turn.
    pub(crate) async fn any(&self, number: u64) -> (u8, Replicated<A>) {
        loop {
            if let Some(member) = self.all().into_iter().cycle().nth(usize::try_from(number).unwrap()) {
                return member;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Makes a member lead.
    pub(crate) async fn promote(&self, id: u8) {
        while !self.get(id).is_leader() {
            self.get(id).replica().attempt_promotion();
            tokio::time::sleep(20 * PAUSE).await;
        }
    }

    /// Calls the leader until one has kept its leadership for the whole call.
    pub(crate) async fn at_leader<T>(&self, call: impl AsyncFn(Replicated<A>) -> Result<T, WriteError>) -> T {
        loop {
            match call(self.leader().await.1).await {
                Ok(result) => return result,
                Err(WriteError::NotLeader(_) | WriteError::Unknown(_)) => tokio::time::sleep(PAUSE).await,
                Err(error) => panic!("{error}"),
            }
        }
    }

    /// Adds a member that runs, or removes one, which then still runs.
    pub(crate) async fn set_member(&self, id: u8, is_member: bool) {
        let member = self.member(id);
        let change = async |leader: Replicated<A>| {
            let changed = if is_member {
                leader.add_member(member.clone()).await
            } else {
                leader.remove_member(member.id()).await
            };
            match changed {
                Ok(()) => Ok(()),
                Err(ChangeError::Write(error)) => Err(error),
                // An attempt with an unknown outcome has succeeded.
                Err(_) if leader.members().contains(&member) == is_member => Ok(()),
                Err(error) => panic!("{error}"),
            }
        };
        self.at_leader(change).await;
    }
}
