//! The execution thread: order, exclusion, checkpoints, votes on disk, and the end.

use std::io::{self, Write};
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;

use super::super::testing::{Event, Recorder, wait_for};
use crate::engine::{
    AbortReason, Apply, ChangeToken, Event as Input, RequestToken, SaveOutcome, SaveRequest, StopReason,
};
use crate::node::files::Saved;
use crate::node::{ExecutionDisk, ExecutionOrder};
use crate::replica::api::{CallbackHost, ReplicaHost};
use crate::replica::apply::{CallbackTask, CallbackThread, ExecutionThread, Reload, ThreadGroups};
use crate::replica::catch_up::Copier;
use crate::replica::files::{FileSettings, Files};
use crate::replica::shared::{LoopMessage, Shared};
use crate::replica::{Cookie, Grouping, Refused, Replica};
use crate::runtime::{NativeThreads, Priority};
use crate::settings::{ByteSize, Config, Setup};
use crate::storage::{
    CheckpointReader, Directory, MemDisk, RestoreSettings, RestoreTarget, Retention, SaveAnswer, restore,
};
use crate::types::{Ballot, Configuration, Decree, MemberSet, Node, ProtocolVersion};
use crate::wire::{Header, Vote, VoteContent};

const NOT_PRIMARY: i32 = Refused::NotPrimary.code();
const SHUTTING_DOWN: i32 = Refused::ShuttingDown.code();

fn node() -> Node {
    Node {
        id: "1".parse().unwrap(),
        ip: Ipv4Addr::LOCALHOST,
        rsl_port: 1,
        learn_port: 0,
        app_port: 0,
        host_name: Bytes::new(),
    }
}

fn vote(decree: u64, requests: &[&[u8]]) -> Vote {
    let ballot = Ballot::new(1, "1".parse().unwrap());
    let header = Header::new(ProtocolVersion::V6, "1".parse().unwrap(), Decree(decree), 1, ballot);
    let requests = requests.iter().map(|request| Bytes::copy_from_slice(request)).collect();
    Vote::new(header, &VoteContent { requests, ..VoteContent::default() }).unwrap()
}

fn execute(vote: Vote, tokens: &[u64]) -> Apply {
    Apply::Execute { vote, tokens: tokens.iter().copied().map(RequestToken).collect(), change: None }
}

fn abort(token: u64) -> Apply {
    Apply::Abort { token: RequestToken(token), reason: AbortReason::NotPrimary }
}

fn save(at: u64, next_vote: Option<Vote>) -> Apply {
    Apply::Save(SaveRequest {
        at: Decree(at),
        next_vote,
        promised: Ballot::EMPTY,
        version: ProtocolVersion::V6,
        configuration: Configuration::empty(1),
    })
}

type SavedState = (u64, Vec<u8>);

/// A disk whose log contains the given votes.
#[derive(Clone, Debug, Default)]
struct FakeDisk {
    log: Vec<Vote>,
    /// The next vote and the contents of each saved checkpoint.
    saved: Arc<Mutex<Vec<SavedState>>>,
    reads: Arc<Mutex<Vec<(u64, u64)>>>,
}

impl ExecutionDisk for FakeDisk {
    fn save(
        &self,
        _request: &SaveRequest,
        next_vote: &Vote,
        write: &mut dyn FnMut(&mut dyn Write) -> SaveAnswer,
    ) -> Saved {
        let mut content = Vec::new();
        match write(&mut content) {
            SaveAnswer::Saved => {}
            SaveAnswer::Refused => return Saved::Refused,
            SaveAnswer::Failed => return Saved::Failed,
        }
        let size = content.len() as u64;
        self.saved.lock().push((next_vote.decree().0, content));
        Saved::Done { size }
    }

    fn read_votes(&self, first: Decree, last: Decree, _bytes: u64) -> io::Result<Vec<Vote>> {
        self.reads.lock().push((first.0, last.0));
        let wanted = |vote: &&Vote| vote.decree() >= first && vote.decree() <= last;
        // Returns portions of two votes.
        Ok(self.log.iter().filter(wanted).take(2).cloned().collect())
    }
}

