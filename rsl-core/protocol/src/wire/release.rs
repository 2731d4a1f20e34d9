//! The release of the library that a member runs, which it announces among its features [V7-77].
//!
//! The number travels in the feature bits, because those already reach every place that refuses a feature:
//! the offer of a new member, also through a member of 2.0.0, and `identity.dat`. That file keeps only the
//! lowest 16 bits, which end with the major number. So a remembered release has the minor number 0, and is
//! never later than the announced one.

/// The place of the major number, which has seven bits.
const MAJOR_SHIFT: u32 = 9;
const MAX_MAJOR: u8 = 127;
/// The place of the minor number, which has eight bits.
const MINOR_SHIFT: u32 = 16;

/// The library that a member runs. A later release compares as greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Release {
    /// The legacy library, which announces nothing.
    Legacy,
    /// This library, with its major and its minor number. A patch adds no feature, so its number is left out.
    Numbered(u8, u8),
}

impl Release {
    /// The release of this build.
    pub const CURRENT: Release = match (
        u8::from_str_radix(env!("CARGO_PKG_VERSION_MAJOR"), 10),
        u8::from_str_radix(env!("CARGO_PKG_VERSION_MINOR"), 10),
    ) {
        (Ok(major @ ..=MAX_MAJOR), Ok(minor)) => Release::Numbered(major, minor),
        _ => panic!("the version does not fit into an announcement"),
    };

    /// Whether this release knows priorities, witnesses, pings and compressed checkpoints.
    #[must_use]
    pub const fn knows_sites(self) -> bool {
        matches!(self, Release::Numbered(3.., _))
    }

    /// The release of a member with these [features](super::Announcement::features), which are 0 for a legacy
    /// member. Features without a number count as 2.0, the only such release that shares a set with this one.
    #[must_use]
    pub const fn of(features: u64) -> Release {
        let major = (features >> MAJOR_SHIFT).to_le_bytes()[0] & MAX_MAJOR;
        let minor = (features >> MINOR_SHIFT).to_le_bytes()[0];
        match (features, major) {
            (0, _) => Release::Legacy,
            (_, 0) => Release::Numbered(2, 0),
            _ => Release::Numbered(major, minor),
        }
    }

    /// The feature bits that announce this number.
    pub(super) const fn bits(self) -> u64 {
        match self {
            Release::Legacy => 0,
            Release::Numbered(major, minor) => (major as u64) << MAJOR_SHIFT | (minor as u64) << MINOR_SHIFT,
        }
    }
}
