//! An application that is applied on the thread of the loop, also when it is not as quick as it has said.

use std::sync::mpsc;

use parking_lot::Mutex;

use super::*;
use crate::engine::StopReason;

/// Counts its commands, and answers with the count and the name of its thread. The command `wait` blocks
/// until it gets a message.
struct Named(u64, Arc<Mutex<mpsc::Receiver<()>>>);

impl Application for Named {
    type Command = String;
    type Answer = String;

    fn apply(&mut self, command: String) -> String {
        assert_ne!(command, "panic");
        if command == "wait" {
            self.1.lock().recv_timeout(TEST_TIMEOUT).unwrap();
        }
        self.0 += 1;
        format!("{} {}", self.0, std::thread::current().name().unwrap_or_default())
    }

    fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        write!(into, "{}", self.0)
    }

    fn load(&mut self, from: &mut dyn Read) -> io::Result<()> {
        io::read_to_string(from)?.parse().map(|count| self.0 = count).map_err(io::Error::other)
    }
}

/// A set of one whose loop has applied a command, the number of its commands, and the sender that ends a
/// wait.
async fn on_loop(directory: &Path) -> (Replicated<Named>, u64, mpsc::Sender<()>) {
    let (sender, receiver) = mpsc::channel();
    let receiver = Arc::new(Mutex::new(receiver));
    let settings = founder(directory, "1", &members(1)).unwrap();
    let settings = settings.setup(|setup| setup.apply_on_loop(true).shared_threads(false));
    let node = Replicated::start(settings, move || Named(0, Arc::clone(&receiver))).await.unwrap();
    until(|| node.is_leader()).await;
    // While the execution thread is busy, or the disk is slow, the loop leaves the work to that thread.
    for count in 1..10_000 {
        let answer = node.write(&String::new()).await.unwrap();
        if [format!("{count} rsl loop"), format!("{count} rsl log")].contains(&answer) {
            return (node, count, sender);
        }
        assert_eq!(answer, format!("{count} rsl execute"));
    }
    panic!("the loop applies nothing");
}

#[tokio::test]
async fn votes_continue_while_the_application_blocks() {
    let directory = crate::net::tls::fixture::Place::new();
    let (node, mut count, sender) = on_loop(&directory.0).await;
    let chosen = || node.replica().status().unwrap().passed;
    // The threads exchange their roles each time.
    for _ in 0..4 {
        let mut writes = Vec::new();
        for command in ["wait", "next", "last"] {
            let (before, node) = (chosen(), node.clone());
            writes.push(tokio::spawn(async move { node.write(&command.to_owned()).await.unwrap() }));
            until(|| chosen() > before).await;
        }
        assert!(writes.iter().all(|write| !write.is_finished()));
        sender.send(()).unwrap();
        for write in writes {
            count += 1;
            assert!(write.await.unwrap().starts_with(&format!("{count} ")));
        }
    }
    node.shutdown().await;
}

#[tokio::test]
async fn a_panic_ends_the_replica_and_its_calls() {
    let directory = crate::net::tls::fixture::Place::new();
    let (node, ..) = on_loop(&directory.0).await;
    assert!(matches!(node.write(&"panic".to_owned()).await, Err(WriteError::Unknown(_))));
    assert!(matches!(node.ended().await, Some(StopReason::Panicked(_) | StopReason::ApplicationFailed(_))));
}
