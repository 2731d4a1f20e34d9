//! Runs the body of a thread and reports its panic.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// An environment variable for tests in debug builds. The thread that it names panics as soon as it starts.
const PANIC_THREAD: &str = "RSL_PANIC_THREAD";

/// Runs the body of the thread `name`. Returns the message of a panic as an error [CABI-24].
pub fn catch_panic(name: &str, body: impl FnOnce()) -> Result<(), String> {
    let body = || {
        if cfg!(debug_assertions) {
            let wanted = std::env::var_os(PANIC_THREAD);
            assert!(wanted.is_none_or(|wanted| wanted != name), "asked for by {PANIC_THREAD}");
        }
        body();
    };
    catch_unwind(AssertUnwindSafe(body))
        .map_err(|payload| format!("thread {name} panicked: {}", text_of(&*payload)))
}

/// The message of a panic.
fn text_of(payload: &(dyn Any + Send)) -> &str {
    payload
        .downcast_ref::<&str>()
        .copied()
        .or_else(|| payload.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("(no text)")
}
