//! Whole sets in one process.

mod anywhere;
mod builds;
mod changes;
mod checkpoints;
mod codecs;
mod dropped_values;
mod election_delay;
mod guest;
mod helpers;
mod idempotent;
mod large;
mod late;
#[cfg(target_os = "linux")]
mod local_reads;
mod many;
mod on_disk;
mod on_loop;
mod once;
mod order;
mod signals;
mod sites;
mod time;
mod timeouts;
mod tls;
mod unknown_fields;
mod verdicts;
mod versions;
mod web;

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::time::{Duration, Instant};

use super::*;
use crate::node::replicated::Kind;
use crate::replica::FinishUpgrades;
use crate::testing::TestSet;

const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// A map of texts. The command is `key=value`; the answer is the old value.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
struct Texts(BTreeMap<String, String>);

impl Application for Texts {
    type Command = String;
    type Answer = String;

    fn apply(&mut self, command: String) -> String {
        let (key, value) = command.split_once('=').unwrap();
        self.0.insert(key.to_owned(), value.to_owned()).unwrap_or_default()
    }

    fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        self.0.iter().try_for_each(|(key, value)| writeln!(into, "{key}={value}"))
    }

    fn load(&mut self, from: &mut dyn Read) -> io::Result<()> {
        let text = io::read_to_string(from)?;
        self.0 =
            text.lines().filter_map(|line| line.split_once('=')).map(|(k, v)| (k.into(), v.into())).collect();
        Ok(())
    }
}

/// Members with addresses that no other test uses.
fn members(count: u16) -> Vec<Member> {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let [_, _, high, low] = std::process::id().to_be_bytes();
    let first = NEXT.fetch_add(count, Ordering::Relaxed);
    let member = |index: u16| {
        let address = format!("127.{high}.{low}.250:{}", 21_000 + 2 * (first + index));
        Member::new(&(index + 1).to_string(), &address)
            .unwrap()
            .with_client_address(format!("client {}", index + 1))
    };
    (0..count).map(member).collect()
}

/// [`Settings::new`] for a member that needs no operator, like those of a `TestSet`.
fn founder(directory: impl Into<PathBuf>, id: &str, members: &[Member]) -> Result<Settings, SettingsError> {
    let mut settings = Settings::new(directory, id, members)?;
    settings.setup.marks_directory = true;
    // Only Linux tells which user calls.
    settings.setup.config.trust_network = !cfg!(target_os = "linux");
    Ok(settings.setup(|setup| setup.finish_upgrades(FinishUpgrades::Auto)))
}

async fn start(directory: &Path, id: usize, members: &[Member]) -> Replicated<Texts> {
    let settings = founder(directory, &id.to_string(), members).unwrap();
    Replicated::start(settings, Texts::default).await.unwrap()
}

async fn leader<A: Application>(set: &[Replicated<A>]) -> usize {
    let mut wait = test_support::Wait::begin();
    loop {
        if let Some(index) = set.iter().position(Replicated::is_leader) {
            return index;
        }
        tokio::time::sleep(wait.next_pause("no leader")).await;
    }
}

/// `test_support::until` for async tests. A failure names the caller's line, which a backtrace may lack.
#[track_caller]
fn until(mut holds: impl FnMut() -> bool) -> impl Future<Output = ()> {
    let caller = std::panic::Location::caller();
    async move {
        let mut wait = test_support::Wait::begin();
        while !holds() {
            let pause = wait.next_pause(format_args!("the condition at {caller} is false"));
            tokio::time::sleep(pause).await;
        }
    }
}

/// The full members can found a set before its witness votes. If one then stops, the set waits for it.
async fn until_voting(witness: &Witness) {
    let follows = |status: crate::engine::Status| status.role == crate::engine::Role::Secondary;
    until(|| witness.replica().status().is_some_and(follows)).await;
}

