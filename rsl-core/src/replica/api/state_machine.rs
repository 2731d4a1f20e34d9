//! The callbacks that the application implements. They mirror the legacy `RSLStateMachine` as a Rust trait.

use std::fmt;
use std::io::{self, Read, Seek, Write};
use std::net::IpAddr;
use std::path::Path;

use super::handle::Replica;
use super::names::addresses;
use crate::replica::shared::{Cookie, Refused};
use crate::storage::{SaveAnswer, StoredPosition};
use crate::types::{Decree, Node};

/// The request that is being executed.
#[derive(Debug)]
pub struct Execution {
    decree: Decree,
    cookie: Cookie,
    save_state: bool,
}

impl Execution {
    pub(crate) const fn new(decree: Decree, cookie: Cookie) -> Execution {
        Execution { decree, cookie, save_state: false }
    }

    /// The decree that is being executed. The callback interface calls it the current sequence
    /// number [API-69].
    #[must_use]
    pub const fn decree(&self) -> Decree {
        self.decree
    }

    /// Returns the request cookie. The cookie is available only once, and only on the replica to which the
    /// request was submitted. In all other cases the result is [`Cookie::NONE`] [API-70].
    #[must_use]
    pub const fn cookie(&self) -> Cookie {
        self.cookie
    }

    /// Requests a checkpoint directly after this decree, on every replica [API-97].
    pub const fn save_state(&mut self) {
        self.save_state = true;
    }

    pub(crate) const fn wants_save(&self) -> bool {
        self.save_state
    }
}

/// A function that saves the state as it was when the snapshot was taken. It runs on a thread of the library,
/// concurrently with all callbacks.
pub type Snapshot = Box<dyn FnOnce(&mut dyn Write) -> io::Result<()> + Send>;

/// Receives the primary cookie from [`StateMachine::can_become_primary`] [API-27].
#[derive(Debug, Default)]
pub struct CookieSink {
    cookie: Vec<u8>,
    limit: Option<u64>,
    /// The length of the cookie that was last passed to `set`, if that cookie was refused as too long.
    refused_len: Option<usize>,
}

impl CookieSink {
    /// Sets the cookie. A later call replaces it [HARD-522].
    pub fn set(&mut self, cookie: &[u8]) {
        self.cookie.clear();
        let too_long = self.limit.is_some_and(|limit| cookie.len() as u64 > limit);
        if too_long || self.cookie.try_reserve_exact(cookie.len()).is_err() {
            self.refused_len = Some(cookie.len());
            return;
        }
        self.refused_len = None;
        self.cookie.extend_from_slice(cookie);
    }

    pub(crate) fn with_limit(limit: u64) -> CookieSink {
        CookieSink { limit: Some(limit), ..CookieSink::default() }
    }

    /// Returns the cookie. If the cookie was too long, returns its length as the error.
    pub(crate) fn into_bytes(self) -> Result<Vec<u8>, usize> {
        self.refused_len.map_or(Ok(self.cookie), Err)
    }
}

/// Reads the application's part of a checkpoint. Headers and block checksums are hidden. A damaged block
/// causes an error of the kind `InvalidData` [API-36].
pub trait StateReader: Read + Seek + fmt::Debug {
    /// The size of the application state in bytes [API-39].
    fn size(&self) -> u64;
    /// The path of the checkpoint file.
    fn path(&self) -> &Path;
    /// The number of state bytes in each checksummed block, or `None` if the file has no blocks. A single
    /// read never crosses the end of a block.
    fn block_len(&self) -> Option<u64> {
        None
    }
    /// The number of bytes in the file before the application's state.
    fn header_len(&self) -> u64 {
        0
    }

    /// The last decree that was applied to the state in this checkpoint.
    fn decree(&self) -> Decree {
        Decree::ZERO
    }
}

