//! Copies of directories, as an operator makes them.

use std::path::Path;

use super::{Content, SimDisk};

impl SimDisk {
    /// Copies everything below `from` on another disk, as a process there would read it now.
    pub(crate) fn copy_from(&self, other: &SimDisk, from: &Path, to: &Path) {
        let moved = |path: &Path| path.strip_prefix(from).ok().map(|rest| to.join(rest));
        let source = other.state();
        let directories: Vec<_> = source.directories.iter().filter_map(|path| moved(path)).collect();
        let files =
            source.names.iter().filter_map(|(path, id)| Some((moved(path)?, source.files[*id].live.clone())));
        let files: Vec<_> = files.collect();
        drop(source);
        let mut state = self.state();
        state.directories.extend(directories);
        for (path, live) in files {
            let id = state.files.len();
            state.files.push(Content { durable: live.clone(), live, ..Content::default() });
            state.durable_names.insert(path.clone(), id);
            state.names.insert(path, id);
        }
    }
}
