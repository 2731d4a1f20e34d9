//! `rsl_replicated.h` as services use it: its tests under ASan and UBSan, the states that it must refuse, and
//! its sample.

#![cfg(unix)]

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;

use compat_tests::native::{Build, Language, debug_library, root, run, target};
use compat_tests::sample::{self, Sample};
use migration::host::ports::lease;

fn source(name: &str) -> PathBuf {
    root().join("compat-tests/cpp").join(name)
}

fn program(build: &Build, name: &str, from: &str) -> PathBuf {
    let directory = target().join("test-programs");
    std::fs::create_dir_all(&directory).unwrap();
    build.program(&[source(from)], debug_library().unwrap(), &directory.join(name)).unwrap();
    directory.join(name)
}

/// Runs one test of `main.cc`.
fn passes(test: &str) {
    static PROGRAM: OnceLock<Option<PathBuf>> = OnceLock::new();
    let build = || {
        let build = Build::new(Language::Cpp(20)).arg("-fsanitize=address,undefined");
        program(&build.arg("-fno-sanitize-recover=all").arg("-g0"), "replicated", "replicated/main.cc")
    };
    // A failure is kept too, or each test would compile it again.
    let built = PROGRAM.get_or_init(|| std::panic::catch_unwind(build).ok());
    let (directory, ports) = (tempfile::tempdir().unwrap(), lease(3).unwrap());
    let mut command = Command::new("timeout");
    command.arg("300").arg(built.as_ref().expect("it does not compile")).arg(test).arg(directory.path());
    let done = command.args(ports.iter().map(|port| port.first().to_string())).output().unwrap();
    let errors = String::from_utf8_lossy(&done.stderr);
    assert!(done.status.success() && done.stdout == b"done\n", "{}: {errors}", done.status);
}

macro_rules! tests {
    ($($name:ident: $test:literal,)*) => {$(
        #[test]
        fn $name() {
            passes($test);
        }
    )*};
}

tests! {
    formats_are_those_of_rust: "formats",
    a_failed_start_gives_its_reason: "starts",
    a_command_that_cannot_be_read_again_is_refused: "commands",
    an_exception_ends_the_member_and_not_the_process: "exceptions",
    results_come_by_waiting_future_and_callback: "results",
    a_write_passes_a_flood_of_slow_reads: "slow_reads",
    ended_completes_after_the_callbacks_of_earlier_writes: "end_comes_last",
    ended_completes_after_the_callbacks_of_earlier_reads: "end_follows_reads",
    results_come_by_co_await: "coroutines",
    the_destructor_completes_every_call: "destruction",
    calls_after_a_stop_or_a_move_are_errors: "stopped",
    a_fork_a_used_number_and_endless_repeats_end_in_errors: "mistakes",
    writes_work_at_any_member_and_once: "writes",
    a_web_service_has_keys_subscriptions_executors_and_cancellation: "web",
    a_stream_continues_a_read_at_any_member: "stream",
    a_new_command_waits_for_its_version: "versions",
    an_upgrade_is_held_until_it_is_finished: "held_upgrade",
    members_change_and_a_leader_hands_over: "members",
    a_witness_is_named_in_its_address_and_a_priority_moves_the_lead: "witness",
    checkpoints_and_backups_restore_the_state: "backups",
    a_state_on_disk_has_time_and_alarms: "on_disk",
    a_lease_with_commands_of_bool_ends_when_the_test_advances_the_time: "time",
    shake_names_a_broken_clause: "shake",
    a_struct_saves_itself_and_a_bad_build_is_found: "builds",
    the_test_of_an_upgrade_finds_a_changed_meaning: "upgrades",
    usual_types_and_their_changes_work: "types",
    the_macro_gives_the_bytes_of_a_list_by_hand: "field_lists",
    a_build_that_moves_a_name_does_not_start: "layouts",
    a_saved_copy_sees_no_later_command: "copies",
    the_deepest_state_fits_the_stack_of_a_callback: "deep",
    the_kept_directories_open_and_their_keys_stay_valid: "kept",
}

/// The tests use every member of the header, beside `rsl.h`. `cargo xtask windows --only headers` gives them
/// to mingw.
fn compile(year: u8, first_compiler: usize) {
    let language = Language::Cpp(year);
    for compiler in language.compilers().into_iter().skip(first_compiler) {
        let mut command = Build { compiler, ..Build::new(language) }.command();
        run(command.arg("-fsyntax-only").arg(source("replicated/main.cc"))).unwrap();
    }
}

