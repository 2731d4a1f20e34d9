//! Serves the status, the log and the checkpoint to replicas that catch up.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use bytes::Bytes;

use crate::engine::{ConnectionId, Direction, Origin, StopReason};
use crate::net::BindRetry;
use crate::net::admin::{LocalServer, Requester};
use crate::net::lane::Lanes;
use crate::net::learn::{LearnServer, LearnSettings, LearnSource};
use crate::net::tls::Tls;
use crate::replica::admin::Administration;
use crate::replica::api::{Replica, ReplicaHost};
use crate::replica::files::Files;
use crate::replica::shared::{LoopMessage, Shared};
use crate::settings::{Admin, Setup};
use crate::threads::event_loop::Place;
use crate::types::MemberId;
use crate::wire::admin::Request;
use crate::wire::{Header, Message};

/// The maximum time that a status query on the learn port waits for the loop.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
/// Connections on the learn port are numbered from this value upwards. Connections on the packet port always
/// have lower numbers.
const FIRST_LEARN_CONNECTION: u64 = 1 << 63;

/// The learn port, and the local socket for tools. Dropping this closes both.
#[derive(Debug)]
pub(crate) struct Servers {
    _learn: LearnServer,
    _local: Option<LocalServer>,
    handler: Arc<RequestHandler>,
}

impl Drop for Servers {
    fn drop(&mut self) {
        self.handler.administration.finish_answers();
    }
}

/// Which server could not be opened: the local socket or the learn port.
#[derive(Debug)]
pub(crate) enum ServerFailure {
    Socket(io::Error),
    LearnPort(io::Error),
}

impl Servers {
    /// Starts the servers. If `place` is given, that shared event loop accepts their connections.
    pub(crate) fn start(
        setup: &Setup,
        replica: &Replica,
        machine: &Arc<dyn ReplicaHost>,
        files: &Arc<Files>,
        place: Option<Place>,
    ) -> Result<Servers, ServerFailure> {
        let [_, learn_address] = setup.listeners();
        let settings = LearnSettings {
            bind_retry: BindRetry::LEARN,
            receive_timeout: setup.config.receive_timeout(),
            send_timeout: setup.config.send_timeout(),
            refuses_other_users: setup.refuses_other_users(),
            ..LearnSettings::new(learn_address)
        };
        let shared = &replica.current_run();
        let administration = Administration::new(replica, machine, files);
        let handler = Arc::new(RequestHandler {
            files: Arc::clone(files),
            shared: Arc::clone(shared),
            administration,
            lanes: setup.lanes.clone(),
            next_connection: AtomicU64::new(FIRST_LEARN_CONNECTION),
        });

        let local = match start_local_server(&handler, place.as_ref()) {
            Ok(local) => local,
            // Nobody has asked for this socket, so the member must not fail for it [DEC-32].
            Err(error) if setup.config.admin == Some(Admin::Auto) => {
                if !shared.is_reload {
                    tracing::warn!("the member runs without {error}");
                }
                None
            }
            Err(error) => return Err(ServerFailure::Socket(error)),
        };

        let shared_threads = place.map(|place| (place, Arc::clone(&setup.runtime.resources.answers)));
        match LearnServer::start_at(
            settings,
            Arc::<RequestHandler>::clone(&handler),
            shared_threads,
            &AtomicBool::new(false),
        ) {
            Ok(learn) => Ok(Servers { _learn: learn, _local: local, handler }),
            Err(error) => {
                // Dropping the local server would otherwise hang, because its pending requests would wait for
                // a loop that never starts.
                shared.mailbox.close();
                Err(ServerFailure::LearnPort(error))
            }
        }
    }
}

/// Opens the local socket, if the settings have one.
fn start_local_server(
    handler: &Arc<RequestHandler>,
    beside: Option<&Place>,
) -> io::Result<Option<LocalServer>> {
    let Some(path) = handler.administration.socket() else { return Ok(None) };
    let server =
        LocalServer::start(&path, Arc::<RequestHandler>::clone(handler), beside).map_err(|error| {
            let text =
                format!("the socket {} of the setting admin: {error}; name another path", path.display());
            io::Error::new(error.kind(), text)
        })?;
    handler.administration.note_open_socket(path);
    Ok(Some(server))
}

/// Answers the requests that arrive on the learn port and on the local socket.
#[derive(Debug)]
struct RequestHandler {
    files: Arc<Files>,
    shared: Arc<Shared>,
    administration: Administration,
    lanes: Option<Arc<dyn Lanes>>,
    next_connection: AtomicU64,
}

impl LearnSource for RequestHandler {
    fn status(&self, query: &Header, from: SocketAddr) -> Option<Bytes> {
        let connection = ConnectionId(self.next_connection.fetch_add(1, Ordering::Relaxed));
        let (answer, receiver) = mpsc::channel();
        self.shared.mailbox.post(LoopMessage::LearnQuery {
            from: Origin { connection, direction: Direction::Learn, address: from },
            message: Message::StatusQuery(*query),
            answer,
        });
        receiver.recv_timeout(STATUS_TIMEOUT).ok()
    }

    fn administer_for(
        &self,
        request: &Request,
        sender: &Requester,
        into: &mut dyn io::Write,
    ) -> io::Result<()> {
        self.administration.answer(request, sender, into)
    }

    fn serves(&self, request: &Header) -> bool {
        self.shared.serves(request)
    }

    fn span(&self) -> tracing::Span {
        self.shared.span.clone()
    }

    fn tls(&self) -> Tls {
        self.shared.tls.clone()
    }

    fn lanes(&self) -> Option<Arc<dyn Lanes>> {
        self.lanes.clone()
    }

    fn answer_fetch(&self, request: &Message, into: &mut dyn io::Write) -> io::Result<()> {
        // The statistics on log reads exclude the time on the network [API-30].
        let count = |length, took| self.shared.counters.log_read(length, took);
        self.files.answer_fetch(&self.shared, request, into, &count)
    }

    fn members(&self) -> Vec<(MemberId, IpAddr)> {
        let configuration = self.shared.configuration.lock();
        let resolved = self.shared.resolved.lock();
        configuration
            .members
            .nodes
            .iter()
            .map(|node| (node.id, resolved.get(&node.id).map_or(node.ip.into(), |peer| peer.ip)))
            .collect()
    }

    fn panicked(&self, text: String) {
        self.shared.stop(StopReason::Panicked(text));
    }
}
