//! The members of a set, and the settings of one replica.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;

use crate::replica::{ByteSize, ConfigBuilder, ConfigError, Setup, StartError};
use crate::settings::forms::Address;
use crate::types::{MemberId, MemberIdError, MemberSet, Node};

/// A member of the set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub(super) node: Node,
    /// Where clients reach the member.
    pub(super) client: String,
}

/// Why settings are invalid.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SettingsError {
    /// The id of a member is invalid.
    #[error("member {id:?}: {error}")]
    Id {
        /// The invalid id.
        id: String,
        /// Why the id is invalid.
        error: MemberIdError,
    },
    /// The address of a member is invalid.
    #[error("address {0:?}: HOST:PORT is expected, with a port from 1 to 65534")]
    Address(String),
    /// This member's id is not among the members.
    #[error("member {0} is not among the members")]
    NotAMember(MemberId),
    /// A setting that is given by name is missing, unknown or invalid. The message names the setting as the
    /// caller spelled it.
    #[error("{0}")]
    Named(String),
}

/// Why a replica did not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartFailure {
    /// A parameter is out of range.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The state could not be restored, or the ports could not be opened.
    #[error(transparent)]
    Start(#[from] StartError),
    /// A thread could not be spawned, or the code that creates the application has panicked.
    #[error("the thread of the start has failed: {0}")]
    Thread(std::io::Error),
    /// The directory of the store cannot be created or is in use, or the application cannot open its store.
    #[error("the store cannot be opened: {0}")]
    Store(Box<dyn std::error::Error + Send + Sync>),
    /// The state implements [`Timed`](super::Timed), but [`Application::timed`](super::Application::timed)
    /// returns `None`. The text says what to add.
    #[error("{0}")]
    TimedIsNotCalled(String),
}

impl Member {
    /// The members in a text such as `1@10.0.0.1:4000,2@10.0.0.2:4000`. Commas, semicolons, spaces or line
    /// ends separate them. A line that begins with `#` or `//` is a comment.
    ///
    /// # Errors
    /// The error names the entry that is wrong.
    pub fn list(text: &str) -> Result<Vec<Member>, String> {
        let member = |text: &str| {
            let (id, address) =
                text.split_once('@').ok_or_else(|| format!("{:?} is not ID@HOST:PORT", text.trim()))?;
            Member::new(id, address).map_err(|error| error.to_string())
        };
        crate::settings::forms::member_entries(text, |_| false)?.iter().map(|entry| member(entry)).collect()
    }

    /// Creates a member with an id of your choice, and an address `HOST:PORT` where the other members reach
    /// it. Its learn port is `PORT` + 1, unless you write `HOST:PORT:LEARNPORT`. Every member needs its own
    /// id and ports. Write an IPv6 address in brackets.
    ///
    /// If `HOST` is an IP address, the replica listens on that address. For `localhost` it listens on
    /// loopback, and for any other host name on all IPv4 addresses. The setting `listen` overrides all three
    /// cases. An address beyond loopback needs a secret, TLS or [`trust_network`](Setup::trust_network).
    ///
    /// # Errors
    /// When the id or the address is invalid.
    pub fn new(id: &str, address: &str) -> Result<Member, SettingsError> {
        let wrong = || SettingsError::Address(address.to_owned());
        let id = id.trim().parse().map_err(|error| SettingsError::Id { id: id.to_owned(), error })?;
        let address: Address = address.parse().map_err(|_| wrong())?;
        let node = address.node(id);
        let is_nowhere = address.known_ip().is_some_and(|ip| ip.is_unspecified());
        if node.rsl_port == 0 || node.effective_learn_port() == 0 || is_nowhere {
            return Err(wrong());
        }
        Ok(Member { node, client: String::new() })
    }

    /// Sets where clients reach the member, for instance a URL. While the member leads, the other members
    /// refer clients to this address.
    ///
    /// A member announces the client address that it was started with. From then on, that address overrides
    /// the one in the list of members.
    #[must_use]
    pub fn with_client_address(mut self, address: impl Into<String>) -> Member {
        self.client = address.into().replace(['\n', '\r'], " ");
        self
    }

    /// Makes the member non-voting: it applies everything and serves reads, but counts for no majority and
    /// never leads.
    #[must_use]
    pub fn non_voting(self) -> Member {
        Member { node: self.node.voting(false), ..self }
    }

    /// Makes the member a [`Witness`](super::Witness), which votes without running the service. In an
    /// address, `HOST:PORT/#witness` says the same.
    #[must_use]
    pub fn witness(self) -> Member {
        Member { node: self.node.as_witness(), ..self }
    }

    /// Whether the member is a witness.
    #[must_use]
    pub fn is_witness(&self) -> bool {
        self.node.is_witness()
    }

    /// Whether the member is a voting member.
    #[must_use]
    pub fn is_voting(&self) -> bool {
        self.node.is_voting()
    }

    /// The id of the member.
    #[must_use]
    pub const fn id(&self) -> MemberId {
        self.node.id
    }

