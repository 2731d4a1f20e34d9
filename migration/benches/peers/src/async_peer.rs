//! Benchmarks `Replicated` of rsl-core in three processes. Each client is a task in the first node's
//! process that awaits its answers.

use std::error::Error;
use std::fs;
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use rsl_core::replica::{CertificateSource, Thumbprint, Tls};
use rsl_core::replicated::{Application, Member, Replicated, Settings};

use crate::accounts::Accounts;
use crate::client::{STUCK, Sample, payload};
use crate::mesh::{NODES, Processes, address};
use crate::tasks::{Caller, runtime, tasks};
use crate::{Library, Load};

const PORT: u16 = 23_600;
const LEASE: Duration = Duration::from_millis(500);
/// The commands in one call of `write_many`.
const MANY: usize = 64;

/// It protects nothing but a benchmark on loopback.
const SECRET: &str = "x3Jq8mVt1ZcR7hLw0BnK5sYd2GfA9uEo4PiT6vCbMrQ=";

/// An application that the benchmark can write to.
pub trait Measured: Application<Answer = u64, Command: Sync> + Default {
    /// The command of `size` bytes with this number.
    fn command(number: u64, size: usize) -> Self::Command;

    /// What a read returns.
    fn value(&self) -> u64;
}

impl Measured for Counter {
    fn command(number: u64, size: usize) -> Vec<u8> {
        payload(number, size)
    }

    fn value(&self) -> u64 {
        self.0
    }
}

/// Counts the commands, and answers with the count.
#[derive(Default)]
pub struct Counter(u64);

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

/// Member `id` of a set.
pub fn member(id: u64, set: u16) -> Result<Member, Box<dyn Error>> {
    Ok(Member::new(&id.to_string(), &format!("{}:{}", address(id), PORT + 2 * set))?)
}

/// Makes one certificate for all members.
fn certify(dir: &Path) -> Result<(), Box<dyn Error>> {
    let certified = rcgen::generate_simple_self_signed(["member".to_owned()])?;
    let mut file = fs::File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(dir.join("member.pem"))?;
    file.write_all((certified.cert.pem() + &certified.signing_key.serialize_pem()).as_bytes())?;
    Ok(fs::write(dir.join("thumbprint"), Thumbprint::sha256(certified.cert.der()).to_string())?)
}

fn write_secret(dir: &Path) -> io::Result<()> {
    let mut file = fs::File::options().write(true).create_new(true).mode(0o600).open(dir.join("secret"))?;
    file.write_all(SECRET.as_bytes())
}

fn tls(dir: &Path) -> Result<Tls, Box<dyn Error>> {
    let tls = Tls::plain();
    tls.set_source(CertificateSource::File(dir.join("member.pem")))?;
    tls.set_thumbprints(Some(&fs::read_to_string(dir.join("thumbprint"))?), None, false, false)?;
    Ok(tls)
}

/// Starts member `id` in each of `sets` sets, with the defaults of new services. An id above `NODES` is no
/// initial member, and waits to be added.
pub async fn start<A: Measured>(
    who: Library,
    id: u64,
    sets: u16,
    dir: &Path,
) -> Result<Vec<Replicated<A>>, Box<dyn Error>> {
    let mut started = Vec::new();
    for set in 0..sets {
        let members = (1..=NODES).map(|id| member(id, set)).collect::<Result<Vec<_>, _>>()?;
        let (own, journal) = (dir.join(format!("set-{set}")), dir.join(format!("journal-{id}")));
        let settings = match id {
            ..=NODES => {
                crate::rsl_peer::mark(&own.join(id.to_string()))?;
                Settings::new(own, &id.to_string(), &members)?
            }
            _ => Settings::joining(own, member(id, set)?),
        };
        let tls = if who == Library::RslTls { tls(dir)? } else { Tls::plain() };
        let secret = dir.join("secret");
        let settings = settings.setup(move |setup| match who {
            Library::RslOnLoop => setup.apply_on_loop(true),
            Library::RslTls => setup.tls(tls.clone()),
            Library::RslSecret => setup.set("secret_file", &secret).expect("a setting"),
            Library::RslLeaseReads => setup.read_lease(LEASE),
            _ if sets > 1 => setup.journal(&journal),
            _ => setup,
        });
        started.push(Replicated::start(settings, A::default).await?);
    }
    Ok(started)
}

