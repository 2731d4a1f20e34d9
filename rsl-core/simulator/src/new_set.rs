//! An operator makes a new set from copies of some directories, or from a backup.
//!
//! The old set continues beside it. The new one runs on a perfect network until it serves, and must then have every decree that
//! one of the directories had executed.

use std::collections::VecDeque;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::app::App;
use super::checker::Violation;
use super::history::History;
use super::log::SimJournal;
use super::plan::{address, member, member_set, node_of};
use super::start::file_settings;
use super::tools::{Machine, NEW, NoSet, Tool, refused};
use super::world::{Check, World};
use rsl_core_node::files::StoppedTimer;
use rsl_core_node::start::{Start, StartTarget};
use rsl_core_protocol::engine::{
    Answer, Apply, ConnectionId, Destination, Direction, Effect, Engine, Input, Options, Origin, Question,
    SaveOutcome, Settings,
};
use rsl_core_protocol::types::{Configuration, Decree, Instant, MemberSet, ProtocolVersion, SetId};
use rsl_core_protocol::wire::Vote;
use rsl_core_storage::tools::choose_survivor;
use rsl_core_storage::{CheckpointReader, RestoreTarget, Resume, SaveAnswer};

/// The first node of a new set: no old one has that number.
const FIRST: usize = 100;
/// The time between two turns of a new member.
const TICK: Duration = Duration::from_millis(50);

/// The application of a new member.
struct Application<'a> {
    history: &'a History,
    /// Up to this decree the state must be that of the old set.
    proved: Decree,
    app: App,
    executed: Decree,
    difference: Option<String>,
}

impl Application<'_> {
    fn reached(&mut self, decree: Decree) {
        self.executed = decree;
        if decree <= self.proved && self.difference.is_none() {
            self.difference = self.history.is_state_after(decree, self.app.digest()).err();
        }
    }
}

impl RestoreTarget for Application<'_> {
    fn load(&mut self, state: Option<&mut CheckpointReader>) -> bool {
        let decree = state.as_ref().map_or(Decree::ZERO, |reader| reader.header().executed);
        let Some(app) = state.map_or(Some(App::default()), |reader| App::load(reader)) else { return false };
        self.app = app;
        self.reached(decree);
        true
    }

    fn execute(&mut self, vote: &Vote) -> bool {
        for request in vote.requests() {
            self.app.execute(vote.decree(), &request);
        }
        self.reached(vote.decree());
        false
    }

    fn reconfigured(&mut self, _: &Configuration) {}

    fn save(&mut self, _: &mut dyn Write) -> SaveAnswer {
        SaveAnswer::Refused
    }
}

impl StartTarget for Application<'_> {
    fn identified(&mut self, _: Option<SetId>) {}

    fn resume(&self) -> Option<Resume> {
        None
    }

    fn failure(&self) -> Option<String> {
        None
    }
}

/// A member of the new set.
struct Member<'a> {
    engine: Engine,
    application: Application<'a>,
    inbox: VecDeque<Input>,
}

fn fails(text: impl std::fmt::Display) -> Violation {
    Violation::new("new set", text.to_string())
}

