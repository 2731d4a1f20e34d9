//! Members with `serde_state!`, also on kept directories [V7-60].

use serde::{Deserialize, Serialize};

use super::*;
use crate::net::tls::fixture::Place;

#[derive(Serialize, Deserialize)]
struct Add {
    word: String,
}

#[derive(Serialize, Deserialize)]
struct AddNumber {
    word: u64,
}

crate::json_codec!(Add, AddNumber);

macro_rules! words {
    ($name:ident, $field:ident, $command:ty $(, $($options:tt)*)?) => {
        #[derive(Default, Serialize, Deserialize)]
        #[serde(default)]
        struct $name {
            $field: Vec<String>,
        }

        impl Application for $name {
            type Command = $command;
            type Answer = String;

            fn apply(&mut self, add: $command) -> String {
                self.$field.push(add.word.to_string());
                "done".to_owned()
            }

            crate::serde_state!($name $(, $($options)*)?);
        }
    };
}

words!(Words, words, Add);
words!(Copied, words, Add, snapshot: copy);
words!(Renamed, entries, Add);
words!(Numbers, words, AddNumber);

pub(super) fn copy_of(name: &str) -> Place {
    let place = Place::new();
    let kept = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/directories").join(name);
    std::fs::create_dir(place.0.join("1")).unwrap();
    for file in kept.read_dir().unwrap().map(Result::unwrap) {
        std::fs::copy(file.path(), place.0.join("1").join(file.file_name())).unwrap();
    }
    place
}

async fn open<A: Application + Default>(
    place: &Place,
    members: &[Member],
) -> Result<Replicated<A>, StartFailure> {
    Replicated::start(founder(&place.0, "1", members).unwrap(), A::default).await
}

/// Adds a word and takes a checkpoint, which needs a matching digest. Returns the saved state.
async fn add<A: Application<Command = Add> + Default>(place: &Place, members: &[Member]) -> String {
    let member = open::<A>(place, members).await.unwrap();
    member.write_anywhere(&Add { word: "c".to_owned() }, TEST_TIMEOUT).await.unwrap();
    member.checkpoint().await.unwrap();
    let mut bytes = Vec::new();
    member.read(|state| state.save(&mut bytes)).await.unwrap().unwrap();
    member.shutdown().await;
    String::from_utf8(bytes).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_kept_directories_of_both_digest_schemes_open_whole() {
    let members = members(1);
    for name in ["json-state", "json-state-2"] {
        let place = copy_of(name);
        assert_eq!(add::<Words>(&place, &members).await, r#"{"words":["a","b","c"]}"#);
        assert_eq!(add::<Copied>(&place, &members).await, r#"{"words":["a","b","c","c"]}"#);
        assert_eq!(add::<Words>(&place, &members).await, r#"{"words":["a","b","c","c","c"]}"#);
    }
}

/// Its load loses every word after the second.
#[derive(Default, Serialize, Deserialize)]
#[serde(from = "Vec<String>")]
struct Short(Vec<String>);

impl From<Vec<String>> for Short {
    fn from(words: Vec<String>) -> Short {
        Short(words.into_iter().take(2).collect())
    }
}

impl Application for Short {
    type Command = Add;
    type Answer = ();

    fn apply(&mut self, add: Add) {
        self.0.push(add.word);
    }

    crate::serde_state!(Short, snapshot: copy);
}

/// [V7-59]
#[tokio::test(flavor = "multi_thread")]
async fn each_copy_is_proved_with_the_digest_of_its_own_state() {
    let place = Place::new();
    let members = members(1);
    let member = open::<Short>(&place, &members).await.unwrap();
    let add = Add { word: "a".to_owned() };
    for _ in 0..2 {
        member.write_anywhere(&add, TEST_TIMEOUT).await.unwrap();
        member.checkpoint().await.unwrap();
    }
    member.write_anywhere(&add, TEST_TIMEOUT).await.unwrap();
    let why = member.checkpoint().await.unwrap_err().to_string();
    assert!(why.contains("another digest"), "{why}");
    member.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_value_is_not_taken_for_a_new_digest() {
    // The build refuses the checkpoint, and replays the whole log.
    let place = copy_of("json-state-2");
    let member = open::<Renamed>(&place, &members(1)).await.unwrap();
    let why = || bindings::health(&member).not_ready.concat();
    until(|| why().contains("another state")).await;
    assert!(why().contains("no field for a saved value") && !why().contains("declare"), "{}", why());
    member.shutdown().await;
}

/// [V7-83]
#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_command_is_named_with_its_field_and_its_cure() {
    let place = copy_of("json-state-2");
    let members = members(1);
    let why = open::<Numbers>(&place, &members).await.err().unwrap().to_string();
    for words in ["in the field `word`", "the command at position", "a build that reads the command"] {
        assert!(why.contains(words), "{why}");
    }
    assert!(!why.contains("poison") && !why.contains("skip"), "{why}");
    assert_eq!(add::<Words>(&place, &members).await, r#"{"words":["a","b","c"]}"#);
}
