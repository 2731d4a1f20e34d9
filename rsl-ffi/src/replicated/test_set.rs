//! Runs all members of a set in one process, for tests.

use std::ffi::{c_char, c_void};
use std::io;
use std::panic::resume_unwind;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{RwLock, RwLockReadGuard};
use rsl_core::replicated::bindings;
use rsl_core::testing::TestSet;
use rsl_core_node::replicated::Store;

use super::application::{Command, Foreign, Released};
use super::callback::{Inside, written};
use super::caller::Caller;
use super::replica::{Slot, failed, pairs, starting, wrong_setting};
use super::rsl_replica;
use super::types::*;
use crate::codes::rsl_status;
use crate::guard::{self, Fail};

/// A set for tests. Its members run in this process, on loopback and in a temporary directory. Their ids are
/// numbers, starting at 0.
///
/// The functions of the set block for at most a minute per step, and must not be called from callbacks.
/// RSL_E_FAILED means that the test has failed.
///
/// A function that stops members first waits for all other calls on the set. So if a call can finish only
/// after members have stopped, making it on the set would deadlock. Make it on a member's handle instead.
pub struct rsl_test_set {
    set: RwLock<TestSet<Foreign>>,
    /// One slot for each member, which holds the member while it runs. A member's handles refer to its slot.
    slots: Vec<Slot>,
    caller: Caller,
    released: Arc<Released>,
}

/// A guard that restores the running members to `rsl_test_set::slots` when it is dropped, even if the test
/// operation has failed.
struct RefillSlots<'a>(&'a rsl_test_set);

impl Drop for RefillSlots<'_> {
    fn drop(&mut self) {
        let set = self.0.set.read();
        for (member, slot) in self.0.slots.iter().enumerate() {
            *slot.write() = set.running(member).map(|member| (member.clone(), self.0.caller.clone()));
        }
    }
}

impl rsl_test_set {
    fn index(&self, member: u32) -> Result<usize, Fail> {
        let member = member as usize;
        let count = self.slots.len();
        if member >= count {
            return Err(Fail::argument(format!(
                "there is no member {member}: the set has {count}, from 0 on"
            )));
        }
        Ok(member)
    }

    fn shared(&self) -> Result<RwLockReadGuard<'_, TestSet<Foreign>>, Fail> {
        Inside::Nothing.at_most().map(|()| self.set.read())
    }

    fn run<T>(&self, step: impl Future<Output = T>) -> T {
        self.caller.runtime().block_on(step)
    }

    /// Runs a test operation that stops `member`. If `member` is `None`, the operation may stop any member.
    /// The affected members are first removed from `slots`, because stopping a member waits until no
    /// reference to it remains.
    fn change<T>(
        &self,
        member: Option<usize>,
        step: impl AsyncFnOnce(&mut TestSet<Foreign>) -> T,
    ) -> Result<T, Fail> {
        Inside::Nothing.at_most()?;
        let _refill = RefillSlots(self);
        let mut set = self.set.write();
        let affected_slots = match member {
            Some(member) => &self.slots[member..=member],
            None => &self.slots[..],
        };
        for slot in affected_slots {
            *slot.write() = None;
        }
        Ok(self.run(step(&mut set)))
    }
}

/// Unwinds out of the current test step if a callback has failed.
fn or_fail<T>(result: io::Result<T>) -> T {
    result.unwrap_or_else(|error| resume_unwind(Box::new(error.to_string())))
}

/// Wraps the application's callback that shows a state as text.
fn viewer(view: rsl_view_fn, ctx: *mut c_void) -> Result<impl Fn(&Foreign) -> String, Fail> {
    let view = view.ok_or_else(|| Fail::argument("view: is NULL"))?;
    Ok(move |foreign: &Foreign| {
        // SAFETY: the application has supplied the function and its context for this call, and the state is
        // locked for reading.
        let text =
            foreign.state().and_then(|state| written("view", |into| unsafe { view(ctx, state, into) }));
        // Invalid UTF-8 is escaped instead of replaced, so that different outputs of the `view` callback do
        // not look alike.
        String::from_utf8(or_fail(text)).unwrap_or_else(|error| error.as_bytes().escape_ascii().to_string())
    })
}

