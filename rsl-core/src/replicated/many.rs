//! Many writes in one call.

use super::handle::answer_of;
use super::machine::cookie_of;
use super::{Replicable, Replicated, WriteError};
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
        let mut reservation = Some(self.reserve(commands)?);
        let mut requests = Vec::with_capacity(commands.len());
        let mut place = None;
        for command in commands {
            let encoded = self.encode_request(Kind::Command, command, &mut reservation, place).await?;
            requests.push(encoded.0);
            place = encoded.1;
        }
        let calls = self.inner.machine.calls.begin_many(requests.len());
        let cookies = calls.iter().map(|call| cookie_of(call.number()));
        let requests = requests.into_iter().zip(cookies).collect();
        if let Err(refused) =
            self.inner.machine.check_open().and_then(|()| self.inner.replica.replicate_all(requests))
        {
            for call in calls {
                call.withdraw();
            }
            return Err(self.refusal(refused));
        }
        drop(place);
        // Await the last call first, so that the caller is woken only once.
        let mut answers = Vec::with_capacity(calls.len());
        for call in calls.into_iter().rev() {
            // Report any error as an unknown outcome, because the earlier commands of this call may have been
            // executed.
            answers.push(answer_of(call.await).map_err(|_| WriteError::Unknown(self.leader()))?);
        }
        answers.reverse();
        Ok(answers)
    }
}