/// The files of a replica that was never started.
fn empty_files() -> Arc<Files> {
    struct Nothing;
    impl RestoreTarget for Nothing {
        fn load(&mut self, _state: Option<&mut CheckpointReader>) -> bool {
            true
        }
        fn execute(&mut self, _vote: &Vote) -> bool {
            false
        }
        fn reconfigured(&mut self, _configuration: &Configuration) {}
        fn save(&mut self, _into: &mut dyn Write) -> SaveAnswer {
            SaveAnswer::Refused
        }
    }
    let path = Path::new("/data");
    let directory = Directory::open(Arc::new(MemDisk::with_directory(path)), path).unwrap();
    let settings = RestoreSettings {
        member: node().id,
        version: ProtocolVersion::V6,
        initial_members: None,
        retention: Retention::default(),
        refuse_damaged_tail: false,
        zeroes_ahead: 0,
    };
    let restored = restore(&directory, &settings, &mut Nothing).unwrap();
    let settings = FileSettings {
        reserve: 0,
        retention: Retention::default(),
        member: node().id,
        max_header: 1 << 20,
        alert_size: 0,
        alert_space: 0,
        checkpoint_rate: 0,
    };
    Arc::new(Files::new(
        directory,
        Arc::clone(restored.log.index()),
        settings,
        None,
        Arc::new(crate::node::files::StoppedTimer),
    ))
}

fn host_of(shared: &Arc<Shared>, machine: &Arc<Recorder>) -> Arc<dyn ReplicaHost> {
    Arc::new(CallbackHost::new(Arc::clone(machine) as _, &Replica::new(Arc::clone(shared))))
}

struct Fixture {
    shared: Arc<Shared>,
    machine: Arc<Recorder>,
    disk: FakeDisk,
    thread: Option<JoinHandle<()>>,
    /// Stands in for the callback thread.
    announcer: (mpsc::Sender<u64>, JoinHandle<()>),
}

impl Fixture {
    /// An execution thread at decree 0 that is not started yet.
    fn new(log: Vec<Vote>) -> Fixture {
        let config = Config::builder("unused").execution_queue_size(ByteSize::mib(1)).build().unwrap();
        let shared = Arc::new(Shared::new(&Setup::new(config, ProtocolVersion::V6, node())));
        shared.mark_running();
        let (machine, (sender, numbers)) = (Arc::<Recorder>::default(), mpsc::channel());
        let host = host_of(&shared, &machine);
        let for_shared = Arc::clone(&shared);
        let announcer = std::thread::spawn(move || {
            let tell = |due| for_shared.executor(&*host).deliver(due);
            numbers.iter().for_each(|last| assert!(for_shared.execution.deliver(last, tell)));
        });
        let disk = FakeDisk { log, ..FakeDisk::default() };
        Fixture { shared, machine, disk, thread: None, announcer: (sender, announcer) }
    }

    fn executor(&self) -> ExecutionThread {
        let mut thread = ExecutionThread::new(
            Arc::clone(&self.shared),
            host_of(&self.shared, &self.machine),
            empty_files(),
        );
        thread.disk = Arc::new(self.disk.clone());
        thread
    }

    fn queue(&self, work: impl IntoIterator<Item = Apply>) -> Option<u64> {
        self.shared.execution.change(|order, state| order.submit(state, self.shared.clock.now(), work))
    }

    fn start(mut self) -> Fixture {
        let mut executor = self.executor();
        self.thread = Some(std::thread::spawn(move || assert!(executor.run())));
        self
    }

    fn submit(&self, work: impl IntoIterator<Item = Apply>) {
        if let Some(last) = self.queue(work) {
            self.announcer.0.send(last).unwrap();
        }
    }

    /// Ends the thread after its queue is empty, and returns the callbacks.
    fn finish(mut self) -> Vec<Event> {
        let (sender, announcer) = self.announcer;
        drop(sender);
        announcer.join().unwrap();
        self.shared.execution.change(ExecutionOrder::stop);
        self.thread.take().unwrap().join().unwrap();
        self.machine.events()
    }

    /// Waits until the queue is empty while the replica runs, then ends the replica.
    fn finish_running(self) -> Vec<Event> {
        let deadline = Instant::now() + Duration::from_secs(60);
        while self.shared.order.lock().waiting() > 0 {
            assert!(Instant::now() < deadline, "the queue does not drain");
            std::thread::yield_now();
        }
        self.finish()
    }

