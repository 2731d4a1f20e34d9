//! The `recover` step: runs `rsl recover` as an operator would after a set has permanently lost its
//! majority.

use std::fs;
use std::process::Command;

use super::fleet::Fleet;

/// Kills all replicas, then starts those in `set` as a new set from the survivor's directory.
pub(super) fn recover(fleet: &mut Fleet<'_>, survivor: usize, set: &[usize]) -> Result<(), String> {
    let to: Vec<usize> = set.iter().map(|number| number - 1).collect();
    let rests = fleet.traffic.is_resting();
    fleet.traffic.rest(true);
    // Let all members catch up first, because anything that the survivor lacks would be lost.
    fleet.settle()?;
    for place in 0..fleet.seats.len() {
        if !fleet.seats[place].away {
            fleet.stop(place, true);
            fleet.seats[place].away = true;
        }
    }
    let left = fleet.dir(survivor);
    let into = left.with_file_name("recovered");
    let mut command = Command::new(std::env::current_exe().map_err(|error| error.to_string())?);
    command.arg("recover").arg(&left).arg("--into").arg(&into).args(["--members", &fleet.list(&to)]);
    let output = command.output().map_err(|error| format!("rsl recover: {error}"))?;
    if !output.status.success() {
        let said = [output.stdout, output.stderr].concat();
        return Err(format!("rsl recover: {}", String::from_utf8_lossy(&said)));
    }
    for place in &to {
        let from = into.join(fleet.id(*place));
        let dir = fleet.dir(*place);
        let moved = fs::remove_dir_all(&dir).and_then(|()| fs::rename(&from, &dir));
        moved.map_err(|error| format!("{}: {error}", dir.display()))?;
    }
    fleet.begin_anew(to)?;
    fleet.traffic.rest(rests);
    fleet.serve(fleet.served)
}
