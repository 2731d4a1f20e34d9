//! Where the entries of the diagnostic log go.

use super::*;
use parking_lot::Mutex;
use std::ffi::c_char;
use std::ptr::null_mut;

type Seen = Mutex<Vec<(i32, i32, String, String)>>;
static ENTRIES: Seen = Mutex::new(Vec::new());
static NOTES: Seen = Mutex::new(Vec::new());

unsafe fn string(text: *const c_char) -> String {
    if text.is_null() {
        return "NULL".to_owned();
    }
    // SAFETY: the library passes strings.
    unsafe { CStr::from_ptr(text) }.to_str().unwrap().to_owned()
}

unsafe extern "C" fn on_log(_: *mut c_void, record: *const rsl_log_record) {
    // SAFETY: the library passes a record.
    let record = unsafe { &*record };
    assert_eq!(record.struct_size as usize, size_of::<rsl_log_record>());
    // SAFETY: as above.
    let (title, text) = unsafe { (string(record.title), string(record.text)) };
    ENTRIES.lock().push((record.level, record.log_id, title, text));
    tracing::error!("an entry about an entry must not come back");
}

unsafe extern "C" fn on_notify(
    _: *mut c_void,
    level: i32,
    log_id: i32,
    title: *const c_char,
    message: *const c_char,
) {
    // SAFETY: the library passes strings.
    let (title, message) = unsafe { (string(title), string(message)) };
    NOTES.lock().push((level, log_id, title, message));
}

fn params(log: rsl_log_fn) -> rsl_init_params {
    rsl_init_params {
        struct_size: u32::try_from(size_of::<rsl_init_params>()).unwrap(),
        flags: 0,
        log_path: std::ptr::null(),
        notify: Some(on_notify),
        notify_ctx: null_mut(),
        log,
        log_ctx: null_mut(),
    }
}

/// [API-113] [API-114] [CABI-28] [CABI-29] [CABI-38] [API-12] [HARD-501] [HARD-502] [API-6] [API-111] One
/// process-wide setting, so one test: callback, nowhere, again a callback, off, and files with what they
/// take.
#[test]
fn entries_reach_the_application() {
    install(&params(Some(on_log)), None).unwrap();
    tracing::error!(target: "rsl_core_net::peer", peer = 3, name = "a\"b", "Connection lost, again");
    tracing::warn!("no fields");
    tracing::warn!(id = %"a\nb", "{}", "c\x1b[2J\0");
    tracing::info!("i");
    tracing::debug!("d");
    tracing::trace!("never");
    tracing::warn!(alert = true, "big");
    tracing::error!(assert = true, "broken");
    let taken = || std::mem::take(&mut *ENTRIES.lock());
    let seen: Vec<_> = taken()
        .into_iter()
        .map(|(level, id, title, text)| format!("{level} {id} {title} [{text}]"))
        .collect();
    assert_eq!(
        seen,
        [
            "4 2 Connection lost, again [peer=\"3\" name=\"a'b\"]",
            "3 3 no fields []",
            r#"3 3 c\u001b[2J\u0000 [id="a\nb"]"#,
            "1 3 i []",
            "0 3 d []",
            "6 3 big []",
            "5 3 broken []",
        ]
        .map(|line| line.replace("a'b", "a\\'b"))
    );
    notify(LEVEL_ERROR, LOG_RSL, "Could not load config");
    assert_eq!(NOTES.lock().pop(), Some((4, 3, "Could not load config".into(), "NULL".into())));

    install(&params(None), None).unwrap();
    tracing::error!("nobody hears this");
    install(&params(Some(on_log)), None).unwrap();
    tracing::error!("heard again");
    assert_eq!(taken().len(), 1);
    uninstall();
    tracing::error!("nobody hears this");
    notify(LEVEL_ERROR, LOG_RSL, "nor this");
    assert!(taken().is_empty() && NOTES.lock().is_empty());

    for (flags, titles) in [
        (0, "rsl info|rsl warning|to a file. at last|net warning"),
        (RSL_INIT_DEBUG_LOG, "rsl debug|rsl info|rsl warning|to a file. at last|net warning"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let params = rsl_init_params { flags, ..params(None) };
        install(&params, Some(dir.path())).unwrap();
        tracing::debug!("rsl debug");
        tracing::info!("rsl info");
        tracing::warn!("rsl warning");
        tracing::warn!(size = 7, "to a file, at last");
        tracing::debug!(target: "rsl_core_net::peer", "net debug");
        tracing::info!(target: "rsl_core_net::peer", "net info");
        tracing::warn!(target: "rsl_core_net::peer", "net warning");
        uninstall();
        let logs: Vec<_> = std::fs::read_dir(dir.path().join("Logs")).unwrap().collect();
        assert_eq!(logs.len(), 1);
        let text = std::fs::read_to_string(logs[0].as_ref().unwrap().path()).unwrap();
        let written: Vec<_> = text.lines().filter_map(|line| line.split(',').nth(3)).collect();
        assert_eq!(written.join("|"), titles, "{text}");
        assert!(text.contains(",RSL,to a file. at last,SrcFile="), "{text}");
    }
}
