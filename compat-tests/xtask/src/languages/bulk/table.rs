//! The figures of all rounds, and their table.

use std::time::Duration;

/// What an operation has cost in the round that counts.
pub(super) struct Counts {
    pub(super) system_calls: Option<u64>,
    pub(super) allocations: u64,
    /// The bytes on the managed heap of C#, whose objects no preloaded library sees.
    pub(super) managed_bytes: Option<u64>,
}

/// One operation at one size.
#[derive(Default)]
pub(super) struct Row {
    name: String,
    mebibytes: u64,
    floor: String,
    /// The time of the operation and that of its floor, in each round.
    pub(super) times: Vec<[Duration; 2]>,
    pub(super) counts: Option<Counts>,
}

impl Row {
    fn median(&self, of: impl Fn([f64; 2]) -> f64) -> f64 {
        let milliseconds = |times: &[Duration; 2]| times.map(|time| time.as_secs_f64() * 1e3);
        let mut values = Vec::from_iter(self.times.iter().map(milliseconds).map(of));
        values.sort_by(f64::total_cmp);
        values[values.len() / 2]
    }

    fn line(&self) -> String {
        let Row { name, mebibytes, floor, .. } = self;
        let mut times = "| |".to_owned();
        if !self.times.is_empty() {
            let ratio = self.median(|[own, floor]| own / floor);
            times = format!("{:.2} | {:.2} | {ratio:.1}", self.median(|it| it[0]), self.median(|it| it[1]));
        }
        let counts = self.counts.as_ref();
        let system_calls = counts.and_then(|counts| counts.system_calls).map(|count| count.to_string());
        let allocations = counts.map(|counts| match counts.managed_bytes {
            Some(bytes) => format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20)),
            None => counts.allocations.to_string(),
        });
        let [system_calls, allocations] = [system_calls, allocations].map(Option::unwrap_or_default);
        format!("| {name} | {mebibytes} | {floor} | {times} | {system_calls} | {allocations} |")
    }
}

/// The rows of one operation stand together, in the order in which the operations first ran.
#[derive(Default)]
pub(super) struct Table(Vec<Row>);

impl Table {
    pub(super) fn row(&mut self, name: &str, mebibytes: u64, floor: &str) -> &mut Row {
        let found = self.0.iter().position(|row| row.name == name && row.mebibytes == mebibytes);
        let at = found.unwrap_or_else(|| {
            let at = self.0.iter().rposition(|row| row.name == name).map_or(self.0.len(), |last| last + 1);
            self.0.insert(
                at,
                Row { name: name.to_owned(), mebibytes, floor: floor.to_owned(), ..Row::default() },
            );
            at
        });
        &mut self.0[at]
    }

    pub(super) fn print(&self) {
        println!("| operation | MiB | floor | ms | floor, ms | ratio | system calls | allocations |");
        println!("{}|", "|---".repeat(8));
        for row in &self.0 {
            println!("{}", row.line());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ratio_is_the_median_of_those_of_the_rounds() {
        let mut table = Table::default();
        for times in [[4, 1], [6, 3], [30, 10]] {
            table.row("replay", 7, "read").times.push(times.map(Duration::from_millis));
        }
        table.row("join", 7, "send");
        table.row("replay", 70, "read").counts =
            Some(Counts { system_calls: None, allocations: 5, managed_bytes: None });
        let lines = Vec::from_iter(table.0.iter().map(Row::line));
        assert_eq!(lines[0], "| replay | 7 | read | 6.00 | 3.00 | 3.0 |  |  |");
        assert_eq!(lines[1], "| replay | 70 | read | | | |  | 5 |");
    }
}
