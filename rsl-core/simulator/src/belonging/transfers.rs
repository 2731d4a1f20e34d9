//! The learn port. A transfer arrives in one piece, from whichever process listens at the address.

use std::net::SocketAddrV4;

use bytes::Bytes;

use super::hosts::RunId;
use super::{Driver, Event};
use crate::checker::Violation;
use crate::transfer::{RECORD_LIMIT, answer};
use crate::world::Check;
use rsl_core_protocol::engine::{Event as EngineEvent, FetchId, FetchKind, FetchOutcome};
use rsl_core_protocol::format::RecordStream;
use rsl_core_protocol::types::Node;
use rsl_core_protocol::wire::Message;

pub(super) struct Fetch {
    learner: RunId,
    id: FetchId,
    from: SocketAddrV4,
    request: Bytes,
    kind: FetchKind,
}

pub(super) const fn learn_address(node: &Node) -> SocketAddrV4 {
    SocketAddrV4::new(node.ip, node.effective_learn_port())
}

impl Driver<'_> {
    pub(super) fn fetch(
        &mut self,
        learner: RunId,
        id: FetchId,
        from: SocketAddrV4,
        request: &Message,
        kind: FetchKind,
    ) -> Check {
        let request = request.encode().map_err(|error| Violation::new("WIRE-31", error.to_string()))?;
        let takes = self.rng.millis(2, 40);
        self.after(takes, Event::Serve(Box::new(Fetch { learner, id, from, request, kind })));
        Ok(())
    }

    pub(super) fn serve(&mut self, &Fetch { learner, id: fetch, from, ref request, kind }: &Fetch) -> Check {
        let request =
            Message::decode(request).map_err(|error| Violation::new("WIRE-31", error.to_string()))?;
        let source = self.reach(learner.host, |node| learn_address(node) == from);
        let source = source.and_then(|source| self.hosts[source.host].member());
        let bytes = source.map(|source| answer(&source.machine.state, &source.files, &request));
        let Some(run) = self.run_of(learner).filter(|run| run.fetches.contains(&fetch)) else {
            return Ok(());
        };
        run.fetches.remove(&fetch);
        let outcome = match (kind, bytes) {
            (FetchKind::Votes, None) => FetchOutcome::VotesEnded { empty: false },
            (FetchKind::Votes, Some(bytes)) => {
                let mut stream = RecordStream::new(&bytes[..], RECORD_LIMIT);
                let records: Vec<_> = std::iter::from_fn(|| stream.next_record().ok().flatten()).collect();
                if !records.is_empty() {
                    self.counts.learned += 1;
                    self.give(learner, EngineEvent::Fetched { fetch, records });
                }
                FetchOutcome::VotesEnded { empty: bytes.is_empty() }
            }
            (FetchKind::Checkpoint { decree, size, promised }, bytes) => {
                match run.member.files.copy(decree, size, promised, &mut &bytes.unwrap_or_default()[..]) {
                    Ok(info) => {
                        self.counts.copied += 1;
                        FetchOutcome::CheckpointCopied { decree: info.decree, size: info.size }
                    }
                    Err(_) => FetchOutcome::CheckpointFailed,
                }
            }
        };
        self.note(learner.host, || format!("fetches from {from}: {outcome:?}"));
        self.give(learner, EngineEvent::FetchEnded { fetch, outcome });
        Ok(())
    }
}
