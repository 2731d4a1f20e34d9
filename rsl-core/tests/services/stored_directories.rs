//! What release 1.5.0 has written with `json_state!`, `write_with_key` and `digest_since_version` opens with
//! their successors. `tests/directories/README.md` says how the directories were made.
//!
//! Each test ends with a checkpoint, which a member takes only if its state matches the digests in the log.

#![cfg(all(unix, feature = "testing", feature = "tls", feature = "metrics-server"))]

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use rsl_core::replicated::{Application, Member, Replicated, Settings, StartFailure, WriteError};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use crate::on_disk::addresses;

const TIMEOUT: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);

/// A copy of the directory of a set of one.
struct Kept {
    directory: TempDir,
    member: Member,
}

impl Kept {
    fn copy(name: &str) -> Kept {
        let directory = tempfile::tempdir().unwrap();
        let original = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/directories").join(name);
        let own = directory.path().join("1");
        fs::create_dir(&own).unwrap();
        for file in original.read_dir().unwrap().map(Result::unwrap) {
            fs::copy(file.path(), own.join(file.file_name())).unwrap();
        }
        Kept { directory, member: Member::new("1", &addresses(1)[0]).unwrap() }
    }

    async fn open<A: Application + Default>(&self) -> Result<Replicated<A>, StartFailure> {
        let settings = Settings::new(self.directory.path(), "1", std::slice::from_ref(&self.member)).unwrap();
        Replicated::start(settings, A::default).await
    }
}

/// It has no list, so the stored fingerprint alone tells a repeat from another command.
#[derive(Serialize, Deserialize)]
struct Payment {
    to: String,
    amount: u64,
}

rsl_core::json_codec!(Payment);

#[derive(Default, Serialize, Deserialize)]
struct Books {
    balances: BTreeMap<String, u64>,
    payments: u64,
}

impl Application for Books {
    type Command = Payment;
    type Answer = u64;

    fn apply(&mut self, payment: Payment) -> u64 {
        *self.balances.entry(payment.to).or_default() += payment.amount;
        self.payments += 1;
        self.payments
    }

    rsl_core::serde_state!(Books);
}

/// [V7-60] [V7-61] The second start has both keys from a checkpoint of this library.
#[tokio::test(flavor = "multi_thread")]
async fn a_json_state_opens_whole_and_its_keys_stay_valid() {
    let kept = Kept::copy("json-state-1.5");
    for _ in 0..2 {
        let member = kept.open::<Books>().await.unwrap();
        for (key, to, amount, answer) in [("saved", "anna", 5, 1), ("logged", "bob", 7, 2)] {
            let pay = async |amount| {
                let payment = Payment { to: to.to_owned(), amount };
                member.write_idempotent(key, "any request", HOUR, &payment, TIMEOUT).await
            };
            assert_eq!(pay(amount).await.unwrap(), answer);
            assert!(matches!(pay(amount + 1).await, Err(WriteError::OtherCommand)));
        }
        let books = member.read(|books| format!("{} {:?}", books.payments, books.balances)).await.unwrap();
        assert_eq!(books, r#"2 {"anna": 5, "bob": 7}"#);
        member.checkpoint().await.unwrap();
        member.shutdown().await;
    }
}

/// Version 2 of a service whose version 1 had a `note` in each `$entry`.
macro_rules! build {
    ($state:ident, $entry:ident, removed from commands: [$($removed:literal)?]) => {
        #[derive(Serialize, Deserialize)]
        struct $entry {
            amount: u64,
        }

        rsl_core::json_codec!($entry, removed: [$($removed)?]);

        #[derive(Default, Serialize, Deserialize)]
        struct $state(Vec<$entry>);

        impl Application for $state {
            type Command = $entry;
            type Answer = ();

            fn apply(&mut self, entry: $entry) {
                self.0.push(entry);
            }

            fn service_version(&self) -> u32 {
                2
            }

            fn digest_changed_in_service_version(&self) -> u32 {
                2
            }

            rsl_core::serde_state!($state, removed: ["note"]);
        }
    };
}

build!(Listing, ListedEntry, removed from commands: ["note"]);
build!(NotListing, Entry, removed from commands: []);

/// [V7-86] [V7-58] The setting has let a replay drop the `note` of a command. The declaration stops there,
/// until the build lists that field.
#[tokio::test(flavor = "multi_thread")]
async fn a_digest_that_the_setting_has_changed_opens_whole_with_the_declaration() {
    let kept = Kept::copy("digest-since-1.5");
    let why = kept.open::<NotListing>().await.expect_err("the start fails").to_string();
    assert!(why.contains("`note`") && why.contains("list it as removed"), "{why}");

    let member = kept.open::<Listing>().await.unwrap();
    let amounts: Vec<u64> =
        member.read(|state| state.0.iter().map(|entry| entry.amount).collect()).await.unwrap();
    assert_eq!(amounts, [900, 50, 7]);
    assert_eq!(member.version(), 2);
    member.checkpoint().await.unwrap();
    member.shutdown().await;
}