/// The callbacks that the application implements. All threads call the same object. This table shows which
/// thread runs each callback, and which callbacks can run at the same time [API-61]:
///
/// | callbacks | thread | overlap |
/// |---|---|---|
/// | `load_state`, and execution of what the log holds | the one that starts the replica | nothing else runs |
/// | `before_execute`, `execute`, `after_execute`, `notify_configuration_changed`, `notify_primary_recovered` | execute | nothing of this row and the next two |
/// | `notify_status`, `abort_request` and `abort_change_configuration` of replicated requests, the two notifications of a bootstrap | callback | likewise, and no question |
/// | `try_save_state`, `state_saved`, `state_copied` | execute, copy | each other and fast reads |
/// | `execute_fast_read`, `abort_request(FastReadStale)` | readers | each other; anything unless fast reads are serialized |
/// | `can_become_primary`, `accept_message_from_replica` | callback | anything but the other callbacks of that thread |
/// | `resolve_node` | resolver | anything |
/// | `abort_request(ShuttingDown)`, then `shut_down` | the one that unloads, else callback | nothing; they are the last calls |
///
/// Every callback may call the replica's request methods and getters: none of them waits for a
/// callback [PROTO-174]. A panic in a callback ends the replica with `StopReason::Panicked`.
pub trait StateMachine: Send + Sync + 'static {
    /// Receives the handle of the replica that this state machine belongs to. This is the first call, and it
    /// comes only once. The handle's request methods return `NotPrimary` until the replica runs.
    fn attach(&self, replica: &Replica) {
        let _ = replica;
    }

    /// Loads a checkpoint, or the empty initial state if there is none. If it returns `false`, the next older
    /// checkpoint is tried, so the application must be able to start again from an empty state [API-95].
    fn load_state(&self, checkpoint: Option<&mut dyn StateReader>) -> bool;

    /// Called before the requests of one decree are executed [API-71].
    fn before_execute(&self) {}

    /// Executes a request. The bytes are valid only during the call.
    fn execute(&self, request: &[u8], execution: &mut Execution);

    /// Reports that all requests of the decree are executed.
    fn after_execute(&self) {}

    /// For a state on disk: makes all executed requests durable, and returns the position that the state has
    /// reached. The application stores the decree of each request together with its effect;
    /// [`Replica::set_identity`] identifies the set. `None`, the default, means a state in memory. All
    /// members of a set must be of one kind.
    ///
    /// The replica calls this method before each `load_state`, and in place of saving a checkpoint. With a
    /// state on disk:
    ///
    /// - At its start, the replica calls `load_state(None)`, which means "continue with what you have", and
    ///   executes the later decrees only. The start fails if the state is ahead of the log, or belongs to
    ///   another set.
    /// - The whole state is saved only for a member that needs it, and for a backup.
    /// - `load_state` with a checkpoint replaces the state, also while the replica runs. Unless the whole
    ///   load is one transaction, first store [`StoredPosition::LOADING`] as the position. Always store
    ///   [`StateReader::decree`] last. Storing position 0 during the load would make a half-loaded state look
    ///   empty.
    ///
    /// # Errors
    /// An error ends the replica.
    fn stored_position(&self) -> io::Result<Option<StoredPosition>> {
        Ok(None)
    }

    /// Returns a snapshot that can be saved while execution continues. With `None`, the default, the replica
    /// calls [`save_state`](Self::save_state) and executes nothing meanwhile.
    ///
    /// # Errors
    /// After an error, no checkpoint or copy is made, and the replica tries again later.
    fn snapshot(&self) -> io::Result<Option<Snapshot>> {
        Ok(None)
    }

    /// Executes a fast read. The replica calls this once the state has reached the decree that the read
    /// requires.
    fn execute_fast_read(&self, request: &[u8], cookie: Cookie) {
        let _ = (request, cookie);
    }

    /// Reports that a request or fast read was aborted, so no execution callback will receive its `cookie`.
    /// For a replicated request, `NotPrimary` and `ShuttingDown` mean that the outcome is unknown [API-73].
    fn abort_request(&self, why: Refused, cookie: Cookie) {
        let _ = (why, cookie);
    }

    /// Writes the state to `writer`. Return `false` to refuse. The replica then saves no checkpoint until the
    /// application calls `allow_save_state(true)` [API-99].
    fn try_save_state(&self, writer: &mut dyn Write) -> bool;

    /// Like `try_save_state`, but can also report a failure, after which the replica tries again later. The
    /// replica calls only this method, and the default implementation calls `try_save_state`.
    fn save_state(&self, writer: &mut dyn Write) -> SaveAnswer {
        if self.try_save_state(writer) { SaveAnswer::Saved } else { SaveAnswer::Refused }
    }

    /// Reports that the checkpoint of the state after `decree` is durable under this path [API-98].
    fn state_saved(&self, decree: Decree, file: &Path) {
        let _ = (decree, file);
    }

    /// Reports that a checkpoint was copied from another replica. If `file` is `None`, a copy requested with
    /// `copy_state_from_replica` found no source [API-101].
    fn state_copied(&self, decree: Decree, file: Option<&Path>, cookie: Cookie) {
        let _ = (decree, file, cookie);
    }

    /// Reports that the replica has become primary or has ceased to be. It is called only on changes, and a
    /// replica starts as not primary [API-79].
    fn notify_status(&self, is_primary: bool) {
        let _ = is_primary;
    }

    /// Reports that this replica has executed everything that was chosen under earlier primaries [PROTO-130].
    fn notify_primary_recovered(&self) {}

    /// Reports that the configuration has changed. If this replica requested the change, the cookie is that
    /// of the request.
    fn notify_configuration_changed(&self, cookie: Cookie) {
        let _ = cookie;
    }

    /// Reports that a configuration change requested on this replica was aborted. The application will get no
    /// further notification with this `cookie`.
    fn abort_change_configuration(&self, why: Refused, cookie: Cookie) {
        let _ = (why, cookie);
    }

    /// Decides whether this replica may start an election. The application can set a primary cookie in
    /// `sink`, which the replica sends with its Prepare message and its log entries [API-81].
    fn can_become_primary(&self, sink: &mut CookieSink) -> bool {
        let _ = sink;
        true
    }

    /// Decides whether the replica replies to a log entry or Prepare message from the member `from`. The
    /// message has already been written to the log [API-82].
    fn accept_message_from_replica(&self, from: &Node, cookie: &[u8]) -> bool {
        let _ = (from, cookie);
        true
    }

    /// Fills in the address of a peer. Returns `true` if the address is usable [API-94].
    ///
    /// With `true` and the address 0.0.0.0, the replica uses an IPv6 address: the one that this call's last
    /// [`default_resolve`] has found, or else one of the host name in `node`.
    fn resolve_node(&self, node: &mut Node) -> bool {
        default_resolve(node)
    }

    /// Decides whether the replica restarts in place, within the same process, after it has copied a
    /// checkpoint or relinquished leadership. By default the replica ends instead, so that the process can be
    /// restarted [DEC-3]. The callback thread calls this after all other callbacks. It is not called if
    /// `Setup::reload_in_place` is set.
    fn reload_in_place(&self) -> bool {
        false
    }

    /// Reports that the replica has ended or is about to end. This is the last callback [API-106].
    fn shut_down(&self, why: Refused) {
        let _ = why;
    }
}

