//! The rules of `rsl_replicated_c.h`, as a C program meets them. The tests of the C++ and C# interfaces cover
//! the features.

use std::ffi::{CStr, CString, c_char, c_void};
use std::ptr::{null, null_mut};
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicPtr, Ordering};
use std::sync::mpsc;
use std::time::Duration;

use parking_lot::Mutex;
use rsl::*;

fn last_error() -> String {
    let mut text = [0; 500];
    // SAFETY: the buffer has that size, and the library ends the text with a NUL.
    unsafe {
        rsl_last_error(text.as_mut_ptr(), text.len());
        CStr::from_ptr(text.as_ptr()).to_string_lossy().into()
    }
}

/// What the callbacks have seen. It is also each state.
#[derive(Default)]
struct Seen {
    states: AtomicI32,
    releases: AtomicI32,
    log: Mutex<String>,
    replica: AtomicPtr<rsl_replica>,
}

fn seen<'a>(ctx: *const c_void) -> &'a Seen {
    // SAFETY: each test keeps its `Seen` until it is released.
    unsafe { &*ctx.cast() }
}

unsafe extern "C" fn create(ctx: *mut c_void, _: *const c_char, state: *mut *mut c_void) -> i32 {
    seen(ctx).states.fetch_add(1, Ordering::SeqCst);
    // SAFETY: the library passes a valid pointer.
    unsafe { state.write(ctx) };
    0
}

unsafe extern "C" fn destroy(state: *mut c_void) {
    seen(state).states.fetch_sub(1, Ordering::SeqCst);
}

unsafe extern "C" fn release(ctx: *mut c_void) {
    seen(ctx).releases.fetch_add(1, Ordering::SeqCst);
}

unsafe extern "C" fn log(ctx: *mut c_void, _: i32, text: *const c_char) {
    // SAFETY: the library passes a string.
    seen(ctx).log.lock().push_str(&unsafe { CStr::from_ptr(text) }.to_string_lossy());
}

unsafe extern "C" fn read(_: *mut c_void, _: *const c_void) {}

const USUAL_ANSWER: i32 = 42;

/// Fails at "fail", and answers "read inside apply" with the status of a local read.
unsafe extern "C" fn apply(state: *mut c_void, command: *const rsl_command, answer: *mut rsl_output) -> i32 {
    // SAFETY: the library passes valid pointers, and the handle lives while commands are applied.
    unsafe {
        let status: i32 = match std::slice::from_raw_parts((*command).bytes, (*command).len) {
            b"fail" => return rsl_callback_failed(c"as it was told".as_ptr()),
            b"read inside apply" => {
                rsl_replica_read_local(seen(state).replica.load(Ordering::SeqCst), Some(read), null_mut())
            }
            _ => USUAL_ANSWER,
        };
        rsl_output_write(answer, (&raw const status).cast(), 4)
    }
}

unsafe extern "C" fn save(_: *const c_void, _: *mut rsl_output) -> i32 {
    0
}

unsafe extern "C" fn load(_: *mut c_void, _: *mut rsl_input) -> i32 {
    0
}

fn application(seen: &Seen) -> rsl_application {
    rsl_application {
        struct_size: size_of::<rsl_application>().try_into().unwrap(),
        ctx: std::ptr::from_ref(seen).cast_mut().cast(),
        release: Some(release),
        log: Some(log),
        log_level: RSL_ENTRY_INFO,
        create: Some(create),
        destroy: Some(destroy),
        apply: Some(apply),
        save: Some(save),
        load: Some(load),
        // SAFETY: zeroes are a table without callbacks.
        ..unsafe { std::mem::zeroed() }
    }
}

/// The code, the answer and the text of an outcome.
type Ended = (i32, Vec<u8>, String);
type Completion = Box<dyn FnOnce(Ended) + Send>;

unsafe extern "C" fn done(ctx: *mut c_void, outcome: *const rsl_outcome) {
    // SAFETY: `begin` has made the context for this one call, and the library passes a valid outcome.
    unsafe {
        let rsl_outcome { code, answer, answer_len, text, .. } = *outcome;
        let (answer, text) =
            (std::slice::from_raw_parts(answer, answer_len), CStr::from_ptr(text).to_string_lossy());
        Box::from_raw(ctx.cast::<Completion>())((code, answer.to_vec(), text.into()));
    }
}

