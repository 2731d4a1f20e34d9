//! Keeps the other users of the machine away from a member that has neither a secret nor TLS, because it
//! listens only on loopback. They could otherwise copy the data that its directory hides from them [DEC-31].

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use mio::net::TcpStream;
use rsl_core_system::owners::{self, Owner};

use crate::limits;
use crate::types::{Instant, LogLimit};

const ROOT: u32 = 0;

/// Admits only the sockets of this process's user and of root.
#[derive(Debug, Default)]
pub(crate) struct OwnUserOnly {
    callers: LogLimit,
    listeners: LogLimit,
}

impl OwnUserOnly {
    /// Whether to keep the connection that has been accepted from `caller`.
    pub(crate) fn admits(&mut self, now: Instant, socket: &TcpStream, caller: SocketAddr) -> bool {
        let who = match socket.local_addr().and_then(|own| owner(caller, Some(own))) {
            Ok(Some(Owner::User(user))) if is_trusted(user) => return true,
            // The caller has gone, as a probe of the port does.
            Ok(Some(Owner::Closed)) => return false,
            Ok(None) if socket.peer_addr().is_err() => return false,
            Ok(Some(Owner::User(user))) => format!("the user {user}"),
            Ok(None) => "an unknown user, as after a translation of addresses".to_owned(),
            Err(error) => format!("an unknown user ({error})"),
        };
        report(&mut self.callers, now, caller, &who);
        false
    }

    /// Fails if another user listens at a member's address, who would receive the set's commands.
    pub(crate) fn may_dial(&mut self, now: Instant, member: SocketAddr) -> io::Result<()> {
        if member.ip().is_loopback()
            && let Some(Owner::User(user)) = owner(member, None)?
            && !is_trusted(user)
        {
            report(&mut self.listeners, now, member, &format!("the user {user}"));
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        Ok(())
    }
}

/// For sets that run inside one test or tool: writes a new secret into `directory` and returns its file, if
/// the system does not tell who calls a port on loopback.
///
/// # Errors
/// When the file cannot be written.
pub fn write_spare_secret(directory: &Path) -> io::Result<Option<PathBuf>> {
    if owners::check_support(Ipv4Addr::LOCALHOST.into()).is_ok() {
        return Ok(None);
    }
    let path = directory.join("secret");
    crate::tls::write_new_secret(&path).map(|()| Some(path))
}

/// Explains to a caller why the member at `server` has closed the connection, if another user runs it.
pub(crate) fn likely_refusal(server: SocketAddr) -> Option<io::Error> {
    let Ok(Some(Owner::User(user))) = owner(server, None) else { return None };
    (server.ip().is_loopback() && ![user, ROOT].contains(&owners::own_user())).then(|| {
        let why = format!(
            "no answer, and the user {user} runs it. Without a secret, a new service on loopback admits only \
             that user and root"
        );
        io::Error::new(io::ErrorKind::PermissionDenied, why)
    })
}

fn is_trusted(user: u32) -> bool {
    user == ROOT || user == owners::own_user()
}

fn report(limit: &mut LogLimit, now: Instant, address: SocketAddr, who: &str) {
    if let Some(left_out) = limit.allows(now, ()) {
        tracing::warn!(
            left_out,
            "{address} is refused, because it belongs to {who}. Without a secret or TLS, a new service on \
             loopback talks only to its own user and root. To admit others, give the set a secret \
             (RSL_SECRET_FILE), or set trust_network = on (RSL_TRUST_NETWORK=on)"
        );
    }
}

fn owner(address: SocketAddr, peer: Option<SocketAddr>) -> io::Result<Option<Owner>> {
    limits::open_reserved(|| owners::of_socket(address, peer))
}
