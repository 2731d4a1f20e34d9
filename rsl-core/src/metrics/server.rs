//! A small HTTP server for monitoring.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{ACCEPT, ALLOW, CONTENT_TYPE};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;

use super::Health;
use super::page_thread::PageThread;
use crate::runtime::Runtime;
use rsl_core_system::descriptors::{self, NotInherited};

/// The maximum number of open connections. At this limit, a new connection replaces the oldest one, so that a
/// health probe never has to wait.
const MAX_CONNECTIONS: usize = 64;
/// A connection on which no request arrives for this time is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Every connection is closed after this time, so that a slow reader cannot occupy a connection slot forever.
const MAX_CONNECTION_AGE: Duration = Duration::from_secs(60);
/// The pause after a failed accept, usually for lack of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
const PLAIN_TEXT: &str = "text/plain; charset=utf-8";

/// For each server, the id of the process that runs its threads.
static PROCESSES: Mutex<Vec<u32>> = Mutex::new(Vec::new());

fn processes() -> MutexGuard<'static, Vec<u32>> {
    PROCESSES.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Whether this process is the child of a `fork`, and has a server whose threads stayed in the parent.
pub(crate) fn has_inherited_server() -> bool {
    processes().iter().any(|process| *process != std::process::id())
}

/// Serves `GET /metrics`, `/healthz` and `/readyz` until it is dropped. It starts its two threads at once,
/// so it still answers when the process can create no more.
///
/// `/healthz` answers 503 if a replica has ended by itself or is stuck; `/readyz` also answers 503 while a
/// replica is not ready (see [`Health`]). The response body gives the reason. There is no authentication: use
/// a loopback address or a protected network.
///
/// The child of a `fork` lacks those threads, so it starts no replica until it has dropped this server.
#[derive(Debug)]
pub struct Server {
    address: SocketAddr,
    stop: Option<oneshot::Sender<()>>,
    /// The thread of the connections, and then that of the slow pages.
    threads: Vec<JoinHandle<()>>,
    process: u32,
}

/// The content that a server provides: the metrics and health of a runtime's replicas, or custom pages.
#[derive(Clone)]
enum Site {
    Replicas(Runtime, Arc<SlowPages>),
    Pages(Arc<Pages>),
}

/// The pages that may wait for busy replicas, the most urgent first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum SlowPage {
    Readiness,
    Prometheus,
    OpenMetrics,
}

type SlowPages = PageThread<SlowPage, Response<Full<Bytes>>>;

type Pages = dyn Fn(&str) -> Option<Page> + Send + Sync;

/// An HTTP response of a server that was started with [`Server::start_pages`].
#[doc(hidden)]
#[derive(Debug)]
pub struct Page {
    /// The content type of the page.
    pub kind: &'static str,
    /// Additional HTTP headers, with names in lower case.
    pub headers: &'static [(&'static str, &'static str)],
    /// The body of the page.
    pub text: String,
}

impl Page {
    fn into_response(self) -> Response<Full<Bytes>> {
        let mut response = response(StatusCode::OK, self.kind, self.text);
        for (name, value) in self.headers {
            response.headers_mut().insert(*name, hyper::header::HeaderValue::from_static(value));
        }
        response
    }
}

impl Server {
    /// Listens on an address. Port 0 chooses a free one.
    ///
    /// # Errors
    /// When the address is in use, or there is no thread or descriptor left.
    pub fn start(address: SocketAddr) -> io::Result<Server> {
        Server::start_for(&Runtime::process(), address)
    }

    /// Like [`start`](Self::start), for the replicas of another runtime.
    ///
    /// # Errors
    /// Like [`start`](Self::start).
    pub fn start_for(replicas: &Runtime, address: SocketAddr) -> io::Result<Server> {
        let for_pages = replicas.clone();
        let (slow_pages, page_thread) = PageThread::start(move |kind| match kind {
            SlowPage::Readiness => readiness_page(&for_pages),
            SlowPage::Prometheus => prometheus_page(&for_pages),
            SlowPage::OpenMetrics => openmetrics_page(&for_pages),
        })?;
        match Server::serve(Site::Replicas(replicas.clone(), Arc::new(slow_pages)), address) {
            Ok(mut server) => {
                server.threads.push(page_thread);
                Ok(server)
            }
            Err(error) => {
                // The thread ends with the site. It must be gone before the library may be unmapped.
                drop(page_thread.join());
                Err(error)
            }
        }
    }

    /// Starts a server that calls `pages` with the path of each request. It has the same limits as the
    /// metrics server. The `rsl` tool uses this function.
    ///
    /// # Errors
    /// Like [`start`](Self::start).
    #[doc(hidden)]
    pub fn start_pages(
        pages: impl Fn(&str) -> Option<Page> + Send + Sync + 'static,
        address: SocketAddr,
    ) -> io::Result<Server> {
        Server::serve(Site::Pages(Arc::new(pages)), address)
    }

    fn serve(site: Site, address: SocketAddr) -> io::Result<Server> {
        descriptors::fill_standard_streams();
        let listener = std::net::TcpListener::bind(address)?;
        let not_inherited = NotInherited::new(&listener);
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let listener = {
            let _inside = runtime.enter();
            TcpListener::from_std(listener)?
        };
        let (stop, stopped) = oneshot::channel();
        let serve = move || {
            runtime.spawn(accept(listener, site));
            // An error means that the sending end of `stopped` was dropped, which also stops the server.
            // Dropping the runtime then cancels the tasks.
            let _ = runtime.block_on(stopped);
            drop(not_inherited);
        };
        let thread = std::thread::Builder::new().name("rsl metrics".to_owned()).spawn(serve)?;
        let process = std::process::id();
        processes().push(process);
        Ok(Server { address, stop: Some(stop), threads: vec![thread], process })
    }

