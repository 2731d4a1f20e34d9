//! The C library libraft, in three processes of the program `libraft_peer.c`.

use std::error::Error;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::Load;
use crate::client::Sample;
use crate::mesh::{NODES, Processes, address};

const PORT: u16 = 23_400;

pub fn measure(program: &Path, load: Load, dir: &Path) -> Result<Sample, Box<dyn Error>> {
    let node = |id: u64| {
        let own = dir.join(format!("libraft-{id}"));
        std::fs::create_dir(&own)?;
        let mut command = Command::new(program);
        command.arg(id.to_string()).arg(own).args((1..=NODES).map(|id| format!("{}:{PORT}", address(id))));
        command.args([load.inflight, load.size.max(8)].map(|number| number.to_string()));
        command.args([load.warm_up + load.rest(), load.duration].map(|time| time.as_micros().to_string()));
        Ok::<_, std::io::Error>(command)
    };
    let mut followers = Processes::default();
    for id in 2..=NODES {
        followers.0.push(node(id)?.spawn()?);
    }
    let leader = node(1)?.stderr(Stdio::inherit()).output()?;
    if !leader.status.success() {
        return Err(format!("the leader ended with {}", leader.status).into());
    }
    // With one follower, the leader would have less to do, and the disk too.
    if followers.0.iter_mut().any(|follower| !matches!(follower.try_wait(), Ok(None))) {
        return Err("a follower has ended".into());
    }
    let (numbers, _) = leader.stdout.as_chunks();
    let mut times = numbers.iter().map(|micros| Duration::from_micros(u32::from_ne_bytes(*micros).into()));
    let elapsed = times.next().ok_or("the leader has printed nothing")?;
    Ok(Sample::of(times, elapsed)?)
}
