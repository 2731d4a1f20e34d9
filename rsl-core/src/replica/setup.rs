//! The arguments for starting a replica, and the reasons why a start fails.

use std::fmt;
use std::io;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use super::polling::Polling;
use super::{ByteSize, Config, ConfigError, ThreadSpawner};
use crate::net::lane::Lanes;
use crate::net::tls::Tls;
use crate::net::trunk::Trunks;
use crate::storage::{DirectoryError, Disk, OsDisk, RestoreError, SaveReplayError};
use crate::types::{MemberId, MemberSet, MemberSetError, Node, ProtocolVersion};

/// All arguments of a start except the state machine: the arguments of the legacy `Initialize`, and additional
/// options with defaults.
#[derive(Clone, Debug)]
pub struct Setup {
    pub(super) config: Config,
    pub(super) version: ProtocolVersion,
    pub(super) node: Node,
    pub(super) members: Option<MemberSet>,
    pub(super) serialize_fast_reads: bool,
    pub(super) independent_heartbeat: bool,
    pub(super) listen_on_all: bool,
    pub(super) reload_in_place: bool,
    pub(super) step_down_in_place: bool,
    pub(super) accept_all_messages: bool,
    pub(super) legacy_main_thread: bool,
    pub(super) zeroed_log: bool,
    pub(super) pipelining: bool,
    /// How often the files are checked, if damage is repaired.
    pub(super) repair_interval: Option<Duration>,
    pub(super) queue_limit: ByteSize,
    pub(super) checkpoint_rate: ByteSize,
    pub(super) majority_timeout: Option<Duration>,
    pub(super) disk_hang_limit: Option<Duration>,
    pub(super) tls: Tls,
    /// `None`: native threads, or those that replicas share.
    pub(super) spawner: Option<Arc<dyn ThreadSpawner>>,
    pub(super) shared_threads: Option<bool>,
    pub(super) journal: Option<PathBuf>,
    /// A journal of this replica alone, and the disk that holds it.
    pub(super) own_journal: Option<(FileSystem, PathBuf)>,
    pub(super) lanes: Option<Arc<dyn Lanes>>,
    pub(super) trunks: Option<Arc<Trunks>>,
    pub(super) polling: Option<Polling>,
    pub(super) disk: FileSystem,
}

/// The operating system's disk. Replicas that share a journal must have the same one.
static OS_DISK: LazyLock<Arc<dyn Disk>> = LazyLock::new(|| Arc::new(OsDisk));

/// The disk with the replica's files. Only tests use another one than the operating system's.
#[derive(Clone)]
pub(super) struct FileSystem(pub(super) Arc<dyn Disk>);

impl fmt::Debug for FileSystem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FileSystem")
    }
}

/// The limit of each queue, so that full ones leave half of a limited address space free [DEC-16].
fn default_queue_limit(most: ByteSize) -> ByteSize {
    crate::limits::memory().map_or(most, |memory| most.min(ByteSize::bytes(memory / 4)))
}

impl Setup {
    /// Starts the member without a member set, for a later *bootstrap*. Available from version 4 on [API-121].
    #[must_use]
    pub fn new(config: Config, version: ProtocolVersion, node: Node) -> Setup {
        Setup {
            config,
            version,
            node,
            members: None,
            serialize_fast_reads: false,
            independent_heartbeat: false,
            listen_on_all: false,
            reload_in_place: false,
            step_down_in_place: false,
            accept_all_messages: false,
            legacy_main_thread: false,
            zeroed_log: false,
            pipelining: false,
            repair_interval: None,
            queue_limit: default_queue_limit(ByteSize::gib(1)),
            checkpoint_rate: ByteSize::bytes(0),
            majority_timeout: None,
            disk_hang_limit: None,
            tls: Tls::process(),
            spawner: None,
            shared_threads: None,
            journal: None,
            own_journal: None,
            lanes: None,
            trunks: Trunks::of_process(),
            polling: None,
            disk: FileSystem(Arc::clone(&OS_DISK)),
        }
    }

