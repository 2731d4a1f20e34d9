//! A state with skipped fields. Each is a cache that is computed again while it is `None`, so the program is
//! correct if a load gives a skipped field its default.

use std::collections::{BTreeMap, BTreeSet};

use rsl_core::replicated::Application;
use serde::{Deserialize, Serialize};

use crate::ledger::{Ledger, Payment};

#[derive(Serialize, Deserialize)]
struct Account {
    amounts: Vec<u64>,
    #[serde(skip)]
    cached_balance: Option<u64>,
}

impl Account {
    fn new() -> Account {
        Account { amounts: Vec::new(), cached_balance: Some(0) }
    }

    fn balance(&self) -> u64 {
        self.cached_balance.unwrap_or_else(|| self.amounts.iter().sum())
    }

    fn pay(&mut self, amount: u64) {
        self.cached_balance = Some(self.balance() + amount);
        self.amounts.push(amount);
    }
}

/// A tuple struct with a skipped field: the amounts, and how many they are.
#[derive(Serialize, Deserialize)]
struct Journal(Vec<u64>, #[serde(skip)] Option<usize>);

#[derive(Serialize, Deserialize)]
pub(crate) struct State {
    accounts: BTreeMap<String, Account>,
    /// The names of the accounts. Only `find` depends on it.
    #[serde(skip, default = "index_after_load")]
    index: Option<BTreeSet<String>>,
    // A load resets a skipped field inside each of these.
    in_list: Vec<Account>,
    in_option: Option<Account>,
    in_box: Box<Account>,
    journal: Journal,
}

/// `STALE_INDEX` plants the fault that the check's control must find: a load leaves the factory's index.
fn index_after_load() -> Option<BTreeSet<String>> {
    std::env::var_os("STALE_INDEX").and_then(|_| State::opening().index)
}

impl Application for State {
    type Command = Payment;
    type Answer = u64;

    fn apply(&mut self, Payment { amount, names }: Payment) -> u64 {
        for name in &names {
            self.accounts.entry(name.clone()).or_insert_with(Account::new).pay(amount);
        }
        if let Some(index) = &mut self.index {
            index.extend(names.iter().cloned());
        }
        for account in self.in_list.iter_mut().chain(&mut self.in_option) {
            account.pay(amount);
        }
        self.in_box.pay(amount);
        let Journal(amounts, count) = &mut self.journal;
        *count = Some(count.unwrap_or(amounts.len()) + 1);
        amounts.push(amount);
        names.first().map_or(0, |name| self.accounts[name].balance())
    }

    rsl_core::serde_state!(State);
}

impl Ledger for State {
    fn opening() -> State {
        State {
            accounts: [("anna".to_owned(), Account::new())].into(),
            index: Some(["anna".to_owned()].into()),
            in_list: vec![Account::new(), Account::new()],
            in_option: Some(Account::new()),
            in_box: Box::new(Account::new()),
            journal: Journal(Vec::new(), Some(0)),
        }
    }

    fn show(&self) -> String {
        let accounts: Vec<_> =
            self.accounts.iter().map(|(name, account)| (name, account.balance())).collect();
        let in_list: Vec<_> = self.in_list.iter().map(Account::balance).collect();
        let in_option = self.in_option.as_ref().map(Account::balance);
        let Journal(amounts, count) = &self.journal;
        let count = count.unwrap_or(amounts.len());
        format!("{accounts:?} {in_list:?} {in_option:?} {} {count}", self.in_box.balance())
    }

    fn find(&self, name: &str) -> bool {
        match &self.index {
            Some(index) => index.contains(name),
            None => self.accounts.contains_key(name),
        }
    }
}
