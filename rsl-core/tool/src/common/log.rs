//! The diagnostic log of a command that runs a member.

use std::io;

use rsl_core::log::{Level, Writer};
use tracing_subscriber::EnvFilter;

use super::{output, text_input};

/// Sends the library's log to standard error, filtered by `RSL_LOG`, or else by `default`.
///
/// # Errors
/// When the process has a subscriber already, or can create no thread.
pub fn to_stderr(default: Level) -> io::Result<Writer> {
    let writer = Writer::start(io::stderr())?;
    let filter = EnvFilter::builder().with_default_directive(default.into());
    let wanted = std::env::var("RSL_LOG").unwrap_or_default();
    let filter = filter.parse(targets(text_input::unquoted(&wanted))).unwrap_or_else(|error| {
        let level = default.as_str().to_lowercase();
        output::print_error(format_args!("RSL_LOG is {wanted:?}: {error}; using {level}"));
        filter.parse_lossy("")
    });
    // The subscriber would report its own errors with `eprintln!`, which panics if standard error is closed.
    let lines = tracing_subscriber::fmt().with_ansi(false).log_internal_errors(false);
    let lines = lines.with_env_filter(filter).with_writer(writer.clone());
    tracing::subscriber::set_global_default(lines.finish()).map_err(io::Error::other)?;
    Ok(writer)
}

/// Lets a filter name the modules of the nested crates by their public paths, such as `rsl_core::net`.
fn targets(filter: &str) -> String {
    let mut filter = filter.to_owned();
    for module in ["engine", "format", "types", "wire"] {
        filter = filter.replace(&format!("rsl_core::{module}"), &format!("rsl_core_protocol::{module}"));
    }
    for module in ["net", "storage"] {
        filter = filter.replace(&format!("rsl_core::{module}"), &format!("rsl_core_{module}"));
    }
    filter
}
