//! A ledger with idempotency keys. The ledgers in C++ and C# take the same settings and lines.
//!
//! | line | what it does |
//! |---|---|
//! | `pay AMOUNT NAME...` | pays the amount to each name, and answers with the balance of the first |
//! | `keyed KEY AMOUNT NAME...` | the same with an idempotency key |
//! | `once NUMBER AMOUNT NAME...` | the same with a request number |
//! | `show` | reads the whole state |
//! | `find NAME` | reads the index, which is not saved |
//! | `checkpoint` | takes a checkpoint, if this member leads |

use rsl_core::replicated::{Application, Replicated, RequestId, StoreResult, WriteError};
use serde::{Deserialize, Serialize};

use crate::{RETENTION, TIMEOUT};

#[derive(Serialize, Deserialize)]
pub(crate) struct Payment {
    pub(crate) amount: u64,
    pub(crate) names: Vec<String>,
}

rsl_core::json_codec!(Payment);

pub(crate) trait Ledger: Application<Command = Payment, Answer = u64> {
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

pub(crate) async fn answer<L: Ledger>(member: &Replicated<L>, words: &[&str]) -> StoreResult<String> {
    Ok(match words {
        ["pay", amount, names @ ..] => {
            outcome(member.write_anywhere(&payment(amount, names)?, TIMEOUT).await)
        }
        ["keyed", key, amount, names @ ..] => {
            let request = words.join(" ");
            outcome(
                member.write_idempotent(key, &request, RETENTION, &payment(amount, names)?, TIMEOUT).await,
            )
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