    /// The options for a new service, whose members all use this library: the replica restarts in place when it has copied a
    /// checkpoint, asks the application about no message, writes its log over preallocated zeroes, and repairs it.
    #[must_use]
    pub fn for_new_service(config: Config, node: Node) -> Setup {
        Setup::new(config, ProtocolVersion::V6, node)
            .queue_limit(default_queue_limit(ByteSize::mib(512)))
            .reload_in_place(true)
            .accept_all_messages(true)
            .zeroed_log(true)
            .repair_damage(true)
    }

    /// Starts the member with a *member list*. These members form configuration 1 unless the directory contains a
    /// configuration [API-48].
    #[must_use]
    pub fn members(mut self, members: MemberSet) -> Setup {
        self.members = Some(members);
        self
    }

    /// Sets whether fast reads and execution exclude each other [API-78]. Default false.
    #[must_use]
    pub fn serialize_fast_reads(mut self, yes: bool) -> Setup {
        self.serialize_fast_reads = yes;
        self
    }

    /// Sets whether heartbeats continue while a callback blocks the consensus questions [API-52]. It has no effect:
    /// heartbeats always continue, because no callback runs on the loop. Default false.
    #[must_use]
    pub fn independent_heartbeat(mut self, yes: bool) -> Setup {
        self.independent_heartbeat = yes;
        self
    }

    /// Sets whether the replica listens on all addresses and leaves outgoing connections unbound [API-13]. Default
    /// false.
    #[must_use]
    pub fn listen_on_all(mut self, yes: bool) -> Setup {
        self.listen_on_all = yes;
        self
    }

    /// Sets whether the replica restarts in place after it copied a checkpoint or relinquished leadership, instead of
    /// ending [DEC-3] [DEC-13] [HARD-380] [HARD-321]. The replica then aborts its requests, calls
    /// `notify_status(false)` if it was primary, and calls `load_state`, but not `shut_down`. Default false.
    #[must_use]
    pub fn reload_in_place(mut self, yes: bool) -> Setup {
        self.reload_in_place = yes;
        self
    }

    /// Sets whether a primary that has relinquished leadership continues as a secondary and keeps its state. It aborts its
    /// requests and calls `notify_status(false)`, and neither ends nor calls `load_state` [HARD-321]. Default false.
    #[must_use]
    pub fn step_down_in_place(mut self, yes: bool) -> Setup {
        self.step_down_in_place = yes;
        self
    }

    /// Sets whether the replica accepts all messages without calling `accept_message_from_replica`. This saves two
    /// thread switches per vote [DEC-14]. Default false.
    #[must_use]
    pub fn accept_all_messages(mut self, yes: bool) -> Setup {
        self.accept_all_messages = yes;
        self
    }

    /// Sets whether two callbacks hold the replica up, as on the main thread of the legacy library. The first `resolve_node` for
    /// each member of a configuration comes before the next consensus question. And a primary sends nothing during
    /// `notify_status(true)`, so another member takes over if that hangs. Default false.
    #[must_use]
    pub fn legacy_main_thread(mut self, yes: bool) -> Setup {
        self.legacy_main_thread = yes;
        self
    }

    /// Sets whether the log is written over preallocated zeroes. A request then takes a fifth to a third less time.
    /// **Only for clusters without legacy members** [DEC-20]: after a crash the log files end in zeroes, and a
    /// legacy replica that takes the directory over must not serve them; `rsl convert --truncate` removes them. After
    /// a power failure the replica must be started with the same setting. Default false.
    #[must_use]
    pub fn zeroed_log(mut self, yes: bool) -> Setup {
        self.zeroed_log = yes;
        self
    }

    /// Sets whether this replica, as primary, begins to have several votes in flight (protocol version 7). A request then does not
    /// wait for the vote before it, which matters most where messages take long. It begins as soon as all members know version 7,
    /// and **there is no way back**: from then on, the set continues so whatever this setting says, legacy members cannot
    /// participate, and no earlier release can read the log. Default false.
    #[must_use]
    pub fn pipelining(mut self, yes: bool) -> Setup {
        self.pipelining = yes;
        self
    }