/// Starts a test set of 1 to 254 members, and waits until all have begun to vote and one is the leader. The
/// set chooses directories, ids and addresses itself, and ignores the environment.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_test_set_start(
    application: *const rsl_application,
    members: u32,
    settings: *const rsl_setting,
    count: usize,
    set: *mut *mut rsl_test_set,
) -> rsl_status {
    guard!(caught, [application = sized(application)] {
        starting(application, |table, released| {
            Inside::Nothing.at_most()?;
            // SAFETY: the caller guarantees valid pointers, as this function's safety section requires.
            let (pairs, out) = unsafe { (pairs(settings, count)?, guard::out(set)) };
            let out = out.map_err(|fail| fail.about("set"))?;
            let adjust = bindings::for_test_set(pairs).map_err(wrong_setting)?;
            let members = u8::try_from(members).ok().filter(|members| (1..255).contains(members));
            let members = members.ok_or_else(|| Fail::argument("a test set has 1 to 254 members"))?;
            let caller = Caller::start(&table)?;
            let log = super::logs::open(&table);
            let kind = (table.is_on_disk().then_some(Store::note as _), table.objects());
            let open = move |store: &Path| {
                let created = table.create(store);
                or_fail(created.state());
                created
            };
            let start = TestSet::start_any(members, open, kind, move |settings| bindings::with_log(adjust(settings), log));
            let set = RwLock::new(caller.runtime().block_on(start));
            let set = rsl_test_set { set, slots: (0..members).map(|_| Slot::default()).collect(), caller, released };
            // Dropping the guard fills the slots for the first time.
            drop(RefillSlots(&set));
            out.set(Box::into_raw(Box::new(set)));
            Ok(())
        })
    })
}

/// Ends the members and removes their files. Like `rsl_replica_stop`, the call waits until that is done,
/// except inside a callback. No other thread may use the set any more, but the handles of its members stay
/// valid. NULL is ignored.
///
/// # Safety
/// `set` is NULL or a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_test_set_free(set: *mut rsl_test_set) {
    guard!(caught, [set = borrow_mut(set)] {
        super::replica::check_process()?;
        // SAFETY: `Box::into_raw` has made the handle, and the caller gives it up.
        let rsl_test_set { set, slots, caller, released } = *unsafe { Box::from_raw(set) };
        for slot in &slots {
            *slot.write() = None;
        }
        let end = move || drop((set, caller));
        if Inside::now() > Inside::Nothing {
            return std::thread::Builder::new().name("rsl end".to_owned()).spawn(end).map(drop).map_err(failed);
        }
        end();
        released.wait();
        Ok(())
    });
}

/// Stores a new handle of a member in `*replica`. Release the handle with `rsl_replica_free`. The handle
/// stays valid when the member restarts, and gives RSL_E_STATE while the member is stopped. Callbacks may
/// call this.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_test_set_member(
    set: *const rsl_test_set,
    member: u32,
    replica: *mut *mut rsl_replica,
) -> rsl_status {
    guard!(caught, [set = borrow(set), replica = out(replica)] {
        let slot = Arc::clone(&set.slots[set.index(member)?]);
        replica.set(Box::into_raw(Box::new(rsl_replica::new(slot, None))));
        Ok(())
    })
}

/// Waits for a leader that is not cut off from the majority, and writes the leader's number to `*member`.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_test_set_leader(set: *const rsl_test_set, member: *mut u32) -> rsl_status {
    guard!(caught, [set = borrow(set), member = out(member)] {
        member.set(set.run(set.shared()?.leader()).try_into().map_err(failed)?);
        Ok(())
    })
}

/// Applies a command exactly once, even if elections occur meanwhile. The function calls `done` with the
/// answer before it returns `RSL_OK`. Of the argument `write`, only the bytes and the required version are
/// used.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_test_set_write(
    set: *const rsl_test_set,
    write: *const rsl_write,
    done: rsl_done_fn,
    ctx: *mut c_void,
) -> rsl_status {
    guard!(caught, [set = borrow(set), write = sized(write), bytes = items(write.bytes, write.len)] {
        let command = Command { bytes: bytes.into(), required_version: write.required_version };
        let done = super::caller::Done::new(done, ctx)?;
        let answer = set.run(set.shared()?.write(&command));
        done.complete(&answer.into());
        Ok(())
    })
}

/// Stops a member, if it is running, without a handover of the leadership.
///
/// # Safety
/// `set` is NULL or a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_test_set_stop(set: *const rsl_test_set, member: u32) -> rsl_status {
    guard!(caught, [set = borrow(set)] {
        let member = set.index(member)?;
        set.change(Some(member), async |set| set.stop(member).await)
    })
}

/// Stops a member, and restarts it with its existing files.
///
/// # Safety
/// `set` is NULL or a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_test_set_restart(set: *const rsl_test_set, member: u32) -> rsl_status {
    guard!(caught, [set = borrow(set)] {
        let member = set.index(member)?;
        set.change(Some(member), async |set| set.try_restart(member).await)?.map_err(failed)
    })
}

/// Restarts a member without any of its files.
///
/// # Safety
/// `set` is NULL or a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_test_set_wipe(set: *const rsl_test_set, member: u32) -> rsl_status {
    guard!(caught, [set = borrow(set)] {
        let member = set.index(member)?;
        set.change(Some(member), async |set| set.wipe(member).await)
    })
}

/// Cuts these members off from all others, and replaces any earlier partition. An empty list ends the
/// partition.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_test_set_partition(
    set: *const rsl_test_set,
    members: *const u32,
    count: usize,
) -> rsl_status {
    guard!(caught, [set = borrow(set), members = items(members, count)] {
        let side = members.iter().map(|member| set.index(*member)).collect::<Result<Vec<_>, _>>()?;
        set.shared()?.partition(&side);
        Ok(())
    })
}

