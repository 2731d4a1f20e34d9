//! An upgrade that adds a field and drops another, and the mistakes that its tests find.

use std::collections::BTreeMap;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate as rsl_core;
use crate::replicated::Application;
use crate::testing::{Flaw, TestSet};

#[rustfmt::skip]
mod second {
    use super::*;

    #[derive(Serialize, Deserialize)]
    struct Order {
        item: String,
        #[serde(default)] // New. Version 1 needs `trace`, so it stays until version 3.
        trace: String,
        #[serde(default)] // New, with its field.
        is_gift: bool,
    }
    rsl_core::json_codec!(Order);

    #[derive(Default, Serialize, Deserialize)]
    struct Shop {
        sold: BTreeMap<String, u64>,
        #[serde(default)] // New, with its field.
        gifts: Vec<String>,
    }

    impl Application for Shop {
        type Command = Order;
        type Answer = ();
        fn apply(&mut self, order: Order) {
            if order.is_gift { self.gifts.push(order.item.clone()); }
            *self.sold.entry(order.item).or_default() += 1;
        }
        fn service_version(&self) -> u32 { 2 }
        fn required_version(order: &Order) -> u32 { if order.is_gift { 2 } else { 0 } }
        rsl_core::serde_state!(Shop);
    }

    pub(super) async fn test(files: &Path, later: &str) -> Result<(), Flaw> {
        let order = |random| Order { item: format!("{}", random % 5), trace: "web".into(), is_gift: random % 3 == 1 };
        let view = |shop: &Shop| format!("{:?}{}", shop.sold, shop.gifts.join(" "));
        let set = TestSet::start(1, Shop::default).await;
        let seed = 7;
        set.check_history_with(files.join("1.history"), view)?; // from version 1
        set.record_history_with(files.join("2-in-1.history"), 1, seed, order, view)?; // for version 1
        set.record_history_with(files.join("2.history"), 2, seed, order, view)?; // for later versions
        set.check_history_with(files.join(later), view)
    }
}

/// A build without gifts, whose command has these fields beside `item`.
macro_rules! build {
    ($name:ident, $version:literal $(, $field:ident)*) => {
        mod $name {
            use super::*;

            #[derive(Serialize, Deserialize)]
            pub(super) struct Order {
                item: String,
                $($field: String,)*
            }
            rsl_core::json_codec!(Order);

            #[derive(Default, Serialize, Deserialize)]
            pub(super) struct Shop {
                sold: BTreeMap<String, u64>,
            }

            impl Application for Shop {
                type Command = Order;
                type Answer = ();

                fn apply(&mut self, order: Order) {
                    *self.sold.entry(order.item).or_default() += 1;
                }

                fn service_version(&self) -> u32 {
                    $version
                }

                rsl_core::serde_state!(Shop);
            }

            pub(super) fn order(random: u64) -> Order {
                Order { item: format!("{}", random % 5), $($field: "web".into(),)* }
            }

            pub(super) fn view(shop: &Shop) -> String {
                format!("{:?}", shop.sold)
            }
        }
    };
}

build!(first, 1, trace);
build!(third, 3);

/// [V7-86]
#[tokio::test(flavor = "multi_thread")]
async fn a_field_is_dropped_in_two_upgrades_and_not_in_one() -> Result<(), Flaw> {
    let directory = tempfile::tempdir().unwrap();
    let files = directory.path();
    let first = TestSet::start(1, first::Shop::default).await;
    let third = TestSet::start(1, third::Shop::default).await;
    first.record_history_with(files.join("1.history"), 1, 7, first::order, first::view)?;
    third.record_history_with(files.join("3-in-2.history"), 2, 7, third::order, third::view)?;
    second::test(files, "3-in-2.history").await?;
    first.check_history_with(files.join("2-in-1.history"), first::view)?;

    // The new build reads all that the old one has written, so only the other direction shows the mistake.
    let kept = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/directories/shop.history");
    third.check_history_with(&kept, third::view)?;
    third.record_history_with(files.join("3-in-1.history"), 1, 7, third::order, third::view)?;
    let flaw = first.check_history_with(files.join("3-in-1.history"), first::view).unwrap_err();
    assert!(flaw.to_string().contains("missing field `trace`"), "{flaw}");

    let flaw = third.check_history_with(&kept, |_| String::new()).unwrap_err();
    assert!(flaw.to_string().contains("shows `` instead of `{"), "{flaw}");
    let flaw = third.check_history_with(files.join("2.history"), third::view).unwrap_err();
    assert!(matches!(flaw, Flaw::HistoryDiffers(_)), "this build lacks the gifts: {flaw}");
    Ok(())
}

/// Like a `SlotMap`, it saves its slots, but not the order in which it will reuse the free ones.
#[derive(Default, Serialize, Deserialize)]
struct Slots {
    items: [Option<u64>; 8],
    #[serde(skip)]
    freed: Vec<usize>,
}

impl Application for Slots {
    type Command = u64;
    type Answer = ();

    fn apply(&mut self, item: u64) {
        let slot_of = |wanted| self.items.iter().position(|slot| *slot == wanted);
        if let Some(slot) = slot_of(Some(item)) {
            self.items[slot] = None;
            self.freed.push(slot);
        } else if let Some(slot) = self.freed.pop().or(slot_of(None)) {
            self.items[slot] = Some(item);
        }
    }

    rsl_core::serde_state!(Slots);
}

#[tokio::test(flavor = "multi_thread")]
async fn shake_finds_a_type_that_saves_too_little() {
    let mut set = TestSet::start(3, Slots::default).await;
    let flaw = set.shake(1, 0, |random| random % 8, |slots| slots.items).await.unwrap_err();
    assert!(matches!(flaw, Flaw::LoadDiffers(_)), "{flaw}");
}
