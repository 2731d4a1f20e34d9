//! Awaited writes in each language, beside those of Rust in the same run.

use anyhow::Result;
use migration::host::ports::lease;

use super::Program;
use super::member::Member;

const IN_FLIGHT: [u32; 2] = [1, 256];
/// The languages take turns, so that a busy moment of the machine meets all of them.
const ROUNDS: usize = 9;

/// Three processes of each language are a set, whose leader writes. Prints the medians.
pub(super) fn run(programs: &[Program; 3]) -> Result<()> {
    let (directory, ports, mut sets) = (tempfile::tempdir()?, lease(9)?, Vec::new());
    for (program, ports) in programs.iter().zip(ports.chunks(3)) {
        let start =
            |id| Member::start(program, (id, ports), &directory.path().join(program.language), &[], None);
        let set = (0..3).map(start).collect::<Result<Vec<_>>>()?;
        // .NET compiles its code anew while it runs.
        ["read 0", "lead 0", "load 256 2000"]
            .into_iter()
            .try_for_each(|call| set[0].insist(call).map(drop))?;
        sets.push(set);
    }
    println!("| in flight | language | writes per second | spread | over Rust |\n|---|---|---|---|---|");
    for tasks in IN_FLIGHT {
        let mut rates = [(); 3].map(|()| Vec::new());
        for turn in 0..3 * ROUNDS {
            rates[turn % 3].push(sets[turn % 3][0].insist(&format!("load {tasks} 1000"))?);
        }
        rates.iter_mut().for_each(|rates| rates.sort_unstable());
        for (program, own) in programs.iter().zip(&rates) {
            let (median, ratio) = (own[ROUNDS / 2], own[ROUNDS / 2] as f64 / rates[0][ROUNDS / 2] as f64);
            println!(
                "| {tasks} | {} | {median} | {}..{} | {ratio:.2} |",
                program.language,
                own[0],
                own[ROUNDS - 1]
            );
        }
    }
    Ok(())
}
