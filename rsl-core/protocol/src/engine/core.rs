//! The parts of the engine, and how the engine starts and stops.

use super::acceptor::Acceptor;
use super::admitting::Admitter;
use super::bootstrap::Bootstrapping;
use super::checkpointing::Checkpointing;
use super::claims::Claims;
use super::context::{Context, Role};
use super::effect::{AbortReason, Effect, StopReason};
use super::emitter::Emitter;
use super::forwarding::Forwarder;
use super::handover::Handover;
use super::heartbeats::Heartbeats;
use super::input::ApplyTime;
use super::lagging::LaggingMembers;
use super::leadership::Leadership;
use super::learner::Learner;
use super::lease::Lease;
use super::log_book::LogBook;
use super::membership::Membership;
use super::pace::Pace;
use super::prng::Prng;
use super::proposer::Proposer;
use super::rank::Priorities;
use super::reads::ReadIndex;
use super::recovered::Restart;
use super::right_to_vote::Admission;
use super::settings::Parameters;
use super::subscription::Subscription;
use super::turn::Deferred;
use super::window::LogWindow;
use crate::types::{Instant, MemberMap};

/// The consensus state machine of one replica.
///
/// docs/spec/protocol.md uses short symbols for the fields of the context and the parts: A = `accepted`, P =
/// `promised`, SB = `acceptor.highest_seen`, N = `configuration`, D = `membership.defunct`, O, R and SQ =
/// `outstanding`, `acks` and `queue` of the `proposer`, VC = `acceptor.cache`, LE = `executed`, LP =
/// `passed`.
#[derive(Debug)]
pub struct Engine {
    pub(super) cx: Context,
    pub(super) out: Emitter,
    /// The source of all random choices.
    pub(super) prng: Prng,

    pub(super) acceptor: Acceptor,
    pub(super) leadership: Leadership,
    pub(super) proposer: Proposer,
    pub(super) membership: Membership,
    pub(super) admission: Admission,
    pub(super) claims: Claims,
    pub(super) bootstrap: Bootstrapping,
    pub(super) learner: Learner,
    pub(super) checkpoints: Checkpointing,
    pub(super) reads: ReadIndex,
    pub(super) window: LogWindow,
    pub(super) lagging: LaggingMembers,
    pub(super) handover: Handover,
    pub(super) subscription: Subscription,
    pub(super) heartbeats: Heartbeats,
    pub(super) pace: Pace,
    pub(super) lease: Lease,
    pub(super) forwarder: Forwarder,
    pub(super) admitter: Admitter,
    pub(super) deferred: Deferred,
}

impl Engine {
    /// Starts from the state that was recovered from disk. `seed` determines every random choice.
    ///
    /// The configured version must be able to encode the member id; the driver refuses other
    /// settings [HARD-302].
    #[must_use]
    pub fn open(settings: Parameters, restart: Restart, seed: u64, now: Instant) -> Engine {
        let Restart { recovered: mut disk, votes, last_passed, progress, lacks_state } = restart;
        // A separate generator draws the id of this run, which has 56 bits and is never 0.
        let run = (Prng::new(!seed).next_u64() >> 8).max(1);
        let admission = Admission::recover(&mut disk, run, now);
        assert!(
            settings.version.has_string_ids() || settings.member.is_canonical_number(),
            "the configured version can encode the member id"
        );
        assert!(disk.promised >= disk.accepted.ballot(), "a vote is accepted under a promise");
        let mut prng = Prng::new(seed);
        let log_limit = settings.random_log_limit(&mut prng);
        let election_delay = settings.random_election_delay(settings.election_delay, &mut prng);
        let checkpoints = Checkpointing::new(&settings, &disk, &mut prng, now);
        let mut engine = Engine {
            out: Emitter::default(),
            prng,
            acceptor: Acceptor::new(settings.max_cache_len),
            leadership: Leadership::default(),
            proposer: Proposer::new(now),
            membership: Membership::recover(&disk, now),
            admission,
            claims: Claims::default(),
            bootstrap: Bootstrapping::default(),
            learner: Learner::default(),
            checkpoints,
            reads: ReadIndex::default(),
            window: LogWindow::default(),
            lagging: LaggingMembers::default(),
            handover: Handover::default(),
            subscription: Subscription::default(),
            heartbeats: Heartbeats::default(),
            pace: Pace::default(),
            lease: Lease::new(settings.read_lease, now),
            forwarder: Forwarder::default(),
            admitter: Admitter::default(),
            deferred: Deferred::default(),
            cx: Context {
                version: settings.version,
                vote_limit: settings.max_vote_len,
                settings,
                election_delay,
                run,
                now,
                stopped: false,
                has_diverged: false,
                role: Role::Inactive,
                accepted: disk.accepted,
                promised: disk.promised,
                configuration: disk.voting_configuration,
                peers: MemberMap::default(),
                is_voting: false,
                voting_peers: 0,
                has_witness: false,
                priorities: Priorities::default(),
                lacks_state,
                counts_without_state: false,
                is_refuted: false,
                excuses_lag: false,
                passed: disk.executed,
                executed: disk.executed,
                apply_time: ApplyTime::default(),
                log: LogBook::new(disk.logs, log_limit),
            },
        };
        engine.window.restore_unpassed(&engine.cx, votes);
        if let Some(vote) = last_passed {
            assert!(vote.decree() == engine.cx.passed, "the last passed vote is the last executed one");
            engine.window.note_passed(&vote);
        }
        engine.admission.note_recorded_progress(progress);
        engine
    }

    /// Stops this replica and aborts all requests [PROTO-168]. Later calls of the engine do nothing.
    pub(super) fn shut_down(&mut self, reason: StopReason) {
        self.proposer.release_execution(&mut self.out);
        self.proposer.abort_proposals(&self.cx, &mut self.out, AbortReason::ShuttingDown);
        self.bootstrap.abort(&mut self.out);
        self.forwarder.shut_down();
        self.cx.stopped = true;
        tracing::info!(?reason, "replica stops");
        self.out.push(Effect::Stop(reason));
    }
}