/// Makes member `id` the leader, and waits until it has answered a write.
pub async fn lead<A: Measured>(counter: &Replicated<A>, id: u64) -> Result<(), Box<dyn Error>> {
    counter.ready().await?;
    // `counter` belongs to member 1, which first takes the leadership and then hands it to `id`.
    for id in [1, id] {
        if !counter.transfer_leadership_to(member(id, 0)?.id()).await {
            return Err(format!("member {id} does not lead").into());
        }
        counter.write_anywhere(&A::command(0, 0), STUCK).await?;
    }
    Ok(())
}

/// A task that writes or reads.
struct Client<A: Measured> {
    counter: Replicated<A>,
    who: Library,
    size: usize,
    retention: Duration,
    /// The commands of a call.
    many: usize,
}

impl<A: Measured> Caller for Client<A> {
    async fn call(&mut self, number: u64) -> Result<u64, String> {
        let (counter, command) = (&self.counter, || A::command(number, self.size));
        let written = match self.who {
            Library::RslAsync
            | Library::RslOnLoop
            | Library::RslTls
            | Library::RslSecret
            | Library::RslJson => counter.write(&command()).await,
            Library::RslKeyed => {
                let key = number.to_le_bytes();
                let request = payload(number, self.size);
                counter.write_idempotent(key, request, self.retention, &command(), STUCK).await
            }
            Library::RslForwarded => counter.write_anywhere(&command(), STUCK).await,
            Library::RslMany => {
                let of_call = |place| A::command(number * MANY as u64 + place, self.size);
                let commands: Vec<_> = (0..self.many as u64).map(of_call).collect();
                counter.write_many(&commands).await.map(|answers| answers[0])
            }
            _ => return counter.read(A::value).await.map_err(|error| error.to_string()),
        };
        written.map_err(|error| error.to_string())
    }
}

/// Runs a node without clients until its standard input is closed. For each line there it writes once, and
/// prints the time of the answer in microseconds since 1970.
pub fn run(who: Library, id: u64, sets: u16, dir: &Path) -> Result<(), Box<dyn Error>> {
    match who {
        Library::RslJson | Library::RslKeyed => run_with::<Accounts>(who, id, sets, dir),
        _ => run_with::<Counter>(who, id, sets, dir),
    }
}

fn run_with<A: Measured>(who: Library, id: u64, sets: u16, dir: &Path) -> Result<(), Box<dyn Error>> {
    let runtime = runtime(1)?;
    let counters = runtime.block_on(start::<A>(who, id, sets, dir))?;
    for _ in io::stdin().lines() {
        runtime.block_on(counters[0].write(&A::command(0, 100)))?;
        println!("{}", UNIX_EPOCH.elapsed()?.as_micros());
    }
    counters.iter().for_each(|counter| counter.replica().unload());
    Ok(())
}

/// The load in the steady state of the keys. They begin to expire before the clock starts, and each key in
/// the table is replaced at least once while it runs.
fn with_expiry(load: Load) -> Load {
    Load { warm_up: load.warm_up + load.retention, duration: load.duration.max(load.retention), ..load }
}

/// Measures writes, or linearizable reads. An election meanwhile is an error.
pub fn measure(who: Library, load: Load, dir: &Path) -> Result<Sample, Box<dyn Error>> {
    match who {
        Library::RslJson | Library::RslKeyed => measure_with::<Accounts>(who, load, dir),
        _ => measure_with::<Counter>(who, load, dir),
    }
}

fn measure_with<A: Measured>(who: Library, load: Load, dir: &Path) -> Result<Sample, Box<dyn Error>> {
    match who {
        Library::RslTls => certify(dir)?,
        Library::RslSecret => write_secret(dir)?,
        _ => {}
    }
    let others = Processes::others(who, dir)?;
    let sample = runtime(1)?.block_on(async {
        let counter = start::<A>(who, 1, 1, dir).await?.remove(0);
        lead(&counter, if who == Library::RslForwarded { 2 } else { 1 }).await?;
        let ballot = || counter.replica().status().map(|status| status.promised);
        let (first, many) = (ballot(), if who == Library::RslMany { MANY.min(load.inflight) } else { 1 });
        let client =
            |_| Client { counter: counter.clone(), who, size: load.size, retention: load.retention, many };
        let load = if who == Library::RslKeyed { with_expiry(load) } else { load };
        let sample = tasks(Load { inflight: load.inflight / many.max(1), ..load }, client).await?;
        if ballot() != first {
            return Err("there was an election".into());
        }
        counter.replica().unload();
        Ok::<_, Box<dyn Error>>(Sample { ops_per_s: sample.ops_per_s * many as f64, ..sample })
    })?;
    others.wait()?;
    Ok(sample)
}