/// The built-in resolver. If `node` has no IP address, this function sets the first address of its host
/// name [API-94] [HARD-569]. If that is an IPv6 address, the function returns `true` and leaves `node.ip` at
/// 0.0.0.0. Inside `resolve_node`, the function waits at most 250 ms; the result of a slower look-up is
/// returned by a later call. The replica tries the host's other addresses automatically.
#[must_use]
pub fn default_resolve(node: &mut Node) -> bool {
    if node.rsl_port == 0 {
        return false;
    }
    if !node.ip.is_unspecified() {
        return true;
    }
    let Some(&first) = addresses(node).first() else { return false };
    if let IpAddr::V4(ip) = first {
        node.ip = ip;
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;

    fn node(ip: Ipv4Addr, host: &'static str, rsl_port: u16) -> Node {
        Node { id: "1".parse().unwrap(), ip, rsl_port, learn_port: 0, app_port: 0, host_name: host.into() }
    }

    /// The built-in resolver keeps a known address and otherwise resolves the host
    /// name [API-94] [HARD-569] [WIRE-4].
    #[test]
    fn the_built_in_resolver_keeps_addresses_and_looks_names_up() {
        let mut known = node(Ipv4Addr::new(10, 0, 0, 1), "localhost", 1);
        assert!(default_resolve(&mut known));
        assert_eq!(known.ip, Ipv4Addr::new(10, 0, 0, 1));
        let mut named = node(Ipv4Addr::UNSPECIFIED, "localhost", 1);
        assert!(default_resolve(&mut named));
        assert!(named.ip.is_loopback());
        assert!(!default_resolve(&mut node(Ipv4Addr::LOCALHOST, "localhost", 0)));
        for (host, ip) in [("fd00::7", Ipv4Addr::UNSPECIFIED), ("::ffff:127.0.0.1", Ipv4Addr::LOCALHOST)] {
            let mut literal = node(Ipv4Addr::UNSPECIFIED, host, 1);
            assert!(default_resolve(&mut literal));
            assert_eq!(literal, node(ip, host, 1));
        }
        assert!(!default_resolve(&mut node(Ipv4Addr::UNSPECIFIED, "::", 1)));
        // Windows takes the empty name for this machine.
        assert_eq!(default_resolve(&mut node(Ipv4Addr::UNSPECIFIED, "", 1)), cfg!(windows));
    }

    /// The last cookie is used [HARD-522].
    #[test]
    fn the_last_primary_cookie_wins() {
        let mut sink = CookieSink::default();
        sink.set(b"first and longer");
        sink.set(b"second");
        assert_eq!(sink.into_bytes().unwrap(), b"second");
        let limited = |cookies: &[&[u8]]| {
            let mut sink = CookieSink::with_limit(2);
            cookies.iter().for_each(|cookie| sink.set(cookie));
            (sink.cookie.capacity() < 100, sink.into_bytes())
        };
        assert_eq!(limited(&[b"ab", &[0; 100]]), (true, Err(100)));
        assert_eq!(limited(&[b"abc", b"ab"]), (true, Ok(b"ab".to_vec())));
    }
}
