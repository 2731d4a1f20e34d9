//! Awaited writes in each language, beside those of Rust in the same run.

use anyhow::Result;

use super::Program;
use super::cluster::Cluster;

const IN_FLIGHT: [u32; 2] = [1, 256];
/// The languages take turns, so that a busy moment of the machine meets all of them.
const ROUNDS: usize = 15;

/// The lowest value, the median and the highest.
fn range(mut values: Vec<f64>) -> [f64; 3] {
    values.sort_by(f64::total_cmp);
    [0, ROUNDS / 2, ROUNDS - 1].map(|place| values[place])
}

/// Three processes of each language are a set, whose leader writes. Ratios are taken within each round.
pub(super) fn run(programs: &[Program; 3]) -> Result<()> {
    let (directory, mut sets) = (tempfile::tempdir()?, Vec::new());
    for program in programs {
        let set = Cluster::start([program; 3], &directory.path().join(program.language), &[], None)?;
        // .NET compiles its code anew while it runs.
        ["read 0", "lead 0", "load 256 2000"]
            .into_iter()
            .try_for_each(|call| set.member(0).insist(call).map(drop))?;
        sets.push(set);
    }
    println!("| in flight | language | writes per second | over Rust |\n|---|---|---|---|");
    for tasks in IN_FLIGHT {
        let mut rates = [(); 3].map(|()| Vec::new());
        for turn in 0..3 * ROUNDS {
            rates[turn % 3].push(sets[turn % 3].member(0).insist(&format!("load {tasks} 1000"))? as f64);
        }
        for (program, own) in programs.iter().zip(&rates) {
            let ratios = own.iter().zip(&rates[0]).map(|(own, rust)| own / rust).collect();
            let ([low, rate, high], [least, ratio, most]) = (range(own.clone()), range(ratios));
            let language = program.language;
            println!(
                "| {tasks} | {language} | {rate} ({low} to {high}) | {ratio:.2} ({least:.2} to {most:.2}) |"
            );
        }
    }
    Ok(())
}
