//! An application as the guide teaches it: JSON commands, and a state that `serde_state!` saves and digests.

use std::collections::BTreeMap;

use rsl_core::replicated::Application;
use serde::{Deserialize, Serialize};

use crate::async_peer::Measured;

const ACCOUNTS: u64 = 1000;
/// About how many bytes of a command are not its note.
const FRAME: usize = 40;

#[derive(Default, Serialize, Deserialize)]
pub struct Accounts {
    balances: BTreeMap<u64, u64>,
}

#[derive(Serialize, Deserialize)]
pub struct Deposit {
    account: u64,
    amount: u64,
    note: String,
}

rsl_core::json_codec!(Deposit);

impl Measured for Accounts {
    fn value(&self) -> u64 {
        self.balances.len() as u64
    }

    fn command(number: u64, size: usize) -> Deposit {
        Deposit {
            account: number % ACCOUNTS,
            amount: number % 9973,
            note: "n".repeat(size.saturating_sub(FRAME)),
        }
    }
}

impl Application for Accounts {
    type Command = Deposit;
    type Answer = u64;

    fn apply(&mut self, deposit: Deposit) -> u64 {
        let balance = self.balances.entry(deposit.account).or_default();
        *balance += deposit.amount;
        *balance
    }

    rsl_core::serde_state!(Accounts);
}
