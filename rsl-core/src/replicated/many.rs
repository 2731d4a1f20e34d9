//! Many writes in one call.

use std::sync::Arc;

use super::handle::answer_of;
use super::machine::cookie_of;
use super::{Replicable, Replicated, WriteError};
use crate::node::Early;
use crate::node::replicated::Kind;

impl<A: Replicable> Replicated<A> {
    /// Like [`write`](Self::write) for each command, at less cost. The commands are applied in the given
    /// order, and the answers have the same order. The call is not a transaction: a read may see only the
    /// first commands, and if the leader fails, the rest may never be applied.
    ///
    /// # Errors
    /// If [`WriteError::is_not_executed`], none of the commands was executed. After [`WriteError::Unknown`],
    /// any prefix of `commands` may be executed. The commands count against `queue_limit` together, and are
    /// [`WriteError::Invalid`] if they exceed both that limit and `max_message_size`.
    pub async fn write_many(&self, commands: &[A::Command]) -> Result<Vec<A::Answer>, WriteError> {
        let needed_version = || commands.iter().map(A::version_for).max().unwrap_or(0);
        let explain = |error, was_early| self.explain_at_leader(error, was_early, needed_version());
        let mut reservation = Some(self.reserve(commands)?);
        let mut requests = Vec::with_capacity(commands.len());
        let mut is_early = false;
        for command in commands {
            let (request, early) = self
                .encode_request(Kind::Command, command, &mut reservation)
                .map_err(|error| explain(error, false))?;
            requests.push(request);
            is_early |= early.is_some();
        }
        let early = is_early.then(|| Arc::new(Early::new(needed_version())));
        let calls = self.inner.machine.calls.begin_many(requests.len());
        let cookies = calls.iter().map(|call| cookie_of(call.number()));
        let requests = requests.into_iter().zip(cookies).collect();
        if let Err(refused) = self
            .inner
            .machine
            .check_open()
            .and_then(|()| self.inner.replica.shared().submit_writes(requests, early))
        {
            for call in calls {
                call.withdraw();
            }
            return Err(self.refusal(refused));
        }
        // Await the last call first, so that the caller is woken only once.
        let mut answers = Vec::with_capacity(calls.len());
        let mut is_any_left_out = false;
        for call in calls.into_iter().rev() {
            match answer_of(call.await) {
                Ok(answer) if !is_any_left_out => answers.push(answer),
                Err(WriteError::NotTaken) if answers.is_empty() => is_any_left_out = true,
                // Some commands of this call may have been executed, and others not.
                _ => return Err(WriteError::Unknown(self.leader())),
            }
        }
        if is_any_left_out {
            return Err(explain(WriteError::NotTaken, is_early));
        }
        answers.reverse();
        Ok(answers)
    }
}