    /// Sets whether the replica repairs damaged files. It then starts although its log is damaged: it keeps what comes before the
    /// damage, sets the damaged files aside (`.unreachable`), and votes only after all other members have answered and it has
    /// learned what they have. While it runs, it reads its files once a day, at 8 MiB per second, and replaces damaged ones by a new
    /// checkpoint. Otherwise a start with a damaged log fails, as in the legacy library [HARD-375]. Default false.
    #[must_use]
    pub fn repair_damage(mut self, yes: bool) -> Setup {
        self.repair_interval = yes.then_some(super::scrub::INTERVAL);
        self
    }

    /// Limits the total size of waiting requests, and separately of waiting reads [DEC-16]. One read may be as large as
    /// this limit or the message limit, whichever is larger. Default 1 GiB, for a new service 512 MiB; a quarter of
    /// `ulimit -v` if that is less.
    #[must_use]
    pub fn queue_limit(mut self, limit: ByteSize) -> Setup {
        self.queue_limit = limit;
        self
    }

    /// Limits the rate at which a checkpoint is saved or copied, in bytes per second, so that the log gets enough
    /// disk bandwidth. While a replica saves a checkpoint, it executes nothing and starts no election [XFER-36].
    /// Default 0: no limit, as in legacy.
    #[must_use]
    pub fn checkpoint_rate(mut self, rate: ByteSize) -> Setup {
        self.checkpoint_rate = rate;
        self
    }

    /// Sets the time after which a primary steps down if no majority has answered or its log write hangs. By then
    /// another member is primary or can become it [HARD-323]. At least two seconds, and at most the configuration's
    /// `vote_max_outstanding_interval`. Default: the election delay.
    #[must_use]
    pub fn majority_timeout(mut self, timeout: Duration) -> Setup {
        self.majority_timeout = Some(timeout);
        self
    }

    /// Ends the replica when a write to its log takes longer than this, so that a service manager can act. Default: never,
    /// because a replica whose disk works again catches up by itself.
    #[must_use]
    pub fn disk_hang_limit(mut self, limit: Duration) -> Setup {
        self.disk_hang_limit = Some(limit);
        self
    }

    /// Sets the TLS settings of this replica. Default: those of the process, [`Tls::process`].
    #[must_use]
    pub fn tls(mut self, tls: Tls) -> Setup {
        self.tls = tls;
        self
    }

    /// Sets who creates the threads that run callbacks [API-51]. Default: native threads.
    #[must_use]
    pub fn spawner(mut self, spawner: Arc<dyn ThreadSpawner>) -> Setup {
        self.spawner = Some(spawner);
        self
    }

    /// Sets whether the replica shares its threads with the other replicas of the process. A single replica is faster with
    /// threads of its own, and many are with shared ones. A callback that hangs delays no other replica. Callbacks run on the
    /// threads of the [`spawner`](Self::spawner) in any case, if there is one. Default: the first replica of a process has its
    /// own.
    #[must_use]
    pub fn shared_threads(mut self, yes: bool) -> Setup {
        self.shared_threads = Some(yes);
        self
    }

    /// Makes the log durable through a journal in this directory, which all replicas of the process should share: their records
    /// then need one sync together, not one each. It should be on the same disk as the data, and only one process can use it.
    /// The replica shares its threads with others, whatever [`shared_threads`](Self::shared_threads) says.
    ///
    /// Each replica has its usual log files. **After a power failure** they may lack records that only the journal contains.
    /// The next start with this library adds them, with or without this setting, as long as the journal is there. A legacy
    /// replica or an earlier release would not. Default: no journal.
    #[must_use]
    pub fn journal(mut self, directory: impl Into<PathBuf>) -> Setup {
        self.journal = Some(directory.into());
        self
    }

    /// Makes the log of this replica durable through a journal of its own in `directory` on `disk`, which is faster than the disk of
    /// the data: persistent memory, with the crate `rsl-persistent-memory`. Only this replica can use the directory. All else is as
    /// with a shared [`journal`](Self::journal), which this setting replaces. Default: none.
    #[must_use]
    pub fn journal_on(mut self, disk: Arc<dyn Disk>, directory: impl Into<PathBuf>) -> Setup {
        self.own_journal = Some((FileSystem(disk), directory.into()));
        self
    }

