//! The baseline: one round trip and one sync per request, without any consensus protocol.

use std::error::Error;
use std::sync::mpsc::Sender;
use std::time::Duration;

use crate::mesh::{Input, Mesh};
use crate::wal::Wal;

/// The first node sends each request to the second one, which answers when it has appended and synced it.
pub fn run(mut mesh: Mesh, mut wal: Wal, acknowledged: &Sender<usize>) -> Result<(), Box<dyn Error>> {
    let mut heard = Vec::new();
    while mesh.wait(Duration::from_secs(1), &mut heard)? {
        let mut written = 0_usize;
        for input in heard.drain(..) {
            match input {
                // At node 1, a request arrives from the client, and a message is a count of synced requests.
                // At node 2, a message is a request.
                Input::Request(request) => mesh.say(2, &request),
                Input::Message(count) if mesh.id == 1 => {
                    acknowledged.send(usize::from_le_bytes(count[..].try_into()?))?;
                }
                Input::Message(request) => {
                    wal.record(0, [0, 0], &request);
                    written += 1;
                }
                Input::Read(_) => return Err("there is nothing to read".into()),
            }
        }
        if written > 0 {
            wal.sync()?;
            mesh.say(1, &written.to_le_bytes());
        }
    }
    Ok(())
}
