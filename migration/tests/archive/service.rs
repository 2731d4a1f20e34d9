//! A `Replicated` in memory or on disk, as a host. It answers the control commands that these tests send.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs};

use rsl_core::replica::{ByteSize, StopReason};
use rsl_core::replicated::{
    Application, Batch, DiskApplication, Member, Notes, Replicable, Replicated, Settings, Snapshot,
    StateDigest, StoreResult,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(5);

/// The number of commands, and a hash that depends on each of them and on their order.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Chain {
    count: u64,
    hash: u64,
}

impl Chain {
    fn add(&mut self, command: &str) {
        self.count += 1;
        self.hash = rsl_core::checksum(format!("{} {command}", self.hash).as_bytes());
    }
}

impl Application for Chain {
    type Command = String;
    type Answer = ();

    fn apply(&mut self, command: String) {
        self.add(&command);
    }

    fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        Ok(serde_json::to_writer(into, self)?)
    }

    fn load(&mut self, from: &mut dyn Read) -> io::Result<()> {
        *self = serde_json::from_reader(from)?;
        Ok(())
    }
}

/// The tests kill processes and cut no power, so a renamed file is durable enough.
struct ChainFile {
    path: PathBuf,
    kept: (Chain, BTreeMap<u32, Vec<u8>>),
    has_digest: bool,
}

impl StateDigest for ChainFile {
    fn digest(&self) -> StoreResult<u64> {
        Ok(self.kept.0.hash)
    }
}

impl DiskApplication for ChainFile {
    type Command = String;
    type Answer = ();

    fn apply(&mut self, batch: Batch<'_, String, ()>) -> StoreResult<()> {
        let notes = batch.run(|command, _| {
            self.kept.0.add(&command);
            StoreResult::Ok(())
        })?;
        self.sync(notes)
    }

    fn sync(&mut self, notes: Notes) -> StoreResult<()> {
        self.kept.1.extend(notes);
        let new = self.path.with_extension("new");
        fs::write(&new, serde_json::to_vec(&self.kept)?)?;
        Ok(fs::rename(new, &self.path)?)
    }

    fn state_digest(&self) -> Option<&dyn StateDigest> {
        self.has_digest.then_some(self)
    }

    fn note(&self, key: u32) -> StoreResult<Option<Vec<u8>>> {
        Ok(self.kept.1.get(&key).cloned())
    }

    fn snapshot(&self) -> StoreResult<Snapshot> {
        let chain = self.kept.0;
        Ok(Box::new(move |into| Application::save(&chain, into)))
    }

    fn load(&mut self, from: &mut dyn Read) -> StoreResult<()> {
        Ok(Application::load(&mut self.kept.0, from)?)
    }
}

/// The file with the state on disk of this member directory.
pub(crate) fn store_of(dir: &Path) -> PathBuf {
    dir.with_extension("store").join("chain")
}

async fn answer<A: Replicable<Command = String>>(
    member: &Replicated<A>,
    chain: fn(&A) -> Chain,
    line: &str,
) -> StoreResult<Value> {
    let (command, rest) = line.split_once(' ').unwrap_or((line, ""));
    Ok(match command {
        "status" => {
            let state = rsl_core::replicated::bindings::read_unchecked(member, chain);
            json!({
                "isPrimary": member.is_leader(),
                "recovered": true,
                "count": state.count,
                "hash": state.hash,
            })
        }
        "replicate" => {
            let commands: Vec<String> = rest.split(' ').map(str::to_owned).collect();
            json!({ "executed": member.write_many(&commands).await?.len() })
        }
        "checkpoint" => member.checkpoint().await.map(|_| json!({ "executed": 1 }))?,
        "changeconfig" => {
            member.set_members(Member::list(rest)?).await.map(|()| json!({ "rc": "RSLSuccess" }))?
        }
        // The process ends with the member.
        "exit" => {
            member.shutdown().await;
            json!({})
        }
        _ => return Err("unknown command".into()),
    })
}

async fn serve<A: Replicable<Command = String>>(member: Replicated<A>, chain: fn(&A) -> Chain, port: u16) {
    let listener = TcpListener::bind(("127.0.0.1", port)).unwrap();
    let runtime = tokio::runtime::Handle::current();
    let caller = member.clone();
    let talk = move |mut stream: TcpStream| {
        for line in BufReader::new(stream.try_clone()?).lines() {
            let line = line?;
            let answered = runtime
                .block_on(async { tokio::time::timeout(TIMEOUT, answer(&caller, chain, &line)).await });
            let answered = answered.unwrap_or_else(|late| Err(late.into()));
            let value = answered.unwrap_or_else(|why| json!({ "failed": why.to_string() }));
            stream.write_all(format!("{value}\n").as_bytes())?;
        }
        io::Result::Ok(())
    };
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let talk = talk.clone();
            std::thread::spawn(move || talk(stream));
        }
    });
    println!("READY");
    let reason = member.ended().await;
    eprintln!("ended: {reason:?}");
    std::process::exit(if reason == Some(StopReason::Unloaded) { 0 } else { 1 });
}

/// Runs a member if the arguments are `member KIND ID DIR VERSION MEMBERS CONTROL [TLS...] [--joining]
/// [--admin-tls]`.
pub(crate) fn run_if_asked() {
    let words: Vec<String> = env::args().skip(1).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let ["member", kind, id, dir, _, members, port, options @ ..] = &words[..] else { return };
    tracing_subscriber::fmt().with_ansi(false).with_writer(io::stderr).init();
    let members = Member::list(members).unwrap();
    let parent = Path::new(dir).parent().unwrap();
    let mut settings = if options.contains(&"--joining") {
        Settings::joining(
            parent,
            members.iter().find(|member| member.id().to_string() == *id).unwrap().clone(),
        )
    } else {
        Settings::new(parent, id, &members).unwrap()
    };
    // Logs fill quickly, and stay long enough for an archiver on a busy machine.
    settings = settings.config(|config| {
        config.heartbeat_interval(Duration::from_millis(200)).max_log_len(ByteSize::mib(1)).max_logs(200)
    });
    if let ["--ssl-thumbs", thumbprint, ..] = options {
        let certificates = env::var("RSL_TLS_CERTS").unwrap().strip_prefix("dir:").unwrap().into();
        let tls = migration::tls::with_certificate(rsl_core::replica::Tls::plain(), thumbprint, certificates)
            .unwrap();
        settings = settings.setup(move |setup| setup.tls(tls.clone()));
    }
    if let ["--secret-file", path, ..] = options {
        let path = (*path).to_owned();
        settings = settings.setup(move |setup| setup.set("secret_file", &path).unwrap());
    }
    if options.contains(&"--admin-tls") {
        settings = settings.setup(|setup| setup.set("admin", "tls").unwrap());
    }
    let has_digest = *kind == "checked";
    let port = port.parse().unwrap();
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        if *kind == "memory" {
            serve(Replicated::start(settings, Chain::default).await.unwrap(), |chain| *chain, port).await;
        } else {
            let open = move |store: &Path| {
                let path = store.join("chain");
                let kept = fs::read(&path).map(|bytes| serde_json::from_slice(&bytes).unwrap());
                StoreResult::Ok(ChainFile { path, kept: kept.unwrap_or_default(), has_digest })
            };
            let member = Replicated::start_on_disk(settings, open).await.unwrap();
            serve(member, |file| file.kept.0, port).await;
        }
    });
}
