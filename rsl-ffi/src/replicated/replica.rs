//! The functions that start, stop and query a replica.

use std::ffi::c_void;
use std::path::PathBuf;
use std::sync::{Arc, mpsc};

use parking_lot::RwLock;
use rsl_core::replicated::{Replicated, Settings, StartFailure, bindings};

use super::application::{Foreign, Released, Table};
use super::callback::Inside;
use super::caller::Caller;
use super::reads::OpenReads;
use super::types::*;
use crate::codes::{RSL_E_CONFIG, RSL_E_STATE, rsl_status};
use crate::fatal::c_text;
use crate::guard::{self, Fail};
use crate::system;

/// The minimum stack of a callback. `rsl_replicated.h` saves and loads a state by recursion, up to its
/// `max_depth`.
const MIN_CALLBACK_STACK_SIZE: usize = 8 << 20;

/// A running member, and a handle to the thread that runs its completion callbacks.
pub(super) type Running = (Replicated<Foreign>, Caller);
/// Holds the running member. It is empty while the member is stopped.
pub(super) type Slot = Arc<RwLock<Option<Running>>>;

/// One member of a set.
pub struct rsl_replica {
    pub(super) slot: Slot,
    /// Signals that the application's `release` callback has returned. It is `None` for a member of a test
    /// set, because such a member is stopped only through the test set.
    pub(super) released: Option<Arc<Released>>,
    pub(super) open_reads: OpenReads,
}

pub(super) fn wrong_setting(why: String) -> Fail {
    Fail::new(RSL_E_CONFIG, why)
}

pub(super) fn failed(why: impl ToString) -> Fail {
    Fail::new(RSL_E_FAILED, why.to_string())
}

/// Converts an array of `rsl_setting` to pairs of names and values.
///
/// # Safety
/// `settings` is NULL or has `count` entries, whose names and values are NULL or C strings.
pub(super) unsafe fn pairs(
    settings: *const rsl_setting,
    count: usize,
) -> Result<Vec<(String, String)>, Fail> {
    let pair = |setting: &rsl_setting| {
        // SAFETY: the caller guarantees valid pointers, as this function's safety section requires.
        let (name, value) = unsafe { (guard::text(setting.name), guard::text(setting.value)) };
        let name = name.map_err(|fail| fail.about("the name of a setting"))?;
        Ok((name.to_owned(), value.map_err(|fail| wrong_setting(fail.about(name).text))?.to_owned()))
    };
    // SAFETY: the caller guarantees valid pointers, as this function's safety section requires.
    let settings = unsafe { guard::items(settings, count) }.map_err(|fail| fail.about("settings"))?;
    settings.iter().map(pair).collect()
}

pub(super) fn named(pairs: Vec<(String, String)>) -> Result<Settings, Fail> {
    Settings::named(pairs).map_err(|error| wrong_setting(error.to_string()))
}

/// Fails in a child of `fork`. Such a child has none of the library's threads, so a call that waits for one
/// of them would wait for ever.
pub(super) fn check_process() -> Result<(), Fail> {
    if system::is_forked() {
        return Err(Fail::new(
            RSL_E_STATE,
            "this process was forked after a replica had started: fork before the start",
        ));
    }
    Ok(())
}

/// Calls `start`. If `start` fails, this function waits until the application's `release` callback has
/// returned.
pub(super) fn starting<T>(
    application: rsl_application,
    start: impl FnOnce(Arc<Table>, Arc<Released>) -> Result<T, Fail>,
) -> Result<T, Fail> {
    let table = Table::new(application)?;
    check_process()?;
    crate::metrics::restart_after_fork()?;
    system::notice_forks();
    system::keep_descriptors_from_children();
    bindings::set_service_stack(system::stack_size().max(MIN_CALLBACK_STACK_SIZE));
    let released = Arc::clone(&table.released);
    let start = std::panic::AssertUnwindSafe(|| start(table, Arc::clone(&released)));
    let started =
        std::panic::catch_unwind(start).unwrap_or_else(|payload| Err(failed(guard::panic_text(&*payload))));
    if started.is_err() {
        released.wait();
    }
    started
}