impl World<'_> {
    /// Makes a set of `size` members from the nodes in `left`, and runs it.
    pub(super) fn make_new_set(&mut self, left: &[usize], size: usize, tool: Tool) -> Check {
        let left = if tool == Tool::Convert { &left[..left.len().min(1)] } else { left };
        let (mut machine, members) = (Machine::new(self.rng.bits()), member_set(FIRST..FIRST + size));
        let made = match tool {
            Tool::Restore => self.make_from_backup(&mut machine, left, &members),
            Tool::Recover | Tool::Convert => self.make_from_directories(&mut machine, left, &members, tool),
        };
        let proved = match made {
            Ok(Some(proved)) => proved,
            Ok(None) => return Ok(()),
            Err(NoSet::Refused(_)) if left.iter().any(|node| self.may_be_refused(*node)) => return Ok(()),
            // Checkpoints below version 3 have no place for members: the tool asks for a conversion first.
            Err(NoSet::Refused(_)) if self.plan.lowest < ProtocolVersion::V3 => return Ok(()),
            Err(NoSet::Refused(why)) => {
                return Err(fails(format!("{tool:?} refuses sound directories: {why}")));
            }
            Err(NoSet::Violation(violation)) => return Err(violation),
        };
        self.trace.note(self.now, &[25, proved.0], || {
            format!("{tool:?} makes a new set, which must have {proved}")
        });
        let start = |node| self.start_new_member(&mut machine, node, &members, proved);
        let mut set = (FIRST..FIRST + size).map(start).collect::<Result<Vec<_>, _>>()?;
        run(&mut set, self.plan.patience())?;
        self.counts.new_sets += 1;
        Ok(())
    }

    fn may_be_refused(&self, node: usize) -> bool {
        self.nodes[node].has_suffered || self.nodes[node].disk.is_wounded()
    }

    /// Returns the decree that the new set must have. `None` if no directory has executed one.
    fn make_from_directories(
        &self,
        machine: &mut Machine,
        left: &[usize],
        members: &MemberSet,
        tool: Tool,
    ) -> Result<Option<Decree>, NoSet> {
        let mut survivors = Vec::new();
        for &node in left {
            match machine.fetch(node, &self.nodes[node].disk) {
                Err(NoSet::Refused(_)) if self.may_be_refused(node) => {}
                Err(NoSet::Refused(why)) => {
                    return Err(NoSet::Violation(fails(format!(
                        "the directory of node {node} is refused: {why}"
                    ))));
                }
                fetched => survivors.extend(fetched?),
            }
        }
        let proved = survivors.iter().map(|survivor| survivor.start().executed).max().unwrap_or_default();
        // The state after a decree is known once a running replica has executed it.
        let proved = proved.min(self.checker.history.last_executed());
        if proved == Decree::ZERO {
            return Ok(None);
        }
        let best = choose_survivor(&*machine.disk, &survivors).map_err(refused)?;
        let make = if tool == Tool::Convert { Machine::convert } else { Machine::recover };
        make(machine, best, &members.nodes).map(|()| Some(proved))
    }

    /// Returns the decree of the backup. `None` if no running member has a checkpoint.
    fn make_from_backup(
        &self,
        machine: &mut Machine,
        left: &[usize],
        members: &MemberSet,
    ) -> Result<Option<Decree>, NoSet> {
        let checkpoint = |node: &usize| {
            let files = &self.nodes[*node].process.as_ref()?.files;
            let decree = files.current_checkpoint().filter(|decree| *decree > Decree::ZERO)?;
            self.nodes[*node].disk.get(&files.checkpoint_path(decree))
        };
        let Some(bytes) = left.iter().find_map(checkpoint) else { return Ok(None) };
        let decree = machine.back_up_checkpoint(&bytes)?;
        machine.restore(&members.nodes).map(|()| Some(decree))
    }

    fn start_new_member(
        &self,
        machine: &mut Machine,
        node: usize,
        members: &MemberSet,
        proved: Decree,
    ) -> Result<Member<'_>, Violation> {
        let Machine { disk, rng, .. } = machine;
        let start = Start {
            disk,
            working_dir: Path::new(NEW),
            add_member_id: true,
            journal: None,
            node: &members.nodes[node - FIRST],
            version: ProtocolVersion::V6,
            members: Some(members),
            repair_damage: false,
            zeroes_ahead: 0,
            has_identity: true,
            restore: None,
            files: file_settings(&self.plan, node),
            timer: Arc::new(StoppedTimer),
        };
        let history = &self.checker.history;
        let mut application =
            Application { history, proved, app: App::default(), executed: Decree::ZERO, difference: None };
        let started = start
            .run::<SimJournal>(|_| unreachable!("it has no journal"), &mut application, &mut || rng.bits())
            .map_err(|error| fails(format!("a new member does not start: {error}")))?;
        let set = started.identity.and_then(|identity| identity.claim.settled);
        if set.is_some() && set == self.set_identity {
            return Err(fails("it has the identity of the old set"));
        }
        let mut options = Options::default();
        (options.votes, options.progress) = (started.votes, started.progress);
        let settings = Settings { member: member(node), ..self.plan.settings.clone() };
        let engine = Engine::start(settings, started.recovered, options, node as u64, Instant(0));
        Ok(Member { engine, application, inbox: VecDeque::new() })
    }
}

/// Runs the new set until it has a primary, and compares the state of that.
fn run(set: &mut [Member<'_>], patience: Duration) -> Check {
    let mut now = Instant(0);
    let mut primary = None;
    while now < Instant(0) + patience {
        now = now + TICK;
        for own in 0..set.len() {
            if turn(set, own, now) {
                primary = Some(own);
            }
            if let Some(difference) = &set[own].application.difference {
                return Err(fails(difference));
            }
        }
        if let Some(Application { executed, proved, .. }) = primary.map(|primary| &set[primary].application) {
            let text = || format!("it serves with {executed}, and a directory had executed {proved}");
            return if executed < proved { Err(fails(text())) } else { Ok(()) };
        }
    }
    let states: Vec<_> =
        set.iter().map(|member| (member.engine.role(), member.engine.status().accepted)).collect();
    Err(fails(format!("it elects no primary: {states:?}")))
}

/// One turn of a member, whose disk and application take no time. True when it has recovered as primary.
fn turn(set: &mut [Member<'_>], own: usize, now: Instant) -> bool {
    let mut effects = Vec::new();
    let inputs = set[own].inbox.drain(..).collect();
    set[own].engine.turn(now, inputs, &mut effects);
    let mut serves = false;
    for effect in effects {
        let input = match effect {
            Effect::Append { seq, .. } => Input::Appended { through: seq },
            Effect::Ask { question, ask: Question::CanBecomePrimary } => {
                Input::Answered { question, answer: Answer::MayLead(Some(bytes::Bytes::new())) }
            }
            Effect::Ask { question, .. } => Input::Answered { question, answer: Answer::Accept(true) },
            Effect::Apply(Apply::Execute { vote, .. }) => {
                set[own].application.execute(&vote);
                Input::Executed { decree: vote.decree(), save_state: false }
            }
            Effect::Apply(Apply::Save(_)) => Input::Saved(SaveOutcome::Refused),
            Effect::Apply(Apply::PrimaryRecovered) => {
                serves = true;
                continue;
            }
            Effect::Send { to, message, .. } => {
                // A connection has the number of the member at its other end.
                let (only, direction) = match to {
                    Destination::AllPeers => (None, Direction::Inbound),
                    Destination::Peer(peer) => (node_of(peer), Direction::Inbound),
                    Destination::Connection(ConnectionId(id)) => {
                        (usize::try_from(id).ok(), Direction::Outbound)
                    }
                };
                let node = FIRST + own;
                let from =
                    Origin { connection: ConnectionId(node as u64), direction, address: address(node) };
                for other in (0..set.len()).filter(|other| *other != own) {
                    if only.is_none_or(|only| only == FIRST + other) {
                        set[other].inbox.push_back(Input::Message { from, message: message.clone() });
                    }
                }
                continue;
            }
            // The members have the same files, so nothing is learned, and nobody restarts.
            _ => continue,
        };
        set[own].inbox.push_back(input);
    }
    serves
}
