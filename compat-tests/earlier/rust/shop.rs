//! Three builds of a shop that removes fields as the guide says.
//!
//! | build | its change |
//! |---|---|
//! | 1 | An order's `trace` and `note` are optional already, but are still written. |
//! | 2 | It deletes `trace`, which nothing has read. The digest stays. |
//! | 3 | It deletes `note` from orders, saved receipts and answers. That changes the digest. |
//!
//! The shop in C# takes the same arguments and lines.
//!
//! | line | what it does |
//! |---|---|
//! | `buy KEY ITEM` | orders the item with an idempotency key, and answers with the receipt's number |
//! | `show` | reads the receipts, without their notes |
//! | `version` | gives the version of the set |
//! | `checkpoint` | takes a checkpoint, if this member leads |

use rsl_core::replicated::{Application, Replicated, StoreResult, WriteError};
use serde::{Deserialize, Serialize};

use crate::{RETENTION, TIMEOUT};

#[derive(Serialize, Deserialize)]
pub(crate) struct TracedOrder {
    item: String,
    #[serde(default)]
    note: String,
    #[serde(default)]
    trace: String,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct NotedOrder {
    item: String,
    #[serde(default)]
    note: String,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Order {
    item: String,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct NotedReceipt {
    number: usize,
    item: String,
    #[serde(default)]
    note: String,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Receipt {
    number: usize,
    item: String,
}

rsl_core::json_codec!(TracedOrder, NotedOrder, NotedReceipt, Receipt);
rsl_core::json_codec!(Order, removed: ["note", "trace"]);

pub(crate) trait Shop: Application {
    fn order(item: String) -> Self::Command;
    fn describe(receipt: &Self::Answer) -> String;
    fn receipts(&self) -> &[Self::Answer];
}

/// One build, which copies the fields in `keeps` from each order into its receipt.
macro_rules! build {
    (
        $shop:ident, version $version:literal, digest changed in $changed:literal,
        $order:ident { $($field:ident: $value:literal),* },
        $receipt:ident keeps [$($kept:ident),*], removed [$($removed:literal),*]
    ) => {
        #[derive(Default, Serialize, Deserialize)]
        pub(crate) struct $shop {
            receipts: Vec<$receipt>,
        }

        impl Application for $shop {
            type Command = $order;
            type Answer = $receipt;

            fn apply(&mut self, order: $order) -> $receipt {
                let receipt = $receipt { number: self.receipts.len(), $($kept: order.$kept),* };
                self.receipts.push(receipt.clone());
                receipt
            }

            fn service_version(&self) -> u32 {
                $version
            }

            fn digest_changed_in_service_version(&self) -> u32 {
                $changed
            }

            rsl_core::serde_state!($shop, removed: [$($removed),*]);
        }

        impl Shop for $shop {
            fn order(item: String) -> $order {
                $order { item, $($field: $value.to_owned()),* }
            }

            fn describe(receipt: &$receipt) -> String {
                format!("receipt {} for {}", receipt.number, receipt.item)
            }

            fn receipts(&self) -> &[$receipt] {
                &self.receipts
            }
        }
    };
}

build!(
    First, version 1, digest changed in 0,
    TracedOrder { note: "gift", trace: "web" }, NotedReceipt keeps [item, note], removed []
);
build!(
    Second, version 2, digest changed in 0,
    NotedOrder { note: "gift" }, NotedReceipt keeps [item, note], removed []
);
build!(Third, version 3, digest changed in 3, Order {}, Receipt keeps [item], removed ["note"]);

fn outcome(result: Result<String, WriteError>) -> String {
    match result {
        Ok(answer) => answer,
        Err(WriteError::AnswerLost) => "answer lost".to_owned(),
        // Each write has a key, so a repeat is harmless.
        Err(error) => format!("not done: {error}"),
    }
}

pub(crate) async fn answer<S: Shop>(member: &Replicated<S>, words: &[&str]) -> StoreResult<String> {
    let show =
        |shop: &S| format!("[{}]", shop.receipts().iter().map(S::describe).collect::<Vec<_>>().join(", "));
    Ok(match words {
        ["buy", key, item] => {
            let order = S::order(item.to_string());
            let receipt = member.write_idempotent(key, item, RETENTION, &order, TIMEOUT).await;
            outcome(receipt.map(|receipt| S::describe(&receipt)))
        }
        ["show"] => member.read(show).await.unwrap_or_else(|error| format!("not done: {error}")),
        ["version"] => member.version().to_string(),
        ["checkpoint"] => outcome(member.checkpoint().await.map(|_| "0".to_owned())),
        _ => return Err(format!("no such request: {words:?}").into()),
    })
}
