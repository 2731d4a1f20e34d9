//! Handles a state that contradicts a digest in the log, and an operator's choice of the right state [V7-58].
//!
//! A member with such a state still has a correct log, so it keeps voting. It only stops serving, leading and
//! saving.
//!
//! Such a mismatch is called a *verdict*. The operator resolves it with `rsl choose-state`: the chosen
//! member's digest enters the log, and each member that differs from it copies that member's state.

use std::time::Duration;

use crate::engine::{Command, Event};
use crate::format::Subject;
use crate::node::context::Context;
use crate::node::service::Service;
use crate::service_data::Basis;
use crate::state_check::{Difference, Finding, MIN_DIGEST_PAUSE, Verdict};
use crate::types::{Decree, Instant, MemberId, RareBranch};

/// How long an operator's choice of this member's state as correct stays in force. The operator's tool renews
/// the choice while it runs, so the choice expires at most this long after the tool exits.
const CHOICE_LIFETIME: Duration = Duration::from_secs(5);
/// The minimum pause between two digests while an operator's choice of this member's state as correct is in
/// force.
const REPEAT_PAUSE: Duration = Duration::from_secs(1);

/// An operator's choice of this member's state as the correct one.
#[derive(Clone, Copy, Debug)]
struct Choice {
    expires_at: Instant,
    /// The choice needs a digest after this decree.
    digest_after: Decree,
}

#[derive(Debug, Default)]
pub(in crate::node::service) struct Judging {
    /// The earliest time at which a renewed choice asks for another digest.
    asks_again_at: Instant,
    choice: Option<Choice>,
    /// Whether the state contradicts a digest in the log, as last reported to the engine.
    is_refuted: bool,
    /// Like `is_refuted`, but also true if the state only differs from that of an older build.
    has_verdict: bool,
}

impl Judging {
    pub(in crate::node::service) fn wanted_digest(&self) -> Option<Decree> {
        self.choice.map(|choice| choice.digest_after)
    }

    /// Tells the readers and the engine when a verdict begins or ends.
    fn announce(&mut self, cx: &mut Context, verdict: Option<Verdict>) {
        let is_refuted = verdict.is_some_and(|verdict| verdict.stops);
        cx.state.progress.set_refuted(is_refuted);
        if self.is_refuted != is_refuted {
            self.is_refuted = is_refuted;
            cx.events.insert(0, Event::Refuted(is_refuted));
        }
        if self.has_verdict != verdict.is_some() {
            self.has_verdict = verdict.is_some();
            match verdict {
                Some(verdict) if verdict.stops => RareBranch::Refuted.reached(),
                Some(_) => RareBranch::Disputed.reached(),
                // The digest mismatch is resolved. Tell the engine again whether it may save, because it
                // stopped saving when a save was refused during the mismatch.
                None => cx.events.push(Event::Command(Command::AllowSaveState(cx.state.allows_saving()))),
            }
        }
    }

    pub(in crate::node::service) fn check_invariants(&self, cx: &Context, now: Instant) {
        assert!(
            self.is_refuted == cx.state.progress.is_refuted(),
            "readers and engine share a verdict [V7-58]"
        );
        let expires = self.choice.is_none_or(|choice| choice.expires_at <= now + CHOICE_LIFETIME);
        assert!(expires, "an operator's choice expires [V7-58]");
    }
}

impl Service {
    /// Starts or renews the operator's choice of this member's state. The error says why it cannot be chosen.
    pub(in crate::node::service) fn choose_state(
        &mut self,
        cx: &Context,
        now: Instant,
    ) -> Result<(), String> {
        let shared = &cx.state.service;
        let own = cx.settings.engine.member;
        if shared.digest_kind().is_none() {
            return Err(
                "its application offers no digest: use `rsl take-state` for each other member".to_owned()
            );
        }
        if cx.state.differs() {
            return Err(
                "it has stopped for a difference that only the state or log of another member repairs"
                    .to_owned(),
            );
        }
        if cx.state.progress.lacks_state() {
            // This member may have dropped its state for an earlier choice of another member.
            return self.withdraw_taking_state(cx);
        }
        if !cx.members.voters().any(|node| node.id == own) {
            return Err(
                "it has no vote. If only its state is right, make a new set from its files (see docs/RECOVERY.md#a-majority-is-gone)"
                    .to_owned(),
            );
        }

        let mut digest_after = match self.judging.choice {
            Some(renewed) => renewed.digest_after,
            None => {
                tracing::warn!("an operator has chosen the state of this replica as the right one");
                cx.core.accepted()
            }
        };
        let is_recorded = shared.applied.lock().reproduced() > Some(digest_after);
        if !is_recorded {
            // The pause before the next digest begins only when this one is in the log.
            self.judging.asks_again_at = now + REPEAT_PAUSE;
        } else if now >= self.judging.asks_again_at && self.schedule.has_lasted(MIN_DIGEST_PAUSE) {
            // A member that has copied the state since the last digest needs another one to confirm its copy.
            digest_after = cx.core.accepted();
            self.judging.asks_again_at = now + REPEAT_PAUSE;
        }
        self.judging.choice = Some(Choice { expires_at: now + CHOICE_LIFETIME, digest_after });
        Ok(())
    }

