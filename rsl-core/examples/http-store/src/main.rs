//! A replicated key-value store over HTTP. Run `rsl init data/1 data/2 data/3` once. Start `cargo run -- 1`,
//! `cargo run -- 2` and `cargo run -- 3`, then:
//!
//! ```sh
//! curl -X PUT -d red localhost:8001/keys/colour    # every member takes writes
//! curl localhost:8002/keys/colour                  # every member answers, and none with an old value
//! ```
//!
//! A client says in the header `Timeout-Ms` how long it waits for a write. Under overload, the writes that
//! cannot finish in that time get 503, and the others are still answered.
//!
//! In containers the environment names the members: see `deploy/`.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::env::var;
use std::error::Error;
use std::io;
use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::header::RETRY_AFTER;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use rsl_core::metrics;
use rsl_core::replicated::{Application, Member, ReadError, Replicated, Settings, WriteError};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

#[derive(Default, Serialize, Deserialize)]
struct Store(BTreeMap<String, String>);

#[derive(Serialize, Deserialize)]
enum Command {
    Put { key: String, value: String },
    Delete { key: String },
}

rsl_core::json_codec!(Command);

impl Application for Store {
    type Command = Command;
    /// The value before.
    type Answer = Option<String>;

    fn apply(&mut self, command: Command) -> Option<String> {
        match command {
            Command::Put { key, value } => self.0.insert(key, value),
            Command::Delete { key } => self.0.remove(&key),
        }
    }

    rsl_core::serde_state!(Store);
}

type Service = State<Replicated<Store>>;

/// The timeout of a write whose client names none, and the longest one that a client may have.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_TIMEOUT: Duration = Duration::from_secs(60);

async fn read(State(store): Service, Path(key): Path<String>) -> Response {
    match store.read(|store| store.0.get(&key).cloned()).await {
        Ok(Some(value)) => value.into_response(),
        Ok(None) => StatusCode::NOT_FOUND.into_response(),
        Err(error @ ReadError::TimedOut) => {
            (StatusCode::SERVICE_UNAVAILABLE, error.to_string()).into_response()
        }
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

async fn put(State(store): Service, Path(key): Path<String>, headers: HeaderMap, value: String) -> Response {
    write(&store, &headers, Command::Put { key, value }).await
}

async fn delete(State(store): Service, Path(key): Path<String>, headers: HeaderMap) -> Response {
    write(&store, &headers, Command::Delete { key }).await
}

/// How long the client waits, or `None` if its header is no positive number. With a longer timeout than the
/// client's, an overloaded set would work on writes that nobody waits for.
fn timeout_of(headers: &HeaderMap) -> Option<Duration> {
    let Some(value) = headers.get("timeout-ms") else { return Some(DEFAULT_TIMEOUT) };
    let millis = value.to_str().ok()?.parse().ok().filter(|millis| *millis > 0)?;
    Some(Duration::from_millis(millis).min(MAX_TIMEOUT))
}

async fn write(store: &Replicated<Store>, headers: &HeaderMap, command: Command) -> Response {
    let Some(timeout) = timeout_of(headers) else {
        return (StatusCode::BAD_REQUEST, "Timeout-Ms must be a positive whole number").into_response();
    };
    match store.write_anywhere(&command, timeout).await {
        Ok(before) => Json(json!({ "before": before })).into_response(),
        // A repeat at once would add to the overload.
        Err(error @ WriteError::Busy) => {
            (StatusCode::SERVICE_UNAVAILABLE, [(RETRY_AFTER, "1")], error.to_string()).into_response()
        }
        Err(error) if error.is_not_executed() => {
            (StatusCode::SERVICE_UNAVAILABLE, error.to_string()).into_response()
        }
        Err(error) => (StatusCode::GATEWAY_TIMEOUT, error.to_string()).into_response(),
    }
}

async fn status(State(store): Service) -> Json<Value> {
    let leader = store.leader().map(|leader| leader.id.to_string());
    let members: Vec<String> = store.members().iter().map(|member| member.id().to_string()).collect();
    Json(json!({ "leads": store.is_leader(), "leader": leader, "members": members }))
}

/// Waits for Ctrl-C, or for the SIGTERM of a service manager.
async fn stop_signal() -> io::Result<()> {
    #[cfg(unix)]
    {
        use tokio::signal::unix::{SignalKind, signal};
        let mut terminate = signal(SignalKind::terminate())?;
        tokio::select! {
            interrupt = tokio::signal::ctrl_c() => interrupt,
            _ = terminate.recv() => Ok(()),
        }
    }
    #[cfg(not(unix))]
    tokio::signal::ctrl_c().await
}

/// Three members on this machine, and the address for the clients of member `id`.
fn on_this_machine(id: &str) -> Result<(Vec<Member>, String), Box<dyn Error>> {
    let member = |id: u8| Member::new(&id.to_string(), &format!("127.0.0.1:41{id}0"));
    Ok((vec![member(1)?, member(2)?, member(3)?], format!("127.0.0.1:800{id}")))
}

/// One member on each of these hosts, given as `ID@HOST`. The id names the member's directory, so it has to
/// last as long as the volume. Without one it is the first part of the host's name, which suits only names
/// that outlive a container, like those of a StatefulSet. A witness is `ID@HOST/#witness`.
fn on_hosts(hosts: &str) -> Result<(Vec<Member>, String), Box<dyn Error>> {
    let member = |entry: &str| {
        let (entry, marks) = entry.split_at(entry.find('/').unwrap_or(entry.len()));
        let (id, host) = entry.split_once('@').unwrap_or((entry.split('.').next().unwrap_or(entry), entry));
        Member::new(id, &format!("{host}:4100{marks}"))
    };
    Ok((hosts.split_whitespace().map(member).collect::<Result<_, _>>()?, "0.0.0.0:8000".to_owned()))
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let id = std::env::args().nth(1).ok_or("which member: 1, 2 or 3?")?;
    rsl_core::log::to_stderr(rsl_core::log::Level::INFO)?;
    let (members, address) =
        var("STORE_HOSTS").map_or_else(|_| on_this_machine(&id), |hosts| on_hosts(&hosts))?;
    // /healthz answers while the state is still being loaded.
    let _probes = match var("STORE_PROBES") {
        Ok(address) => Some(metrics::Server::start(address.parse()?)?),
        Err(_) => None,
    };
    let mut stop = std::pin::pin!(stop_signal());
    // Variables such as RSL_SECRET_FILE change the settings.
    let settings = Settings::new("data", &id, &members)?;
    let store = tokio::select! {
        started = Replicated::start(settings, Store::default) => started?,
        stopped = &mut stop => return Ok(stopped?),
    };

    let routes = Router::new()
        .route("/keys/{key}", get(read).put(put).delete(delete))
        .route("/status", get(status))
        .with_state(store.clone());
    let listener = tokio::net::TcpListener::bind(address).await?;
    let work = async {
        tokio::select! { served = axum::serve(listener, routes).into_future() => served, stopped = stop => stopped }
    };
    serve(&store, work).await
}

/// Runs `work` to its end. A replica that cannot continue ends the process, so that a service manager starts
/// it again.
async fn serve(
    store: &Replicated<Store>,
    work: impl Future<Output = io::Result<()>>,
) -> Result<(), Box<dyn Error>> {
    tokio::select! {
        reason = store.ended() => return Err(format!("the replica has ended: {reason:?}").into()),
        done = work => done?,
    }
    // A leader hands over first.
    store.shutdown().await;
    Ok(())
}