    /// Where clients reach the member. Empty if no address was given.
    #[must_use]
    pub fn client_address(&self) -> &str {
        &self.client
    }
}

/// Builds a `MemberSet`. The client addresses are stored in the configuration cookie, because every protocol
/// version carries that cookie. Each line of the cookie has the form `ID ADDRESS`.
pub(super) fn member_set(members: &[Member]) -> MemberSet {
    let lines = members.iter().filter(|member| !member.client.is_empty());
    let cookie: String = lines.map(|member| format!("{} {}\n", member.node.id, member.client)).collect();
    MemberSet { nodes: members.iter().map(|member| member.node.clone()).collect(), cookie: cookie.into() }
}

/// The members of a set, with their client addresses. The set may come from [`member_set`] or from another
/// program.
pub(super) fn members_of(set: &MemberSet) -> Vec<Member> {
    let cookie = String::from_utf8_lossy(&set.cookie);
    let client = |node: &Node| {
        let id = node.id.to_string();
        let lines = cookie.lines().filter_map(|line| line.strip_prefix(&id)?.strip_prefix(' '));
        lines.map(str::to_owned).next().unwrap_or_default()
    };
    set.nodes.iter().map(|node| Member { node: node.clone(), client: client(node) }).collect()
}

/// The settings of one replica. They begin with the defaults of a new service, each call changes them in
/// turn, and [environment variables](Setup::environment) override them at the start.
///
/// The defaults are those of [`ConfigBuilder::for_new_service`] and [`Setup::for_new_service`]. In addition,
/// a new set [waits for all its founders](Setup::wait_for_all_founders), a leader
/// [keeps its state](Setup::step_down_in_place) when it steps down, and a member
/// [loads a copied state](Setup::reload_in_place) without a restart. It ignores the
/// [`Bootstrap`](ConfigBuilder::remote_bootstrap) of a service with callbacks.
///
/// A service's own file can hold the settings, because they implement `Deserialize`, with the names and the
/// checks of [`named`](Settings::named). A value may also be a number or a boolean, and a list may be a
/// sequence:
///
/// ```
/// # use rsl_core::replicated::Settings;
/// let text = r#"{"directory": "data", "id": 1, "members": ["1@127.0.0.1:4000"], "election_delay": "3 s"}"#;
/// let settings: Settings = serde_json::from_str(text).unwrap();
/// ```
#[derive(Clone)]
pub struct Settings {
    pub(super) setup: Setup,
    /// The directory of a state on disk, if it is not the default one.
    pub(super) store: Option<PathBuf>,
    /// Whether the .NET binding implements `stop_host` itself, so that the library must not end the process.
    pub(super) binding_stops_host: bool,
    /// Whether the replica is started on the library's own async runtime. That runtime is always running, so
    /// tasks spawned on it cannot stall.
    pub(super) has_own_runtime: bool,
}

impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Settings")
            .field("own", &self.setup.node)
            .field("members", &self.setup.members)
            .finish_non_exhaustive()
    }
}

impl Settings {
    /// Creates the settings for member `id` of a set with the given founders. `directory` holds the member's
    /// files. Give every founder the same list. Once the directory holds a stored list of members, the given
    /// list is ignored.
    ///
    /// # Errors
    /// When the id is invalid or not in the list.
    pub fn new(
        directory: impl Into<PathBuf>,
        id: &str,
        members: &[Member],
    ) -> Result<Settings, SettingsError> {
        let id: MemberId =
            id.trim().parse().map_err(|error| SettingsError::Id { id: id.to_owned(), error })?;
        let own = members.iter().find(|member| member.node.id == id).ok_or(SettingsError::NotAMember(id))?;
        Ok(Settings::joining(directory, own.clone()).setup(|setup| setup.members(member_set(members))))
    }

    /// Settings by name, as in C++ and C#: `directory`, `id`, and either `members` to found a set or
    /// `address` to join one. All names of docs/SETTINGS.md are accepted.
    ///
    /// ```
    /// # use rsl_core::replicated::Settings;
    /// Settings::named([("directory", "data"), ("id", "1"), ("members", "1@127.0.0.1:4000"), ("election_delay", "3 s")]).unwrap();
    /// ```
    ///
    /// # Errors
    /// When a setting is missing, unknown or wrong.
    pub fn named(
        pairs: impl IntoIterator<Item = (impl Into<String>, impl Into<String>)>,
    ) -> Result<Settings, SettingsError> {
        let pairs: Vec<_> = pairs.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
        super::named::settings(&pairs).map_err(SettingsError::Named)
    }

    /// Settings for a replica that waits until the leader adds it with
    /// [`add_member`](super::Replicated::add_member).
    pub fn joining(directory: impl Into<PathBuf>, own: Member) -> Settings {
        let ConfigBuilder(config) = ConfigBuilder::for_new_service(directory);
        let mut setup = Setup::for_new_service(config, own.node);
        setup.client_address = Some(own.client).filter(|address| !address.is_empty()).map(Bytes::from);
        Settings { setup, store: None, binding_stops_host: false, has_own_runtime: false }
    }