/// Writes at the leader until it is answered.
async fn write(set: &[Replicated<Texts>], command: &str) -> String {
    loop {
        match set[leader(set).await].write(&command.to_owned()).await {
            Ok(answer) => return answer,
            Err(error) => assert!(!matches!(error, WriteError::Stopped | WriteError::Invalid(_)), "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Tasks of the runtime that started the replica help all callers. Those of another runtime notice nothing
/// when it ends.
#[test]
fn calls_outlive_the_runtime() {
    let directory = crate::net::tls::fixture::Place::new();
    let runtime = || tokio::runtime::Runtime::new().unwrap();
    let (first, second) = (runtime(), runtime());
    let node = first.block_on(start(&directory.0, 1, &members(1)));
    first.block_on(leader(std::slice::from_ref(&node)));
    let call = |number: usize| {
        let node = node.clone();
        async move {
            node.write(&format!("{number}=")).await.unwrap();
            assert!(node.read(|texts| texts.0.contains_key(&number.to_string())).await.unwrap());
        }
    };
    let calls: Vec<_> = (0..1000).map(|number| second.spawn(call(number))).collect();
    first.shutdown_background();
    let all = async {
        for call in calls {
            call.await.unwrap();
        }
        call(1000).await;
    };
    second.block_on(async { tokio::time::timeout(Duration::from_secs(20), all).await }).unwrap();
}

/// Encodes a request of at most `limit` bytes, without a member.
fn encode(
    kind: Kind,
    time: Option<crate::node::replicated::Time>,
    command: &impl Codec,
    limit: u64,
    wants_seal: bool,
) -> Result<bytes::Bytes, WriteError> {
    let budget = super::budget::Budget::new(limit, limit.min(1 << 40));
    super::request::encode(super::request::Envelope { kind, time, wants_seal }, command, &budget, &mut None)
        .map_err(WriteError::from)
}

/// Writes return their answers, and reads at every member see them. Others name the leader with its client
/// address.
#[tokio::test(flavor = "multi_thread")]
async fn writes_are_seen_everywhere() {
    let directory = crate::net::tls::fixture::Place::new();
    let members = members(3);
    let mut set = Vec::new();
    for id in 1..=3 {
        set.push(start(&directory.0, id, &members).await);
    }
    set[0].ready().await.unwrap();
    assert_eq!(write(&set, "a=0").await, "");
    let primary = leader(&set).await;
    for round in 1..50 {
        let old = set[primary].write(&format!("a={round}")).await.unwrap();
        assert_eq!(old, (round - 1).to_string());
        for member in &set {
            assert_eq!(member.read(|texts| texts.0["a"].clone()).await.unwrap(), round.to_string());
        }
    }
    let other = &set[(primary + 1) % 3];
    let error = other.write(&"a=x".to_owned()).await.unwrap_err();
    assert!(error.is_not_executed());
    let named = error.leader().unwrap();
    assert_eq!(
        (named.id, &named.client_address),
        (members[primary].id(), &format!("client {}", primary + 1))
    );

    // A repeated request is answered alike and applied once.
    let id = RequestId { client: 77, number: 1 };
    for _ in 0..2 {
        assert_eq!(set[primary].write_once(id, &"a=once".to_owned()).await.unwrap(), "49");
    }
    let later = RequestId { number: 2, ..id };
    assert_eq!(set[primary].write_once(later, &"a=twice".to_owned()).await.unwrap(), "once");
    assert!(matches!(set[primary].write_once(id, &"a=late".to_owned()).await, Err(WriteError::Outdated)));

    // The others continue when the leader ends.
    set[primary].shutdown().await;
    assert!(matches!(set[primary].write(&"a=x".to_owned()).await, Err(WriteError::Stopped)));
    assert_eq!(set[primary].read(|_| ()).await, Err(ReadError::Stopped));
    set.remove(primary);
    assert_eq!(write(&set, "a=after").await, "twice");
    for member in &set {
        member.shutdown().await;
    }
}

/// Without the default, a member that hands over the leadership restarts in place. Reads that begin meanwhile
/// are answered after that.
#[tokio::test(flavor = "multi_thread")]
async fn reads_outlive_a_restart_in_place() {
    let directory = crate::net::tls::fixture::Place::new();
    let members = members(3);
    let mut set = Vec::new();
    for id in 1..=3 {
        let settings = founder(&directory.0, &id.to_string(), &members).unwrap();
        let settings = settings.setup(|setup| setup.step_down_in_place(false));
        set.push(Replicated::start(settings, Texts::default).await.unwrap());
    }
    for round in 0..3 {
        write(&set, &format!("round={round}")).await;
        let primary = &set[leader(&set).await];
        let run = primary.watch().borrow().run;
        let reads = async {
            let mut restarted: Option<Instant> = None;
            while restarted.is_none_or(|at| at.elapsed() < Duration::from_millis(300)) {
                let read = primary.read(|texts| texts.0["round"].clone());
                let read = tokio::time::timeout(Duration::from_secs(30), read).await.expect("it ends");
                assert_eq!(read.unwrap(), round.to_string());
                if primary.watch().borrow().run != run {
                    restarted.get_or_insert_with(Instant::now);
                }
            }
        };
        tokio::join!(primary.transfer_leadership(), reads);
    }
    for member in &set {
        member.shutdown().await;
    }
}

/// A set grows from one member without any checkpoint, shrinks, and its backup becomes another set.
#[tokio::test(flavor = "multi_thread")]
async fn sets_grow_and_move() {
    let directory = crate::net::tls::fixture::Place::new();
    let all = members(5);
    let mut set = vec![start(&directory.0, 1, &all[..1]).await];
    set[0].ready().await.unwrap();
    for number in 0..10 {
        write(&set, &format!("key {number}=value")).await;
    }
    for added in &all[1..3] {
        let settings = Settings::joining(&directory.0, added.clone());
        set.push(Replicated::start(settings, Texts::default).await.unwrap());
        let primary = leader(&set).await;
        set[primary].add_member(added.clone()).await.unwrap();
        set.last().unwrap().ready().await.unwrap();
        assert_eq!(set.last().unwrap().read_local(|texts| texts.0.len()).unwrap(), 10);
    }
    assert_eq!(set[2].members(), all[..3]);
    let primary = leader(&set).await;
    let again = set[primary].add_member(all[0].clone()).await.unwrap_err();
    assert!(matches!(again, ChangeError::Member(_)), "{again}");

    let backup = directory.0.join("backup");
    set[primary].backup(&backup).await.unwrap();
    let nowhere = directory.0.join("no directory").join("backup");
    assert!(matches!(set[primary].backup(nowhere).await, Err(WriteError::Backup(_))));
    let removed = (primary + 1) % 3;
    set[primary].remove_member(all[removed].id()).await.unwrap();
    set.remove(removed).shutdown().await;
    write(&set, "after=backup").await;

    let copies = directory.0.join("copies");
    std::fs::create_dir(&copies).unwrap();
    for member in &all[3..] {
        restore_backup(&backup, &copies, member.id(), &all[3..]).unwrap();
        restore_backup(&backup, &copies, member.id(), &all[3..]).unwrap_err();
    }
    let copy = [start(&copies, 4, &all[3..]).await, start(&copies, 5, &all[3..]).await];
    copy[0].ready().await.unwrap();
    write(&copy, "only=here").await;
    let texts = copy[1].read(Clone::clone).await.unwrap().0;
    assert_eq!((texts.len(), texts.get("after")), (11, None));
    assert_eq!(set[0].read(|texts| texts.0.get("only").cloned()).await.unwrap(), None);
    for member in set.iter().chain(&copy) {
        member.shutdown().await;
    }
}

/// A checkpoint arrives although the leader's first copy of it fails.
#[tokio::test]
async fn a_checkpoint_outlives_a_failed_copy() {
    let (directory, members) = (crate::net::tls::fixture::Place::new(), members(2));
    let set = [start(&directory.0, 1, &members).await, start(&directory.0, 2, &members).await];
    write(&set, "a=1").await;
    let primary = leader(&set).await;
    let temporary = directory.0.join((primary + 1).to_string()).join(crate::format::TEMP_DIRECTORY);
    // The member may be writing its identity there.
    std::fs::rename(&temporary, temporary.with_extension("aside")).unwrap();
    std::fs::write(&temporary, "").unwrap();
    let repair = async {
        for wants_copy in [true, false] {
            while set[primary].replica().status().unwrap().copy_at.is_some() != wants_copy {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }
        assert_eq!(set[primary].replica().status().unwrap().log_range.checkpointed_decree.0, 0);
        std::fs::remove_file(&temporary).unwrap();
        std::fs::create_dir(&temporary).unwrap();
    };
    let both = async { tokio::join!(set[primary].checkpoint(), repair).0 };
    assert!(tokio::time::timeout(Duration::from_secs(60), both).await.unwrap().unwrap().exists());
    set.iter().for_each(|member| member.replica().unload());
}

/// A backup that fails leaves the last one as it was, and no other file.
#[tokio::test(flavor = "multi_thread")]
async fn a_failed_backup_keeps_the_last_one() {
    let (directory, backups) =
        (crate::net::tls::fixture::Place::new(), crate::net::tls::fixture::Place::new());
    let set = [start(&directory.0, 1, &members(1)).await];
    let backup = backups.0.join("backup");
    write(&set, "a=first").await;
    set[0].backup(&backup).await.unwrap();
    let first = std::fs::read(&backup).unwrap();
    write(&set, "a=second").await;
    let checkpoint = set[0].checkpoint().await.unwrap();
    assert!(matches!(set[0].backup(&backups.0).await, Err(WriteError::Backup(_))));
    set[0].shutdown().await;

    let second = std::fs::read(&checkpoint).unwrap();
    let mut flipped = second.clone();
    flipped[second.len() - 10] ^= 1;
    directory.write("flipped", flipped);
    directory.write("short", &second[..second.len() - 1]);
    for source in ["flipped", "short"] {
        crate::replica::write_backup(&mut std::fs::File::open(directory.0.join(source)).unwrap(), &backup)
            .unwrap_err();
        assert_eq!(std::fs::read(&backup).unwrap(), first, "{source}");
        assert_eq!(backups.0.read_dir().unwrap().count(), 1, "{source}");
    }

    // The last backup is never written to, so a crash cannot leave half of it.
    let kept = directory.0.join("kept");
    std::fs::hard_link(&backup, &kept).unwrap();
    crate::replica::write_backup(&mut std::fs::File::open(&checkpoint).unwrap(), &backup).unwrap();
    assert_eq!([&kept, &backup].map(|file| std::fs::read(file).unwrap()), [first, second]);

    #[cfg(unix)]
    {
        use std::os::unix::fs::{PermissionsExt as _, symlink};
        let link = backups.0.join("link");
        symlink(&kept, &link).unwrap();
        std::fs::set_permissions(&kept, std::fs::Permissions::from_mode(0o600)).unwrap();
        crate::replica::write_backup(&mut std::fs::File::open(&checkpoint).unwrap(), &link).unwrap();
        assert_eq!(std::fs::read(&kept).unwrap(), std::fs::read(&backup).unwrap());
        assert_eq!(kept.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }
}

/// An application whose answers have no encoded form, whose first save fails, and that panics when told to.
struct Troubled(Arc<AtomicBool>);

/// Bytes that cannot be read again.
#[derive(Debug, PartialEq, Eq)]
struct OneWay(&'static str);

impl Codec for OneWay {
    fn encode(&self, into: &mut dyn Write) -> io::Result<()> {
        into.write_all(self.0.as_bytes())?;
        if self.0 == "answer" { Err(io::Error::other("no form")) } else { Ok(()) }
    }

    fn decode(_: &[u8]) -> io::Result<OneWay> {
        Err(io::ErrorKind::InvalidData.into())
    }
}

impl Application for Troubled {
    type Command = String;
    type Answer = OneWay;

    fn apply(&mut self, command: String) -> OneWay {
        assert_ne!(command, "panic", "as told");
        OneWay("answer")
    }

    fn save(&self, _: &mut dyn Write) -> io::Result<()> {
        if self.0.swap(true, Ordering::Relaxed) { Ok(()) } else { Err(io::Error::other("as told")) }
    }

    fn load(&mut self, _: &mut dyn Read) -> io::Result<()> {
        Ok(())
    }
}

/// A command that no replica could read is refused where it is written.
#[test]
fn unreadable_commands_are_not_replicated() {
    encode(Kind::Command, None, &OneWay("command"), u64::MAX, true).unwrap_err();
    let id = RequestId { client: 1, number: 1 };
    let request = encode(Kind::Numbered(id), None, &"command".to_owned(), u64::MAX, true).unwrap();
    assert!(request.ends_with(b"command"));
}

/// Answers without a form reach the first caller. When the application fails to save or panics, every call
/// ends.
#[tokio::test(flavor = "multi_thread")]
async fn a_troubled_application_hangs_no_call() {
    let directory = crate::net::tls::fixture::Place::new();
    let settings = founder(&directory.0, "1", &members(1)).unwrap();
    let has_failed = Arc::new(AtomicBool::new(false));
    let create = move || Troubled(Arc::clone(&has_failed));
    let only =
        [Replicated::start(settings.setup(|setup| setup.prove_checkpoints(false)), create).await.unwrap()];
    leader(&only).await;
    let [only] = only;
    let id = RequestId { client: 1, number: 1 };
    assert_eq!(only.write_once(id, &"x".to_owned()).await.unwrap(), OneWay("answer"));
    assert!(matches!(only.write_once(id, &"x".to_owned()).await, Err(WriteError::AnswerLost)));

    let checkpoint = only.checkpoint().await;
    assert!(
        matches!(&checkpoint, Err(WriteError::Unproven(why)) if why.contains("as told")),
        "{checkpoint:?}"
    );
    let panic = "panic".to_owned();
    let (written, reason) = tokio::join!(only.write(&panic), only.ended());
    assert!(matches!(only.checkpoint().await, Err(WriteError::Stopped)));
    assert!(matches!(written, Err(WriteError::Unknown(_))), "{written:?}");
    assert!(matches!(reason, Some(crate::replica::StopReason::Panicked(_))), "{reason:?}");
    assert_eq!(only.read(|_| ()).await, Err(ReadError::Stopped));

    // Anybody may read the probes, and a message can quote a command.
    let probe = format!("{:?}", bindings::health(&only));
    assert!(probe.contains("panicked in the command at position") && !probe.contains("as told"), "{probe}");
}

/// A failure to save is not a refusal, which would end all checkpoints.
#[test]
fn a_failed_save_is_no_refusal() {
    use crate::node::Host as _;
    use crate::replica::SaveAnswer;
    let has_failed = Arc::new(AtomicBool::new(false));
    let machine = super::machine::Machine::new(Troubled(has_failed), None, 0);
    let answers = [(); 2].map(|()| machine.save(&mut Vec::new()));
    assert_eq!(answers, [SaveAnswer::Failed, SaveAnswer::Saved]);
}
