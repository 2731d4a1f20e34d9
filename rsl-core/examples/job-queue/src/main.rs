//! Start `cargo run -- 1`, `cargo run -- 2` and `cargo run -- 3`, and type into any of them: `{"Add":"mail anna"}`,
//! `{"Take":{"millis":30000}}`, or `{"Finish":TICKET}`. Any end is safe, also `kill -9`.

use std::time::Duration;

use job_queue::Queue;
use rsl_core::replicated::{Member, Replicated, Settings, StoreResult};
use tokio::io::{AsyncBufReadExt as _, BufReader};

#[tokio::main]
async fn main() -> StoreResult<()> {
    let id = std::env::args().nth(1).ok_or("which member: 1, 2 or 3?")?;
    let member = |id: &str| Member::new(id, &format!("127.0.0.1:44{id}0"));
    let settings = Settings::new("queue-data", &id, &[member("1")?, member("2")?, member("3")?])?.wait_for_all_founders();
    let store = Queue::open(format!("queue-data/store-{id}").as_ref())?;
    let queue = Replicated::start_on_disk(settings, store).await?;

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
    // A leader hands over first.
    queue.shutdown().await;
    Ok(())
}