/// Begins a call. `first` runs in its completion.
fn begin(
    first: impl FnOnce() + Send + 'static,
    call: impl FnOnce(*mut c_void) -> i32,
) -> mpsc::Receiver<Ended> {
    let (sender, ended) = mpsc::channel();
    let completion: Completion = Box::new(move |outcome| {
        first();
        sender.send(outcome).unwrap();
    });
    assert_eq!(call(Box::into_raw(Box::new(completion)).cast()), RSL_OK, "{}", last_error());
    ended
}

fn write(replica: *const rsl_replica, bytes: &[u8], ctx: *mut c_void) -> i32 {
    let struct_size = size_of::<rsl_write>().try_into().unwrap();
    // SAFETY: zeroes are a write, and the pointers are valid.
    unsafe {
        let write = rsl_write { struct_size, bytes: bytes.as_ptr(), len: bytes.len(), ..std::mem::zeroed() };
        rsl_replica_write(replica, &raw const write, Some(done), ctx)
    }
}

fn outcome(ended: &mpsc::Receiver<Ended>) -> Ended {
    ended.recv_timeout(Duration::from_secs(60)).unwrap()
}

/// A data directory in which member 1 may begin a set.
fn marked_directory() -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    let member = CString::new(directory.path().join("1").to_str().unwrap()).unwrap();
    // SAFETY: it is a string.
    assert_eq!(unsafe { rsl_init_directory(member.as_ptr()) }, RSL_OK, "{}", last_error());
    directory
}

/// Starts a sole member at an address of its own.
fn start(
    application: &rsl_application,
    directory: &tempfile::TempDir,
    more: (&str, &str),
) -> Result<*mut rsl_replica, i32> {
    static LAST: AtomicI32 = AtomicI32::new(1);
    let [_, _, high, low] = std::process::id().to_be_bytes();
    let members = format!("1@127.{high}.{low}.{}:21700", LAST.fetch_add(1, Ordering::SeqCst) + 1);
    let pairs = [("directory", directory.path().to_str().unwrap()), ("id", "1"), ("members", &members), more];
    start_with(application, &pairs)
}

fn start_with<const N: usize>(
    application: &rsl_application,
    pairs: &[(&str, &str); N],
) -> Result<*mut rsl_replica, i32> {
    let texts = pairs.map(|(name, value)| [name, value].map(|text| CString::new(text).unwrap()));
    let settings =
        texts.each_ref().map(|[name, value]| rsl_setting { name: name.as_ptr(), value: value.as_ptr() });
    let mut replica = null_mut();
    // SAFETY: the pointers are valid.
    let status =
        unsafe { rsl_replica_start(application, settings.as_ptr(), settings.len(), &raw mut replica) };
    seen(application.ctx).replica.store(replica, Ordering::SeqCst);
    if status == RSL_OK { Ok(replica) } else { Err(status) }
}

const USUAL: (&str, &str) = ("zeroed_log", "off");

fn counts(seen: &Seen) -> [i32; 2] {
    [&seen.states, &seen.releases].map(|count| count.load(Ordering::SeqCst))
}

#[test]
fn a_failed_start_names_its_reason_and_releases_the_application() {
    let (seen, directory) = (Seen::default(), marked_directory());
    let whole = application(&seen);
    let running = start(&whole, &directory, USUAL).unwrap();
    for (releases, (application, more, status, text)) in (1..).zip([
        (rsl_application { load: None, ..whole }, USUAL, RSL_E_ARGUMENT, "the callback load is missing"),
        (whole, ("Election-Delay", "soon"), RSL_E_CONFIG, "Election-Delay"),
        (whole, USUAL, RSL_E_FAILED, "the directory is in use"),
    ]) {
        assert_eq!(start(&application, &directory, more), Err(status));
        assert!(last_error().contains(text), "{}", last_error());
        assert_eq!(counts(&seen), [1, releases]);
    }
    // SAFETY: it is a handle.
    unsafe { rsl_replica_free(running) };
    assert_eq!(counts(&seen), [0, 4]);
}

#[test]
fn a_call_that_would_wait_for_its_callback_is_refused() {
    let (seen, directory) = (Seen::default(), marked_directory());
    let replica = start(&application(&seen), &directory, USUAL).unwrap();
    let (_, answer, _) = outcome(&begin(|| (), |ctx| write(replica, b"read inside apply", ctx)));
    assert_eq!(answer, RSL_E_REENTRANT.to_ne_bytes());
    // SAFETY: it is a handle.
    unsafe { rsl_replica_free(replica) };
}