fn start(settings: Settings, table: &Arc<Table>) -> Result<Running, Fail> {
    let log = super::logs::open(table);
    let settings = bindings::with_log(settings, log);
    let store = if table.is_on_disk() {
        let (store, lock) = bindings::make_store(&settings).map_err(failed)?;
        *table.released.store_lock.lock() = Some(lock);
        store
    } else {
        PathBuf::new()
    };
    let caller = Caller::start(table)?;
    let first = table.create(&store);
    let shared_table = Arc::clone(table);
    first.state().map_err(failed)?;
    let settings = bindings::with_completions(settings, caller.stopwatch());
    // A state in memory is created anew for each load. A state on disk is opened only once.
    let create =
        (!table.is_on_disk()).then(|| (Arc::new(move || shared_table.create(&store)) as _, table.objects()));
    // The replica is started in a task, because this thread may be the completion thread of another replica.
    // Such a thread cannot enter a second tokio runtime.
    let (sender, started) = mpsc::channel();
    caller.runtime().spawn(async move { sender.send(bindings::start(settings, first, create).await) });
    let member =
        started.recv().map_err(|_| failed("the start has panicked"))?.map_err(|error| match error {
            StartFailure::Config(error)
            | StartFailure::Start(rsl_core::replica::StartError::Config(error)) => {
                wrong_setting(error.to_string())
            }
            error => failed(error),
        })?;
    // The program may start the next member while it still has the handle of this one [STOR-85].
    let released = Arc::clone(&table.released);
    bindings::when_ended_by_itself(&member, move || released.unlock_store());
    // A callback may have failed during the load. Its error is stored in place of the state.
    bindings::read_unchecked(&member, |loaded| loaded.state().map_err(failed))?;
    Ok((member, caller))
}

/// Restores the state from the directory, joins the set, and stores a handle in `*replica`. It blocks for as
/// long as the restore takes, and does not wait for other members. docs/SETTINGS.md lists the settings that
/// the environment can override, and docs/SERVICES.md lists further ones.
///
/// Errors: `RSL_E_CONFIG` for an invalid setting, which the error text names as the caller spelled it. Any
/// other failure to start gives `RSL_E_FAILED`.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_replica_start(
    application: *const rsl_application,
    settings: *const rsl_setting,
    count: usize,
    replica: *mut *mut rsl_replica,
) -> rsl_status {
    guard!(caught, [application = sized(application)] {
        starting(application, |table, released| {
            Inside::State.at_most()?;
            // SAFETY: the caller guarantees valid pointers, as this function's safety section requires.
            let (pairs, replica) = unsafe { (pairs(settings, count)?, guard::out(replica)) };
            let replica = replica.map_err(|fail| fail.about("replica"))?;
            let slot = Arc::new(RwLock::new(Some(start(named(pairs)?, &table)?)));
            replica.set(Box::into_raw(Box::new(rsl_replica::new(slot, Some(released)))));
            Ok(())
        })
    })
}

impl rsl_replica {
    pub(super) fn new(slot: Slot, released: Option<Arc<Released>>) -> rsl_replica {
        rsl_replica { slot, released, open_reads: OpenReads::default() }
    }

    /// Returns the running member. Fails if the member is stopped, or if this thread is in a more restrictive
    /// kind of callback than `inside`.
    pub(super) fn running(&self, inside: Inside) -> Result<Running, Fail> {
        self.with_running(inside, Running::clone)
    }

    /// Like [`running`](Self::running), for a call that has no completion.
    pub(super) fn member(&self, inside: Inside) -> Result<Replicated<Foreign>, Fail> {
        self.with_running(inside, |(member, _)| member.clone())
    }

    /// Lends the running member to `take`, which must not block, because a stop waits for it.
    pub(super) fn with_running<T>(
        &self,
        inside: Inside,
        take: impl FnOnce(&Running) -> T,
    ) -> Result<T, Fail> {
        inside.at_most()?;
        check_process()?;
        self.slot
            .read()
            .as_ref()
            .map(take)
            .ok_or_else(|| Fail::new(RSL_E_STATE, "the replica has been stopped"))
    }

    fn stop(&self) {
        let Some(released) = &self.released else { return };
        let running = self.slot.write().take();
        if let Some((member, caller)) = running {
            caller.runtime().clone().spawn(async move {
                member.shutdown().await;
                drop((member, caller));
            });
        }
        if Inside::now() == Inside::Nothing {
            released.wait();
        }
    }
}