    /// The address that the server listens on.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Whether the server was started before a `fork`, and this process is the child.
    #[doc(hidden)]
    #[must_use]
    pub fn is_inherited(&self) -> bool {
        self.process != std::process::id()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let mut processes = processes();
        if let Some(index) = processes.iter().position(|process| *process == self.process) {
            processes.swap_remove(index);
        }
        drop(processes);
        if self.is_inherited() {
            // The threads cannot be joined, and waking them would write to a descriptor that a daemon may
            // have closed and reused.
            std::mem::forget((self.stop.take(), std::mem::take(&mut self.threads)));
            return;
        }
        drop(self.stop.take());
        for thread in self.threads.drain(..) {
            // If the thread has panicked, it has already reported the panic.
            let _ = thread.join();
        }
    }
}

async fn accept(listener: TcpListener, site: Site) {
    let mut open: VecDeque<AbortHandle> = VecDeque::new();
    loop {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::warn!(%error, "the metrics server cannot accept a connection");
                // Free a file descriptor for the next attempt.
                close_oldest(&mut open);
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };
        let site = site.clone();
        open.retain(|task| !task.is_finished());
        if open.len() >= MAX_CONNECTIONS {
            close_oldest(&mut open);
        }
        let task = tokio::spawn(async move {
            let mut connection = http1::Builder::new();
            connection.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT).max_buf_size(16 * 1024);
            // A vectored write to a client that has hung up raises SIGPIPE. A plain one does not.
            connection.writev(false);
            let answers = connection
                .serve_connection(TokioIo::new(stream), service_fn(|request| answer(request, &site)));
            // The result is ignored, because a broken connection or a bad request affects only that client.
            let _ = tokio::time::timeout(MAX_CONNECTION_AGE, answers).await;
        });
        open.push_back(task.abort_handle());
        // Let the accepted connections run before a burst of new connections can evict them.
        tokio::task::yield_now().await;
    }
}

fn close_oldest(connections: &mut VecDeque<AbortHandle>) {
    if let Some(oldest) = connections.pop_front() {
        oldest.abort();
    }
}

async fn answer(request: Request<Incoming>, site: &Site) -> Result<Response<Full<Bytes>>, Infallible> {
    if request.method() != Method::GET && request.method() != Method::HEAD {
        let mut refusal = response(StatusCode::METHOD_NOT_ALLOWED, PLAIN_TEXT, "only GET\n".to_owned());
        refusal.headers_mut().insert(ALLOW, hyper::header::HeaderValue::from_static("GET, HEAD"));
        return Ok(refusal);
    }
    let path = request.uri().path();
    let (replicas, slow_pages) = match site {
        Site::Replicas(replicas, slow_pages) => (replicas, slow_pages),
        Site::Pages(pages) => return Ok(custom_page(&**pages, path)),
    };

    let accepts = request.headers().get(ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let wants_openmetrics = accepts.contains("application/openmetrics-text");
    Ok(match path {
        "/metrics" if wants_openmetrics => slow_page(slow_pages, SlowPage::OpenMetrics).await,
        "/metrics" => slow_page(slow_pages, SlowPage::Prometheus).await,
        "/readyz" => slow_page(slow_pages, SlowPage::Readiness).await,
        "/healthz" => liveness_page(replicas),
        _ => response(
            StatusCode::NOT_FOUND,
            PLAIN_TEXT,
            "there are /metrics, /healthz and /readyz\n".to_owned(),
        ),
    })
}

async fn slow_page(thread: &SlowPages, kind: SlowPage) -> Response<Full<Bytes>> {
    let page = thread.page(kind).await;
    page.unwrap_or_else(|why| response(StatusCode::INTERNAL_SERVER_ERROR, PLAIN_TEXT, why + "\n"))
}

fn custom_page(pages: &Pages, path: &str) -> Response<Full<Bytes>> {
    match pages(path) {
        Some(page) => page.into_response(),
        None => response(StatusCode::NOT_FOUND, PLAIN_TEXT, "there is no such page\n".to_owned()),
    }
}

fn openmetrics_page(replicas: &Runtime) -> Response<Full<Bytes>> {
    let content_type = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    response(StatusCode::OK, content_type, replicas.openmetrics_text())
}

fn prometheus_page(replicas: &Runtime) -> Response<Full<Bytes>> {
    let content_type = prometheus_client::encoding::prometheus_text::CONTENT_TYPE;
    response(StatusCode::OK, content_type, replicas.metrics_text())
}

fn readiness_page(replicas: &Runtime) -> Response<Full<Bytes>> {
    health_response(&replicas.health().not_ready)
}

/// Unlike the other pages, this one waits neither for an event loop nor for a disk.
fn liveness_page(replicas: &Runtime) -> Response<Full<Bytes>> {
    let readings = replicas.resources.replicas.read_within(Duration::ZERO);
    health_response(&Health::of(&readings).faults)
}

fn health_response(problems: &[String]) -> Response<Full<Bytes>> {
    let (status, text) = match problems {
        [] => (StatusCode::OK, "ok".to_owned()),
        problems => (StatusCode::SERVICE_UNAVAILABLE, problems.join("\n")),
    };
    response(status, PLAIN_TEXT, text + "\n")
}

fn response(status: StatusCode, content_type: &'static str, text: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(text)));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, hyper::header::HeaderValue::from_static(content_type));
    response
}
