//! The arguments for starting a replica.

use std::ffi::{OsStr, OsString};
use std::fmt;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::environment::Environment;
use super::new_service::FAST_DEFAULTS;
use super::value::is_blank;
use super::{ALL, Config, ConfigError, Setting, WallClock};
use crate::net::lane::Lanes;
use crate::net::tls::Tls;
use crate::net::trunk::Trunks;
use crate::runtime::{Runtime, ThreadSpawner};
use crate::storage::Disk;
use crate::types::{MemberId, MemberSet, Node, ProtocolVersion};

/// The arguments for starting a replica, except for the state machine. They include the arguments of the
/// legacy `Initialize`, and further options that have defaults.
#[derive(Clone, Debug)]
pub struct Setup {
    pub(crate) config: Config,
    /// The working directory as the program has named it. The path in `config` is made absolute when the
    /// replica starts.
    pub(crate) given_dir: PathBuf,
    /// The settings that were set by name, as row numbers in the settings table. Their values count as the
    /// program's choice, even if they equal the defaults.
    pub(crate) named: Vec<usize>,
    /// The TLS environment variables, as (row in the settings table, value). They are not applied until the
    /// replica starts, because the program may still configure TLS itself.
    pub(crate) tls_variables: Vec<(usize, OsString)>,
    pub(crate) environment: Environment,
    pub(crate) version: ProtocolVersion,
    pub(crate) node: Node,
    pub(crate) members: Option<MemberSet>,
    /// Where the clients of a `Replicated` reach this member.
    pub(crate) client_address: Option<bytes::Bytes>,
    pub(crate) runtime: Runtime,
    pub(crate) tls: Tls,
    /// Creates the threads that run callbacks. If `None`, the runtime provides them.
    pub(crate) spawner: Option<Arc<dyn ThreadSpawner>>,
    /// The disk and the directory of a journal that only this replica uses.
    pub(crate) own_journal: Option<(FileSystem, PathBuf)>,
    pub(crate) lanes: Option<Arc<dyn Lanes>>,
    /// For tests: trunks that replace those of the runtime. `disk` replaces the runtime's disk in the same
    /// way.
    pub(crate) trunks: Option<Arc<Trunks>>,
    pub(crate) disk: Option<FileSystem>,
    /// For tests: the members from which this member receives no messages.
    pub(crate) cut_off: Option<Arc<parking_lot::RwLock<Vec<MemberId>>>>,
    pub(crate) wall_clock: WallClock,
    /// For test sets: the start sets the mark of `rsl init`.
    pub(crate) marks_directory: bool,
    /// For test sets: the secret file to use where the system does not tell who calls.
    pub(crate) spare_secret: Option<PathBuf>,
    /// For the C ABI: the number of the callback that receives this replica's diagnostic log.
    pub(crate) log: Option<u32>,
    /// For the C ABI: measures how long the current completion callback has been running.
    pub(crate) completions: Option<Arc<crate::runtime::service_threads::Stopwatch>>,
}

/// The disk that a `Setup` uses.
#[derive(Clone)]
pub(crate) struct FileSystem(pub(crate) Arc<dyn Disk>);

impl fmt::Debug for FileSystem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FileSystem")
    }
}

impl Setup {
    /// Starts the member without a list of members. A later *bootstrap* supplies that list. Requires protocol
    /// version 4 or later [API-121].
    #[must_use]
    pub fn new(config: Config, version: ProtocolVersion, node: Node) -> Setup {
        let runtime = Runtime::process();
        let tls = Tls::process();
        Setup {
            given_dir: config.working_dir.clone(),
            config,
            named: Vec::new(),
            tls_variables: Vec::new(),
            environment: Environment::default(),
            version,
            node,
            members: None,
            client_address: None,
            runtime,
            tls,
            spawner: None,
            own_journal: None,
            lanes: None,
            trunks: None,
            disk: None,
            cut_off: None,
            wall_clock: WallClock::default(),
            marks_directory: false,
            spare_secret: None,
            completions: None,
            log: None,
        }
    }

