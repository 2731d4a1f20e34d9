//! `rsl recover` and `rsl convert --members` as events: an operator makes a new set from copies of some directories.
//!
//! The old set continues beside it. The new one runs on a perfect network until it serves, and must then have every decree that
//! one of the directories had executed.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::app::App;
use super::checker::Violation;
use super::disk::SimDisk;
use super::history::History;
use super::plan::{address, member, member_set, node_of};
use super::process::DIRECTORY;
use super::world::{Check, World};
use rsl_core_protocol::engine::{
    Answer, Apply, ConnectionId, Destination, Direction, Effect, Engine, Input, Options, Origin, Question,
    SaveOutcome, Settings,
};
use rsl_core_protocol::types::{Configuration, Decree, Instant, ProtocolVersion};
use rsl_core_protocol::wire::Vote;
use rsl_core_storage::{
    CheckpointReader, Directory, Disk, RestoreSettings, RestoreTarget, SaveAnswer, Survivor, give_members,
    recover_from_journal, restore_or_learn,
};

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
    /// Makes a set of `size` members from the directories of `left`: from the first one alone if it `converts`.
    pub(super) fn make_new_set(&mut self, left: &[usize], size: usize, converts: bool) -> Check {
        let copies = SimDisk::default();
        let disk: Arc<dyn Disk> = Arc::new(copies.clone());
        let mut survivors = Vec::new();
        let mut has_suffered = false;
        for &node in left.iter().take(if converts { 1 } else { usize::MAX }) {
            let place = PathBuf::from(format!("old-{node}"));
            copies.copy_from(&self.nodes[node].disk, Path::new(""), &place);
            has_suffered |= self.nodes[node].has_suffered || self.nodes[node].disk.is_wounded();
            match examine(&disk, &place.join(DIRECTORY)) {
                Ok(survivor) => survivors.push(survivor),
                Err(_) if has_suffered => {}
                Err(error) => return Err(fails(format!("the directory of node {node} is refused: {error}"))),
            }
        }
        let proved = survivors.iter().map(|survivor| survivor.start().executed).max().unwrap_or_default();
        // The state after a decree is known once a running replica has executed it.
        let proved = proved.min(self.checker.history.last_executed());
        let Some(best) = Survivor::best(&survivors).filter(|_| proved > Decree::ZERO) else { return Ok(()) };
        self.trace.note(self.now, &[25, proved.0], || {
            format!("a new set is made from {}, and must have {proved}", best.path().display())
        });
        let nodes = FIRST..FIRST + size;
        let members = member_set(nodes.clone());
        let mut set = Vec::new();
        for node in nodes {
            let path = PathBuf::from(format!("new-{node}"));
            let made = if converts {
                copies.copy_from(&copies, best.path(), &path);
                give_members(&disk, &path, &members.nodes)
            } else {
                best.make_member(&disk, &path, &members.nodes)
            };
            match made {
                Ok(()) => set.push(self.start_new_member(&disk, &path, node, size, proved)?),
                // Checkpoints below version 3 have no place for members: the tool asks for a conversion first.
                Err(_) if has_suffered || self.plan.lowest < ProtocolVersion::V3 => return Ok(()),
                Err(error) => return Err(fails(format!("the tool refuses sound directories: {error}"))),
            }
        }
        run(&mut set, self.plan.patience())?;
        self.counts.new_sets += 1;
        Ok(())
    }

    fn start_new_member(
        &self,
        disk: &Arc<dyn Disk>,
        path: &Path,
        node: usize,
        size: usize,
        proved: Decree,
    ) -> Result<Member<'_>, Violation> {
        let no_start = |error: &dyn std::fmt::Display| fails(format!("a new member does not start: {error}"));
        let settings = RestoreSettings {
            member: member(node),
            version: ProtocolVersion::V6,
            initial_members: Some(member_set(FIRST..FIRST + size)),
            retention: self.plan.retention,
            refuse_damaged_tail: false,
            zeroes_ahead: 0,
        };
        let history = &self.checker.history;
        let mut application =
            Application { history, proved, app: App::default(), executed: Decree::ZERO, difference: None };
        let directory = Directory::open(Arc::clone(disk), path).map_err(|error| no_start(&error))?;
        let restored =
            restore_or_learn(&directory, &settings, &mut application).map_err(|error| no_start(&error))?;
        let mut options = Options::default();
        options.votes = restored.unpassed_votes().map_err(|error| no_start(&error))?;
        let settings = Settings { member: member(node), ..self.plan.settings.clone() };
        let engine = Engine::start(settings, restored.recovered, options, node as u64, Instant(0));
        Ok(Member { engine, application, inbox: VecDeque::new() })
    }
}

fn examine(disk: &Arc<dyn Disk>, path: &Path) -> io::Result<Survivor> {
    recover_from_journal(&**disk, path)?;
    Survivor::examine(disk, path, &mut |state| state.verify_rest().is_ok())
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
