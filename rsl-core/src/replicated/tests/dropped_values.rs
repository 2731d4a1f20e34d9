//! Upgrades after which a command in the log has a value without a field [V7-86].

use serde::{Deserialize, Serialize};

use super::verdicts::findings;
use super::*;
use crate::net::tls::fixture::Place;

#[derive(Default, Serialize, Deserialize)]
struct Traced {
    amount: u64,
    #[serde(default)]
    trace: String,
}

#[derive(Default, Serialize, Deserialize)]
struct Plain {
    amount: u64,
}

#[derive(Default, Serialize, Deserialize)]
struct Listed {
    amount: u64,
}

#[derive(Default, Serialize, Deserialize)]
struct Renamed {
    #[serde(default, rename = "sum")]
    amount: u64,
}

#[derive(Default, Serialize, Deserialize)]
struct Hinted {
    amount: u64,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    hint: Option<u8>,
}

crate::json_codec!(Traced, Plain, Hinted);
crate::json_codec!(Listed, removed: ["trace"]);
crate::json_codec!(Renamed, removed: ["trace"]);

trait Payments: Application + Default {
    fn amounts(&self) -> Vec<u64>;
}

/// A build that keeps each payment as a `$kept`.
macro_rules! build {
    ($name:ident: $command:ty => $kept:ident, version $version:literal, digest changed in $changed:literal) => {
        #[derive(Default, Serialize, Deserialize)]
        struct $name(Vec<$kept>);

        impl Application for $name {
            type Command = $command;
            type Answer = ();

            fn apply(&mut self, payment: $command) {
                let mut kept = $kept::default();
                kept.amount += payment.amount;
                self.0.push(kept);
            }

            fn service_version(&self) -> u32 {
                $version
            }

            fn digest_changed_in_service_version(&self) -> u32 {
                $changed
            }

            crate::serde_state!($name);
        }

        impl Payments for $name {
            fn amounts(&self) -> Vec<u64> {
                self.0.iter().map(|kept| kept.amount).collect()
            }
        }
    };
}

build!(First: Traced => Plain, version 1, digest changed in 0);
build!(Second: Traced => Plain, version 2, digest changed in 0);
build!(DeletesTrace: Plain => Plain, version 3, digest changed in 0);
build!(RenamesCommand: Renamed => Plain, version 2, digest changed in 0);
build!(RenamesBoth: Renamed => Renamed, version 2, digest changed in 0);
build!(DeclaresAndRenames: Renamed => Plain, version 2, digest changed in 2);
build!(DeclaresAndDeletes: Plain => Plain, version 2, digest changed in 2);
build!(DeclaresAndLists: Listed => Renamed, version 2, digest changed in 2);
build!(DeclaredEarlier: Plain => Plain, version 3, digest changed in 1);
build!(DeclaresAndHints: Hinted => Plain, version 2, digest changed in 2);

/// The directory of a set of one.
struct Service(Place, Vec<Member>);

impl Service {
    /// Version 1 has taken payments of 900 and 50, and their digest is in the log.
    async fn with_payments(has_checkpoint: bool) -> Service {
        let service = Service(Place::new(), members(1));
        let member = service.start::<First>().await.unwrap();
        until(|| member.version() == 1).await;
        for amount in [900, 50] {
            member.write_anywhere(&Traced { amount, trace: "web".to_owned() }, TEST_TIMEOUT).await.unwrap();
        }
        let decree = member.read_with_decree(|_| ()).await.unwrap().0;
        if has_checkpoint {
            member.checkpoint().await.unwrap();
        }
        until(|| findings(&member).service.is_some_and(|report| report.reproduced >= Some(decree))).await;
        member.shutdown().await;
        service
    }

    async fn start<A: Payments>(&self) -> Result<Replicated<A>, StartFailure> {
        let settings = founder(&self.0.0, "1", &self.1).unwrap();
        Replicated::start(settings, A::default).await
    }

    /// Runs a build until the set has its version, and returns its amounts.
    async fn amounts<A: Payments>(&self) -> Vec<u64> {
        let member = self.start::<A>().await.unwrap();
        until(|| member.version() == A::default().service_version()).await;
        let amounts = member.read(A::amounts).await.unwrap();
        member.shutdown().await;
        amounts
    }

    async fn failure<A: Payments>(&self) -> String {
        self.start::<A>().await.expect_err("the start fails").to_string()
    }
}

/// [V7-86]
#[tokio::test(flavor = "multi_thread")]
async fn a_build_that_declares_a_new_digest_stops_at_a_value_unless_it_lists_it() {
    let service = Service::with_payments(false).await;
    let why = service.failure::<DeclaresAndRenames>().await;
    for words in ["no field for its value `amount`", "list it as removed", "the command at position"] {
        assert!(why.contains(words), "{why}");
    }
    // A restart does not get the member past the command.
    let why = service.failure::<DeclaresAndDeletes>().await;
    assert!(why.contains("no field for its value `trace`") && !why.contains("poison"), "{why}");
    assert_eq!(service.amounts::<First>().await, [900, 50]);
    // Its state has other names, so only the declaration exempts it from the digests in the log.
    assert_eq!(service.amounts::<DeclaresAndLists>().await, [900, 50]);
}

/// [V7-87]
#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_digest_names_the_dropped_value_and_does_not_offer_the_declaration() {
    let service = Service::with_payments(false).await;
    let member = service.start::<RenamesCommand>().await.unwrap();
    until(|| findings(&member).differences.contains("another state")).await;
    let why = findings(&member).differences;
    for words in ["the value `amount` in commands", "Start the earlier build", "list it as removed"] {
        assert!(why.contains(words), "{why}");
    }
    assert!(!why.contains("declare"), "{why}");
    member.shutdown().await;
}

/// [V7-88]
#[tokio::test(flavor = "multi_thread")]
async fn the_log_does_not_drop_the_value_for_which_a_checkpoint_was_refused() {
    let service = Service::with_payments(true).await;
    let why = service.failure::<RenamesBoth>().await;
    assert!(why.contains("`amount`, and has refused a checkpoint"), "{why}");
    // This build refuses the checkpoint too, but finds all that it needs in the log.
    assert_eq!(service.amounts::<DeclaresAndLists>().await, [900, 50]);
}

/// These are the steps of the guide's worked upgrade.
#[tokio::test(flavor = "multi_thread")]
async fn a_build_that_the_digests_check_drops_an_unused_field_without_a_list() {
    let service = Service::with_payments(false).await;
    assert_eq!(service.amounts::<Second>().await, [900, 50]);
    assert_eq!(service.amounts::<DeletesTrace>().await, [900, 50]);
    assert_eq!(service.amounts::<DeclaredEarlier>().await, [900, 50]);
}

/// The set keeps version 0, because one member lacks the new build.
#[tokio::test(flavor = "multi_thread")]
async fn a_build_does_not_stop_at_a_value_that_it_writes_and_never_reads() {
    build!(Unversioned: Plain => Plain, version 0, digest changed in 0);
    let (place, members) = (Place::new(), members(2));
    let settings = |id| founder(&place.0, id, &members).unwrap();
    let old = Replicated::start(settings("1"), Unversioned::default).await.unwrap();
    let new = Replicated::start(settings("2"), DeclaresAndHints::default).await.unwrap();
    new.write_anywhere(&Hinted { amount: 5, hint: Some(1) }, TEST_TIMEOUT).await.unwrap();
    assert_eq!(new.read(Payments::amounts).await.unwrap(), [5]);
    assert_eq!(old.read(Payments::amounts).await.unwrap(), [5]);
    new.replica().unload();
    old.replica().unload();
}