    /// The options for a new service, whose members all use this library: the replica never asks the
    /// application whether to accept a message, writes its log over preallocated zeroes, and repairs a
    /// damaged log. It [restarts in place](Self::reload_in_place) only if you ask for that. The replica uses
    /// [`fast_failover`](Self::fast_failover) as long as the election delay is the default of
    /// [`ConfigBuilder::for_new_service`](super::ConfigBuilder::for_new_service).
    ///
    /// A new service reads the [environment](Self::environment). It listens beyond loopback only with a
    /// secret, with TLS, or with [`trust_network`](Self::trust_network). Its set begins only after
    /// [`init_directory`](crate::replica::init_directory) or `rsl init`.
    #[must_use]
    pub fn for_new_service(mut config: Config, node: Node) -> Setup {
        // The parameters are left as the caller has built them with `ConfigBuilder`.
        config.for_new_service(|setting| !setting.is_parameter);
        config.is_new_service = true;
        Setup::new(config, ProtocolVersion::V6, node).environment()
    }

    /// Makes the paths absolute, because the process may change its working directory while the replica
    /// runs [HARD-399].
    pub(crate) fn with_absolute_paths(mut self) -> Setup {
        self.given_dir.clone_from(&self.config.working_dir);
        // Leave the paths unchanged if a test has substituted its own disk, which may interpret paths
        // differently.
        if self.disk.is_some() {
            return self;
        }

        let Config { working_dir, journal, memory_journal, .. } = &mut self.config;
        let own_journal = self.own_journal.as_mut().map(|(_, path)| path);
        let paths = [Some(working_dir), journal.as_mut(), memory_journal.as_mut(), own_journal];
        for path in paths.into_iter().flatten() {
            // An unusable path is kept, and is reported when the replica starts.
            if let Ok(absolute) = std::path::absolute(&*path) {
                *path = absolute;
            }
        }
        self
    }

    /// Applies the new-service defaults to every setting that the program has not changed. The C ABI and the
    /// `rsl` tool use this.
    #[doc(hidden)]
    #[must_use]
    pub fn with_new_service_defaults(mut self) -> Setup {
        self.config.for_new_service(|_| true);
        self.config.is_new_service = true;
        // Most forms of the legacy `Init` in C# listen on all addresses, whether or not the program has asked
        // for that. A member on loopback has no use for it.
        if !self.node.is_beyond_loopback() {
            self.config.listen_on_all = false;
        }
        self
    }

    /// Like [`with_new_service_defaults`](Self::with_new_service_defaults), but skips the defaults that would
    /// change the contract of a callback. The C ABI uses this.
    #[doc(hidden)]
    #[must_use]
    pub fn with_fast_defaults(mut self) -> Setup {
        self.config.for_new_service(|setting| {
            FAST_DEFAULTS.iter().any(|row| ALL[*row as usize].name == setting.name)
        });
        self
    }

    /// Sets any setting by its name, such as `set("election_delay", "3 s")`. Letter case, `-` and `_` in the
    /// name are ignored. With a legacy name, the value is a number in the unit that the name states:
    /// `set("electionDelaySec", "3")`.
    ///
    /// # Errors
    /// When no setting has the name, or the value does not suit it.
    pub fn set(mut self, name: &str, value: impl AsRef<OsStr>) -> Result<Setup, ConfigError> {
        self.config.set(name, name, value.as_ref())?;
        // A blank value is no choice, and must not keep a variable from turning TLS on.
        if !is_blank(value.as_ref()) {
            self.named.extend(Setting::row(name));
        }
        Ok(self)
    }

    /// Returns the settings as the program has made them. The environment changes them only at the start.
    #[must_use]
    pub const fn config(&self) -> &Config {
        &self.config
    }

    /// Sets the runtime whose threads, journal, trunks and metrics the replica uses. Default:
    /// [`Runtime::process`].
    #[must_use]
    pub fn runtime(mut self, runtime: &Runtime) -> Setup {
        self.runtime = runtime.clone();
        self
    }

