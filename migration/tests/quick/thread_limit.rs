//! A replica reports its health when its process can create no further thread.

#![cfg(target_os = "linux")]

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::MetadataExt as _;
use std::process::Command;

use migration::host::{Template, ports};
use rsl_core::types::Decree;
use rsl_core_net::admin::{Way, ask};
use rsl_core_protocol::wire::admin::{Answer, Request};
use test_support::until;

use crate::fixture::{ANSWER_TIMEOUT, Plan, RSL, Set};

/// The beginning of a command line for a process that a limit on threads binds. Root is exempt, so it becomes
/// another user who may still use all files.
fn as_limited_user() -> &'static str {
    let is_root = std::fs::metadata("/proc/self").unwrap().uid() == 0;
    if is_root {
        "setpriv --reuid=65534 --inh-caps=+dac_override --ambient-caps=+dac_override"
    } else {
        "env"
    }
}

/// A primary that can create no more threads. Nothing has asked for its health yet.
fn start_at_limit(options: &[&str]) -> Set {
    let user = as_limited_user();
    let host = format!(
        "{user} {RSL} replica --id {{id}} --dir {{dir}} --version {{version}} --members {{members}} \
         --control {{control}}"
    );
    let mut set = Plan::new(1, options).start(&Template::parse(&host).unwrap());
    set.wait_for_primary();
    let limit = format!("{user} prlimit --nproc=1 --pid {}", set.cluster.host(0).pid().unwrap());
    assert!(Command::new("sh").args(["-c", &limit]).status().unwrap().success());
    set
}

fn get(address: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(ANSWER_TIMEOUT)).unwrap();
    write!(stream, "GET {path} HTTP/1.0\r\n\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

#[test]
fn the_pages_and_the_monitor_need_no_new_thread() {
    for shared_threads in ["--shared-threads=off", "--shared-threads=on"] {
        let lease = ports::lease(1).unwrap();
        let pages = format!("127.0.0.1:{}", lease[0].first());
        let set = start_at_limit(&[shared_threads, "--metrics", &pages]);

        assert!(get(&pages, "/metrics").contains("\nrsl_running{"), "{shared_threads}");
        until(|| get(&pages, "/readyz").ends_with("\r\n\r\nok\n"));
        let member = set.members[0].address.to_string();
        until(|| {
            let report = Command::new(RSL).args(["monitor", &member]).output().unwrap();
            String::from_utf8_lossy(&report.stdout).contains("healthy")
        });
    }
}

#[test]
fn the_local_socket_answers_queries_and_says_why_it_refuses_commands() {
    let set = start_at_limit(&["--admin=socket"]);
    let socket = set.dir(0).join("admin.sock");
    let answer = |request| ask(Way::Socket(&socket), &request, ANSWER_TIMEOUT).unwrap().0;
    assert!(matches!(answer(Request::Describe), Answer::Description(_)));
    let refusal = answer(Request::Checkpoint(Decree(1)));
    assert!(matches!(&refusal, Answer::Failed(why) if why.contains("ulimit -u")), "{refusal:?}");
}
