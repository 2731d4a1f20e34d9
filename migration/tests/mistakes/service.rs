//! A service with planted mistakes, as a process. It answers each line of its input with `ok TEXT` or
//! `error TEXT`.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};
use std::{env, fs};

use rsl_core::replicated::{
    Application, Batch, DiskApplication, Member, Notes, Replicable, Replicated, Settings, Snapshot,
    StateDigest, StoreResult, Timed,
};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
enum Command {
    Put(String, String),
    Delete(String),
    /// Version 2 has added it.
    Append(String, String),
    /// Stores the luck of each member.
    Draw(String),
    Panic,
    Abort,
    /// Answers with the time of the set in seconds.
    Time,
}
rsl_core::json_codec!(Command);

#[derive(Default)]
struct Keys {
    values: BTreeMap<String, String>,
    seconds: u64,
}

fn variable(name: &str) -> String {
    env::var(name).unwrap()
}

impl Application for Keys {
    type Command = Command;
    type Answer = String;

    fn apply(&mut self, command: Command) -> String {
        let (key, value) = match command {
            Command::Put(key, value) => (key, value),
            Command::Append(key, more) => (key.clone(), self.values.remove(&key).unwrap_or_default() + &more),
            Command::Draw(key) => (key, variable("LUCK")),
            Command::Delete(key) => return self.values.remove(&key).unwrap_or_default(),
            Command::Panic => panic!("nobody has thought of this"),
            Command::Abort => std::process::exit(70),
            Command::Time => return self.seconds.to_string(),
        };
        self.values.insert(key, value.clone());
        value
    }

    fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        Ok(serde_json::to_writer(into, &self.values)?)
    }

    fn load(&mut self, from: &mut dyn Read) -> io::Result<()> {
        self.values = serde_json::from_reader(from)?;
        Ok(())
    }

    fn timed(&mut self) -> Option<&mut dyn Timed> {
        Some(self)
    }

    fn state_digest(&self) -> Option<&dyn StateDigest> {
        Some(self)
    }

    fn service_version(&self) -> u32 {
        variable("VERSION").parse().unwrap()
    }

    fn required_version(command: &Command) -> u32 {
        if matches!(command, Command::Append(..)) { 2 } else { 0 }
    }
}

impl Timed for Keys {
    fn advance(&mut self, now: SystemTime) {
        self.seconds = now.duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs();
    }

    fn alarm(&self) -> Option<SystemTime> {
        None
    }
}

impl StateDigest for Keys {
    fn digest(&self) -> StoreResult<u64> {
        Ok(rsl_core_protocol::wire::checksum(&serde_json::to_vec(&self.values)?))
    }
}

/// The same service with its state on disk.
struct Stored {
    keys: Keys,
    notes: BTreeMap<u32, Vec<u8>>,
    file: PathBuf,
}

impl Stored {
    fn open(directory: &std::path::Path) -> StoreResult<Stored> {
        let file = directory.join("keys");
        let (values, notes) =
            if file.exists() { serde_json::from_slice(&fs::read(&file)?)? } else { Default::default() };
        Ok(Stored { keys: Keys { values, seconds: 0 }, notes, file })
    }
}

impl DiskApplication for Stored {
    type Command = Command;
    type Answer = String;

    fn apply(&mut self, batch: Batch<'_, Command, String>) -> StoreResult<()> {
        self.notes.extend(batch.run(|command, _| StoreResult::Ok(self.keys.apply(command)))?);
        Ok(())
    }

    fn sync(&mut self, notes: Notes) -> StoreResult<()> {
        self.notes.extend(notes);
        let draft = self.file.with_extension("new");
        fs::write(&draft, serde_json::to_vec(&(&self.keys.values, &self.notes))?)?;
        Ok(fs::rename(draft, &self.file)?)
    }

    fn note(&self, key: u32) -> StoreResult<Option<Vec<u8>>> {
        Ok(self.notes.get(&key).cloned())
    }

    fn snapshot(&self) -> StoreResult<Snapshot> {
        let bytes = serde_json::to_vec(&self.keys.values)?;
        Ok(Box::new(move |into| into.write_all(&bytes)))
    }

    fn load(&mut self, from: &mut dyn Read) -> StoreResult<()> {
        Ok(self.keys.load(from)?)
    }

    fn state_digest(&self) -> Option<&dyn StateDigest> {
        Some(&self.keys)
    }

    fn service_version(&self) -> u32 {
        self.keys.service_version()
    }

    fn required_version(command: &Command) -> u32 {
        Keys::required_version(command)
    }
}

async fn answer<A>(keys: &Replicated<A>, keys_of: fn(&A) -> &Keys, line: &str) -> StoreResult<String>
where
    A: Replicable<Command = Command, Answer = String>,
{
    Ok(match line {
        "read" => keys.read(move |state| serde_json::to_string(&keys_of(state).values)).await??,
        "version" => keys.version().to_string(),
        "metrics" => rsl_core::metrics::text().replace('\n', ";"),
        command => keys.write_anywhere(&serde_json::from_str(command)?, Duration::from_secs(60)).await?,
    })
}

async fn start() -> StoreResult<()> {
    let addresses = variable("MEMBERS");
    let members =
        (1..).zip(addresses.split(',')).map(|(id, address): (u32, _)| Member::new(&id.to_string(), address));
    let members = members.collect::<Result<Vec<_>, _>>()?;
    let id: usize = variable("MEMBER").parse()?;
    let founders: usize = variable("FOUNDERS").parse()?;
    let settings = if id <= founders {
        Settings::new(variable("DATA"), &id.to_string(), &members[..founders])?
    } else {
        Settings::joining(variable("DATA"), members[id - 1].clone())
    };
    if env::var_os("ON_DISK").is_some() {
        serve(Replicated::start_on_disk(settings, Stored::open).await?, |stored| &stored.keys).await
    } else {
        serve(Replicated::start(settings, Keys::default).await?, |keys| keys).await
    }
}

async fn serve<A>(keys: Replicated<A>, keys_of: fn(&A) -> &Keys) -> StoreResult<()>
where
    A: Replicable<Command = Command, Answer = String>,
{
    let (caller, runtime) = (keys.clone(), tokio::runtime::Handle::current());
    std::thread::spawn(move || {
        for line in io::stdin().lines().map_while(Result::ok) {
            match runtime.block_on(answer(&caller, keys_of, &line)) {
                Ok(text) => println!("ok {text}"),
                Err(error) => println!("error {error}"),
            }
        }
        // The test has ended.
        std::process::exit(0);
    });
    Err(format!("{:?}", keys.ended().await).into())
}

pub(crate) fn run() -> ! {
    tracing_subscriber::fmt().with_ansi(false).with_writer(io::stderr).init();
    let ended = tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(start());
    eprintln!("ended: {}", ended.unwrap_err());
    std::process::exit(1)
}
