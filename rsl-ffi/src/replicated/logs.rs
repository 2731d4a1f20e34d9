//! The diagnostic log of each replica. Each log is identified by a number, which is stored in the replica's
//! `tracing` span.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::RwLock;
use tracing::Level;
use tracing::level_filters::LevelFilter;

use super::application::Table;
use super::callback::Inside;
use super::{RSL_ENTRY_ALERT, RSL_ENTRY_DEBUG, RSL_ENTRY_ERROR, RSL_ENTRY_INFO, RSL_ENTRY_WARNING};
use crate::fatal::c_text;
use crate::log::{LEVEL_DEBUG, LEVEL_ERROR, LEVEL_INFO, LEVEL_WARNING, StandardError, to_standard_error};

static LOGS: RwLock<BTreeMap<u32, (Level, Weak<Table>)>> = RwLock::new(BTreeMap::new());
static STANDARD_ERROR: StandardError = StandardError::new();
static NEXT: AtomicU32 = AtomicU32::new(0);

/// Registers a diagnostic log that lasts as long as the application's table of callbacks. Returns the number
/// of the log.
pub(super) fn open(table: &Arc<Table>) -> u32 {
    let number = NEXT.fetch_add(1, Ordering::Relaxed);
    {
        let mut logs = LOGS.write();
        logs.retain(|_, (_, table)| table.strong_count() > 0);
        logs.insert(number, (table.level(), Arc::downgrade(table)));
    }
    crate::log::restart_after_fork();
    crate::log::subscribe();
    tracing::callsite::rebuild_interest_cache();
    number
}

/// Returns the most verbose level that is enabled in any replica's diagnostic log.
pub(crate) fn wanted_level() -> LevelFilter {
    LOGS.read().values().map(|(level, _)| LevelFilter::from_level(*level)).max().unwrap_or(LevelFilter::OFF)
}

/// Returns the callback table of the replica whose diagnostic log has this number. If `number` is `None`,
/// uses the oldest diagnostic log that still exists.
pub(crate) fn find(number: Option<u32>) -> Option<Arc<Table>> {
    let logs = LOGS.read();
    match number {
        Some(number) => logs.get(&number)?.1.upgrade(),
        None => logs.values().find_map(|(_, table)| table.upgrade()),
    }
}

impl Table {
    pub(crate) const fn level(&self) -> Level {
        match self.application.log_level {
            RSL_ENTRY_DEBUG => Level::DEBUG,
            RSL_ENTRY_INFO => Level::INFO,
            // Warnings stay enabled, because some alerts have the level `WARN` in `tracing`.
            _ => Level::WARN,
        }
    }

    /// Writes an entry to this replica's log. `process_level` is its level, as a `LEVEL_*` constant of
    /// the process-wide log.
    pub(crate) fn write(&self, process_level: i32, title: &str, fields: &str) {
        let level = match process_level {
            LEVEL_DEBUG => RSL_ENTRY_DEBUG,
            LEVEL_INFO => RSL_ENTRY_INFO,
            LEVEL_WARNING => RSL_ENTRY_WARNING,
            LEVEL_ERROR => RSL_ENTRY_ERROR,
            _ => RSL_ENTRY_ALERT,
        };
        if level < self.application.log_level || Inside::now() == Inside::Log {
            return;
        }
        let Some(log) = self.application.log else {
            return to_standard_error(&STANDARD_ERROR, process_level, title, fields);
        };
        let text = c_text(format!("{title} {fields}").trim_end());
        // SAFETY: the context lives until `release`, which is called when this table is dropped.
        Inside::Log.call(|| unsafe { log(self.application.ctx, level, text.as_ptr()) });
    }
}
