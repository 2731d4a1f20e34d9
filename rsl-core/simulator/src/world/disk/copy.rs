//! Copies of directories, as an operator makes them.

use std::path::Path;
use std::sync::Arc;

use super::{Condition, SimDisk};

impl SimDisk {
    /// A copy of the whole disk as a process would read it now, with its damage.
    pub(crate) fn image(&self) -> SimDisk {
        let condition = Condition { stand_in: None, ..self.condition.lock().clone() };
        let image = SimDisk { disk: self.fork(), condition: Arc::new(condition.into()) };
        image.settle();
        image
    }

    /// Copies everything below `from` on another disk, as a process there would read it now.
    pub(crate) fn copy_from(&self, other: &SimDisk, from: &Path, to: &Path) {
        let moved = |path: &Path| path.strip_prefix(from).ok().map(|rest| to.join(rest));
        let source = other.state();
        let directories: Vec<_> = source.directories.iter().filter_map(|path| moved(path)).collect();
        let files =
            source.names.iter().filter_map(|(path, id)| Some((moved(path)?, source.files[*id].live.clone())));
        let files: Vec<_> = files.collect();
        drop(source);
        self.state().directories.extend(directories);
        for (path, bytes) in files.iter() {
            self.put(path, bytes);
        }
    }
}
