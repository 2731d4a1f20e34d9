//! The place of a command in the log.

use std::fmt;
use std::str::FromStr;

use super::Decree;

/// The place of a command in the history of a set. It is the same at every member, and later commands have
/// greater positions. As text it is the decree, a dot and the index: `17.3`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CommandPosition {
    /// The decree of the log entry that contains the command.
    pub decree: Decree,
    /// The index of the command within its log entry.
    pub index: u32,
}

impl CommandPosition {
    /// The first position after this one.
    #[must_use]
    pub const fn next(self) -> CommandPosition {
        CommandPosition { index: self.index.saturating_add(1), ..self }
    }

    /// The position of the first command in the log entry after `decree`.
    #[must_use]
    pub const fn after(decree: Decree) -> CommandPosition {
        CommandPosition { decree: decree.next(), index: 0 }
    }
}

impl fmt::Display for CommandPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.decree, self.index)
    }
}

/// A text is not a valid [`CommandPosition`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a position is a decree, a dot and an index, such as 17.3")]
#[non_exhaustive]
pub struct PositionError;

impl FromStr for CommandPosition {
    type Err = PositionError;

    fn from_str(text: &str) -> Result<CommandPosition, PositionError> {
        let (decree, index) = text.trim().split_once('.').ok_or(PositionError)?;
        let decree = Decree(decree.parse().map_err(|_| PositionError)?);
        let index = index.parse().map_err(|_| PositionError)?;
        Ok(CommandPosition { decree, index })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_is_read_as_it_is_printed() {
        let position = CommandPosition { decree: Decree(17), index: 30 };
        assert_eq!((&*position.to_string(), " 17.30\n".parse()), ("17.30", Ok(position)));
        for wrong in ["", "17", "17.", ".3", "17.3.1", "17,3", "-1.0", "1.4294967296"] {
            assert_eq!(wrong.parse::<CommandPosition>(), Err(PositionError), "{wrong}");
        }
    }
}