#[test]
fn a_stop_in_a_completion_ends_all_calls_and_refuses_later_ones() {
    let (seen, directory) = (Seen::default(), marked_directory());
    let replica = start(&application(&seen), &directory, USUAL).unwrap();
    let (handle, late) = (AtomicPtr::new(replica), rsl_position { decree: 1000, index: 0 });
    // SAFETY: the handle lives until the end of the test, and the other pointers are valid.
    unsafe {
        let ended = begin(|| (), |ctx| rsl_replica_ended(replica, Some(done), ctx));
        let next = begin(|| (), |ctx| rsl_replica_next(replica, &raw const late, u32::MAX, Some(done), ctx));
        let stop = move || assert_eq!(rsl_replica_stop(handle.into_inner()), RSL_OK);
        assert_eq!(outcome(&begin(stop, |ctx| write(replica, b"a", ctx))).0, RSL_OUTCOME_OK);
        assert_eq!(write(replica, b"b", null_mut()), RSL_E_STATE);
        assert_eq!(write(null(), b"b", null_mut()), RSL_E_ARGUMENT);
        rsl_replica_free(replica);
        assert_eq!(
            [ended, next].map(|call| call.try_recv().unwrap().0),
            [RSL_OUTCOME_OK, RSL_OUTCOME_STOPPED]
        );
    }
    assert_eq!(counts(&seen), [0, 1]);
}

#[test]
fn a_wait_ends_when_it_is_cancelled_and_a_write_has_no_number() {
    let (seen, directory) = (Seen::default(), marked_directory());
    let replica = start(&application(&seen), &directory, USUAL).unwrap();
    let late = rsl_position { decree: 1000, index: 0 };
    let numbered = |call: &dyn Fn(*mut c_void) -> i32| (begin(|| (), call), rsl_last_wait());
    // SAFETY: the handle lives until it is freed here, and the other pointers are valid.
    unsafe {
        let (kept, late_number) = numbered(&|ctx| rsl_replica_ended(replica, Some(done), ctx));
        let (written, none) = numbered(&|ctx| write(replica, b"a", ctx));
        rsl_cancel_wait(none);
        assert_eq!((outcome(&written).0, none), (RSL_OUTCOME_OK, 0));
        for (ended, number) in [
            numbered(&|ctx| rsl_replica_ended(replica, Some(done), ctx)),
            numbered(&|ctx| rsl_replica_leader_changed(replica, c"1".as_ptr(), Some(done), ctx)),
            numbered(&|ctx| rsl_replica_next(replica, &raw const late, u32::MAX, Some(done), ctx)),
        ] {
            rsl_cancel_wait(number);
            assert_eq!(outcome(&ended).0, RSL_OUTCOME_CANCELLED);
            rsl_cancel_wait(number);
        }
        rsl_replica_free(replica);
        rsl_cancel_wait(late_number);
        assert_eq!(outcome(&kept).0, RSL_OUTCOME_OK);
    }
}

#[test]
fn the_request_of_a_write_counts_only_with_its_flag_and_a_key() {
    let seen = Seen::default();
    let directory = marked_directory();
    let replica = start(&application(&seen), &directory, USUAL).unwrap();
    let slice = |bytes: &'static [u8]| rsl_slice { bytes: bytes.as_ptr(), len: bytes.len() };
    // SAFETY: zeroes are a write, the handle lives until it is freed here, and the other pointers are valid.
    unsafe {
        let first = rsl_write {
            struct_size: size_of::<rsl_write>().try_into().unwrap(),
            flags: RSL_WRITE_KEY | RSL_WRITE_REQUEST,
            key: slice(b"k"),
            retention_ms: 3_600_000,
            ..std::mem::zeroed()
        };
        let other = rsl_write { request: slice(b"other"), ..first };
        let earlier_size = std::mem::offset_of!(rsl_write, request).try_into().unwrap();
        for (write, code) in [
            (first, RSL_OUTCOME_OK),
            (rsl_write { bytes: b"id".as_ptr(), len: 2, ..first }, RSL_OUTCOME_OK),
            (other, RSL_OUTCOME_OTHER_COMMAND),
            (rsl_write { flags: RSL_WRITE_KEY, ..other }, RSL_OUTCOME_OK),
            (rsl_write { flags: RSL_WRITE_KEY, struct_size: earlier_size, ..other }, RSL_OUTCOME_OK),
        ] {
            let ended = begin(|| (), |ctx| rsl_replica_write(replica, &raw const write, Some(done), ctx));
            assert_eq!(outcome(&ended).0, code, "{write:?}");
        }
        for (write, text) in [
            (rsl_write { flags: RSL_WRITE_REQUEST, ..first }, "needs RSL_WRITE_KEY"),
            (rsl_write { flags: first.flags | RSL_WRITE_ONCE, ..first }, "has no number"),
            (rsl_write { request: rsl_slice { bytes: null(), len: 1 }, ..first }, "request"),
        ] {
            assert_eq!(rsl_replica_write(replica, &raw const write, Some(done), null_mut()), RSL_E_ARGUMENT);
            assert!(last_error().contains(text), "{}", last_error());
        }
        rsl_replica_free(replica);
    }
}

