//! What a C++ service sees of threads: where its callbacks run, what they may call, and how machines end. The
//! rules are in `cpp/tests/threads.cc`.

#![cfg(target_os = "linux")]

use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;

use compat_tests::native::{Build, Language, debug_library, root, scratch};
use migration::host::ports::lease;

/// Checks a rule in a process whose threads have 8 MiB of stack. Returns the exit code.
fn run(rule: &str, variables: &[(&str, &str)]) -> Option<i32> {
    static PROGRAM: OnceLock<PathBuf> = OnceLock::new();
    let program = PROGRAM.get_or_init(|| {
        let (source, output) = (root().join("compat-tests/cpp/tests/threads.cc"), scratch("cpp-threads"));
        let build = Build::new(Language::Cpp(11)).arg("-Wno-inconsistent-missing-override");
        build.program(&[source], debug_library().unwrap(), &output).unwrap();
        output
    });
    let (directory, leases) = (tempfile::tempdir().unwrap(), lease(3).unwrap());
    let mut command = Command::new("sh");
    command.args(["-c", "ulimit -s 8192 && exec \"$@\"", "sh"]).arg(program).arg(rule);
    command.args(leases.iter().map(|lease| lease.first().to_string()));
    let done = command.current_dir(&directory).envs(variables.iter().copied()).output().unwrap();
    assert_eq!(done.stdout, b"done\n", "{rule}: {done:?}");
    done.status.code()
}

fn holds(rules: &[&str]) {
    for rule in rules {
        assert_eq!(run(rule, &[]), Some(0), "{rule}");
    }
}

/// [API-51] [API-61] Every machine has legacy's threads and their stack, with and without a spawn routine.
#[test]
fn callbacks_run_on_the_threads_of_legacy() {
    holds(&["own threads", "main thread", "stack", "bootstrap", "unloading thread"]);
}

/// [API-107] [CABI-20] [HARD-572] [HARD-546] [API-99] A callback may do everything with another machine, and
/// with its own one all but start it.
#[test]
fn callbacks_may_call_what_they_may_in_legacy() {
    holds(&[
        "ring manages rings",
        "rings unload each other",
        "calls in callbacks",
        "queries in log entries",
        "saving forbidden",
    ]);
}

/// [API-52] A primary that hangs in NotifyStatus(true) sends no heartbeat, so another member takes over.
#[test]
fn a_promotion_that_hangs_is_overtaken() {
    holds(&["hanging promotion"]);
}

/// [HARD-577] An exception reaches the caller on whose thread the callback runs, and the machine can start
/// again.
#[test]
fn exceptions_reach_the_caller() {
    holds(&["exceptions"]);
}

/// [HARD-544] [API-55] A machine may be destroyed while it runs, and in ShutDown. The library's own exit runs
/// no destructor.
#[test]
fn machines_and_processes_end_as_in_legacy() {
    holds(&["deleted", "global at return", "end without destructors"]);
    assert_eq!(run("exit in shut down", &[]), Some(7));
}

/// [API-14] [API-55] The shared threads end with RSLUnload, and later machines start them again.
#[test]
fn no_thread_is_left_after_the_unload() {
    holds(&["no thread left"]);
    assert_eq!(run("no thread left", &[("RSL_JOURNAL", "journal"), ("RSL_SHARED_CALLBACKS", "on")]), Some(0));
}

/// Machines that share the threads of their callbacks do not wait for each other.
#[test]
fn shared_callbacks_may_block() {
    holds(&["shared callbacks"]);
}