    /// Sends packets through lanes of this kind to the members that have them too: RDMA, with the crate `rsl-rdma`. Logs and
    /// checkpoints are copied the same way. All else goes over TCP, and so does everything when a lane fails. Default: none.
    #[must_use]
    pub fn lanes(mut self, lanes: Arc<dyn Lanes>) -> Setup {
        self.lanes = Some(lanes);
        self
    }

    /// Sets whether the packets of this replica may take a connection that all replicas of two processes share. Such a trunk saves
    /// most system calls. It is used from eight replicas with shared threads on, unless they have TLS or other
    /// [lanes](Self::lanes). Turn it off where the network treats the ports of the sets differently. Default: on.
    #[must_use]
    pub fn trunks(mut self, yes: bool) -> Setup {
        self.trunks = Trunks::of_process().filter(|_| yes);
        self
    }

    /// For tests in one process, whose replicas have no trunks between them: this one uses trunks as if it ran in another process,
    /// among many.
    #[doc(hidden)]
    #[must_use]
    pub fn trunks_of_another_process(mut self) -> Setup {
        self.trunks = Trunks::of_busy_process().ok();
        self
    }

    /// Lets two threads of the replica look for work all the time, so that a request never waits until one wakes up. **Each takes a
    /// whole processor**, also while nothing happens: name processors that nothing else uses, or none to leave the choice to the
    /// system. It pays off when the log is in [fast memory](Self::journal_on) or the network is fast. A replica that shares its threads
    /// with others ignores it. Default: the threads sleep.
    #[must_use]
    pub fn polling(mut self, processors: impl IntoIterator<Item = usize>) -> Setup {
        self.polling = Some(Polling { processors: processors.into_iter().collect() });
        self
    }

    /// What [`tls`](Self::tls) has set.
    #[cfg(feature = "async")]
    pub(crate) const fn tls_settings(&self) -> &Tls {
        &self.tls
    }

    /// The address to listen on and to bind outgoing connections to. Unspecified means all addresses [WIRE-2]
    /// [WIRE-3].
    pub(super) const fn local_ip(&self) -> Ipv4Addr {
        if self.listen_on_all { Ipv4Addr::UNSPECIFIED } else { self.node.ip }
    }

    /// Checks the arguments, as far as that is possible without the disk [API-23] [API-46].
    pub(super) fn check(&self) -> Result<(), StartError> {
        if self.node.id.is_empty() {
            return Err(StartError::Members(MemberSetError::EmptyId));
        }
        if self.node.rsl_port == 0 {
            return Err(StartError::Members(MemberSetError::ZeroPort(self.node.id)));
        }
        // The replica then listens on a port that the system chooses, as legacy does [HARD-507].
        if self.node.effective_learn_port() == 0 {
            tracing::warn!(
                "RSL port 65535 has no default learn port: other members cannot learn from this one"
            );
        }
        match &self.members {
            Some(members) => {
                members.verify(self.version)?;
                if !members.contains(self.node.id) {
                    tracing::warn!(member = %self.node.id, "not in the member list: the replica stays inactive");
                }
            }
            None if !self.version.has_string_ids() => return Err(StartError::NeedsMembers(self.version)),
            None => {}
        }
        if !self.version.has_string_ids() && !self.node.id.is_canonical_number() {
            let (id, version) = (self.node.id, self.version);
            return Err(StartError::Members(MemberSetError::IdNotNumeric { id, version }));
        }
        Ok(())
    }
}

/// Why a replica did not start. All its resources are released [HARD-542].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The member set or this node cannot be used in this version.
    #[error(transparent)]
    Members(#[from] MemberSetError),
    /// RSL port 65535 has no default learn port after it. Not returned: such a replica starts with a warning.
    #[error("the default learn port, RSL port + 1, is above 65535")]
    NoLearnPort,
    /// Up to version 3 the caller must give a member list [API-46].
    #[error("protocol version {0} needs a member list")]
    NeedsMembers(ProtocolVersion),
    /// The directory has a history, but neither the directory nor the caller names the members [API-46].
    #[error("the directory holds decrees but no member set")]
    NoMemberSet,
    /// The data directory cannot be used: another replica uses it [DEC-26], or the disk fails.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The directory belongs to another member [V7-25].
    #[error(transparent)]
    OtherMember(Box<OtherMember>),
    /// The state cannot be restored from the directory.
    #[error("cannot restore the state: {0}")]
    Restore(String),
    /// The replica cannot listen on the packet port.
    #[error("cannot listen for packets: {0}")]
    Listen(io::Error),
    /// The replica cannot listen on the learn port.
    #[error("cannot listen on the learn port: {0}")]
    ListenLearn(io::Error),
    /// A thread could not be created.
    #[error("cannot create a thread: {0}")]
    Thread(io::Error),
}