    /// The inputs that were posted for the engine.
    fn inputs(&self) -> Vec<Input> {
        let input = |note| match note {
            LoopMessage::Engine(input) => Some(input),
            _ => None,
        };
        self.shared.mailbox.take().into_iter().filter_map(input).collect()
    }
}

fn executed(decree: u64, request: &[u8], cookie: u64) -> Event {
    Event::Executed(decree, request.to_vec(), cookie)
}

/// Requests are executed in order between Before and After, each with its cookie. Empty decrees cause no
/// callback but increase the sequence number. An already executed decree is
/// skipped [PROTO-136] [API-70] [API-71].
#[test]
fn a_decree_is_executed_request_by_request() {
    let fixture = Fixture::new(vec![]);
    fixture.submit([
        execute(vote(1, &[b"a", b"b"]), &[7, 0]),
        execute(vote(2, &[]), &[]),
        execute(vote(3, &[b"c"]), &[]),
        execute(vote(3, &[b"c"]), &[]),
    ]);
    let fixture = fixture.start();
    let shared = Arc::clone(&fixture.shared);
    let events = fixture.finish();
    assert_eq!(
        events,
        [
            Event::Before,
            executed(1, b"a", 7),
            executed(1, b"b", 0),
            Event::After,
            Event::Before,
            executed(3, b"c", 0),
            Event::After,
        ]
    );
    assert_eq!(shared.progress.executed(), Decree(3));
    assert!(!shared.progress.is_pending());
}

/// When the replica loses leadership, it first executes the chosen decrees. Then it aborts requests in order,
/// including those that had not reached the engine, and then sends the notification. New requests are refused
/// from the start of this sequence [PROTO-131] [API-105] [API-80] [HARD-556].
#[test]
fn a_demotion_aborts_in_order_before_the_notification() {
    let fixture = Fixture::new(vec![]);
    fixture.submit([Apply::Status { is_primary: true }]);
    let submit = |cookie| {
        fixture.shared.request_queue.submit(Bytes::from_static(b"x"), Cookie(cookie), Grouping::Batched)
    };
    assert_eq!(submit(3), Ok(()));
    fixture.submit([
        execute(vote(1, &[b"a"]), &[1]),
        abort(2),
        abort(0),
        Apply::AbortChange { token: ChangeToken(9), reason: AbortReason::NotPrimary },
        Apply::Status { is_primary: false },
    ]);
    assert_eq!(submit(4), Err(Refused::NotPrimary));
    let events = fixture.start().finish_running();
    assert_eq!(
        events,
        [
            Event::Status(true),
            Event::Before,
            executed(1, b"a", 1),
            Event::After,
            Event::Aborted(NOT_PRIMARY, 2),
            Event::Aborted(NOT_PRIMARY, 0),
            Event::AbortedChange(NOT_PRIMARY, 9),
            Event::Aborted(NOT_PRIMARY, 3),
            Event::Status(false),
        ]
    );
}

/// A replica can be primary again before its application knows that it has stopped being one.
#[cfg(feature = "replicated")]
#[test]
fn a_demotion_counts_until_the_application_knows_it() {
    let fixture = Fixture::new(vec![]);
    fixture.submit([true, false, true].map(|is_primary| Apply::Status { is_primary }));
    let shared = Arc::clone(&fixture.shared);
    assert!(shared.request_queue.is_open() && shared.progress.has_untold_demotion());
    fixture.start().finish_running();
    assert!(!shared.progress.has_untold_demotion());
}

