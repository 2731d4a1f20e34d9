//! Reads the signs that say whether an empty directory is meant to begin a set, and removes the mark of
//! `rsl init` once the directory has a history [V7-69].

use std::path::Path;

use super::Files;
use crate::engine::FoundingSigns;
use crate::storage::has_had_history;

/// What a start has found out for the [`FoundingSigns`].
#[derive(Debug, Default)]
pub(super) struct Surroundings {
    init_command: String,
    /// A directory that probably has this member's history. This holds until a restart, because an operator
    /// who moves that directory may be putting it into place.
    nearby_history: Option<String>,
}

impl Files {
    /// Reads the signs at a start.
    pub(crate) fn first_founding_signs(&mut self, nearby_history: Option<&Path>) -> FoundingSigns {
        let directory = &self.directory;
        let path = directory.path();
        // The operator has another current directory than this process, which may also change its own.
        let absolute = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let has_begun =
            directory.has_founder_mark() && has_had_history(&**directory.disk(), path).unwrap_or(false);
        self.surroundings = Surroundings {
            init_command: init_command(&absolute(path)),
            nearby_history: nearby_history.map(|path| absolute(path).display().to_string()),
        };
        self.founding_signs(has_begun)
    }

    /// Reads the signs again, because an operator may have marked this directory. The mark is removed if
    /// the set `has_begun`.
    pub(super) fn founding_signs(&self, has_begun: bool) -> FoundingSigns {
        let directory = &self.directory;
        if has_begun {
            if directory.has_founder_mark()
                && let Err(error) = directory.forget_founder_mark()
            {
                // The next check of the directory tries again.
                tracing::debug!(%error, "the mark of `rsl init` cannot be removed");
            }
            return self.signs_with(false, None);
        }
        self.signs_with(directory.has_founder_mark(), self.surroundings.nearby_history.clone())
    }

    fn signs_with(&self, is_marked: bool, nearby_history: Option<String>) -> FoundingSigns {
        FoundingSigns { is_marked, init_command: self.surroundings.init_command.clone(), nearby_history }
    }
}

/// The command line that marks `directory`, as an operator can paste it into a shell.
fn init_command(directory: &Path) -> String {
    let path = directory.to_string_lossy();
    let is_plain = |c: char| c.is_alphanumeric() || "-_.:/".contains(c) || c == std::path::MAIN_SEPARATOR;
    if path.chars().all(is_plain) {
        format!("rsl init {path}")
    } else if cfg!(windows) {
        format!("rsl init \"{path}\"")
    } else {
        format!("rsl init '{}'", path.replace('\'', r"'\''"))
    }
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_quoted_if_a_shell_needs_that() {
        assert_eq!(init_command(Path::new("/var/lib/store-0/1")), "rsl init /var/lib/store-0/1");
        assert_eq!(init_command(Path::new("/Ann's data/1")), r"rsl init '/Ann'\''s data/1'");
    }
}