impl StartError {
    /// The title of the legacy notification for this failure [API-46].
    #[must_use]
    pub const fn title(&self) -> &'static str {
        match self {
            StartError::Config(_) => "Could not load config",
            StartError::Members(_) | StartError::NoLearnPort => "version is not compatible with this library",
            StartError::NeedsMembers(_) => {
                "This method is not supported for versions prior RSLProtocolVersion_3"
            }
            StartError::NoMemberSet => "Machine is already bootstrapped but has no replica set info",
            StartError::Directory(_) | StartError::OtherMember(_) => "Failed to create data directory",
            StartError::Restore(_) => "Failed to restore state",
            StartError::Listen(_) => "Failed to start netlib Server",
            StartError::ListenLearn(_) => "Failed to bind on learn port",
            StartError::Thread(_) => "Could not initialize Netlib",
        }
    }
}

/// The data directory belongs to another member.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{} says that this directory belongs to member {found}, not to {own}: start {own} on its own directory. If this one is \
     to be its directory from now on, remove that file first",
    path.display()
)]
pub struct OtherMember {
    /// The identity file.
    pub path: std::path::PathBuf,
    /// The member in the file.
    pub found: MemberId,
    /// The member to start.
    pub own: MemberId,
}

/// Why a replay failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReplayError {
    /// The path of the directory cannot be used.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The history cannot be executed.
    #[error(transparent)]
    Restore(#[from] RestoreError),
    /// The decree of the checkpoint is 0, or its directory is missing or is the replayed directory [STOR-69].
    #[error("a checkpoint needs a decree other than 0 and a directory other than the replayed one")]
    Output,
    /// The checkpoint could not be written.
    #[error(transparent)]
    Save(#[from] SaveReplayError),
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(id: &str, rsl_port: u16) -> Node {
        Node {
            id: id.parse().unwrap(),
            ip: Ipv4Addr::LOCALHOST,
            rsl_port,
            learn_port: 0,
            app_port: 0,
            host_name: bytes::Bytes::new(),
        }
    }

    fn setup(version: ProtocolVersion, node: Node) -> Setup {
        Setup::new(Config::builder("d").build().unwrap(), version, node)
    }

    /// Invalid arguments are refused before the disk is used [API-46] [API-48] [API-121] [PROTO-47] [HARD-507]
    /// [HARD-512] [HARD-547].
    #[test]
    fn a_setup_is_checked_first() {
        let (v3, v4) = (ProtocolVersion::V3, ProtocolVersion::V4);
        let set = |nodes: Vec<Node>| MemberSet { nodes, ..MemberSet::default() };
        assert!(setup(v4, node("a", 1)).check().is_ok());
        assert!(matches!(setup(v3, node("1", 1)).check(), Err(StartError::NeedsMembers(_))));
        assert!(setup(v3, node("1", 1)).members(set(vec![node("1", 1)])).check().is_ok());
        assert!(matches!(
            setup(v3, node("a", 1)).members(set(vec![node("1", 1)])).check(),
            Err(StartError::Members(MemberSetError::IdNotNumeric { .. }))
        ));
        assert!(matches!(
            setup(v4, node("a", 1)).members(set(vec![])).check(),
            Err(StartError::Members(MemberSetError::Empty))
        ));
        assert!(matches!(
            setup(v4, node("a", 1)).members(set(vec![node("a", 1), node("", 2)])).check(),
            Err(StartError::Members(MemberSetError::EmptyId))
        ));
        assert!(setup(v4, node("a", 65535)).check().is_ok());
        assert!(matches!(setup(v4, node("a", 0)).check(), Err(StartError::Members(_))));
        // A replica that joins later is not in its own member list.
        assert!(setup(v4, node("a", 1)).members(set(vec![node("b", 1)])).check().is_ok());
    }
}
