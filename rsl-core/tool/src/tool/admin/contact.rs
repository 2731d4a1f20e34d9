//! One replica, and the port or socket through which it takes an operator's requests.

use std::io::{self, Read};
use std::net::SocketAddr;
use std::path::{Component, Path, PathBuf, Prefix};
use std::time::Duration;

use rsl_core::replica::Tls;
use rsl_core::types::{Ballot, Decree, MemberId, SetId};
use rsl_core_net::admin::{self, Way};
use rsl_core_net::learn::LearnTimeouts;
use rsl_core_protocol::wire::StatusResponse;
use rsl_core_protocol::wire::admin::{Answer, Description, Findings, Request, Wanted};

use crate::common::text_input::values::address;
use crate::tool::ask;

/// How long a replica may take to describe itself, and to answer anything else.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
pub(super) const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
/// The shortest wait for the answer to a command. A replica takes at least three seconds to say what blocks a
/// change.
const MIN_COMMAND_TIMEOUT: Duration = Duration::from_secs(4);
/// The least time that a primary gets to hear from a majority. It allows for one repeat of a lost query.
pub(super) const MIN_CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(2);

/// What messages say of a replica that announces nothing.
pub(super) const RUNS_LEGACY: &str = "runs the legacy library";
/// What messages say of a primary that may have been replaced.
const UNCONFIRMED: &str = "says that it leads, but no majority follows it";

/// Appends to `what` why each of these members is not ready, in the words of its `/readyz`.
pub(super) fn with_reasons<'a>(
    what: impl std::fmt::Display,
    members: impl IntoIterator<Item = &'a Contact>,
) -> String {
    let mut parts = vec![what.to_string()];
    for member in members {
        let reason = &member.description.unready;
        if !reason.is_empty() {
            parts.push(format!("member {} is not ready: {reason}", member.id()));
        }
    }
    parts.join("; ")
}

/// Whether the failure to contact a replica shows that it runs: it has the legacy library, or has failed in
/// the TLS handshake.
pub(super) fn shows_life(why: &str) -> bool {
    [RUNS_LEGACY, "TLS", "secret_file", "certificate"].iter().any(|sign| why.contains(sign))
}

/// A replica has not answered a request, so it may or may not have carried it out.
pub(super) struct Unanswered(pub(super) String);

/// The status of the replica at `HOST:PORT`, if it answers and runs the legacy library.
pub(super) fn legacy_status(address: &str) -> Option<StatusResponse> {
    let (_, answer) = ask::find(address, QUERY_TIMEOUT).ok()?;
    answer.is_legacy().then_some(answer.status)
}

/// Whether a path that a replica has named is safe to open. Without TLS anybody may have sent the path, and
/// Windows would log the operator on to the server or the device that it names.
fn is_on_this_machine(path: &Path) -> bool {
    match path.components().next() {
        Some(Component::Prefix(prefix)) => matches!(prefix.kind(), Prefix::Disk(_) | Prefix::VerbatimDisk(_)),
        // On Windows, only a drive letter shows that a path is local.
        _ => cfg!(unix),
    }
}

/// An answer, and the stream with what follows it.
type Answered = (Answer, Box<dyn Read>);

#[derive(Clone, Debug)]
pub(super) enum Endpoint {
    Port(SocketAddr),
    Socket(PathBuf),
}

/// A replica that has answered.
#[derive(Clone, Debug)]
pub(super) struct Contact {
    endpoint: Endpoint,
    /// Its description of itself, as of that answer.
    pub(super) description: Description,
    /// The identity of its set, if it has announced one. Only [`Contact::at`] asks for that.
    pub(super) set: Option<SetId>,
    /// The ballot under which a majority follows it. Only [`Contact::confirmed`] asks for that.
    pub(super) ballot: Option<Ballot>,
}

impl Endpoint {
    /// Runs `call` with this endpoint in the form that the library takes.
    fn with_way<T>(&self, call: impl FnOnce(Way<'_>) -> T) -> T {
        match self {
            Endpoint::Port(port) => call(Way::Port(*port, &Tls::process())),
            Endpoint::Socket(path) => call(Way::Socket(path)),
        }
    }

    fn ask(&self, request: &Request, limit: Duration) -> io::Result<Answered> {
        self.with_way(|way| admin::ask(way, request, limit))
    }

    /// Asks the replica at this endpoint to describe itself.
    fn contact(self) -> Result<Contact, String> {
        Ok(Contact {
            description: self.with_way(|way| ask::describe(way, QUERY_TIMEOUT))?,
            endpoint: self,
            set: None,
            ballot: None,
        })
    }
}

impl Contact {
    /// The replica that an operator has named by its address, its directory or its socket.
    pub(super) fn open(name: &str) -> Result<Contact, String> {
        let path = Path::new(name);
        let looks_like_address = || !name.contains(['/', '\\']) || address(name).is_ok();
        if !path.exists() && looks_like_address() {
            return Contact::at(name.trim());
        }
        let socket = if path.is_dir() { path.join("admin.sock") } else { path.to_owned() };
        let hint = "its replica must run with the setting admin, and under this user";
        Endpoint::Socket(socket.clone())
            .contact()
            .map_err(|why| format!("{}: {why}; {hint}", socket.display()))
    }

