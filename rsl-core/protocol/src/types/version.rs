//! The protocol versions 1 to 6, and what each of them adds.

use std::fmt;

/// The protocol version of a message, a log record or a checkpoint header [WIRE-106].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u16)]
pub enum ProtocolVersion {
    /// The first version.
    V1 = 1,
    /// Adds primary cookies to Vote and Prepare messages.
    V2 = 2,
    /// Adds configuration numbers, reconfiguration votes, and checkpoint headers that contain the
    /// configuration.
    V3 = 3,
    /// Adds 64-byte member ids, bootstrap, learn ports in member sets, and checksums of checkpoint blocks.
    V4 = 4,
    /// Adds votes with which a primary gives up leadership.
    V5 = 5,
    /// Adds vote payloads.
    V6 = 6,
}

impl ProtocolVersion {
    /// Every version, lowest first.
    pub const ALL: [ProtocolVersion; 6] = [
        ProtocolVersion::V1,
        ProtocolVersion::V2,
        ProtocolVersion::V3,
        ProtocolVersion::V4,
        ProtocolVersion::V5,
        ProtocolVersion::V6,
    ];

    /// The version with this number, or `None` unless the number is in 1..=6 [WIRE-76].
    #[must_use]
    pub const fn from_number(number: u16) -> Option<ProtocolVersion> {
        Some(match number {
            1 => ProtocolVersion::V1,
            2 => ProtocolVersion::V2,
            3 => ProtocolVersion::V3,
            4 => ProtocolVersion::V4,
            5 => ProtocolVersion::V5,
            6 => ProtocolVersion::V6,
            _ => return None,
        })
    }

    /// The number on the wire.
    #[must_use]
    pub const fn number(self) -> u16 {
        self as u16
    }

    /// Prepare and Vote carry a primary cookie (version 2 on).
    #[must_use]
    pub fn has_primary_cookie(self) -> bool {
        self >= ProtocolVersion::V2
    }

    /// Whether messages carry a configuration number, and votes carry the reconfiguration flag (version 3
    /// on).
    #[must_use]
    pub fn has_configuration(self) -> bool {
        self >= ProtocolVersion::V3
    }

    /// Returns true if member ids are encoded as 64-byte strings instead of numbers (version 4 on).
    #[must_use]
    pub fn has_string_ids(self) -> bool {
        self >= ProtocolVersion::V4
    }

    /// Whether a member set carries each member's learn port, in place of its application port (version 4
    /// on).
    #[doc(hidden)]
    #[must_use]
    pub fn has_learn_ports(self) -> bool {
        self >= ProtocolVersion::V4
    }

    /// Whether a replica can start without a member list, and get one later (version 4 on).
    #[doc(hidden)]
    #[must_use]
    pub fn has_bootstrap(self) -> bool {
        self >= ProtocolVersion::V4
    }

    /// Whether the body of a new checkpoint is divided into blocks with checksums (version 4 on).
    #[doc(hidden)]
    #[must_use]
    pub fn has_checkpoint_blocks(self) -> bool {
        self >= ProtocolVersion::V4
    }

    /// Whether a checkpoint's header has three more fields: whether a state was saved, the size of the file,
    /// and the block size (version 4 on).
    #[doc(hidden)]
    #[must_use]
    pub fn has_extended_checkpoint_header(self) -> bool {
        self >= ProtocolVersion::V4
    }

    /// Votes carry the relinquish flag (version 5 on).
    #[must_use]
    pub fn has_relinquish(self) -> bool {
        self >= ProtocolVersion::V5
    }

    /// Whether the message header has a field for the vote payload (version 6 on).
    #[must_use]
    pub fn has_payload(self) -> bool {
        self >= ProtocolVersion::V6
    }

    /// Encoded size of a member id: 8 or 64 bytes.
    #[must_use]
    pub fn member_id_size(self) -> usize {
        if self.has_string_ids() { 64 } else { 8 }
    }

    /// Size of the message header in this version [WIRE-74].
    #[must_use]
    pub const fn base_size(self) -> usize {
        match self {
            ProtocolVersion::V1 | ProtocolVersion::V2 => 48,
            ProtocolVersion::V3 => 52,
            ProtocolVersion::V4 | ProtocolVersion::V5 => 164,
            ProtocolVersion::V6 => 172,
        }
    }
}

impl fmt::Display for ProtocolVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.number().fmt(f)
    }
}
