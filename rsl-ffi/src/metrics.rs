//! Metrics of all machines of the process.

use std::ffi::c_char;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rsl_core::metrics::{self, Server};

use crate::codes::{RSL_E_IO, rsl_status};
use crate::guard::Fail;
use crate::process::copy_text;

/// How long the child of a `fork` waits for its parent to free the address, and how often it tries.
const PARENT_TIMEOUT: Duration = Duration::from_secs(3);
const BIND_INTERVAL: Duration = Duration::from_millis(20);

static SERVER: Mutex<Option<Server>> = Mutex::new(None);

/// Stops the metrics server, if there is one, and joins its thread [API-55].
pub(crate) fn stop() {
    drop(SERVER.lock().take());
}

/// Starts the server again at its address, if the process has forked since, as a daemon does [CABI-23].
pub(crate) fn restart_after_fork() -> Result<(), Fail> {
    let mut server = SERVER.lock();
    let Some(address) = server.as_ref().filter(|server| server.is_inherited()).map(Server::address) else {
        return Ok(());
    };
    let deadline = Instant::now() + PARENT_TIMEOUT;
    loop {
        match Server::start(address) {
            Ok(started) => {
                *server = Some(started);
                return Ok(());
            }
            Err(error) if error.kind() == ErrorKind::AddrInUse && Instant::now() < deadline => {
                std::thread::sleep(BIND_INTERVAL);
            }
            Err(error) => {
                let reason = format!(
                    "the metrics server was started before a fork, and the child cannot take over {address}: {error}; start it after the fork"
                );
                tracing::error!("{reason}");
                return Err(Fail::new(RSL_E_IO, reason));
            }
        }
    }
}

/// Copies the metrics of all machines into buffer, in the text format of Prometheus. The text is truncated to
/// fit, and NUL-terminated. Returns the full length without the NUL, which can grow from call to call. Waits
/// at most a second for machines that are busy.
///
/// # Safety
/// `buffer` is NULL or valid for `cap` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_metrics(buffer: *mut c_char, cap: usize) -> usize {
    let text = guard!(String::new(), [] { Ok(metrics::text()) });
    if !buffer.is_null() {
        copy_text(&text, buffer, cap);
    }
    text.len()
}

/// Serves GET /metrics, /healthz and /readyz over HTTP at `address`, such as 127.0.0.1:9464, until the next
/// call; NULL stops the server. Port 0 chooses a free port, which is written to `port`. There is no
/// authentication.
///
/// Errors: RSL_E_IO when the address cannot be used: nothing is served then.
///
/// # Safety
/// `address_or_null` is a string or NULL, `port_or_null` NULL or valid for writing.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_metrics_listen(
    address_or_null: *const c_char,
    port_or_null: *mut u16,
) -> rsl_status {
    guard!(status, [address = text_or_null(address_or_null), port = out_or_null(port_or_null)] {
        let mut server = SERVER.lock();
        // The old server stops first, because the new server may have the same address.
        drop(server.take());
        let Some(address) = address else { return Ok(()) };
        let parsed: SocketAddr = address.trim().parse().map_err(|_| {
            Fail::argument(format!("address: {address:?} is not an address with a port, such as 127.0.0.1:9464"))
        })?;
        crate::system::keep_descriptors_from_children();
        let started =
            Server::start(parsed).map_err(|error| Fail::new(RSL_E_IO, format!("{parsed}: {error}")))?;
        if let Some(port) = port {
            port.set(started.address().port());
        }
        *server = Some(started);
        Ok(())
    })
}
