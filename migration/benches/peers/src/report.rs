//! The table of results.

use crate::client::Sample;
use crate::setting::Build;
use crate::{Library, Load};

/// All rounds of one library under one load, but for those that have failed.
pub struct Row {
    pub load: Load,
    pub who: Library,
    pub build: Build,
    pub samples: Vec<Sample>,
}

impl Row {
    /// The lowest, median and highest value over the rounds. Each figure gets its own median,
    /// because in an open loop the round with the median throughput is arbitrary.
    fn range(&self, figure: fn(&Sample) -> f64) -> [f64; 3] {
        range(self.samples.iter().map(figure))
    }
}

/// The lowest, median and highest value. NaN stands for a round that has failed, and is the result if all
/// have.
pub fn range(values: impl Iterator<Item = f64>) -> [f64; 3] {
    let mut values: Vec<f64> = values.filter(|value| !value.is_nan()).collect();
    values.sort_by(f64::total_cmp);
    [values.first(), values.get(values.len() / 2), values.last()]
        .map(|value| value.copied().unwrap_or(f64::NAN))
}

/// A table of the rows of each load.
pub fn table<'a>(loads: impl Iterator<Item = &'a [Row]>) -> comfy_table::Table {
    let mut table = comfy_table::Table::new();
    table.load_style(comfy_table::presets::ASCII_MARKDOWN);
    table.set_header([
        "load",
        "bytes",
        "who",
        "ops/s",
        "spread",
        "p50 us",
        "spread",
        "p99 us",
        "p99.9 us",
        "first is x times",
    ]);
    for rows in loads {
        // The throughput of the first row that writes, and of the first that reads.
        let mut firsts = [None; 2];
        for row in rows {
            let [fewest, ops, most] = row.range(|sample| sample.ops_per_s);
            let [quickest, p50, slowest] = row.range(|sample| sample.p50_us as f64);
            let [_, p99, _] = row.range(|sample| sample.p99_us as f64);
            let [_, p999, _] = row.range(|sample| sample.p999_us as f64);
            let first = *firsts[usize::from(row.who.reads())].get_or_insert(ops);
            table.add_row([
                row.load.rate.map_or(format!("{} in flight", row.load.inflight), |rate| format!("{rate}/s")),
                row.load.size.to_string(),
                if row.build == Build::Own { row.who.to_string() } else { format!("{}, beside", row.who) },
                format!("{ops:.0}"),
                format!("{fewest:.0}..{most:.0}"),
                p50.to_string(),
                format!("{quickest}..{slowest}"),
                p99.to_string(),
                p999.to_string(),
                format!("{:.2}", first / ops.max(1.0)),
            ]);
        }
    }
    table
}
