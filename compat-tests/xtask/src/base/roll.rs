//! Runs `rsl roll` for members that only this process can restart.

use std::fs;
use std::path::Path;
use std::thread;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};

/// Runs `roll`, whose command appends a line with the member's id to the file `orders`, and calls `restart`
/// for each line. Fails unless the members 1, 2 and 3 are restarted once each, one after another.
pub(crate) fn serve(
    roll: impl FnOnce() -> Result<()> + Send,
    orders: &Path,
    mut restart: impl FnMut(u8) -> Result<()>,
) -> Result<()> {
    fs::write(orders, "")?;
    let ordered = || -> Result<Vec<u8>> {
        Ok(fs::read_to_string(orders)?.lines().map(str::parse).collect::<Result<_, _>>()?)
    };
    let mut restarted = Vec::new();
    thread::scope(|scope| {
        let roll = scope.spawn(roll);
        while !roll.is_finished() {
            match ordered()?[restarted.len()..] {
                [] => thread::sleep(Duration::from_millis(50)),
                [member] => {
                    restart(member)?;
                    restarted.push(member);
                }
                ref several => return Err(anyhow!("the roll has ordered {several:?} together")),
            }
        }
        roll.join().map_err(|_| anyhow!("the roll's thread has panicked"))?
    })?;
    restarted.sort_unstable();
    ensure!(restarted == [1, 2, 3], "the roll has restarted {restarted:?}");
    Ok(())
}