/// Copies of the commands would take 64 GiB.
#[test]
fn many_commands_are_counted_before_they_are_copied() {
    let (seen, directory) = (Seen::default(), marked_directory());
    let replica = start(&application(&seen), &directory, ("queue_limit", "200 MiB")).unwrap();
    let (command, mut limit) = (vec![0_u8; 1 << 20], 0);
    let all = vec![rsl_slice { bytes: command.as_ptr(), len: command.len() }; 1 << 16];
    // SAFETY: the pointers are valid.
    unsafe {
        assert_eq!((rsl_replica_get_write_limit(replica, &raw mut limit), limit), (RSL_OK, 200 << 20));
        let many = |ctx| rsl_replica_write_many(replica, all.as_ptr(), all.len(), 0, Some(done), ctx);
        let (code, _, why) = outcome(&begin(|| (), many));
        assert!(code == RSL_OUTCOME_INVALID && why.contains("queue_limit"), "{why}");
        rsl_replica_free(replica);
    }
}

/// The position after the last command lies in a decree that the member may drop at once.
#[test]
fn a_stream_continues_after_the_decrees_that_it_has_read() {
    unsafe extern "C" fn position(ctx: *mut c_void, outcome: *const rsl_outcome) {
        // SAFETY: the context is a sender that this call owns, and the library passes a valid outcome.
        let (sender, outcome) = unsafe { (Box::from_raw(ctx.cast::<mpsc::Sender<_>>()), *outcome) };
        sender.send((outcome.code, outcome.command_count, outcome.position)).unwrap();
    }
    let (seen, directory) = (Seen::default(), marked_directory());
    let replica = start(&application(&seen), &directory, ("stream_memory", "1 MiB")).unwrap();
    let mut from = rsl_position { decree: 1, index: 0 };
    for _ in 0..3 {
        assert_eq!(outcome(&begin(|| (), |ctx| write(replica, &[0; 700_000], ctx))).0, RSL_OUTCOME_OK);
        let (sender, next) = mpsc::channel::<(i32, usize, rsl_position)>();
        // SAFETY: the pointers are valid.
        unsafe {
            rsl_replica_next(
                replica,
                &raw const from,
                60_000,
                Some(position),
                Box::into_raw(Box::new(sender)).cast(),
            )
        };
        let (code, count, after) = next.recv().unwrap();
        assert_eq!((code, count), (RSL_OUTCOME_OK, 1));
        from = after;
    }
    // SAFETY: it is a handle.
    unsafe { rsl_replica_free(replica) };
}

/// What a subscriber gets for one command: its bytes, its answer, and the position after it.
type Change = (Vec<u8>, Vec<u8>, rsl_position);

