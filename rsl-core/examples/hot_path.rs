//! One of three real members, whose work `cargo xtask instructions` counts.
//!
//! The arguments are a directory, this member's id (1 to 3), and the three addresses. The member takes orders
//! on its standard input, and answers each with a line:
//!
//! | order | what the member does |
//! |---|---|
//! | `lead` | becomes the leader |
//! | `write TASKS CALLS BYTES` | runs that many tasks, each of which awaits that many writes in turn |
//! | `mark` | calls [`mark`], where the profiler ends one count and begins the next |

use std::error::Error;
use std::hint::black_box;
use std::io::{self, Read, Write};

use rsl_core::replicated::{Application, Member, Replicated, Settings, WriteError};
use tokio::task::JoinSet;

#[derive(Default)]
struct Counter(u64);

impl Application for Counter {
    type Command = Vec<u8>;
    type Answer = u64;

    fn apply(&mut self, _command: Vec<u8>) -> u64 {
        self.0 += 1;
        self.0
    }

    fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        into.write_all(&self.0.to_le_bytes())
    }

    fn load(&mut self, from: &mut dyn Read) -> io::Result<()> {
        let mut bytes = [0; 8];
        from.read_exact(&mut bytes)?;
        self.0 = u64::from_le_bytes(bytes);
        Ok(())
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [directory, id, first, second, third] = &arguments[..] else {
        return Err("usage: hot_path DIRECTORY ID ADDRESS ADDRESS ADDRESS".into());
    };
    let members = [Member::new("1", first)?, Member::new("2", second)?, Member::new("3", third)?];
    let settings = Settings::new(directory, id, &members)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build()?;
    let counter = runtime.block_on(Replicated::start(settings, Counter::default))?;
    runtime.block_on(counter.ready())?;
    for order in io::stdin().lines() {
        runtime.block_on(obey(&counter, id, &order?))?;
        println!("done");
    }
    counter.replica().unload();
    Ok(())
}

async fn obey(counter: &Replicated<Counter>, id: &str, order: &str) -> Result<(), Box<dyn Error>> {
    match order.split_whitespace().collect::<Vec<_>>()[..] {
        ["lead"] => {
            if !counter.transfer_leadership_to(id.parse()?).await {
                return Err("this member has not become the leader".into());
            }
            counter.watch().wait_for(|progress| progress.is_leader).await?;
        }
        ["write", tasks, calls, bytes] => {
            let mut writers = JoinSet::new();
            for _ in 0..tasks.parse::<u32>()? {
                writers.spawn(write(counter.clone(), calls.parse()?, vec![7; bytes.parse()?]));
            }
            for result in writers.join_all().await {
                result?;
            }
        }
        ["mark"] => mark(),
        _ => return Err(format!("unknown order: {order}").into()),
    }
    Ok(())
}

async fn write(counter: Replicated<Counter>, calls: u32, command: Vec<u8>) -> Result<(), WriteError> {
    for _ in 0..calls {
        counter.write(&command).await?;
    }
    Ok(())
}

#[inline(never)]
fn mark() {
    black_box("mark");
}
