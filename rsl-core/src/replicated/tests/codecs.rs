//! The bytes of the library's codecs. Logs and checkpoints hold them, so they must never change.

use std::fmt::Debug;

use serde::{Deserialize, Serialize};

use super::*;

fn bytes_of(value: &impl Codec) -> Vec<u8> {
    let mut bytes = Vec::new();
    value.encode(&mut bytes).unwrap();
    bytes
}

#[track_caller]
fn assert_bytes<T: Codec + PartialEq + Debug>(value: &T, bytes: &[u8]) {
    assert_eq!(bytes_of(value), bytes);
    assert_eq!(&T::decode(bytes).unwrap(), value);
    assert_eq!(&T::decode_watched(bytes).unwrap().0, value);
}

fn is_refused<T: Codec>(bytes: &[u8]) -> bool {
    T::decode(bytes).is_err() && T::decode_watched(bytes).is_err()
}

#[test]
fn a_bool_is_one_byte() {
    assert_bytes(&false, &[0]);
    assert_bytes(&true, &[1]);
    for bytes in [&[][..], &[2], &[1, 0]] {
        assert!(is_refused::<bool>(bytes), "{bytes:?}");
    }
}

#[test]
fn an_integer_has_its_width_and_the_lowest_byte_first() {
    assert_bytes(&0xf1_u8, &[0xf1]);
    assert_bytes(&0xf201_u16, &[1, 0xf2]);
    assert_bytes(&0xf403_0201_u32, &[1, 2, 3, 0xf4]);
    assert_bytes(&0xf807_0605_0403_0201_u64, &[1, 2, 3, 4, 5, 6, 7, 0xf8]);
    assert_bytes(&((0xf0 << 120) + 0x0201_u128), &[1, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xf0]);
    assert_bytes(&-2_i8, b"\xfe");
    assert_bytes(&-2_i16, b"\xfe\xff");
    assert_bytes(&-2_i32, b"\xfe\xff\xff\xff");
    assert_bytes(&-2_i64, b"\xfe\xff\xff\xff\xff\xff\xff\xff");
    assert_bytes(&-2_i128, b"\xfe\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff");
    assert!(is_refused::<u32>(&[0; 3]) && is_refused::<u32>(&[0; 8]) && is_refused::<i8>(&[]));
}

#[test]
fn an_option_and_a_result_begin_with_a_tag() {
    assert_bytes(&Some(7_u16), &[1, 7, 0]);
    assert_bytes(&None::<u16>, &[0]);
    assert_bytes(&Ok::<u16, ()>(7), &[1, 7, 0]);
    assert_bytes(&Err::<u16, ()>(()), &[0]);
    assert_bytes(&Err::<u16, String>("no".to_owned()), b"\0no");
    assert_bytes(&Ok::<Option<bool>, u8>(Some(false)), &[1, 1, 0]);
    for bytes in [&[][..], &[2, 1], &[1, 7], &[0, 7, 0]] {
        assert!(is_refused::<Result<u16, bool>>(bytes), "{bytes:?}");
    }
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Price {
    euros: f64,
}
crate::json_codec!(Price);

/// Runs each check of `json_codec!` on a `C` that holds a `Price` after `tag`.
fn assert_forwards_checks<C: Codec>(tag: u8, wrap: fn(Price) -> C) {
    let tagged = |json: &str| [&[tag], json.as_bytes()].concat();
    let seal = |euros, wants_seal| {
        let command = wrap(Price { euros });
        command.seal(&bytes_of(&command), wants_seal).ok()
    };
    assert_eq!(seal(1.0, true), Some(&b" "[..]));
    assert_eq!(seal(1.0, false), Some(&b""[..]));
    assert_eq!(seal(f64::INFINITY, true), None);

    assert!(C::decode_watched(&tagged(r#"{"euros":1.0} "#)).unwrap().1);
    let newer = tagged(r#"{"euros":1.0,"tax":7} "#);
    let (command, is_whole) = C::decode_watched(&newer).unwrap();
    assert!(!is_whole);
    assert!(command.check_whole(&newer).unwrap_err().to_string().contains("tax"));
    assert_eq!(command.values_without_a_field(&newer), ["tax"]);

    let wrong = tagged(r#"{"euros":"one"}"#);
    let error = C::locate_error(&wrong, C::decode(&wrong).err().unwrap());
    assert!(error.to_string().contains("euros"), "{error}");
}

/// [V7-84] [V7-86] [V7-60]
#[test]
fn an_option_and_both_sides_of_a_result_forward_all_checks() {
    assert_forwards_checks(1, Some);
    assert_forwards_checks(1, Ok::<Price, u8>);
    assert_forwards_checks(0, Err::<u8, Price>);
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Refusal {
    OnlyLeft(u32),
}
crate::json_codec!(Refusal);

#[derive(Serialize, Deserialize)]
struct Stock(u32);

impl Application for Stock {
    type Command = u32;
    type Answer = Result<u32, Refusal>;

    fn apply(&mut self, taken: u32) -> Result<u32, Refusal> {
        self.0 = self.0.checked_sub(taken).ok_or(Refusal::OnlyLeft(self.0))?;
        Ok(self.0)
    }

    crate::serde_state!(Stock);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_value_is_an_answer_also_for_a_repeat_after_a_restart() {
    let mut set = TestSet::start(1, || Stock(5)).await;
    let id = RequestId { client: 1, number: 1 };
    assert_eq!(set.member(0).write_once(id, &9).await.unwrap(), Err(Refusal::OnlyLeft(5)));
    assert_eq!(set.write(&2).await, Ok(3));
    set.member(0).checkpoint().await.unwrap();
    set.restart(0).await;
    let repeat = set.member(0).write_once_anywhere(id, &9, TEST_TIMEOUT).await;
    assert_eq!(repeat.unwrap(), Err(Refusal::OnlyLeft(5)));
}