/// The changes of one call of a subscription, and the position from which it continues.
fn subscribe(replica: *const rsl_replica, from: Option<&rsl_position>) -> (Vec<Change>, rsl_position) {
    type Update = (i32, Vec<Change>, rsl_position);
    unsafe extern "C" fn copy(ctx: *mut c_void, outcome: *const rsl_outcome) {
        // SAFETY: the context is a sender that this call owns, and the library passes a valid outcome.
        unsafe {
            let (sender, outcome) = (Box::from_raw(ctx.cast::<mpsc::Sender<Update>>()), *outcome);
            let change = |at| {
                let (command, answer) = (*outcome.commands.add(at), *outcome.answers.add(at));
                let command = std::slice::from_raw_parts(command.bytes, command.len).to_vec();
                let answer = std::slice::from_raw_parts(answer.bytes, answer.len).to_vec();
                (command, answer, *outcome.next_positions.add(at))
            };
            let changes = (0..outcome.command_count).map(change).collect();
            sender.send((outcome.code, changes, outcome.position)).unwrap();
        }
    }
    let (sender, updates) = mpsc::channel::<Update>();
    let (from, ctx) = (from.map_or(null(), std::ptr::from_ref), Box::into_raw(Box::new(sender)).cast());
    // SAFETY: the pointers are valid.
    assert_eq!(unsafe { rsl_replica_subscribe(replica, from, 60_000, Some(read), Some(copy), ctx) }, RSL_OK);
    let (code, changes, next) = updates.recv().unwrap();
    assert_eq!(code, RSL_OUTCOME_OK);
    (changes, next)
}

#[test]
fn a_subscription_continues_after_any_command_of_a_long_batch() {
    let (seen, directory) = (Seen::default(), marked_directory());
    let replica = start(&application(&seen), &directory, USUAL).unwrap();
    assert_eq!(outcome(&begin(|| (), |ctx| write(replica, b"before", ctx))).0, RSL_OUTCOME_OK);
    let (_, first) = subscribe(replica, None);
    let commands: Vec<_> = (0..1500_u32).map(|number| number.to_le_bytes().to_vec()).collect();
    assert_eq!(outcome(&begin(|| (), |ctx| write(replica, &commands[0], ctx))).0, RSL_OUTCOME_OK);
    let rest: Vec<_> =
        commands[1..].iter().map(|bytes| rsl_slice { bytes: bytes.as_ptr(), len: 4 }).collect();
    // SAFETY: the pointers are valid.
    let many =
        |ctx| unsafe { rsl_replica_write_many(replica, rest.as_ptr(), rest.len(), 0, Some(done), ctx) };
    assert_eq!(outcome(&begin(|| (), many)).0, RSL_OUTCOME_OK);
    // A read waits until the stream has the last batch too.
    subscribe(replica, None);

    let commands_from = |from| -> Vec<_> {
        subscribe(replica, Some(from)).0.into_iter().map(|(command, ..)| command).collect()
    };
    let (changes, next) = subscribe(replica, Some(&first));
    assert!(changes.iter().all(|(_, answer, _)| *answer == USUAL_ANSWER.to_ne_bytes()));
    assert_eq!(commands_from(&first), commands[..1024]);
    assert_eq!(commands_from(&next), commands[1024..]);
    for at in [0, 1, 700, 1023] {
        assert_eq!(commands_from(&changes[at].2), commands[at + 1..commands.len().min(at + 1025)]);
    }
    // SAFETY: it is a handle.
    unsafe { rsl_replica_free(replica) };
}

/// Keeps the completion thread busy until the sender is dropped, so that later reads form a group.
fn hold_completions(replica: *const rsl_replica) -> (mpsc::Sender<()>, mpsc::Receiver<Ended>) {
    let ((release, released), (hold, is_held)) = (mpsc::channel(), mpsc::channel());
    let wait = move || {
        hold.send(()).unwrap();
        released.recv().unwrap_err();
    };
    // SAFETY: the caller keeps the handle.
    let ready = begin(wait, |ctx| unsafe { rsl_replica_ready(replica, Some(done), ctx) });
    is_held.recv().unwrap();
    (release, ready)
}

#[test]
fn a_cancellation_ends_one_of_many_reads_and_its_function_never_runs() {
    static CALLS: AtomicI32 = AtomicI32::new(0);
    unsafe extern "C" fn count(_: *mut c_void, _: *const c_void) {
        CALLS.fetch_add(1, Ordering::SeqCst);
    }
    let (seen, directory) = (Seen::default(), marked_directory());
    let replica = start(&application(&seen), &directory, USUAL).unwrap();
    let held = hold_completions(replica);
    // SAFETY: the handle lives until the end of the test.
    let call = |ctx| unsafe { rsl_replica_read(replica, Some(count), Some(done), ctx) };
    let reads: Vec<_> = (0..300).map(|_| (begin(|| (), call), rsl_last_wait())).collect();
    for (_, number) in reads.iter().step_by(3) {
        rsl_cancel_wait(*number);
        rsl_cancel_wait(*number);
    }
    drop(held.0);
    for (at, (ended, number)) in reads.iter().enumerate() {
        assert_eq!(
            outcome(ended).0,
            if at % 3 == 0 { RSL_OUTCOME_CANCELLED } else { RSL_OUTCOME_OK },
            "{at}"
        );
        rsl_cancel_wait(*number);
    }
    assert_eq!(CALLS.load(Ordering::SeqCst), 200);
    // SAFETY: it is a handle.
    unsafe { rsl_replica_free(replica) };
    assert_eq!(counts(&seen), [0, 1]);
}

