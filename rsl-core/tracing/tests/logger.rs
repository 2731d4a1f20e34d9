//! A program that has a logger of the crate `log`, and no subscriber.

use std::sync::Mutex;

static LINES: Mutex<Vec<String>> = Mutex::new(Vec::new());

struct Logger;

impl log::Log for Logger {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &log::Record<'_>) {
        LINES.lock().unwrap().push(format!("log: {}", record.args()));
    }

    fn flush(&self) {}
}

/// [DEC-33]
#[test]
fn a_warning_appears_once() {
    rsl_core_tracing::set_fallback(|line| LINES.lock().unwrap().push(line.to_owned()));
    rsl_core_tracing::warn!(number = 1, "without a logger");
    log::set_logger(&Logger).unwrap();
    log::set_max_level(log::LevelFilter::Warn);
    rsl_core_tracing::warn!(number = 2, "with a logger");
    assert_eq!(
        *LINES.lock().unwrap(),
        ["WARN logger: without a logger number=1", "log: with a logger number=2"]
    );
}
