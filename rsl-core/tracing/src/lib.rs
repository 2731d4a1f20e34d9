//! The crate `tracing`, whose warnings and errors go to a fallback while no subscriber exists.
//!
//! The workspace imports this crate under the name `tracing`, so that no warning can miss the fallback. Only
//! `warn!` and `error!` differ from the originals. They need a message.
//!
//! A subscriber could not do this job. A global one would take the place of the program's own. Even one for a
//! single thread would stop `tracing` from passing the program's events to the crate `log`.

use std::cell::Cell;
use std::fmt::{self, Arguments, Display, Formatter, Write as _};
use std::sync::OnceLock;

#[doc(hidden)]
pub use ::tracing as original;
pub use ::tracing::*;

static FALLBACK: OnceLock<fn(&str)> = OnceLock::new();

/// Sets the function that takes each warning and error as a line, while no subscriber exists. Only the first
/// call counts. Without a call, as in the simulator, the lines are dropped.
pub fn set_fallback(write: fn(&str)) {
    FALLBACK.get_or_init(|| write);
}

/// The fallback, unless a subscriber takes the events of this thread.
#[doc(hidden)]
#[must_use]
pub fn fallback() -> Option<fn(&str)> {
    let has_subscriber = || dispatcher::get_default(|current| !current.is::<subscriber::NoSubscriber>());
    FALLBACK.get().copied().filter(|_| !has_subscriber())
}

/// Formats the message and the fields of an event, as the usual subscriber does.
#[doc(hidden)]
#[must_use]
pub fn text(message: Arguments<'_>, fields: &[(&str, Arguments<'_>)]) -> String {
    let mut text = message.to_string();
    for (name, value) in fields {
        let _ = write!(text, " {name}={value}");
    }
    text
}

/// The text of an event, which notes whether anybody has formatted it.
#[doc(hidden)]
#[derive(Debug)]
pub struct Line {
    pub text: String,
    pub is_taken: Cell<bool>,
}

impl Display for Line {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.is_taken.set(true);
        f.write_str(&self.text)
    }
}

/// Calls [`text()`] for the arguments of an event. The brackets collect the fields that have been read.
#[doc(hidden)]
#[macro_export]
macro_rules! text_of {
    ([] target: $target:expr, $($rest:tt)+) => {
        $crate::text_of!([] $($rest)+)
    };
    ([$($read:tt)*] $name:ident = %$value:expr, $($rest:tt)+) => {
        $crate::text_of!([$($read)* (stringify!($name), format_args!("{}", $value)),] $($rest)+)
    };
    ([$($read:tt)*] $name:ident = $(?)? $value:expr, $($rest:tt)+) => {
        $crate::text_of!([$($read)* (stringify!($name), format_args!("{:?}", $value)),] $($rest)+)
    };
    ($read:tt %$name:ident, $($rest:tt)+) => {
        $crate::text_of!($read $name = %$name, $($rest)+)
    };
    ($read:tt $(?)? $name:ident, $($rest:tt)+) => {
        $crate::text_of!($read $name = $name, $($rest)+)
    };
    ($read:tt $($message:tt)+) => {
        $crate::text(format_args!($($message)+), &$read)
    };
}

/// Gives an event to the subscriber, or else to a logger of the crate `log`, or else to the fallback.
#[doc(hidden)]
#[macro_export]
macro_rules! with_fallback {
    ($original:ident $level:literal $($event:tt)+) => {
        if let Some(write) = $crate::fallback() {
            let line = $crate::Line { text: $crate::text_of!([] $($event)+), is_taken: false.into() };
            // With its feature `log`, `tracing` passes the event to the logger of that crate.
            $crate::original::$original!("{line}");
            if !line.is_taken.get() {
                write(&format!("{} {}: {}", $level, module_path!(), line.text));
            }
        } else {
            $crate::original::$original!($($event)+);
        }
    };
}

/// Like the original, and with the fallback.
#[macro_export]
macro_rules! warn {
    ($($event:tt)+) => { $crate::with_fallback!(warn "WARN" $($event)+) };
}

/// Like the original, and with the fallback.
#[macro_export]
macro_rules! error {
    ($($event:tt)+) => { $crate::with_fallback!(error "ERROR" $($event)+) };
}
