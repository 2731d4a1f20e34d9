//! Many writes in one call.

use super::calls::Answer;
use super::handle::answer_of;
use super::machine::cookie_of;
use super::{Replicable, Replicated, WriteError};
use crate::node::replicated::Kind;

impl<A: Replicable> Replicated<A> {
    /// Like [`write`](Self::write) for each command, at less cost. They are applied in this order, and their answers have it too.
    /// They are no transaction: a read may see only the first ones, and a leader that fails may leave only those.
    ///
    /// # Errors
    /// If [`WriteError::is_not_executed`], none of the commands is. After [`WriteError::Unknown`] any number of the first ones may be.
    /// The commands count against `queue_limit` together, and are [`WriteError::Invalid`] if they exceed both it and `max_message_size`.
    pub async fn write_many(&self, commands: &[A::Command]) -> Result<Vec<A::Answer>, WriteError> {
        let _share = self.share(commands)?;
        let mut requests = Vec::with_capacity(commands.len());
        for command in commands {
            requests.push(self.request(Kind::Command, command, None).await?);
        }
        let calls = self.0.machine.calls.begin_many(requests.len());
        let cookies = calls.iter().map(|call| cookie_of(call.number()));
        let requests = requests.into_iter().zip(cookies).collect();
        if let Err(refused) =
            self.0.machine.check_open().and_then(|()| self.0.replica.replicate_all(requests))
        {
            calls.into_iter().for_each(Answer::withdraw);
            return Err(self.refusal(refused));
        }
        // From the last one, so that the caller is woken once.
        let mut answers = Vec::with_capacity(calls.len());
        for call in calls.into_iter().rev() {
            // Whatever has happened to this one, earlier ones may be executed.
            answers.push(answer_of(call.await).map_err(|_| WriteError::Unknown(self.leader()))?);
        }
        answers.reverse();
        Ok(answers)
    }
}