/// A promotion is announced before waiting decrees and after the end of an earlier term. No decree starts
/// before that. The recovery is announced in its place in the queue, but not after a
/// demotion [PROTO-129] [PROTO-130] [API-79].
#[test]
fn a_promotion_goes_before_waiting_decrees() {
    let fixture = Fixture::new(vec![]);
    fixture.submit([
        Apply::Hold(true),
        Apply::Status { is_primary: false },
        execute(vote(1, &[b"old"]), &[]),
        execute(vote(2, &[b"old"]), &[]),
    ]);
    let fixture = fixture.start();
    wait_for(&fixture.machine, |events| events.len() == 1);
    std::thread::sleep(Duration::from_millis(50));
    assert_eq!(fixture.shared.order.lock().waiting(), 2, "no decree starts");
    fixture.submit([Apply::Status { is_primary: true }, Apply::PrimaryRecovered]);
    wait_for(&fixture.machine, |events| events.last() == Some(&Event::Recovered));
    // The demotion overtakes this promotion.
    fixture.machine.block();
    fixture.submit([execute(vote(3, &[b"block"]), &[]), Apply::PrimaryRecovered]);
    fixture.submit([Apply::Status { is_primary: false }]);
    fixture.machine.unblock();
    wait_for(&fixture.machine, |events| events.last() == Some(&Event::Status(false)));
    let events = fixture.finish();
    let kinds: Vec<&Event> = events.iter().filter(|e| !matches!(e, Event::Before | Event::After)).collect();
    assert_eq!(
        kinds,
        [
            &Event::Status(false),
            &Event::Status(true),
            &executed(1, b"old", 0),
            &executed(2, b"old", 0),
            &Event::Recovered,
            &executed(3, b"block", 0),
            &Event::Status(false),
        ]
    );
}

/// A decree that asks for a checkpoint is reported separately, and no decree is executed before the engine
/// has answered. The save comes before all other jobs, and its next vote is the first vote in the
/// queue [PROTO-139] [XFER-35] [XFER-33] [API-96].
#[test]
fn a_requested_checkpoint_is_taken_at_its_decree() {
    let fixture = Fixture::new(vec![]).start();
    fixture.submit([
        execute(vote(1, &[b"a"]), &[]),
        execute(vote(2, &[b"save", b"more"]), &[]),
        execute(vote(3, &[b"b"]), &[]),
    ]);
    let mut inputs = Vec::new();
    while !inputs.iter().any(|i| matches!(i, Input::Executed { decree: Decree(2), save_state: true })) {
        inputs.extend(fixture.inputs());
    }
    fixture.submit([save(2, None)]);
    wait_for(&fixture.machine, |events| events.contains(&executed(3, b"b", 0)));
    inputs.extend(fixture.inputs());
    let outcome = SaveOutcome::Done { decree: Decree(2), size: 5 };
    assert!(inputs.iter().any(|i| matches!(i, Input::Saved(done) if *done == outcome)), "{inputs:?}");
    assert_eq!(*fixture.disk.saved.lock(), [(3, b"state".to_vec())]);
    let events = fixture.finish();
    let at = |event: &Event| events.iter().position(|seen| seen == event).unwrap();
    assert!(at(&executed(2, b"more", 0)) < at(&Event::Save));
    assert!(at(&Event::Save) < at(&Event::Saved(2)) && at(&Event::Saved(2)) < at(&executed(3, b"b", 0)));
}

/// The engine may have to ask the application before it can order a save, and its questions follow the
/// demotion.
#[test]
fn a_demotion_does_not_wait_for_a_checkpoint() {
    let fixture = Fixture::new(vec![]).start();
    fixture.submit([
        execute(vote(1, &[b"save"]), &[]),
        Apply::PrimaryRecovered,
        Apply::Status { is_primary: false },
    ]);
    wait_for(&fixture.machine, |events| events.last() == Some(&Event::Status(false)));
    fixture.finish();
}

/// The loop can end before it hears that a decree has asked for a checkpoint.
#[test]
fn nothing_waits_for_an_engine_that_is_gone() {
    let fixture = Fixture::new(vec![]).start();
    fixture.submit([execute(vote(1, &[b"save"]), &[]), execute(vote(2, &[b"b"]), &[]), abort(7)]);
    while !fixture.inputs().iter().any(|i| matches!(i, Input::Executed { save_state: true, .. })) {}
    fixture.shared.execution.change(ExecutionOrder::engine_gone);
    wait_for(&fixture.machine, |events| events.last() == Some(&Event::Aborted(NOT_PRIMARY, 7)));
    assert!(fixture.finish().contains(&executed(2, b"b", 0)));
}