/// The first compiler builds the tests as C++20 and the sample as C++17 anyway.
#[test]
fn other_compilers_take_the_header() {
    compile(20, 1);
}

#[test]
#[ignore = "long: nightly"]
fn every_compiler_takes_all_of_the_header_as_cpp17() {
    compile(17, 0);
}

/// [V7-60] Each wrong state or list gets the error that its comment names, and nothing else fails.
#[test]
fn a_near_miss_does_not_compile() {
    let file = source("replicated/near_misses.cc");
    let text = std::fs::read_to_string(&file).unwrap();
    let mut expected = BTreeMap::new();
    for (_, words) in text.lines().filter_map(|line| line.split_once("// refused: ")) {
        *expected.entry(words).or_insert(0) += 1;
    }
    // Compilers differ in how often they complain about a wrong name.
    let names = text.lines().filter_map(|line| Some(line.split_once("// refused repeatedly: ")?.1));
    let repeated: Vec<_> = names.collect();
    expected.extend(repeated.iter().map(|words| (*words, 1)));
    let mut compiler = Build::new(Language::Cpp(17)).command();
    let said = compiler.args(["-fsyntax-only", "-DMISTAKES"]).arg(file).env("LC_ALL", "C").output().unwrap();
    let said = String::from_utf8_lossy(&said.stderr);
    let mut found = BTreeMap::new();
    for error in said.lines().filter(|line| line.contains("error: ")) {
        // Before its own words, clang repeats the condition of an assertion.
        let reason = error.split_once("rsl: ").map_or(error, |(_, reason)| reason);
        let words = expected.keys().copied().find(|words| reason.contains(words)).unwrap_or(error);
        let count = found.entry(words).or_insert(0);
        *count = if repeated.contains(&words) { 1 } else { *count + 1 };
    }
    assert_eq!(found, expected);
}

#[test]
fn the_sample_with_protobuf_reads_an_old_order() {
    let generated = target().join("test-programs/protobuf");
    std::fs::create_dir_all(&generated).unwrap();
    let mut protoc = Command::new("protoc");
    protoc.current_dir(source("samples/replicated"));
    run(protoc.arg("--cpp_out").arg(&generated).arg("orders.proto")).unwrap();
    // `Build` puts its arguments before the objects.
    let build = Build::new(Language::Cpp(17)).arg("-Wl,--no-as-needed,-lprotobuf-lite");
    let build = build.arg("-Wno-unused-command-line-argument").arg("-g0").arg("-isystem").arg(&generated);
    let sources = [source("samples/replicated/orders.cc"), generated.join("orders.pb.cc")];
    build.program(&sources, debug_library().unwrap(), &generated.join("orders")).unwrap();
    let done = Command::new(generated.join("orders")).output().unwrap();
    assert!(done.status.success() && done.stdout == b"7 PAID;\n", "{done:?}");
}

/// Three processes of the sample form a set. The check of the installation runs the sample's own test.
#[test]
fn the_sample_is_short_and_serves_at_every_member() {
    let lines = |name| std::fs::read_to_string(source(name)).unwrap().lines().count();
    assert!(lines("samples/replicated/store.h") + lines("samples/replicated/store.cc") <= 80);

    let store = program(&Build::new(Language::Cpp(17)).arg("-g0"), "store", "samples/replicated/store.cc");
    let (directory, ports) = (tempfile::tempdir().unwrap(), lease(3).unwrap());
    let members: Vec<_> =
        (1..).zip(&ports).map(|(id, port)| format!("{id}@127.0.0.1:{}", port.first())).collect();
    let start = |id: &str| {
        Sample::start(Command::new(&store).arg(directory.path()).args([id, &members.join(",")])).unwrap()
    };
    let ids = ["1", "2", "3"];
    sample::init(directory.path(), &ids).unwrap();
    let mut set = ids.map(start);
    set.iter_mut().for_each(|member| drop(member.expect("ready").unwrap()));
    for (member, line, answer) in
        [(0, "set a 1 2", "ok"), (1, "get a", "1 2"), (2, "delete a", "deleted"), (0, "get a", "no such key")]
    {
        set[member].say(line).unwrap();
        assert_eq!(set[member].expect("").unwrap(), answer);
    }
    set.into_iter().try_for_each(Sample::end).unwrap();
}

#[cfg(target_os = "linux")]
#[test]
fn a_member_lives_in_a_daemon_whose_worker_outlives_it() {
    passes("daemon");
}
