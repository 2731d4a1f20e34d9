//! A reader of the stream of applied commands. It applies them to its own copy of the state, which must then
//! equal the member's.

use rsl_core_node::replicated::{Position, Recent};

use crate::world::app::App;

#[derive(Debug, Default)]
pub(super) struct Subscriber {
    next: Position,
    copy: App,
}

impl Subscriber {
    /// Begins with the state that has all commands before `next`.
    pub(super) fn at(next: Position, state: &App) -> Subscriber {
        Subscriber { next, copy: state.clone() }
    }

    /// Reads nothing, a few commands, or all of them. The state's hash decides, so that the reader draws no
    /// random numbers.
    pub(super) fn read(&mut self, recent: &Recent, end: Position, state: &App) {
        let mut wanted = [0, 0, 1, 3, usize::MAX][(state.hash % 5) as usize];
        loop {
            let decree = match recent.find(self.next) {
                Ok(Some(decree)) => decree,
                Ok(None) => {
                    return assert_eq!(
                        self.copy, *state,
                        "the stream has not given the commands of the state"
                    );
                }
                // The reader has fallen out of the stream's memory, and begins again with the present state.
                Err(oldest) => {
                    assert!(self.next < oldest && oldest < end, "the stream has dropped its newest decree");
                    *self = Subscriber::at(end, state);
                    return;
                }
            };
            for (at, command) in decree.commands(self.next) {
                if wanted == 0 {
                    self.next = at;
                    return;
                }
                wanted -= 1;
                if let Some(command) = command {
                    self.copy.execute(at.decree, command);
                    let answer = decree.answer(at.index).unwrap_or_default();
                    assert!(
                        answer.starts_with(&self.copy.hash.to_le_bytes()),
                        "the stream has another answer at {at:?}"
                    );
                }
            }
            self.next = decree.next_position();
        }
    }
}