    /// Makes a new set wait until all its founders are running, which is the default. Without this wait, the
    /// set could be created twice: a founder that has lost its disk could form a majority with a founder that
    /// has never run.
    #[must_use]
    pub fn wait_for_all_founders(self) -> Settings {
        self.setup(|setup| setup.wait_for_all_founders(true))
    }

    /// Names the directory of a [state on disk](super::Replicated::start_on_disk). Each member needs its own.
    /// Default: `ID.store` in the data directory.
    #[must_use]
    pub fn store(self, directory: impl Into<PathBuf>) -> Settings {
        Settings { store: Some(directory.into()), ..self }
    }

    /// Ignores the environment variables that name settings. This is for a process with members of several
    /// sets, which one variable would change all at once. A variable that asks for more protection
    /// [still fails the start](Setup::ignore_environment).
    #[must_use]
    pub fn ignore_environment(self) -> Settings {
        self.setup(Setup::ignore_environment)
    }

    /// Changes parameters of the replica.
    #[must_use]
    pub fn config(mut self, change: impl FnOnce(ConfigBuilder) -> ConfigBuilder) -> Settings {
        // `change` may return a fresh builder, which knows nothing of the options.
        let changed = change(ConfigBuilder(self.setup.config.clone()));
        self.setup.config.take_parameters(changed);
        self
    }

    /// Changes options of the replica, such as TLS.
    #[must_use]
    pub fn setup(self, change: impl FnOnce(Setup) -> Setup) -> Settings {
        Settings { setup: change(self.setup), ..self }
    }

    /// Sets the total timeout of a read. It covers the wait for a majority, and the wait for this member to
    /// catch up or to restart in place. Default 30 s.
    #[must_use]
    pub const fn read_timeout(mut self, timeout: Duration) -> Settings {
        self.setup.config.read_timeout = timeout;
        self
    }

    /// Sets the memory limit for the set's [idempotency keys](super::Replicated::write_idempotent). The limit
    /// applies to the writes that this member submits. It allows one key per 256 bytes, and reserves half of
    /// the memory for stored answers. Default 512 MiB, or less in a small container.
    #[must_use]
    pub const fn key_memory(mut self, bytes: u64) -> Settings {
        self.setup.config.choose_key_memory(ByteSize::bytes(bytes));
        self
    }

    /// Sets whether the process exits with code 1 when the member stops by itself, so that a service manager
    /// can restart the process.
    #[must_use]
    pub const fn stop_host(mut self, stops: bool) -> Settings {
        self.setup.config.stop_host = stops;
        self
    }

    /// Sets how many bytes of the newest commands and answers are kept for
    /// [`stream`](super::Replicated::stream). Default 8 MiB.
    #[must_use]
    pub const fn stream_memory(mut self, bytes: usize) -> Settings {
        self.setup.config.choose_stream_memory(ByteSize::bytes(bytes as u64));
        self
    }

    /// Checks the program's values, and applies the environment.
    pub(super) fn into_setup(self) -> Result<Setup, ConfigError> {
        let mut setup = self.setup;
        setup.config = ConfigBuilder(setup.config).build()?;
        // A call of `setup` may have returned a fresh `Setup`, or have read the environment early.
        setup.config.is_new_service = true;
        setup.config.for_replicated();
        let mut setup = setup.environment().with_environment()?;
        if self.binding_stops_host {
            setup.config.stop_host = false;
        }
        setup.config.fit_into_memory();
        Ok(setup)
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn addresses_are_names_or_numbers() {
        let member = Member::new(" a ", "10.0.0.1:4000").unwrap();
        assert_eq!((member.node.ip, member.node.rsl_port), (Ipv4Addr::new(10, 0, 0, 1), 4000));
        let named = Member::new("b", "db.example:4000 ").unwrap();
        assert_eq!((&named.node.host_name[..], named.node.ip), (&b"db.example"[..], Ipv4Addr::UNSPECIFIED));
        for wrong in
            ["", "10.0.0.1", ":4000", "10.0.0.1:0", "10.0.0.1:65535", "0.0.0.0:4000", "::1:4000", "a:x"]
        {
            assert!(Member::new("a", wrong).is_err(), "{wrong}");
        }
        Member::new("a".repeat(64).as_str(), "10.0.0.1:4000").unwrap_err();
    }

    /// The addresses for clients travel with the set, whatever they contain.
    #[test]
    fn client_addresses_travel_with_the_set() {
        let member = |id: &str, client: &str| Member::new(id, "h:1").unwrap().with_client_address(client);
        let members = [
            member("1", "http://a b/?x=\u{e4}"),
            member("11", "second"),
            member("2", ""),
            member("3", "x\n2 y"),
        ];
        let found = members_of(&member_set(&members));
        let clients: Vec<&str> = found.iter().map(Member::client_address).collect();
        assert_eq!(clients, ["http://a b/?x=\u{e4}", "second", "", "x 2 y"]);
        let foreign = MemberSet { cookie: Bytes::from_static(b"\xff\xfe1 no"), ..member_set(&members) };
        assert_eq!(members_of(&foreign)[0].client_address(), "");
    }
}
