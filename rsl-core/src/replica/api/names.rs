//! The built-in look-up of host names.
//!
//! The application gets one call of `resolve_node` at a time, and a name server may take many seconds to time
//! out. So inside such a call a look-up runs on a thread of its own, and a later call takes its result.
//!
//! The application calls the built-in look-up as a plain function, which returns at most one IPv4 address and
//! no error. The resolver therefore lends its [`LookUps`] to the thread for the call, and reads the details
//! there.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::{IpAddr, ToSocketAddrs as _};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use crate::threads::Threads;
use crate::types::Node;

/// How long a call of `resolve_node` waits for a host name look-up that it has started.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(250);
/// A look-up result becomes stale if it is not collected within this time.
const MAX_RESULT_AGE: Duration = Duration::from_secs(5);

/// A host name look-up is discarded if nobody has asked for its result for this long. By then, the peer in
/// question has either left the set or has a working address.
const ABANDON_AFTER: Duration = Duration::from_secs(60);

type LookUpResult = Result<Vec<IpAddr>, String>;

thread_local! {
    /// The look-up state of the replica that is currently calling `resolve_node` on this thread. The value is
    /// `None` outside such a call, so the thread-local needs no destructor.
    static CURRENT: RefCell<std::mem::ManuallyDrop<Option<Box<LookUps>>>> = const { RefCell::new(std::mem::ManuallyDrop::new(None)) };
}

/// The result of a look-up and the time at which it ended, or a timeout if it is still running.
type Polled = Result<(LookUpResult, Instant), RecvTimeoutError>;

/// A host name look-up that has started, and whose result has not been collected yet.
#[derive(Debug)]
struct Running {
    /// Receives the result, and the time at which the look-up ended.
    result: Receiver<(LookUpResult, Instant)>,
    asked_at: Instant,
}

/// The state of one replica's host name look-ups.
#[derive(Debug)]
pub(crate) struct LookUps {
    threads: Arc<Threads>,
    /// The address that the replica listens on. Peers recognize the replica by this address, so outgoing
    /// connections use the same address family.
    own_ip: IpAddr,
    running: BTreeMap<String, Running>,
    #[cfg(test)]
    pretended: BTreeMap<String, Vec<IpAddr>>,
    /// The addresses that the most recent host name look-up found.
    last_addresses: Vec<IpAddr>,
    /// The error message of the last look-up, if it found no address.
    last_error: Option<String>,
}

/// The failure to resolve a peer.
#[derive(Debug)]
pub(crate) struct Unresolved {
    /// Why the last built-in look-up found no address. `None` if it found one, or there was no such look-up.
    pub(crate) look_up_error: Option<String>,
}

impl LookUps {
    pub(crate) fn new(threads: &Arc<Threads>, own_ip: IpAddr) -> Box<LookUps> {
        let threads = Arc::clone(threads);
        let running = BTreeMap::new();
        Box::new(LookUps {
            threads,
            own_ip,
            running,
            #[cfg(test)]
            pretended: BTreeMap::new(),
            last_addresses: Vec::new(),
            last_error: None,
        })
    }

    /// For tests: makes `host` resolve to these addresses.
    #[cfg(test)]
    pub(crate) fn pretend(&mut self, host: &str, addresses: &[IpAddr]) {
        self.pretended.insert(host.to_owned(), addresses.to_vec());
    }

