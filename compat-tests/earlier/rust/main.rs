//! The Rust services of the check against the previous release, which `docs/internals/TESTING.md` describes.
//!
//! The first argument names a state of the [`ledger`], or a build of the [`shop`]. The others are settings,
//! as `NAME=VALUE`. Each line of the input gets one line as its answer.

mod converted;
mod ledger;
mod shop;
mod skipped;

use std::io;
use std::time::Duration;

use rsl_core::replicated::{Application, Replicated, Settings, StoreResult};

use self::ledger::Ledger as _;

const TIMEOUT: Duration = Duration::from_secs(30);
const RETENTION: Duration = Duration::from_secs(3600);

async fn serve<A: Application>(
    settings: Settings,
    factory: fn() -> A,
    answer: impl AsyncFn(&Replicated<A>, &[&str]) -> StoreResult<String>,
) -> StoreResult<()> {
    let member = Replicated::start(settings, factory).await?;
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
    rsl_core::log::to_stderr(rsl_core::log::Level::INFO)?;
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (service, settings) = arguments.split_first().ok_or("which service?")?;
    let settings = Settings::named(settings.iter().filter_map(|setting| setting.split_once('=')))?;
    match service.as_str() {
        "skipped" => serve(settings, skipped::State::opening, ledger::answer).await,
        "converted" => serve(settings, converted::State::opening, ledger::answer).await,
        "1" => serve(settings, shop::First::default, shop::answer).await,
        "2" => serve(settings, shop::Second::default, shop::answer).await,
        "3" => serve(settings, shop::Third::default, shop::answer).await,
        _ => Err("the services are `skipped`, `converted`, and the builds 1, 2 and 3".into()),
    }
}
