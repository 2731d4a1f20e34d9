//! The `recover` step: runs `rsl recover` as an operator would after a set has permanently lost its
//! majority.

use std::fs;
use std::process::Command;

use super::fleet::Fleet;

/// Kills all replicas, then starts those in `set` as a new set from the survivor's directory.
pub(super) fn recover(fleet: &mut Fleet<'_>, survivor: usize, set: &[usize]) -> Result<(), String> {
    let new_members: Vec<usize> = set.iter().map(|number| number - 1).collect();
    let was_paused = fleet.traffic.is_paused();
    fleet.traffic.set_paused(true);
    // Let all members catch up first, because anything that the survivor lacks would be lost.
    fleet.settle()?;
    for index in 0..fleet.specs.len() {
        if !fleet.specs[index].is_down {
            fleet.cluster.kill(index);
            fleet.specs[index].is_down = true;
        }
    }
    let survivor_dir = fleet.dir(survivor);
    let into = survivor_dir.with_file_name("recovered");
    let mut command = Command::new(std::env::current_exe().map_err(|error| error.to_string())?);
    command
        .arg("recover")
        .arg(&survivor_dir)
        .arg("--into")
        .arg(&into)
        .args(["--members", &fleet.list(&new_members)]);
    let output = command.output().map_err(|error| format!("rsl recover: {error}"))?;
    if !output.status.success() {
        let printed = [output.stdout, output.stderr].concat();
        return Err(format!("rsl recover: {}", String::from_utf8_lossy(&printed)));
    }
    for index in &new_members {
        let from = into.join(fleet.id(*index));
        let dir = fleet.dir(*index);
        let moved = fs::remove_dir_all(&dir).and_then(|()| fs::rename(&from, &dir));
        moved.map_err(|error| format!("{}: {error}", dir.display()))?;
    }
    fleet.begin_anew(new_members)?;
    fleet.traffic.set_paused(was_paused);
    fleet.serve(fleet.requests_per_step)
}