    /// Runs `resolve`, whose built-in look-ups then use the `LookUps` in `slot`. Meanwhile, these are in the
    /// thread-local `CURRENT`.
    pub(crate) fn lend_to_this_thread<T>(
        slot: &mut Option<Box<LookUps>>,
        resolve: impl FnOnce() -> Option<T>,
    ) -> Result<T, Unresolved> {
        struct SwapBack<'a>(&'a mut Option<Box<LookUps>>);
        impl Drop for SwapBack<'_> {
            fn drop(&mut self) {
                CURRENT.with_borrow_mut(|current| std::mem::swap(&mut **current, self.0));
            }
        }
        CURRENT.with_borrow_mut(|current| std::mem::swap(&mut **current, slot));
        let swap_back = SwapBack(slot);
        let resolved = resolve();
        drop(swap_back);

        let look_up_error = slot.as_mut().and_then(|look_ups| look_ups.last_error.take());
        resolved.ok_or(Unresolved { look_up_error })
    }

    /// Runs `call`, and returns its result with all addresses that its last built-in look-up has found. The
    /// list is empty if `call` made no such look-up, or no `LookUps` are lent to this thread.
    pub(crate) fn record_addresses<T>(call: impl FnOnce() -> T) -> (T, Vec<IpAddr>) {
        let take_addresses = || {
            CURRENT.with_borrow_mut(|current| match current.as_mut() {
                Some(look_ups) => std::mem::take(&mut look_ups.last_addresses),
                None => Vec::new(),
            })
        };
        // Discard the addresses of an earlier look-up.
        take_addresses();
        let result = call();
        (result, take_addresses())
    }

    fn addresses(&mut self, host: &str) -> Vec<IpAddr> {
        let own_ip = self.own_ip;
        let usable = self.find(host).and_then(|all| {
            let usable: Vec<IpAddr> = all.iter().copied().filter(|ip| reaches(own_ip, *ip)).collect();
            match all.first() {
                Some(other) if usable.is_empty() => Err(format!(
                    "it has only addresses such as {other}, and this replica listens on {own_ip}; for IPv4 and IPv6, set listen to ::"
                )),
                _ => Ok(usable),
            }
        });
        self.last_error = usable.as_ref().err().cloned();
        self.last_addresses = usable.unwrap_or_default();
        self.last_addresses.clone()
    }

    /// Collects the result of an earlier look-up of `host`. Starts a new one if there is none, or it is
    /// stale.
    fn find(&mut self, host: &str) -> LookUpResult {
        // An IP address needs no name server, and so no thread.
        if host.parse::<IpAddr>().is_ok() {
            return look_up(host);
        }
        #[cfg(test)]
        if let Some(pretended) = self.pretended.get(host) {
            return Ok(pretended.clone());
        }

        let earlier = self.poll(host, Instant::now());
        let result = match earlier {
            Some(Ok((_, ended_at))) if ended_at.elapsed() >= MAX_RESULT_AGE => self.start(host)?,
            Some(result) => result,
            None => self.start(host)?,
        };
        let is_still_running = result == Err(RecvTimeoutError::Timeout);
        if !is_still_running {
            self.running.remove(host);
        }
        match result {
            Ok((found, _)) => found,
            Err(_) => Err("the name server has not answered yet".to_owned()),
        }
    }

    /// Polls the pending look-up of `host` without blocking. Returns `None` if no look-up of `host` is
    /// pending.
    fn poll(&mut self, host: &str, now: Instant) -> Option<Polled> {
        self.running.retain(|_, running| now.duration_since(running.asked_at) < ABANDON_AFTER);
        let running = self.running.get_mut(host)?;
        running.asked_at = now;
        Some(running.result.recv_timeout(Duration::ZERO))
    }

    /// Starts a look-up, and waits briefly for its result. Fails if no thread can be created.
    fn start(&mut self, host: &str) -> Result<Polled, String> {
        let (sender, receiver) = mpsc::channel();
        let name = host.to_owned();
        // A failed send is ignored, because the replica may end before the look-up does.
        let body = move || drop(sender.send((look_up(&name), Instant::now())));
        let thread = std::thread::Builder::new().name("rsl name".to_owned());
        self.threads.start(thread, body).map_err(|error| format!("no thread to look it up: {error}"))?;
        let result = receiver.recv_timeout(LOOKUP_TIMEOUT);
        self.running.insert(host.to_owned(), Running { result: receiver, asked_at: Instant::now() });
        Ok(result)
    }
}

/// Whether a replica that listens on `own_ip` can exchange packets with `other`, given their address
/// families.
pub(super) const fn reaches(own_ip: IpAddr, other: IpAddr) -> bool {
    let listens_on_both_families = own_ip.is_ipv6() && own_ip.is_unspecified();
    other.is_ipv6() == own_ip.is_ipv6() || listens_on_both_families
}

/// Looks up the addresses of a host name, and sorts IPv4 before IPv6.
fn look_up(host: &str) -> LookUpResult {
    let found = (host, 0).to_socket_addrs().map_err(|error| error.to_string())?;
    let mut found: Vec<IpAddr> = found.map(|address| address.ip().to_canonical()).collect();
    found.retain(|ip| !ip.is_unspecified());
    found.sort_by_key(IpAddr::is_ipv6);
    Ok(found)
}

/// All addresses of a node's host name.
pub(crate) fn addresses(node: &Node) -> Vec<IpAddr> {
    let Ok(host) = std::str::from_utf8(node.host()) else { return Vec::new() };
    let found = CURRENT.with_borrow_mut(|current| current.as_mut().map(|current| current.addresses(host)));
    found.unwrap_or_else(|| look_up(host).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn a_slow_look_up_lasts_as_long_as_somebody_asks_for_it() {
        let (mut look_ups, start) =
            (LookUps::new(&Arc::default(), Ipv4Addr::LOCALHOST.into()), Instant::now());
        let _senders = ["present", "left"].map(|host| {
            let (sender, result) = mpsc::channel();
            look_ups.running.insert(host.to_owned(), Running { result, asked_at: start });
            sender
        });
        for halves in 1..=4 {
            assert_eq!(
                look_ups.poll("present", start + ABANDON_AFTER / 2 * halves),
                Some(Err(RecvTimeoutError::Timeout))
            );
        }
        assert_eq!(look_ups.running.keys().collect::<Vec<_>>(), ["present"]);
    }
}