    /// The replica at `HOST:PORT`.
    pub(super) fn at(address: &str) -> Result<Contact, String> {
        let (port, answer) = ask::find(address, QUERY_TIMEOUT).map_err(|why| {
            let tls = Tls::process();
            let may_refuse_certificate = tls.is_enabled() && !tls.has_secret() && why.contains("TLS");
            if may_refuse_certificate { format!("{why}; it must accept this certificate") } else { why }
        })?;
        if answer.is_legacy() {
            return Err(format!("{address} {RUNS_LEGACY}, which takes no commands"));
        }
        if answer.lacks_features() {
            return Err(ask::too_old(answer.status.header.member));
        }
        let set = answer.settled_set();
        Ok(Contact { set, ..Endpoint::Port(port).contact()? })
    }

    /// Asks the replica to describe itself again.
    pub(super) fn refreshed(&self) -> Result<Contact, String> {
        self.endpoint.clone().contact()
    }

    /// Has a replica that claims to lead ask a majority, because a primary that is cut off keeps its role for
    /// a while.
    pub(super) fn confirmed(&self, limit: Duration) -> Result<Contact, String> {
        let id = self.id();
        let limit = limit.max(MIN_CONFIRMATION_TIMEOUT);
        let request = Request::Leadership(u32::try_from(limit.as_millis()).unwrap_or(u32::MAX));
        let asked = self.endpoint.ask(&request, limit + QUERY_TIMEOUT);
        let (answer, _) = asked.map_err(|error| format!("the primary is member {id}: {error}"))?;

        let current = match answer {
            Answer::Leadership(found) => {
                Contact { description: found.description, ballot: found.ballot, ..self.clone() }
            }
            Answer::Failed(why) => return Err(format!("member {id}: {why}")),
            _ => return Err(format!("member {id} gives an answer of another kind")),
        };

        let still_claims_to_lead = current.id() == id && current.leads();
        if !still_claims_to_lead {
            return Err(with_reasons(format_args!("member {id} no longer leads"), [&current]));
        }
        let has_majority = current.ballot.is_some();
        if has_majority {
            Ok(current)
        } else {
            Err(with_reasons(format_args!("member {id} {UNCONFIRMED}"), [&current]))
        }
    }

    pub(super) const fn id(&self) -> MemberId {
        self.description.member
    }

    pub(super) fn leads(&self) -> bool {
        self.description.primary == self.description.member
    }

    /// Whether the replica's own list has it as a witness.
    pub(super) fn is_witness(&self) -> bool {
        self.description.members.is_witness(self.id())
    }

    /// The port or socket through which the replica takes commands from this machine.
    fn command_endpoint(&self) -> Result<Endpoint, String> {
        let id = self.id();
        let admin = &self.description.admin;
        // `admin` is empty, "tls", or the path of the replica's local socket.
        if admin.is_empty() {
            return Err(format!(
                "administration is off at member {id}: start it with the setting admin, or with the path of a \
                 socket there if its log says that it cannot open the default one"
            ));
        }
        if admin == "tls" || matches!(self.endpoint, Endpoint::Socket(_)) {
            return Ok(self.endpoint.clone());
        }

        // The replica was reached at its port, but takes commands only through its socket. A replica of
        // another member or set may listen at the same path on this machine.
        let is_this_replica =
            |local: &Contact| local.id() == id && local.description.members == self.description.members;
        if is_on_this_machine(Path::new(admin))
            && let Ok(local) = Endpoint::Socket(admin.into()).contact()
            && is_this_replica(&local)
        {
            return Ok(local.endpoint);
        }
        Err(format!(
            "member {id} takes commands only through its socket {admin}: run this on its machine, as its user"
        ))
    }

    /// Fails, with the reason, unless the replica takes commands from this machine.
    pub(super) fn takes_commands(&self) -> Result<(), String> {
        self.command_endpoint().map(drop)
    }

    /// Whether the replica would accept a command of this process. Its log shows no attempt.
    pub(super) fn would_obey(&self) -> bool {
        let lacks_certificate = self.description.admin == "tls" && !admin::is_certified(&Tls::process());
        !lacks_certificate && self.takes_commands().is_ok()
    }

