//! Decides which bases have expired, and deletes them with their segments.

use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rsl_core_storage::Disk;

use super::names::{Base, Listing, segment_name};
use super::outline::{Depth, check_base};
use super::standing::{Held, Standing};

/// What one deletion takes, and what it relies on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Expiry {
    /// The newest base that is older than `--keep`.
    pub(super) kept: Base,
    /// The newest base up to `kept` that ranks first, or else `kept`. The log after it stays.
    pub(super) oldest: Base,
}

impl Expiry {
    /// `None` if no base has expired. `version` is that of the set.
    pub(super) fn of(bases: &[Held], version: u32, keep: Duration, now: SystemTime) -> Option<Expiry> {
        let mut kept = None;
        let mut latest = UNIX_EPOCH;
        for base in bases.iter().filter(|held| held.standing != Standing::Withdrawn).map(|held| held.base) {
            // A date in the future, or before that of an earlier base, is wrong. Such a base goes with the
            // next one whose date is right.
            let age = now.duration_since(base.taken).ok().filter(|_| base.taken >= latest);
            if age.is_some() {
                latest = base.taken;
            }
            if keep.is_zero() || age > Some(keep) {
                kept = Some(base);
            }
        }
        let kept = kept?;
        let first = bases.iter().rfind(|held| held.base <= kept && held.is_first(version));
        let expiry = Expiry { kept, oldest: first.map_or(kept, |held| held.base) };
        bases.iter().any(|held| expiry.takes(&held.base)).then_some(expiry)
    }

    pub(super) fn takes(&self, base: &Base) -> bool {
        *base < self.kept && *base != self.oldest && base.set == self.kept.set
    }

    /// Deletes the expired bases, and the segments that the oldest one left covers, if the two that it relies
    /// on are intact. The newest segment stays.
    pub(super) fn delete(&self, disk: &dyn Disk, dir: &Path) -> Result<(), NotDeleted> {
        for base in [self.kept].into_iter().chain((self.oldest != self.kept).then_some(self.oldest)) {
            check_base(disk, dir, &base, Depth::Everything).map_err(|why| NotDeleted::Damaged(base, why))?;
        }
        let listing = Listing::read(disk, dir)?;
        for base in listing.bases.iter().filter(|base| self.takes(base)) {
            disk.remove(&dir.join(base.name()))?;
        }
        // A base that came back after a power failure would make its segments look lost.
        disk.sync_dir(dir)?;
        for pair in listing.segments.windows(2).take_while(|pair| pair[1].0 <= self.oldest.decree.next()) {
            disk.remove(&dir.join(segment_name(pair[0].0)))?;
        }
        Ok(disk.sync_dir(dir)?)
    }
}

#[derive(Debug, thiserror::Error)]
pub(super) enum NotDeleted {
    #[error("{1}; so the files before it stay")]
    Damaged(Base, String),
    #[error("old files cannot be deleted: {0}")]
    Io(#[from] io::Error),
}
