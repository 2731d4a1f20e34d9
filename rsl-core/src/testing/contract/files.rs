//! The files of a store at one moment: what would be left if its process were killed then.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The size of the largest store that is copied. The limit is needed because several copies are in memory at
/// once.
const MAX_STORE_BYTES: u64 = 32 << 20;
/// The maximum number of copies of a store's files that one `Series` keeps.
const MAX_COPIES: usize = 12;

/// The contents of each file, by path. A directory has the value `None`.
#[derive(PartialEq)]
pub(super) struct Files(BTreeMap<PathBuf, Option<Vec<u8>>>);

impl Files {
    /// Copies the files of `directory` into memory, or returns `None` if that fails. Another thread may be
    /// writing, so the copy counts as consistent only if two reads of the files give the same bytes.
    pub(super) fn copy(directory: &Path) -> Option<Files> {
        let first = Files::read(directory).ok()?;
        let second = Files::read(directory).ok()?;
        if first == second { Some(first) } else { None }
    }

    fn read(directory: &Path) -> io::Result<Files> {
        let mut files = BTreeMap::new();
        let mut unread = vec![directory.to_owned()];
        let mut bytes = 0;
        while let Some(path) = unread.pop() {
            let metadata = fs::symlink_metadata(&path)?;
            bytes += metadata.len();
            let contents = if metadata.is_dir() {
                for entry in fs::read_dir(&path)? {
                    unread.push(entry?.path());
                }
                None
            } else if metadata.is_file() && bytes <= MAX_STORE_BYTES {
                Some(fs::read(&path)?)
            } else {
                return Err(io::ErrorKind::Unsupported.into());
            };
            files.insert(path, contents);
        }
        Ok(Files(files))
    }

    /// Writes the copied files back into the store, which must be closed. The paths stay the same, because a
    /// store may have recorded them.
    pub(super) fn restore(&self) {
        let (directory, _) = self.0.first_key_value().expect("the directory precedes its files");
        fs::remove_dir_all(directory).expect("the files of a closed store can be removed");
        for (path, contents) in &self.0 {
            let written =
                contents.as_ref().map_or_else(|| fs::create_dir(path), |bytes| fs::write(path, bytes));
            written.expect("the files of a store can be written");
        }
    }
}

/// A series of copies of a directory, oldest first. Each copy differs from the previous one.
#[derive(Default)]
pub(super) struct Series(pub(super) Vec<Files>);

impl Series {
    pub(super) fn add(&mut self, directory: &Path) {
        let Series(copies) = self;
        if copies.len() >= MAX_COPIES {
            return;
        }
        let Some(files) = Files::copy(directory) else { return };
        if copies.last() != Some(&files) {
            copies.push(files);
        }
    }
}