    /// Like `command_endpoint`. If the replica takes no commands from here, it still gets the request, so
    /// that its log shows the attempt.
    pub(super) fn command_endpoint_for(&self, request: &Request) -> Result<Endpoint, String> {
        let endpoint = self.command_endpoint();
        if endpoint.is_err() {
            let _ = self.endpoint.ask(request, QUERY_TIMEOUT);
        }
        endpoint
    }

    /// What the replica has executed, and the differences between members that it knows of. Fails if they
    /// name a release that is too old.
    pub(super) fn findings(&self) -> Result<Findings, String> {
        let findings = self.findings_of_any_release()?;
        ask::check_release(self.id(), &findings.release).map(|()| findings)
    }

    pub(super) fn findings_of_any_release(&self) -> Result<Findings, String> {
        match self.endpoint.ask(&Request::Findings, QUERY_TIMEOUT) {
            Ok((Answer::Findings(findings), _)) => Ok(*findings),
            Ok((Answer::Failed(why), _)) => Err(why),
            Ok(_) => Err("its answer is of another kind".to_owned()),
            Err(error) if matches!(error.kind(), io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock) => {
                Err(format!("it does not answer in time: {error}"))
            }
            Err(error) => Err(format!("it does not answer: {error}")),
        }
    }

    /// Asks for a backup, and returns the stream with the answer and the data.
    pub(super) fn open_backup(&self, is_unchecked: bool) -> io::Result<Box<dyn Read>> {
        let timeouts = LearnTimeouts::default();
        let at_least_decree = None;
        let is_spare = false;
        // An unchecked backup needs the same interval of keep-alives as a copy.
        let request = match Request::copy(at_least_decree, timeouts.receive, is_spare) {
            Request::Copy { pause_ms, .. } if is_unchecked => Request::UncheckedBackup(pause_ms),
            request => request,
        };
        self.command_endpoint()
            .map_err(io::Error::other)?
            .with_way(|way| admin::open_copy(way, &request, timeouts))
    }

    /// How many bytes of checkpoints the member has written.
    pub(super) fn written_bytes(&self) -> Option<u64> {
        match self.endpoint.ask(&Request::WrittenBytes, QUERY_TIMEOUT) {
            Ok((Answer::WrittenBytes(count), _)) => Some(count),
            _ => None,
        }
    }

    /// The last decree that the member has applied.
    pub(super) fn applied(&self) -> Option<Decree> {
        let wait_for_majority_ms = 0;
        match self.endpoint.ask(&Request::Leadership(wait_for_majority_ms), QUERY_TIMEOUT) {
            Ok((Answer::Leadership(found), _)) => Some(found.applied),
            _ => None,
        }
    }

    /// The present and the wanted members of the set. `None` if the replica does not answer.
    pub(super) fn wanted(&self) -> Option<Wanted> {
        match self.endpoint.ask(&Request::Wanted, QUERY_TIMEOUT) {
            Ok((Answer::Wanted(wanted), _)) => Some(*wanted),
            _ => None,
        }
    }

    /// Sends a command and returns the answer as it is, even if that is a refusal.
    pub(super) fn ask(&self, request: &Request, limit: Duration) -> Result<Answered, Unanswered> {
        let limit = limit.clamp(MIN_COMMAND_TIMEOUT, COMMAND_TIMEOUT);
        let asked = self.command_endpoint().map_err(Unanswered)?.ask(request, limit);
        asked.map_err(|error| {
            Unanswered(format!("member {} has not answered, so the result is not known: {error}", self.id()))
        })
    }

    /// Sends a request. `None` if the replica refuses it because it is not the primary.
    pub(super) fn command(&self, request: &Request) -> Result<Option<Answered>, String> {
        self.command_within(request, COMMAND_TIMEOUT)
    }

    /// Like [`command`](Self::command), with a time limit for the answer.
    pub(super) fn command_within(
        &self,
        request: &Request,
        limit: Duration,
    ) -> Result<Option<Answered>, String> {
        // `ask` would fail too, but would leave no trace of the attempt in the replica's log.
        self.command_endpoint_for(request)?;
        match self.ask(request, limit).map_err(|Unanswered(why)| why)? {
            (Answer::Failed(why), _) => Err(why),
            (Answer::NotPrimary, _) => Ok(None),
            answered => Ok(Some(answered)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_of_this_machine_are_followed() {
        assert!(is_on_this_machine(&std::path::absolute("admin.sock").unwrap()));
        #[cfg(windows)]
        for path in
            [r"\\server\share\a", "//server/share/a", r"\\?\UNC\server\a", r"\??\UNC\server\a", r"\\.\pipe\a"]
        {
            assert!(!is_on_this_machine(Path::new(path)), "{path}");
        }
    }
}
