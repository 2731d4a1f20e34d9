//! `rsl monitor` as a process.

#![cfg(target_os = "linux")]

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use migration::host::ports;

const LONG: Duration = Duration::from_secs(60);
const DESCRIPTORS: usize = 32;

/// A process that ends with the test.
struct Monitor(Child);

impl Drop for Monitor {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

#[test]
fn the_web_page_outlives_a_lack_of_descriptors() {
    let leases = ports::lease(2).unwrap();
    let [replica, page] = [0, 1].map(|place| format!("127.0.0.1:{}", leases[place].first()));
    let mut command = Command::new("sh");
    command.args(["-c", &format!("ulimit -n {DESCRIPTORS}; exec \"$@\""), "sh", env!("CARGO_BIN_EXE_rsl")]);
    command.args(["monitor", &replica, "--listen", &page]).stdout(Stdio::piped());
    let mut monitor = Monitor(command.spawn().unwrap());
    BufReader::new(monitor.0.stdout.as_mut().unwrap()).read_line(&mut String::new()).unwrap();
    let idle: Vec<_> = (0..2 * DESCRIPTORS).map(|_| TcpStream::connect(&page).unwrap()).collect();
    let deadline = Instant::now() + LONG;
    // At its limit the server closes one connection at once, and then pauses.
    while std::fs::read_dir(format!("/proc/{}/fd", monitor.0.id())).unwrap().count() < DESCRIPTORS - 1 {
        assert!(
            monitor.0.try_wait().unwrap().is_none() && Instant::now() < deadline,
            "it has ended, or accepts nothing"
        );
        std::thread::sleep(Duration::from_millis(5));
    }
    drop(idle);
    let mut asking = TcpStream::connect(&page).unwrap();
    asking.set_read_timeout(Some(LONG)).unwrap();
    asking.write_all(b"GET /state HTTP/1.0\r\n\r\n").unwrap();
    let mut answer = String::new();
    asking.read_to_string(&mut answer).unwrap();
    assert!(answer.contains(r#""health":{"state":"down""#), "{answer}");
}
