//! What a disk holds, in words, for the log of a replayed seed.

use super::SimDisk;
use rsl_core_protocol::format::{FileName, LogScanner, Record};

impl SimDisk {
    /// One line for each file. The line of a log lists its intact records, each after the number of its first
    /// page.
    pub(crate) fn describe(&self) -> Vec<String> {
        let state = self.state();
        let describe = |(path, &file): (&std::path::PathBuf, &usize)| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let bytes = &state.files[file].live[..];
            let mut words = vec![format!("{name} (file {file}, {} bytes)", bytes.len())];
            if let Some(FileName::Log(_)) = FileName::parse(&name) {
                let each = |at, record: &Record| {
                    words.push(format!("{}: {}", at / rsl_core_protocol::format::PAGE, in_words(record)))
                };
                LogScanner::new(bytes)
                    .and_then(|mut log| log.records_from(0, each))
                    .expect("memory can be read");
            }
            words.join("; ")
        };
        state.names.iter().map(describe).collect()
    }
}

fn in_words(record: &Record) -> String {
    match record {
        Record::Vote(vote) if vote.is_linked() => {
            format!("{} passes {}", vote.position(), vote.chosen_before())
        }
        Record::Vote(vote) => vote.position().to_string(),
        other => format!("{:?} {}", other.id(), other.position()),
    }
}
