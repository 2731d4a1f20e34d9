//! A ledger that is written against the interface of release 1.1.0, for the release check "earlier releases".
//!
//! The first argument names the type of the state. The others are settings, as `NAME=VALUE`. The ledgers in
//! C++ and C# take the same settings and lines. Each line of the input gets one line as its answer:
//!
//! | line | what it does |
//! |---|---|
//! | `pay AMOUNT NAME...` | pays the amount to each name, and answers with the balance of the first |
//! | `keyed KEY AMOUNT NAME...` | the same with an idempotency key |
//! | `once NUMBER AMOUNT NAME...` | the same with a request number |
//! | `show` | reads the whole state |
//! | `find NAME` | reads the index, which is not saved |
//! | `checkpoint` | takes a checkpoint, if this member leads |

#![allow(deprecated, reason = "release 1.1.0 has only `json_state!`")]

mod converted;
mod skipped;

use std::io;
use std::time::Duration;

use rsl_core::replicated::{Application, Replicated, RequestId, Settings, StoreResult, WriteError};
use serde::{Deserialize, Serialize};

const TIMEOUT: Duration = Duration::from_secs(30);
const RETENTION: Duration = Duration::from_secs(3600);

#[derive(Serialize, Deserialize)]
pub struct Payment {
    amount: u64,
    names: Vec<String>,
}

rsl_core::json_codec!(Payment);

trait Ledger: Application<Command = Payment, Answer = u64> {
    /// The factory. Its objects differ from the default ones, so a load that keeps a part of them shows.
    fn opening() -> Self;
    fn show(&self) -> String;
    fn find(&self, name: &str) -> bool;
}

fn payment(amount: &str, names: &[&str]) -> StoreResult<Payment> {
    Ok(Payment { amount: amount.parse()?, names: names.iter().map(ToString::to_string).collect() })
}

fn outcome(result: Result<u64, WriteError>) -> String {
    match result {
        Ok(balance) => balance.to_string(),
        Err(WriteError::OtherCommand) => "another command".to_owned(),
        Err(error) if error.is_not_executed() => format!("not done: {error}"),
        Err(error) => format!("perhaps done: {error}"),
    }
}

async fn read<L: Ledger>(member: &Replicated<L>, view: impl FnOnce(&L) -> String) -> String {
    member.read(view).await.unwrap_or_else(|error| format!("not done: {error}"))
}

async fn answer<L: Ledger>(member: &Replicated<L>, words: &[&str]) -> StoreResult<String> {
    Ok(match words {
        ["pay", amount, names @ ..] => {
            outcome(member.write_anywhere(&payment(amount, names)?, TIMEOUT).await)
        }
        ["keyed", key, amount, names @ ..] => {
            outcome(member.write_with_key(key, RETENTION, &payment(amount, names)?, TIMEOUT).await)
        }
        ["once", number, amount, names @ ..] => {
            let id = RequestId { client: 1, number: number.parse()? };
            outcome(member.write_once_anywhere(id, &payment(amount, names)?, TIMEOUT).await)
        }
        ["show"] => read(member, L::show).await,
        ["find", name] => read(member, |ledger| ledger.find(name).to_string()).await,
        ["checkpoint"] => outcome(member.checkpoint().await.map(|_| 0)),
        _ => return Err(format!("no such request: {words:?}").into()),
    })
}

async fn serve<L: Ledger>(settings: Settings) -> StoreResult<()> {
    let member = Replicated::start(settings, L::opening).await?;
    for line in io::stdin().lines() {
        let line = line?;
        let words: Vec<&str> = line.split(' ').collect();
        println!("{}", answer(&member, &words).await?);
    }
    member.shutdown().await;
    Ok(())
}

#[tokio::main]
async fn main() -> StoreResult<()> {
    tracing_subscriber::fmt().with_writer(io::stderr).init();
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (state, settings) = arguments.split_first().ok_or("which state?")?;
    let settings = Settings::named(settings.iter().filter_map(|setting| setting.split_once('=')))?;
    match state.as_str() {
        "skipped" => serve::<skipped::State>(settings).await,
        "converted" => serve::<converted::State>(settings).await,
        _ => Err("the states are `skipped` and `converted`".into()),
    }
}
