//! Run `rsl init queue-data/1 queue-data/2 queue-data/3` once. Start `cargo run -- 1`, `cargo run -- 2` and
//! `cargo run -- 3`, and type into any of them: `{"Add":"mail anna"}`, `{"Take":{"millis":30000}}`, or
//! `{"Finish":TICKET}`. Any end is safe, also `kill -9`.

use std::io;
use std::time::Duration;

use job_queue::Queue;
use rsl_core::replicated::{Member, OnDisk, Replicated, Settings, StoreResult};
use tokio::io::{AsyncBufReadExt as _, BufReader};

type Handle = Replicated<OnDisk<Queue>>;

#[tokio::main]
async fn main() {
    rsl_core::log::to_stderr(rsl_core::log::Level::WARN).expect("no other subscriber is installed");
    let result = run().await.inspect_err(|error| eprintln!("{error}"));
    // A return would wait for the next line of input.
    std::process::exit(result.is_err().into())
}

async fn run() -> StoreResult<()> {
    let id = std::env::args().nth(1).ok_or("which member: 1, 2 or 3?")?;
    let member = |id: &str| Member::new(id, &format!("127.0.0.1:44{id}0"));
    let settings = Settings::new("queue-data", &id, &[member("1")?, member("2")?, member("3")?])?;
    let queue = Replicated::start_on_disk(settings, Queue::open).await?;
    serve(&queue, console(&queue)).await
}

/// Runs `work` to its end. A replica that cannot continue ends the process, so that a service manager starts
/// it again.
async fn serve(queue: &Handle, work: impl Future<Output = io::Result<()>>) -> StoreResult<()> {
    tokio::select! {
        reason = queue.ended() => return Err(format!("the replica has ended: {reason:?}").into()),
        done = work => done?,
    }
    // A leader hands over first.
    queue.shutdown().await;
    Ok(())
}

/// Executes what is typed, until the input ends.
async fn console(queue: &Handle) -> io::Result<()> {
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        match serde_json::from_str(&line) {
            Ok(command) => match queue.write_anywhere(&command, Duration::from_secs(10)).await {
                Ok(answer) => println!("{}", serde_json::to_string(&answer)?),
                Err(error) => println!("{error}"),
            },
            Err(error) => println!("no command: {error}"),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use rsl_core::testing::TestSet;

    use super::*;

    #[tokio::test]
    async fn the_program_ends_with_its_replica() {
        let set = TestSet::start_on_disk(1, Queue::open).await;
        set.member(0).shutdown().await;
        let error = serve(set.member(0), std::future::pending()).await.unwrap_err();
        assert!(error.to_string().contains("Unloaded"), "{error}");
    }
}