/// A save for a later decree waits for that decree. A release lets execution continue without a
/// checkpoint [XFER-33].
#[test]
fn a_save_waits_for_its_decree() {
    let fixture = Fixture::new(vec![]).start();
    fixture.submit([
        execute(vote(1, &[b"save"]), &[]),
        save(2, Some(vote(3, &[]))),
        execute(vote(2, &[b"b"]), &[]),
    ]);
    while !fixture.inputs().iter().any(|i| matches!(i, Input::Executed { save_state: true, .. })) {}
    fixture.submit([Apply::Release { decree: Decree(1) }]);
    wait_for(&fixture.machine, |events| events.contains(&Event::Saved(2)));
    assert_eq!(*fixture.disk.saved.lock(), [(3, b"state".to_vec())]);
    // A checkpoint for an earlier decree would contain a later state. The save fails and leaves no
    // file [PROTO-24].
    fixture.submit([save(1, Some(vote(2, &[])))]);
    let mut inputs = fixture.inputs();
    while !inputs.iter().any(|input| matches!(input, Input::Saved(SaveOutcome::Failed))) {
        inputs.extend(fixture.inputs());
    }
    assert_eq!(fixture.disk.saved.lock().len(), 1);
    fixture.finish();
}

/// Votes above the limit stay on disk and are read in order and in portions. Votes with tokens always stay in
/// memory. Each vote is executed once [SCN-46] [PROTO-134] [PROTO-135] [HARD-335] [HARD-519] [HARD-357].
#[test]
fn votes_beyond_the_limit_are_read_back() {
    let big = vec![b'x'; 600_000];
    let votes: Vec<Vote> = (1..=7).map(|decree| vote(decree, &[&big])).collect();
    let fixture = Fixture::new(votes.clone());
    let mut work: Vec<Apply> = votes[..6].iter().map(|vote| execute(vote.clone(), &[])).collect();
    work.push(execute(votes[6].clone(), &[77]));
    fixture.submit(work);
    assert!(fixture.shared.progress.is_pending());
    let reads = Arc::clone(&fixture.disk.reads);
    let fixture = fixture.start();
    wait_for(&fixture.machine, |events| events.iter().filter(|e| **e == Event::After).count() == 7);
    let shared = Arc::clone(&fixture.shared);
    let events = fixture.finish();
    let order: Vec<(u64, u64)> = events
        .iter()
        .filter_map(|event| match event {
            Event::Executed(decree, _, cookie) => Some((*decree, *cookie)),
            _ => None,
        })
        .collect();
    assert_eq!(order, [(1, 0), (2, 0), (3, 0), (4, 0), (5, 0), (6, 0), (7, 77)]);
    assert_eq!(*reads.lock(), [(3, 6), (5, 6)]);
    assert!(!shared.progress.is_pending());
    assert_eq!(shared.counters.snapshot(shared.clock.now(), Decree(7)).log_reads.count, 2);
}

/// A vote that cannot be read from the log ends the replica. No later vote is executed [HARD-376].
#[test]
fn an_unreadable_vote_ends_the_replica() {
    let big = vec![b'x'; 600_000];
    let fixture = Fixture::new(vec![]);
    fixture.submit((1..=4).map(|decree| execute(vote(decree, &[&big]), &[])));
    fixture.submit([execute(vote(5, &[b"follows"]), &[50]), abort(60)]);
    let fixture = fixture.start();
    let stopped = |notes: Vec<LoopMessage>| {
        notes.into_iter().any(|note| matches!(note, LoopMessage::Stop(StopReason::LogFailed(_))))
    };
    let deadline = Instant::now() + Duration::from_secs(60);
    while !stopped(fixture.shared.mailbox.take()) {
        assert!(Instant::now() < deadline);
    }
    assert_eq!(fixture.shared.progress.executed(), Decree(2));
    let events = fixture.finish();
    assert_eq!(events[6..], [Event::Aborted(SHUTTING_DOWN, 50), Event::Aborted(NOT_PRIMARY, 60)]);
}