    /// Starts the member with a *member list*. These members form configuration 1 unless the directory
    /// contains a configuration [API-48].
    #[must_use]
    pub fn members(mut self, members: MemberSet) -> Setup {
        self.members = Some(members);
        self
    }

    /// Sets the TLS settings of this replica. Default: the TLS settings of the process, [`Tls::process`]. If
    /// the program sets `tls_thumbprints` or `tls_subjects`, those settings take precedence. All environment
    /// variables for TLS are ignored if TLS is already on.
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

    /// Makes the log durable through a journal in this directory, which all replicas of the runtime should
    /// share. One sync then covers the new entries of all those replicas. The directory should be on the same
    /// disk as the data, and only one process can use it. The replica shares its threads with others,
    /// whatever [`shared_threads`](Self::shared_threads) says.
    ///
    /// Each replica has its usual log files. **After a power failure** these files may lack records that only
    /// the journal contains. The next start with this library restores those records, with or without this
    /// setting, as long as the journal is there. A legacy replica would not restore
    /// them. Default: no journal.
    #[must_use]
    pub fn journal(mut self, directory: impl Into<PathBuf>) -> Setup {
        self.config.journal = Some(directory.into());
        self
    }

    /// Gives this replica a private journal in `directory` on `disk`. Use a device that is faster than the
    /// data disk, such as persistent memory from the crate `rsl-persistent-memory`. No other replica can use
    /// the directory. This setting replaces a shared [`journal`](Self::journal), and otherwise works the same
    /// way. Default: none.
    #[must_use]
    pub fn journal_on(mut self, disk: Arc<dyn Disk>, directory: impl Into<PathBuf>) -> Setup {
        self.own_journal = Some((FileSystem(disk), directory.into()));
        self
    }

    /// Adds a second transport, such as RDMA from the crate `rsl-rdma`. Its connections are called lanes.
    /// They carry packets, logs and checkpoints between the members that have this transport. All other
    /// traffic uses TCP, which is also the fallback when a lane fails. Default: none.
    #[must_use]
    pub fn lanes(mut self, lanes: Arc<dyn Lanes>) -> Setup {
        self.lanes = Some(lanes);
        self
    }

    /// For tests: makes the replica use trunks, as if it ran in a separate process with many replicas.
    /// Normally, replicas in the same process have no trunks between them.
    #[doc(hidden)]
    #[must_use]
    pub fn trunks_of_another_process(mut self) -> Setup {
        self.trunks = Trunks::of_busy_process().ok();
        self
    }

    /// Lets two threads of the replica look for work all the time, so that a request never waits for a thread
    /// to wake up. **Each takes a whole processor**, even while the replica is idle. List processors that
    /// nothing else uses, or pass an empty list to leave the choice to the system. Polling pays off when the
    /// log is in [fast memory](Self::journal_on) or the network is fast. A replica that shares its threads
    /// with others ignores this setting. Default: the threads sleep.
    #[must_use]
    pub fn polling(mut self, processors: impl IntoIterator<Item = usize>) -> Setup {
        self.config.polling = Some(processors.into_iter().collect());
        self
    }

    /// Returns the member's IP address and the settings `rdma` and `trust_rdma_network`, for use by
    /// `rsl_rdma::apply`.
    #[doc(hidden)]
    #[must_use]
    pub fn wanted_rdma(&self) -> Option<(Ipv4Addr, &str, bool)> {
        Some((self.node.ip, self.config.rdma.as_deref()?, self.config.trust_rdma_network))
    }

    /// Returns the settings `memory_journal` and `simulated_memory`, for use by
    /// `rsl_persistent_memory::apply`.
    #[doc(hidden)]
    #[must_use]
    pub fn wanted_memory_journal(&self) -> Option<(&Path, bool)> {
        Some((self.config.memory_journal.as_deref()?, self.config.simulated_memory))
    }

    /// The disk with the replica's files.
    pub(crate) fn disk(&self) -> &Arc<dyn Disk> {
        self.disk.as_ref().map_or(&self.runtime.resources.disk, |disk| &disk.0)
    }
}
