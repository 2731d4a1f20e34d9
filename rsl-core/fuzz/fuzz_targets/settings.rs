//! Any text as `NAME=VALUE` of a setting, and as `ID=ADDRESS` of a member: the verdict does not depend on
//! spelling, and an error names what was given.

#![no_main]

use libfuzzer_sys::fuzz_target;
use rsl_core::replicated::Member;
use rsl_core::settings::check;

fuzz_target!(|data: &[u8]| {
    let text = String::from_utf8_lossy(data);
    let Some((name, value)) = text.split_once('=') else { return };
    let verdict = check(name, value);
    assert_eq!(check(&name.to_ascii_uppercase(), value).is_ok(), verdict.is_ok());
    if let Err(error) = verdict {
        let is_plain = name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_');
        assert!(error.to_string().contains(name) || !is_plain, "{error}");
    }
    let member = Member::new(name, value).ok();
    assert_eq!(Member::new(&format!(" {name} "), &format!(" {value} ")).ok(), member);
    if let Some(member) = member {
        assert!(!member.non_voting().is_voting());
    }
});
