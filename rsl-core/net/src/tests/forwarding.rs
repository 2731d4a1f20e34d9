//! A stand-in for a replica on an event loop.

use mio::Token;
use mio::event::Event;

use crate::threads::event_loop::{Client, EventLoops, Place, Turn};

/// A place whose client passes its notifications on.
pub(crate) fn forwarding_place() -> (Place, std::sync::mpsc::Receiver<Token>) {
    struct Forwards(std::sync::mpsc::Sender<Token>);
    impl Client for Forwards {
        fn ready(&mut self, _: &Event) {}

        fn notified(&mut self, token: Token) {
            // The test may have ended.
            let _ = self.0.send(token);
        }

        fn turn(&mut self) -> Turn {
            Turn::Within(None)
        }

        fn panicked(&mut self, text: String) {
            panic!("{text}");
        }
    }
    let (place, (sender, receiver)) =
        (EventLoops::new(&Default::default()).place().unwrap(), std::sync::mpsc::channel());
    place.start(Box::new(Forwards(sender)));
    (place, receiver)
}