    /// Tells the engine and the readers whether the state matches the digests in the log, and carries out an
    /// operator's choice of the correct state.
    pub(in crate::node::service) fn watch_verdict(&mut self, cx: &mut Context, now: Instant) {
        self.judging.choice.take_if(|choice| now >= choice.expires_at);
        let mut applied = cx.state.service.applied.lock();
        let has_state = !cx.state.progress.lacks_state();
        applied.agreement.is_chosen = self.judging.choice.is_some();
        let verdict = if has_state { applied.agreement.verdict() } else { None };
        // A checkpoint must preserve a state that an operator has chosen, and must supersede one that a
        // withdrawn build has saved.
        let to_supersede = if has_state { applied.withdrawn_checkpoint } else { Decree::ZERO };
        let to_save = applied.agreement.to_save.max(to_supersede);
        let was_chosen = has_state && verdict.is_none() && applied.agreement.to_save > Decree::ZERO;
        drop(applied);

        self.judging.announce(cx, verdict);
        // A store preserves itself, but an empty member copies it only if there is a checkpoint [XFER-62].
        let has_none = || cx.files.current_checkpoint().unwrap_or_default() == Decree::ZERO;
        if self.lacks_checkpoint(cx, to_save) || (was_chosen && has_none()) {
            cx.events.push(Event::SaveCheckpoint(to_save));
        }

        // If the state contradicts the digest of the chosen member, copy that member's state.
        if let Some(verdict) = verdict
            && verdict.record.basis == Basis::Operator
            && let Some(source) = self.chosen_source(cx, verdict.record.decree)
        {
            RareBranch::StateChosen.reached();
            self.begin_taking_state(cx, source);
        }
    }

    /// Returns whether a state in memory still needs a checkpoint at `decree` or later. A state with a
    /// verdict must not be saved.
    pub(in crate::node::service) fn lacks_checkpoint(&self, cx: &Context, decree: Decree) -> bool {
        let is_saved = decree <= cx.files.current_checkpoint().unwrap_or_default();
        !is_saved && !cx.state.stored.is_on() && !self.judging.has_verdict
    }

    /// Returns the member to copy the state from. An operator's choice of that member's state as correct must
    /// still be in force. The state must also have matched a digest at `decree` or later, and this build must
    /// be able to load it.
    ///
    /// A digest that an operator chose in the past is not enough, because a new build may fail to match that
    /// digest for an unrelated reason.
    fn chosen_source(&self, cx: &Context, decree: Decree) -> Option<MemberId> {
        self.present.iter().copied().find(|member| {
            let Some(report) = self.report_of(*member) else { return false };
            let is_chosen = report.state.as_ref().is_some_and(|state| state.is_chosen);
            is_chosen && report.reproduced >= Some(decree) && self.can_load_state_of(cx, *member)
        })
    }

    /// The problem to report to the operator, if the state has failed to match a digest in the log.
    pub(crate) fn verdict_finding(&self, cx: &Context) -> Option<Finding> {
        let own_version = cx.state.service.traits.get()?.version;
        if cx.state.progress.lacks_state() {
            return None;
        }
        let applied = cx.state.service.applied.lock();
        let verdict = applied.agreement.verdict()?;
        // The alert names the version for a digest that was changed on purpose. That advice is withheld if
        // this build has no field for a value, because following it would lose the value.
        let unknown_values = cx.state.service.unknown_values.lock();
        let dropped = unknown_values.dropped_after(applied.agreement.last_matched);
        let knows_all_values = !unknown_values.has_saved && dropped.is_empty();
        let above_set_version = applied.rules.version.saturating_add(1);
        let next_version = knows_all_values.then_some(own_version.max(above_set_version));
        Some(Finding {
            dropped,
            ..Finding::of(Subject::State, Difference::Verdict { verdict, next_version })
        })
    }
}
