//! The rights of a pipe, its timeouts, and its end.

use std::io::{ErrorKind, Read as _, Write as _};
use std::os::windows::io::AsRawHandle as _;
use std::ptr::null_mut;
use std::time::Duration;

use windows_sys::Win32::Security::Authorization::{
    ConvertSecurityDescriptorToStringSecurityDescriptorW, SDDL_REVISION_1,
};
use windows_sys::Win32::Security::{DACL_SECURITY_INFORMATION, GetKernelObjectSecurity};

use crate::account::take_text;
use crate::{Account, Listener, Pipe, check};

const MOMENT: Duration = Duration::from_millis(30);

fn name(test: &str) -> String {
    format!(r"\\.\pipe\rsl-test-{}-{test}", std::process::id())
}

/// The ends of the server and of the client.
fn pair(test: &str) -> (Pipe, Pipe) {
    let (mut listener, _) = Listener::bind(&name(test)).unwrap();
    let client = Pipe::connect(&name(test), MOMENT).unwrap();
    (listener.accept().unwrap().unwrap(), client)
}

#[test]
fn only_the_owner_and_administrators_have_rights() {
    let ((_server, client), own) = (pair("rights"), Account::of_process().unwrap());
    assert_eq!(client.owner().unwrap(), own);
    let (mut buffer, mut length, mut text) = ([0_u64; 128], 0, null_mut());
    let (handle, descriptor) = (client.handle.as_raw_handle(), buffer.as_mut_ptr().cast());
    // SAFETY: the buffer has 1,024 bytes. The first call fills it with the descriptor that the second one
    // reads.
    let text = unsafe {
        let part = DACL_SECURITY_INFORMATION;
        check(GetKernelObjectSecurity(handle, part, descriptor, 1024, &raw mut length)).unwrap();
        let convert = ConvertSecurityDescriptorToStringSecurityDescriptorW;
        check(convert(descriptor, SDDL_REVISION_1, part, &raw mut text, null_mut())).unwrap();
        take_text(text)
    };
    let entries: Vec<&str> = text.split('(').skip(1).collect();
    // Windows abbreviates the identifiers of some accounts, so only the second entry is known to the letter.
    assert!(matches!(entries[..], [_, "A;;FA;;;BA)"]), "{text}");
    assert!(entries[0].contains(own.id()) || ["A;;FA;;;SY)", "A;;FA;;;LA)"].contains(&entries[0]), "{text}");
}

#[test]
#[ignore = "Wine 8 ignores the flag for the first instance: run this on Windows"]
fn a_name_that_is_taken_is_refused() {
    let _first = Listener::bind(&name("taken")).unwrap();
    assert!(Listener::bind(&name("taken")).is_err());
}

#[test]
fn a_read_times_out_and_loses_nothing_up_to_the_end() {
    let (server, mut client) = pair("read");
    client.set_timeout(MOMENT);
    assert_eq!(client.read(&mut [0]).unwrap_err().kind(), ErrorKind::TimedOut);
    (&server).write_all(b"last words").unwrap();
    drop(server);
    assert_eq!(std::io::read_to_string(client).unwrap(), "last words");
}

#[test]
fn a_write_that_nobody_takes_times_out() {
    let (mut server, _client) = pair("write");
    server.set_timeout(MOMENT);
    assert_eq!((&server).write_all(&vec![0; 1 << 20]).unwrap_err().kind(), ErrorKind::TimedOut);
}

#[test]
fn a_client_that_has_left_does_not_block_the_next_one() {
    let (mut listener, _) = Listener::bind(&name("left")).unwrap();
    drop(Pipe::connect(&name("left"), MOMENT).unwrap());
    assert_eq!(listener.accept().unwrap().unwrap().read(&mut [0]).unwrap(), 0);
    Pipe::connect(&name("left"), MOMENT).unwrap();
}

#[test]
fn another_thread_ends_a_read_and_an_accept() {
    let ((server, _client), (mut listener, stopper)) = (pair("shut"), Listener::bind(&name("stop")).unwrap());
    std::thread::scope(|scope| {
        let read = scope.spawn(|| (&server).read(&mut [0]));
        let accepted = scope.spawn(|| listener.accept());
        std::thread::sleep(MOMENT);
        server.shutdown().and(stopper.stop()).unwrap();
        assert_eq!(read.join().unwrap().unwrap_err().kind(), ErrorKind::ConnectionAborted);
        assert!(accepted.join().unwrap().unwrap().is_none());
    });
}