/// [V7-72] The list of release 2.0.0 has the witness too.
#[test]
fn the_details_of_the_members_name_the_witness() {
    type Roles = Vec<(CString, Option<i32>)>;
    unsafe extern "C" fn plain(ctx: *mut c_void, member: *const rsl_replica_member) {
        // SAFETY: the context is the test's list, and the library passes a valid member.
        unsafe { (*ctx.cast::<Roles>()).push((CStr::from_ptr((*member).id).into(), None)) };
    }
    unsafe extern "C" fn detailed(ctx: *mut c_void, details: *const rsl_member_details) {
        // SAFETY: as above.
        let (roles, id, details) =
            unsafe { (&mut *ctx.cast::<Roles>(), CStr::from_ptr((*details).member.id), *details) };
        roles.push((id.into(), Some(details.is_witness)));
    }
    let (seen, directory) = (Seen::default(), marked_directory());
    let [_, _, high, low] = std::process::id().to_be_bytes();
    let net = format!("127.{high}.{low}");
    let members = format!("1@{net}.210:21700,2@{net}.211:21700,3@{net}.212:21700/#witness");
    let directory = ("directory", directory.path().to_str().unwrap());
    let pairs = [directory, ("id", "1"), ("members", &members), ("lead_priority", "2"), ("compress", "on")];
    let replica = start_with(&application(&seen), &pairs).unwrap();
    let mut roles = Roles::new();
    // SAFETY: it is a handle, and the list outlives the calls.
    unsafe {
        assert_eq!(rsl_replica_get_member_details(replica, Some(detailed), (&raw mut roles).cast()), RSL_OK);
        assert_eq!(rsl_replica_get_members(replica, Some(plain), (&raw mut roles).cast()), RSL_OK);
        rsl_replica_free(replica);
    }
    assert_eq!(roles[..3], [(c"1".into(), Some(0)), (c"2".into(), Some(0)), (c"3".into(), Some(1))]);
    assert_eq!(roles[5..], [(c"3".into(), None)]);
}

#[test]
fn reads_without_a_majority_end_at_their_cancellation_or_at_the_stop() {
    let (seen, directory) = (Seen::default(), marked_directory());
    let [_, _, high, low] = std::process::id().to_be_bytes();
    let members = format!("1@127.{high}.{low}.200:21700,2@127.{high}.{low}.201:21700");
    let pairs = [("directory", directory.path().to_str().unwrap()), ("id", "1"), ("members", &members)];
    let replica = start_with(&application(&seen), &pairs).unwrap();
    // SAFETY: the handle lives until the end of the test.
    let call = |ctx| unsafe { rsl_replica_read(replica, Some(read), Some(done), ctx) };
    let reads: Vec<_> = (0..10).map(|_| (begin(|| (), call), rsl_last_wait())).collect();
    for (ended, number) in &reads[..5] {
        rsl_cancel_wait(*number);
        assert_eq!(outcome(ended).0, RSL_OUTCOME_CANCELLED);
    }
    // SAFETY: it is a handle.
    unsafe { rsl_replica_free(replica) };
    for (ended, _) in &reads[5..] {
        assert_eq!(ended.try_recv().unwrap().0, RSL_OUTCOME_STOPPED);
    }
}

