//! Frees the memory of deleted files. A busy cluster writes gigabytes of logs.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Content, NameChange, State};

/// The number of files that are created between two passes that free the memory of deleted files.
const INTERVAL: usize = 128;

impl State {
    /// Drops the files that nobody has open and no power failure can bring back. Called for every new file.
    pub(super) fn free_deleted(&mut self) {
        if !self.files.len().is_multiple_of(INTERVAL) {
            return;
        }
        let unsynced = self.unsynced_names.values().flatten().filter_map(|(_, change)| match change {
            NameChange::Set { id, .. } => Some(id),
            NameChange::Remove(_) => None,
        });
        let named: BTreeSet<&usize> =
            self.names.values().chain(self.durable_names.values()).chain(unsynced).collect();
        for (id, content) in self.files.iter_mut().enumerate() {
            if !content.live.is_empty() && !named.contains(&id) && Arc::strong_count(&content.handles) == 1 {
                *content = Content::default();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use crate::{Disk, OpenMode};

    use super::super::MemDisk;
    use super::*;

    #[test]
    fn only_files_that_cannot_be_read_again_are_freed() {
        let root = Path::new("d");
        let disk = MemDisk::with_directory(root);
        let create = |name: &str| {
            let file = disk.open(&root.join(name), OpenMode::Create).unwrap();
            file.write_at(0, name.as_bytes()).unwrap();
            file
        };
        let remove = |name: &str| disk.remove(&root.join(name)).unwrap();
        let _open = create("open");
        for name in ["present", "gone", "removal unsynced"] {
            create(name);
        }
        remove("open");
        remove("gone");
        disk.sync_dir(root).unwrap();
        remove("removal unsynced");
        create("all unsynced");
        remove("all unsynced");
        for number in 0..INTERVAL {
            create(&number.to_string());
        }
        let kept: Vec<_> = disk.state().files[..5].iter().map(|content| content.live.clone()).collect();
        assert_eq!(kept, ["open", "present", "", "removal unsynced", "all unsynced"].map(str::as_bytes));
    }
}