/// Moves the wall clock of all members ahead in one jump, by a century at most in all. Timeouts and elections
/// keep the real time. If an alarm becomes due, the function returns when the set has applied the new time.
/// While no majority runs, it returns at once.
///
/// # Safety
/// `set` is NULL or a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_test_set_advance_time(set: *const rsl_test_set, by_us: u64) -> rsl_status {
    guard!(caught, [set = borrow(set)] {
        let has_advanced = set.run(set.shared()?.try_advance_time(Duration::from_micros(by_us)));
        has_advanced.then_some(()).ok_or_else(|| Fail::argument("the time of a test can be a century ahead at most"))
    })
}

/// Checks that all running members have the same state, except those that are cut off. It waits until the
/// members are up to date, calls view for each of them on this thread, and fails if the texts differ.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_test_set_same_state(
    set: *const rsl_test_set,
    view: rsl_view_fn,
    ctx: *mut c_void,
) -> rsl_status {
    guard!(caught, [set = borrow(set)] {
        set.run(set.shared()?.same_state(viewer(view, ctx)?));
        Ok(())
    })
}

/// Checks each clause of the application's contract, and then runs the set through the given number of random
/// faults. After `RSL_E_FAILED`, the error message names the first clause that was violated. The set needs
/// three members. During the test, calls on their handles return `RSL_E_STATE`. The function calls draw and
/// view on this thread.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_test_set_shake(
    set: *const rsl_test_set,
    seed: u64,
    faults: u32,
    draw: rsl_draw_fn,
    view: rsl_view_fn,
    ctx: *mut c_void,
) -> rsl_status {
    guard!(caught, [set = borrow(set)] {
        let command = drawer(draw, ctx)?;
        let view = viewer(view, ctx)?;
        set.change(None, async |set| set.shake(seed, faults, command, view).await)?.map_err(failed)
    })
}

/// Records a history file for rsl_test_set_check_history. Keep the file with your tests. It holds about 70
/// commands that start from the current state, with their answers, digests and some checkpoints. The function
/// calls draw on this thread.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_test_set_record_history(
    set: *const rsl_test_set,
    file: *const c_char,
    seed: u64,
    draw: rsl_draw_fn,
    ctx: *mut c_void,
) -> rsl_status {
    guard!(caught, [set = borrow(set), file = path(file)] {
        set.run(set.shared()?.record_history(file, seed, drawer(draw, ctx)?)).map_err(failed)
    })
}

/// Checks this build against a file from `rsl_test_set_record_history`. The function loads the file's
/// checkpoints and replays its commands in this process, and compares the digests with the recorded ones. If
/// there is no digest, it compares the answers. RSL_E_FAILED names the first difference.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_test_set_check_history(
    set: *const rsl_test_set,
    file: *const c_char,
) -> rsl_status {
    guard!(caught, [set = borrow(set), file = path(file)] {
        set.shared()?.check_history(file).map_err(failed)
    })
}

/// Like `rsl_test_set_record_history`, for the test of an upgrade. The history begins with an empty state in
/// a set that has set_version, and leaves out the commands that need a higher version. It also holds the
/// texts of view. The function calls draw and view on this thread.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_test_set_record_history_with(
    set: *const rsl_test_set,
    file: *const c_char,
    set_version: u32,
    seed: u64,
    draw: rsl_draw_fn,
    view: rsl_view_fn,
    ctx: *mut c_void,
) -> rsl_status {
    guard!(caught, [set = borrow(set), file = path(file)] {
        let command = drawer(draw, ctx)?;
        let view = viewer(view, ctx)?;
        set.shared()?.record_history_with(file, set_version, seed, command, view).map_err(failed)
    })
}

/// Like `rsl_test_set_check_history`, for a file from `rsl_test_set_record_history_with`. It first checks
/// that view, which it calls on this thread, gives the recorded texts.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_test_set_check_history_with(
    set: *const rsl_test_set,
    file: *const c_char,
    view: rsl_view_fn,
    ctx: *mut c_void,
) -> rsl_status {
    guard!(caught, [set = borrow(set), file = path(file)] {
        set.shared()?.check_history_with(file, viewer(view, ctx)?).map_err(failed)
    })
}

/// Wraps the application's callback that makes a command from a random number.
fn drawer(draw: rsl_draw_fn, ctx: *mut c_void) -> Result<impl FnMut(u64) -> Command, Fail> {
    let draw = draw.ok_or_else(|| Fail::argument("draw: is NULL"))?;
    Ok(move |random| {
        let mut required_version = 0;
        // SAFETY: the application has supplied `draw` and its context for this call, and the pointers stay
        // valid until `draw` returns.
        let bytes = written("draw", |into| unsafe { draw(ctx, random, into, &raw mut required_version) });
        Command { bytes: or_fail(bytes).into(), required_version }
    })
}
