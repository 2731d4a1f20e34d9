//! Any text as `NAME=VALUE` of a setting, and as `ID=ADDRESS` of a member: the verdict does not depend on
//! spelling, and an error names what was given. Also any text as a list of members, a thumbprint, a source of
//! certificates, a position or an id: no panic, and what is printed reads as the same again.

#![no_main]

use std::fmt::{Debug, Display};
use std::str::FromStr;

use libfuzzer_sys::fuzz_target;
use rsl_core::replicated::{Member, Settings};
use rsl_core::settings::check;
use rsl_core::types::{CommandPosition, MemberId, SetId};
use rsl_core_net::tls::{CertificateSource, Thumbprint};

fuzz_target!(|data: &[u8]| {
    let text = String::from_utf8_lossy(data);
    check_printed::<CommandPosition>(&text);
    check_printed::<MemberId>(&text);
    check_printed::<SetId>(&text);
    check_thumbprint(&text);
    check_number(&text);
    check_members(&text);
    drop(text.parse::<CertificateSource>());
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

fn check_printed<T: FromStr + Display + Debug + PartialEq>(text: &str) {
    let Ok(value) = text.parse::<T>() else { return };
    assert_eq!(value.to_string().parse().ok(), Some(value));
}

/// The lenient parser of the settings agrees with the strict one, unless the legacy library takes the text.
fn check_thumbprint(text: &str) {
    check_printed::<Thumbprint>(text);
    let lenient = Thumbprint::from_setting(text).ok();
    if matches!(text.len(), 40 | 41) {
        assert!(lenient.is_some());
    } else {
        assert_eq!(lenient, text.parse().ok());
    }
    if let Ok(list) = Thumbprint::list(text) {
        assert_eq!(list.len(), text.split(';').count());
    }
}

/// The first protocol versions send an id as the number that C reads from it.
fn check_number(text: &str) {
    let Ok(id) = text.parse::<MemberId>() else { return };
    let Some(number) = id.as_number() else { return };
    assert_eq!(MemberId::from_number(number).as_number(), Some(number));
    assert_eq!(id.is_canonical_number(), text.is_empty() || (number > 0 && text == number.to_string()));
}

/// Spaces around a list do not matter.
fn check_members(list: &str) {
    let is_valid =
        |list: &str| Settings::named([("directory", "data"), ("id", "1"), ("members", list)]).is_ok();
    assert_eq!(is_valid(list), is_valid(&format!(" {list} ")));
}