#[test]
fn confirmed_reads_wait_for_a_long_batch() {
    static IS_APPLYING: AtomicBool = AtomicBool::new(false);
    static MAY_END: Mutex<()> = Mutex::new(());
    unsafe extern "C" fn wait(_: *mut c_void, _: *const rsl_command, _: *mut rsl_output) -> i32 {
        IS_APPLYING.store(true, Ordering::SeqCst);
        drop(MAY_END.lock());
        0
    }
    let (seen, directory) = (Seen::default(), marked_directory());
    let slow = rsl_application { apply: Some(wait), ..application(&seen) };
    let replica = start(&slow, &directory, USUAL).unwrap();
    assert_eq!(outcome(&begin(|| (), |ctx| write(replica, b"a", ctx))).0, RSL_OUTCOME_OK);
    IS_APPLYING.store(false, Ordering::SeqCst);
    // The first completion begins a batch that lasts, while the other reads of its group have yet to run.
    let long_batch = MAY_END.lock();
    let handle = AtomicPtr::new(replica);
    let (sender, written) = mpsc::channel();
    let begin_batch = move || {
        sender.send(begin(|| (), |ctx| write(handle.into_inner(), b"b", ctx))).unwrap();
        while !IS_APPLYING.load(Ordering::SeqCst) {
            std::thread::yield_now();
        }
    };
    // SAFETY: the handle lives until the end of the test.
    let call = |ctx| unsafe { rsl_replica_read(replica, Some(read), Some(done), ctx) };
    let held = hold_completions(replica);
    let alone = begin(|| (), call);
    let first = begin(begin_batch, call);
    let others: Vec<_> = (0..10).map(|_| (begin(|| (), call), rsl_last_wait())).collect();
    drop(held.0);
    assert_eq!(outcome(&first).0, RSL_OUTCOME_OK);

    rsl_cancel_wait(others[0].1);
    assert_eq!(outcome(&others[0].0).0, RSL_OUTCOME_CANCELLED);
    assert!(others[1].0.recv_timeout(Duration::from_millis(50)).is_err());
    drop(long_batch);
    for ended in others[1..].iter().map(|(ended, _)| ended).chain([&alone, &written.recv().unwrap()]) {
        assert_eq!(outcome(ended).0, RSL_OUTCOME_OK);
    }
    // SAFETY: it is a handle.
    unsafe { rsl_replica_free(replica) };
}

/// A lease confirms a read at once, while the caller is still inside the function that begins it.
#[test]
fn a_read_under_a_lease_runs_on_the_completion_thread() {
    static READERS: Mutex<Vec<Option<String>>> = Mutex::new(Vec::new());
    unsafe extern "C" fn note_thread(_: *mut c_void, _: *const c_void) {
        READERS.lock().push(std::thread::current().name().map(str::to_owned));
    }
    let (seen, directory) = (Seen::default(), marked_directory());
    let replica = start(&application(&seen), &directory, ("read_lease", "2s")).unwrap();
    assert_eq!(outcome(&begin(|| (), |ctx| write(replica, b"a", ctx))).0, RSL_OUTCOME_OK);
    for _ in 0..100 {
        // SAFETY: the handle lives until the end of the test.
        let call = |ctx| unsafe { rsl_replica_read(replica, Some(note_thread), Some(done), ctx) };
        assert_eq!(outcome(&begin(|| (), call)).0, RSL_OUTCOME_OK);
    }
    assert_eq!(*READERS.lock(), vec![Some("rsl calls".to_owned()); 100]);
    // SAFETY: it is a handle.
    unsafe { rsl_replica_free(replica) };
}

#[test]
fn a_failure_ends_its_member_and_reaches_its_log_alone() {
    let (seen, directories) = ([Seen::default(), Seen::default()], [(); 2].map(|()| marked_directory()));
    let [other, failing] = [0, 1].map(|at| start(&application(&seen[at]), &directories[at], USUAL).unwrap());
    assert_eq!(outcome(&begin(|| (), |ctx| write(failing, b"fail", ctx))).0, RSL_OUTCOME_UNKNOWN);
    assert_eq!(outcome(&begin(|| (), |ctx| write(other, b"a", ctx))).0, RSL_OUTCOME_OK);
    // SAFETY: they are handles.
    let (code, _, why) = unsafe {
        let ended = outcome(&begin(|| (), |ctx| rsl_replica_ended(failing, Some(done), ctx)));
        [other, failing].into_iter().for_each(|replica| rsl_replica_free(replica));
        ended
    };
    assert!(
        code == RSL_OUTCOME_FAILED && why.contains("as it was told, in the command at position "),
        "{why}"
    );
    assert_eq!(seen.each_ref().map(|seen| seen.log.lock().contains("as it was told")), [false, true]);
    assert!(seen[0].log.lock().contains("Primary"));
}
