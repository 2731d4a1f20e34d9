//! Hands passed decrees to the application, and notes how far it has executed them.

use super::core::Engine;
use super::effect::{Apply, ChangeToken, RequestToken};
use crate::types::{Configuration, Decree};
use crate::wire::Vote;

impl Engine {
    /// PASS: `vote` is chosen (committed), and the application executes it. A decree may pass twice; decree 0
    /// is not executed [PROTO-70] [PROTO-134].
    pub(super) fn pass(&mut self, vote: Vote, mut tokens: Vec<RequestToken>, change: Option<ChangeToken>) {
        let decree = vote.decree();
        let version = vote.version();
        if decree == self.passed {
            assert!(tokens.is_empty() && change.is_none(), "a decree with local requests passes once");
        } else {
            assert!(decree.follows(self.passed), "decrees pass in order [PROTO-12]");
            self.passed = decree;
            self.note_passed(&vote);
            self.claim_requests(&vote, &mut tokens);
            if let Some(members) = vote.reconfiguration() {
                let number = self.configuration.number.saturating_add(1);
                self.membership.state_configurations.push_back(Configuration {
                    number,
                    initial_decree: decree.next(),
                    members: members.clone(),
                });
            }
            self.apply(Apply::Execute { vote, tokens, change });
        }
        if version > self.version {
            tracing::info!(from = %self.version, to = %version, "protocol version rises");
            self.version = version;
        }
    }

    pub(super) fn on_executed(&mut self, decree: Decree, save_state: bool) {
        assert!(
            decree >= self.executed && decree <= self.passed,
            "only passed decrees are executed, in order"
        );
        self.executed = decree;
        while self
            .membership
            .state_configurations
            .get(1)
            .is_some_and(|next| next.initial_decree.previous() <= decree)
        {
            self.membership.state_configurations.pop_front();
        }
        if save_state {
            self.checkpoints.request_at(decree);
        }
    }

    /// Whether this replica may stand for election. By default it has to execute all passed decrees first
    /// [PROTO-120]. It must not stand while its disk hangs: its own promise would never count, and it would
    /// only disturb the other members.
    pub(super) fn execution_is_ready(&self) -> bool {
        if self.log_hangs() {
            return false;
        }
        let succeeds = self.proposer.is_primary && self.decides_alone();
        self.settings.promote_while_catching_up || succeeds || self.execution_is_idle()
    }

    pub(super) fn execution_is_idle(&self) -> bool {
        self.executed == self.passed
    }
}