/// Ends the replica gracefully: writes that are under way get their answers, and a leader hands over. Every
/// later call gives RSL_E_STATE. The function returns when each call is completed, each state is destroyed
/// and the `release` callback has returned. Inside a callback it returns at once, and these steps happen
/// afterwards. Any thread may call it at any time, and more than once. For a member of a test set it does
/// nothing.
///
/// # Safety
/// `replica` is NULL or a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_replica_stop(replica: *const rsl_replica) -> rsl_status {
    guard!(caught, [replica = borrow(replica)] {
        check_process()?;
        replica.stop();
        Ok(())
    })
}

/// Stops the replica, and frees its handle. No other thread and no callback may use the handle any more. NULL
/// is ignored.
///
/// # Safety
/// `replica` is NULL or a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_replica_free(replica: *mut rsl_replica) {
    guard!(caught, [handle = borrow(replica)] {
        check_process()?;
        handle.stop();
        // SAFETY: `Box::into_raw` has made the handle, and the caller gives it up.
        drop(unsafe { Box::from_raw(replica) });
        Ok(())
    });
}

/// Fills in the replica's role and progress, without waiting.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_replica_get_progress(
    replica: *const rsl_replica,
    progress: *mut rsl_replica_progress,
) -> rsl_status {
    guard!(caught, [replica = borrow(replica), progress = out_sized(progress)] {
        let member = replica.member(Inside::State)?;
        let now = *bindings::progress(&member).borrow();
        progress.set(&super::watching::progress_of(&member, now));
        Ok(())
    })
}

/// Calls the callback `take` once for each member of the set, and then returns.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_replica_get_members(
    replica: *const rsl_replica,
    take: rsl_member_fn,
    ctx: *mut c_void,
) -> rsl_status {
    guard!(caught, [replica = borrow(replica)] {
        let take = take.ok_or_else(|| Fail::argument("take: is NULL"))?;
        // SAFETY: the member and its strings stay valid during the call.
        each_member(replica, |details| unsafe { take(ctx, &raw const details.member) })
    })
}

/// Like rsl_replica_get_members, and also tells which members are witnesses. Since ABI 1.23.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_replica_get_member_details(
    replica: *const rsl_replica,
    take: rsl_member_details_fn,
    ctx: *mut c_void,
) -> rsl_status {
    guard!(caught, [replica = borrow(replica)] {
        let take = take.ok_or_else(|| Fail::argument("take: is NULL"))?;
        // SAFETY: the details and their strings stay valid during the call.
        each_member(replica, |details| unsafe { take(ctx, details) })
    })
}

fn each_member(replica: &rsl_replica, take: impl Fn(&rsl_member_details)) -> Result<(), Fail> {
    let (members, leader) = replica.member(Inside::State).map(|own| (own.members(), own.leader()))?;
    for member in members {
        let id = c_text(&member.id().to_string());
        let address = c_text(member.client_address());
        take(&rsl_member_details {
            struct_size: u32::try_from(size_of::<rsl_member_details>()).unwrap_or(0),
            is_witness: member.is_witness().into(),
            member: rsl_replica_member {
                id: id.as_ptr(),
                client_address: address.as_ptr(),
                is_voting: member.is_voting().into(),
                is_leader: leader.as_ref().is_some_and(|leader| leader.id == member.id()).into(),
            },
        });
    }
    Ok(())
}

/// Passes the health of the replica to the callback `take`, and then returns. The call waits a second at
/// most.
///
/// # Safety
/// All pointers follow the rules of the header.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_replica_get_health(
    replica: *const rsl_replica,
    take: rsl_health_fn,
    ctx: *mut c_void,
) -> rsl_status {
    guard!(caught, [replica = borrow(replica)] {
        let take = take.ok_or_else(|| Fail::argument("take: is NULL"))?;
        let health = bindings::health(&replica.member(Inside::State)?);
        let (code, why) = match (health.faults.first(), health.not_ready.first()) {
            (Some(why), _) => (RSL_HEALTH_FAILS, c_text(why)),
            (None, Some(why)) => (RSL_HEALTH_WAITS, c_text(why)),
            (None, None) => (RSL_HEALTH_READY, c_text("")),
        };
        // SAFETY: the text lives during the call.
        unsafe { take(ctx, code, why.as_ptr()) };
        Ok(())
    })
}
