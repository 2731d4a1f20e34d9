//! Commands of the application and the host.

use super::core::Engine;
use super::effect::{AbortReason, Apply, BootstrapResult};
use super::input::Command;
use super::timers::randomized_election_delay;
use crate::wire::Signal;

impl Engine {
    pub(super) fn on_command(&mut self, command: Command) {
        if self.stopped {
            return self.refuse(command, AbortReason::ShuttingDown);
        }
        match command {
            Command::Replicate(requests) => {
                for request in requests {
                    self.on_request(request);
                }
            }
            Command::ChangeConfiguration { members, token } => self.on_change_configuration(members, token),
            Command::Bootstrap { members, timeout, token } => self.on_bootstrap_call(members, timeout, token),
            Command::AttemptPromotion => {
                // Without the primary's help, a lease never ends, and under load somebody is always ahead.
                if self.last_pulse().is_some() {
                    self.ask_for_leadership(Signal::Named);
                }
                self.attempt_promotion(self.election.delay);
            }
            Command::RelinquishPrimary => self.on_relinquish(),
            Command::SetVotePayload(payload) => self.acceptor.set_payload(payload),
            Command::AllowSaveState(allowed) => self.checkpoints.allow(allowed),
            Command::InstallCheckpoint(checkpoint) => {
                self.mark_directory();
                self.install_checkpoint(checkpoint);
            }
            Command::SetAcceptMessages(accept) => self.acceptor.set_accepting(accept),
            Command::ChangeElectionDelay(delay) => {
                self.election.delay = randomized_election_delay(&self.settings, delay, &mut self.prng);
            }
            Command::Stop(reason) => self.shut_down(reason),
        }
    }

    /// Aborts the requests of a command that this replica cannot execute.
    pub(super) fn refuse(&mut self, command: Command, reason: AbortReason) {
        match command {
            Command::Replicate(requests) => {
                for request in requests {
                    self.apply(Apply::Abort { token: request.token, reason });
                }
            }
            Command::ChangeConfiguration { token, .. } => self.apply(Apply::AbortChange { token, reason }),
            Command::Bootstrap { token, .. } => self.end_bootstrap(token, BootstrapResult::Failed),
            Command::AttemptPromotion
            | Command::RelinquishPrimary
            | Command::SetVotePayload(_)
            | Command::AllowSaveState(_)
            | Command::InstallCheckpoint(_)
            | Command::SetAcceptMessages(_)
            | Command::ChangeElectionDelay(_)
            | Command::Stop(_) => {}
        }
    }
}
