//! A state whose parts are saved in another shape than they have in memory, or are left out when empty.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use rsl_core::replicated::Application;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::ledger::{Ledger, Payment};

/// It is saved as a list of pairs. The conversion builds the index again.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(from = "Vec<(String, u64)>", into = "Vec<(String, u64)>")]
struct Balances {
    by_name: BTreeMap<String, u64>,
    index: BTreeSet<String>,
}

impl From<Vec<(String, u64)>> for Balances {
    fn from(pairs: Vec<(String, u64)>) -> Balances {
        let index = pairs.iter().map(|(name, _)| name.clone()).collect();
        Balances { by_name: pairs.into_iter().collect(), index }
    }
}

impl From<Balances> for Vec<(String, u64)> {
    fn from(balances: Balances) -> Self {
        balances.by_name.into_iter().collect()
    }
}

/// The last three amounts. The conversion refuses a list of any other length.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "Vec<u64>", into = "Vec<u64>")]
struct Recent([u64; 3]);

impl TryFrom<Vec<u64>> for Recent {
    type Error = &'static str;

    fn try_from(amounts: Vec<u64>) -> Result<Recent, Self::Error> {
        amounts.try_into().map(Recent).map_err(|_| "not three amounts")
    }
}

impl From<Recent> for Vec<u64> {
    fn from(recent: Recent) -> Self {
        recent.0.into()
    }
}

/// It is saved as a text such as `12.05`, by implementations that are not derived.
#[derive(Debug)]
struct Money {
    cents: u64,
}

impl Serialize for Money {
    fn serialize<S: Serializer>(&self, into: S) -> Result<S::Ok, S::Error> {
        into.collect_str(&format_args!("{}.{:02}", self.cents / 100, self.cents % 100))
    }
}

impl<'de> Deserialize<'de> for Money {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Money, D::Error> {
        let cents = String::deserialize(from)?.replace('.', "").parse().map_err(de::Error::custom)?;
        Ok(Money { cents })
    }
}

/// Only the amounts are saved. Its `Deserialize` adds them up again.
#[derive(Debug)]
struct History {
    amounts: Vec<u64>,
    sum: u64,
}

impl Serialize for History {
    fn serialize<S: Serializer>(&self, into: S) -> Result<S::Ok, S::Error> {
        into.collect_seq(&self.amounts)
    }
}

impl<'de> Deserialize<'de> for History {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<History, D::Error> {
        let amounts = Vec::<u64>::deserialize(from)?;
        Ok(History { sum: amounts.iter().sum(), amounts })
    }
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum LastPayment {
    None,
    Some { amount: u64 },
}

/// The first payment empties or shortens each of these, so a load must not keep what the factory has put in.
#[derive(Debug, Serialize, Deserialize)]
struct Welcome {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    greeting: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    hints: Vec<String>,
    vouchers: HashMap<String, u64>,
    steps: VecDeque<u8>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Statistics {
    count: u64,
    thirds: f64,
}

#[derive(Debug, Serialize, Deserialize)]
struct Report {
    last: LastPayment,
    #[serde(flatten)]
    statistics: Statistics,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct State {
    balances: Balances,
    recent: Recent,
    turnover: Money,
    history: History,
    welcome: Welcome,
    report: Report,
}

impl Application for State {
    type Command = Payment;
    type Answer = u64;

    fn apply(&mut self, Payment { amount, names }: Payment) -> u64 {
        for name in &names {
            *self.balances.by_name.entry(name.clone()).or_default() += amount;
            self.balances.index.insert(name.clone());
        }
        self.recent.0.rotate_right(1);
        self.recent.0[0] = amount;
        self.turnover.cents += amount;
        self.history.amounts.push(amount);
        self.history.sum += amount;
        self.welcome.greeting = None;
        self.welcome.hints.clear();
        self.welcome.vouchers.remove("first");
        self.welcome.steps.truncate(1);
        self.report.last = LastPayment::Some { amount };
        self.report.statistics.count += 1;
        self.report.statistics.thirds += amount as f64 / 3.0;
        names.first().map_or(0, |name| self.balances.by_name[name])
    }

    rsl_core::serde_state!(State);
}

impl Ledger for State {
    fn opening() -> State {
        State {
            balances: vec![("bank".to_owned(), 1000)].into(),
            recent: Recent([1, 2, 3]),
            turnover: Money { cents: 1205 },
            history: History { amounts: vec![7], sum: 7 },
            welcome: Welcome {
                greeting: Some("hello".to_owned()),
                hints: vec!["pay".to_owned()],
                vouchers: [("first".to_owned(), 5)].into(),
                steps: [1, 2, 3].into(),
            },
            report: Report { last: LastPayment::None, statistics: Statistics { count: 0, thirds: 0.1 } },
        }
    }

    fn show(&self) -> String {
        format!("{self:?}")
    }

    fn find(&self, name: &str) -> bool {
        self.balances.index.contains(name)
    }
}
