//! What [`testing`](crate::testing) needs of the inside of a member.

use std::io;
use std::sync::Arc;

use super::{ReadError, Replicable, Replicated};
use crate::types::Decree;

impl<A: Replicable> Replicated<A> {
    /// Like [`read`](Self::read), with a decree that changes whenever the state may have.
    pub(crate) async fn read_with_decree<R>(
        &self,
        read: impl FnOnce(&A) -> R,
    ) -> Result<(Decree, R), ReadError> {
        self.read_state(|state| (state.decree(), read(&state.application().0))).await
    }

    /// What `view` shows of the present state, and of `empty` after that has loaded what the present one saves.
    pub(crate) fn save_and_load<R>(&self, empty: &mut A, view: impl Fn(&A) -> R) -> io::Result<[R; 2]> {
        let mut bytes = Vec::new();
        let before = self.read_local(|state| {
            match state.take_snapshot()? {
                Some(snapshot) => snapshot(&mut bytes)?,
                None => state.write_state(&mut bytes)?,
            }
            io::Result::Ok(view(state))
        })?;
        empty.read_state(&mut &bytes[..])?;
        Ok([before, view(empty)])
    }

    /// Ends the replica without a handover. The result tells whether the application still exists.
    pub(crate) async fn stop_at_once(self) -> impl Fn() -> bool {
        let (replica, machine) = (self.0.replica.clone(), Arc::downgrade(&self.0.machine));
        super::handle::blocking(move || replica.unload()).await.expect("a thread to end the replica");
        move || machine.strong_count() > 0
    }
}
