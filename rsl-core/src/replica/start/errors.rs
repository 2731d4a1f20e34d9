//! The errors of starting a replica, and the checks of the setup that need no disk access.

use std::io;

use crate::node::start;
pub use crate::node::start::OtherMember;
use crate::settings::{Admin, ConfigError, Setup, forms};
use crate::storage::{DirectoryError, LockError, RestoreError, RestoreReason, SaveReplayError};
use crate::types::{MemberSetError, ProtocolVersion};

impl Setup {
    /// Checks the arguments, as far as that is possible without the disk [API-23] [API-46].
    pub(crate) fn check(&self) -> Result<(), StartError> {
        if self.config.rdma.is_some() && self.lanes.is_none() {
            return Err(ConfigError::NotApplied { setting: "rdma", function: "rsl_rdma::apply" }.into());
        }
        if self.config.memory_journal.is_some() && self.own_journal.is_none() {
            let function = "rsl_persistent_memory::apply";
            return Err(ConfigError::NotApplied { setting: "memory_journal", function }.into());
        }
        #[cfg(feature = "metrics-server")]
        if crate::metrics::has_inherited_server() {
            return Err(StartError::Forked);
        }
        if self.node.id.is_empty() {
            return Err(StartError::Members(MemberSetError::EmptyId));
        }
        if self.node.rsl_port == 0 {
            return Err(StartError::Members(MemberSetError::ZeroPort(self.node.id)));
        }
        // Without a learn port, the replica listens on a port that the system chooses, as the legacy library
        // does [HARD-507].
        if self.node.effective_learn_port() == 0 {
            tracing::warn!(
                "RSL port 65535 has no default learn port: other members cannot learn from this one"
            );
        }
        if self.config.admin == Some(Admin::Tls) && !self.tls.is_enabled() {
            tracing::warn!(
                "admin is tls, but TLS is off, so nobody can administer this replica: turn TLS on, or set admin to socket"
            );
        }
        self.check_members()
    }

    fn check_members(&self) -> Result<(), StartError> {
        let mut nodes = self.members.as_ref().map(|members| members.nodes.clone()).unwrap_or_default();
        let is_listed = nodes.iter().any(|node| node.id == self.node.id);
        if !is_listed {
            nodes.push(self.node.clone());
        }
        forms::warn_about(&nodes);

        match &self.members {
            Some(members) => {
                members.verify(self.version)?;
                if !members.contains(self.node.id) {
                    tracing::warn!(member = %self.node.id, "not in the member list: the replica stays inactive");
                }
            }
            None if !self.version.has_bootstrap() => return Err(StartError::NeedsMembers(self.version)),
            None => {}
        }
        if !self.version.has_string_ids() && !self.node.id.is_canonical_number() {
            let id = self.node.id;
            let version = self.version;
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
    /// The member list or this replica's own entry is not valid in the configured protocol version.
    #[error(transparent)]
    Members(#[from] MemberSetError),
    /// The packet port is 65535, so there is no default learn port. This error is never returned, because
    /// such a replica starts with a warning.
    #[error("the default learn port, RSL port + 1, is above 65535")]
    NoLearnPort,
    /// The caller gave no member list, but protocol versions up to 3 require one [API-46].
    #[error("protocol version {0} needs a member list")]
    NeedsMembers(ProtocolVersion),
    /// The directory holds earlier state, but no member list, and the caller has given none [API-46].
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
    /// The replica cannot open the local socket that the setting `admin` names.
    #[error("cannot open {0}")]
    AdminSocket(io::Error),
    /// A thread could not be created.
    #[error("cannot create a thread: {0}")]
    Thread(io::Error),
    /// The runtime was closed.
    #[error("the runtime is closed")]
    Closed,
    /// A metrics server has lost its threads to a `fork`, so it would answer no health check [CABI-23].
    #[error(
        "the metrics server was started before a fork, and its threads are gone: start it after the fork"
    )]
    Forked,
}

impl StartError {
    /// Returns the title under which the legacy library reports this failure [API-46]. Failures that do not
    /// exist in the legacy library have new titles.
    #[must_use]
    pub const fn title(&self) -> &'static str {
        match self {
            StartError::Config(_) => "Could not load config",
            StartError::Members(_) | StartError::NoLearnPort => "version is not compatible with this library",
            StartError::NeedsMembers(_) => {
                "This method is not supported for versions prior RSLProtocolVersion_3"
            }
            StartError::NoMemberSet => "Machine is already bootstrapped but has no replica set info",
            StartError::Directory(DirectoryError::Journal { .. }) => "Failed to open journal",
            StartError::Restore(_) | StartError::Directory(DirectoryError::Lock(LockError::Held { .. })) => {
                "Failed to restore state"
            }
            StartError::Directory(_) => "Failed to create data directory",
            StartError::OtherMember(_) => "Data directory belongs to another member",
            StartError::Listen(_) => "Failed to start netlib Server",
            StartError::ListenLearn(_) => "Failed to bind on learn port",
            StartError::AdminSocket(_) => "Failed to open the socket for administration",
            StartError::Thread(_) | StartError::Closed | StartError::Forked => "Could not initialize Netlib",
        }
    }
}

impl From<start::StartError> for StartError {
    fn from(error: start::StartError) -> StartError {
        match error {
            start::StartError::Directory(error) => StartError::Directory(error),
            start::StartError::OtherMember(other) => StartError::OtherMember(other),
            start::StartError::Restore(error) if matches!(*error.reason, RestoreReason::NoMembers) => {
                StartError::NoMemberSet
            }
            error => StartError::Restore(error.to_string()),
        }
    }
}

/// Why a replay failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReplayError {
    /// The path of the directory cannot be used.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The checkpoint and the log cannot be replayed.
    #[error(transparent)]
    Restore(#[from] RestoreError),
    /// The output checkpoint is invalid: its decree is 0, no output directory is given, or the output
    /// directory is the one being replayed [STOR-69].
    #[error("a checkpoint needs a decree other than 0 and a directory other than the replayed one")]
    Output,
    /// The checkpoint could not be written.
    #[error(transparent)]
    Save(#[from] SaveReplayError),
    /// The application has called [`fail`](crate::replica::Replica::fail).
    #[error("the application has failed: {0}")]
    Application(String),
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::settings::Config;
    use crate::types::{MemberSet, Node};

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

    /// Invalid arguments are refused before the disk is
    /// used [API-46] [API-48] [API-121] [PROTO-47] [HARD-507] [HARD-512] [HARD-547].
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