/// A reconfiguration changes the executed configuration before its notification. The notification has the
/// cookie on the replica that requested the change [PROTO-142] [API-93] [API-90].
#[test]
fn a_reconfiguration_is_executed() {
    let ballot = Ballot::new(1, "1".parse().unwrap());
    let header = Header::new(ProtocolVersion::V6, "1".parse().unwrap(), Decree(1), 1, ballot);
    let members = Arc::new(MemberSet { nodes: vec![node()], cookie: Bytes::from_static(b"set") });
    let content = VoteContent { reconfiguration: Some(Arc::clone(&members)), ..VoteContent::default() };
    let vote = Vote::new(header, &content).unwrap();
    let fixture = Fixture::new(vec![]).start();
    fixture.submit([Apply::Execute { vote, tokens: vec![], change: Some(ChangeToken(5)) }]);
    wait_for(&fixture.machine, |events| events == [Event::Configuration(5)]);
    let configuration = fixture.shared.configuration.lock().clone();
    assert_eq!((configuration.number, configuration.initial_decree), (1, Decree(2)));
    assert_eq!(configuration.members, members);
    fixture.finish();
}

/// At the end, votes in memory are executed. Votes that are only on disk are not, and the requests after them
/// are aborted. Then follow the aborts of the engine's requests and of fast reads, and ShutDown as the last
/// callback [PROTO-168] [HARD-348] [HARD-349] [API-105].
#[test]
fn the_end_has_an_order() {
    let big = vec![b'x'; 1_100_000];
    let fixture = Fixture::new(vec![]);
    let machine = Arc::clone(&fixture.machine);
    let submit = |work: Vec<Apply>| fixture.queue(work);
    let promotion = submit(vec![Apply::Status { is_primary: true }]).unwrap();
    fixture.shared.request_queue.submit(Bytes::from_static(b"late"), Cookie(30), Grouping::Batched).unwrap();
    fixture.shared.reads.submit(Decree(0), Bytes::from_static(b"r"), Cookie(40), Duration::ZERO).unwrap();
    submit(vec![execute(vote(1, &[&big]), &[]), abort(10)]);
    let groups = ThreadGroups::default();
    let (sender, receiver) = mpsc::channel();
    sender.send(CallbackTask::Notify(promotion)).unwrap();
    sender
        .send(CallbackTask::Finish { reason: StopReason::Relinquished, last_status: None, unloader: None })
        .unwrap();
    let mut executor = fixture.executor();
    groups
        .execution
        .spawn(
            &NativeThreads,
            "execute",
            Priority::Normal,
            move || assert!(executor.run()),
            |text| panic!("{text}"),
        )
        .unwrap();
    struct Never;
    impl Reload for Never {
        fn wants(&self, _: &StopReason) -> bool {
            false
        }

        fn run(&self, _: &Shared, _: &StopReason) {
            unreachable!("it is not wanted")
        }
    }
    let for_run = host_of(&fixture.shared, &machine);
    let copier = Copier::new(&fixture.shared, &for_run, &empty_files(), &(Arc::new(NativeThreads) as _));
    let thread = CallbackThread {
        shared: Arc::clone(&fixture.shared),
        machine: for_run,
        tasks: receiver,
        groups,
        copier,
        reload: Box::new(Never),
        notify_through: 0,
    };
    assert!(CallbackThread::run_tasks(&mut Some(thread), true));
    let events = machine.events();
    let tail: Vec<&Event> = events.iter().filter(|e| !matches!(e, Event::Before | Event::After)).collect();
    assert_eq!(tail[0], &Event::Status(true));
    assert!(matches!(tail[1], Event::Executed(1, ..)));
    assert_eq!(
        tail[2..],
        [
            &Event::Aborted(NOT_PRIMARY, 10),
            &Event::Aborted(SHUTTING_DOWN, 30),
            &Event::Aborted(SHUTTING_DOWN, 40),
            &Event::ShutDown,
        ]
    );
    assert_eq!(fixture.shared.wait_for_end(), Some(StopReason::Relinquished));
}

/// The notifications of a bootstrap are queued like all others and keep the legacy order [HARD-350] [API-98].
#[test]
fn a_bootstrap_is_announced() {
    let fixture = Fixture::new(vec![]);
    fixture.submit([Apply::MembersPersisted]);
    assert_eq!(fixture.start().finish_running(), [Event::Saved(0), Event::Configuration(0)]);
}
