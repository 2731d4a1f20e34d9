//! The programs that the check runs, and the requests that each of them gets.

use std::fs;
use std::process::Command;

use anyhow::Result;
use compat_support::native::root;

use super::member::Interface;
use super::other_builds::Build;
use super::releases::Release;
use super::rust_examples;
use super::set::Program;

/// Where the code of a service is. A path is below the top of the sources.
#[derive(Clone, Copy)]
enum Code {
    RustExample(&'static str),
    /// The program in `compat-tests/earlier/rust`, with its first arguments.
    OwnRust(&'static [&'static str]),
    Native(&'static str),
    Mono(&'static str),
    Dotnet(&'static str),
}

/// The ports of a set.
#[derive(Clone, Copy)]
pub(super) enum Ports {
    /// The program takes them as arguments.
    Leased,
    /// The program has them in its code. `pairs` has the first of each two ports, and covers `http` too.
    Fixed { pairs: &'static [u16], http: &'static [u16] },
}

const fn fixed(pairs: &'static [u16]) -> Ports {
    Ports::Fixed { pairs, http: &[] }
}

/// What makes a program take a checkpoint.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Checkpoints {
    /// The request `checkpoint`.
    OnRequest,
    /// A setting in the environment.
    ByTimer,
    /// It has no such request, and reads no settings. Only a log of 100 MiB would do.
    Never,
}

/// The builds of a service. If it has several, their numbers are their versions, and it answers the request
/// `version` with that of the set.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Builds {
    One,
    /// Those up to this number are rolled out in turn.
    UpTo(u32),
    /// The second is rolled out while the set's version is held, and is taken back.
    SecondIsHeld,
}

/// A program, and how to use it.
#[derive(Clone, Copy)]
pub(super) struct Service {
    pub(super) name: &'static str,
    code: Code,
    /// Whether both libraries get the previous release's code. Otherwise it is in the working tree.
    is_sample: bool,
    pub(super) builds: Builds,
    /// Whether it uses the callbacks, and so has the slow elections of the legacy library.
    pub(super) is_ported: bool,
    pub(super) members: usize,
    pub(super) ports: Ports,
    /// Separated by spaces. [`Service::arguments`] fills in the words in braces.
    arguments: &'static str,
    /// The data directory of a new service, below its working directory.
    pub(super) data: &'static str,
    pub(super) interface: Interface,
    pub(super) checkpoints: Checkpoints,
    /// The writes of a round, by its number.
    pub(super) writes: fn(usize) -> Vec<String>,
    /// What every member is asked after the writes of a round.
    pub(super) reads: &'static [&'static str],
    /// A request that changes nothing. Members that have applied the same writes give the same answer to it.
    pub(super) probe: Option<&'static str>,
    /// Takes times and decrees out of an answer, because they differ from run to run.
    pub(super) comparable: fn(&str) -> String,
}

impl Service {
    /// Builds it against `library`.
    pub(super) fn build(&self, library: Release) -> Result<Program> {
        library.build()?;
        let build_with = |path: &str, compile: fn(Build<'_>) -> Result<Command>| {
            let top = if self.is_sample { Release::Previous.sources() } else { root().to_owned() };
            let name = self.name.replace('#', "sharp").replace(' ', "-");
            let output = library.output().join(name);
            fs::create_dir_all(&output)?;
            compile(Build { source: &top.join(path), library, output: &output })
        };
        let command = match self.code {
            Code::RustExample(name) => rust_examples::build(name, library)?,
            Code::OwnRust(arguments) => {
                let mut program = library.rust_services();
                program.args(arguments);
                program
            }
            Code::Native(file) => build_with(file, |build| build.native())?,
            Code::Mono(directory) => build_with(directory, |build| build.mono())?,
            Code::Dotnet(directory) => build_with(directory, |build| build.dotnet())?,
        };
        Ok(Program { library, command })
    }

    /// The arguments of the member with this index in `ports`.
    pub(super) fn arguments(&self, index: usize, build: u32, ports: &[u16], http_port: u16) -> Vec<String> {
        let members = member_list(ports);
        let ports: Vec<_> = ports.iter().map(u16::to_string).collect();
        let text = self
            .arguments
            .replace("{index}", &index.to_string())
            .replace("{id}", &(index + 1).to_string())
            .replace("{build}", &build.to_string())
            .replace("{members}", &members)
            .replace("{ports}", &ports.join(" "))
            .replace("{http}", &http_port.to_string());
        text.split(' ').map(str::to_owned).collect()
    }

    /// The settings in the environment of a member.
    pub(super) fn variables(&self) -> Vec<(&'static str, &'static str)> {
        let mut variables = Vec::new();
        if self.is_ported {
            variables.extend([("RSL_ELECTION_DELAY", "2s"), ("RSL_CHECKPOINT_QUERY_INTERVAL", "1s")]);
        }
        if self.checkpoints == Checkpoints::ByTimer {
            // The logs stay, because a ported service ends if it has to copy a checkpoint.
            variables.extend([("RSL_MAX_CHECKPOINT_INTERVAL", "2s"), ("RSL_MAX_LOGS", "1000")]);
        }
        variables
    }
}

/// The setting `members` of a set with these ports.
pub(super) fn member_list(ports: &[u16]) -> String {
    let members: Vec<_> = (1..).zip(ports).map(|(id, port)| format!("{id}@127.0.0.1:{port}")).collect();
    members.join(",")
}

/// What the services have unless they say otherwise.
const SAMPLE: Service = Service {
    name: "",
    code: Code::RustExample(""),
    is_sample: true,
    builds: Builds::One,
    is_ported: false,
    members: 3,
    ports: Ports::Leased,
    arguments: "{id}",
    data: "data",
    interface: Interface::Console,
    checkpoints: Checkpoints::ByTimer,
    writes: |_| Vec::new(),
    reads: &[],
    probe: None,
    comparable: str::to_owned,
};

const COUNTER: Service = Service {
    is_ported: true,
    interface: Interface::Counter,
    writes: |round| vec![format!("1{}", "0".repeat(round))],
    ..SAMPLE
};

const LEDGER: Service = Service {
    is_sample: false,
    arguments: "directory=data id={id} members={members}",
    checkpoints: Checkpoints::OnRequest,
    writes: ledger_writes,
    // Only the first round pays to `early`, so the name gets into a later index only through a checkpoint.
    reads: &["show", "find early"],
    probe: Some("find nobody"),
    ..SAMPLE
};

/// Repeats the first write. The first checkpoint stores its answer, which so keeps the fields of build 1.
const FIRST_ORDER_AGAIN: &str = "buy key0.0 item0";

const SHOP: Service = Service {
    builds: Builds::UpTo(3),
    arguments: "{build} directory=data id={id} members={members}",
    // Each member takes a write, so during a rollout each build reads the commands of the other.
    writes: |round| (0..3).map(|turn| format!("buy key{round}.{turn} item{turn}")).collect(),
    reads: &["show", FIRST_ORDER_AGAIN],
    probe: Some("show"),
    ..LEDGER
};

const HTTP_STORE: Service = Service {
    interface: Interface::Http,
    reads: &["GET /keys/first", "GET /keys/last", "GET /keys/gone"],
    probe: Some("GET /keys/last"),
    ..SAMPLE
};

pub(super) const SKIPPED_FIELDS: Service =
    Service { name: "Rust ledger with skipped fields", code: Code::OwnRust(&["skipped"]), ..LEDGER };

pub(super) const CONVERSIONS: Service =
    Service { name: "Rust ledger with conversions", code: Code::OwnRust(&["converted"]), ..LEDGER };

const CSHARP_LEDGER: Service = Service {
    name: "C# ledger",
    code: Code::Dotnet("compat-tests/earlier/csharp"),
    reads: &["show", "find early", "cache"],
    ..LEDGER
};

const RUST_SHOP: Service = Service { name: "Rust shop", code: Code::OwnRust(&[]), ..SHOP };

pub(super) const ALL: [Service; 19] = [
    SKIPPED_FIELDS,
    CONVERSIONS,
    RUST_SHOP,
    Service {
        name: "Rust shop with a held version",
        builds: Builds::SecondIsHeld,
        // With these limits, only the hold keeps the files that build 1 needs.
        arguments: "{build} directory=data id={id} members={members} max_checkpoints=1 max_logs=1",
        reads: &["show", FIRST_ORDER_AGAIN, "version"],
        ..RUST_SHOP
    },
    Service {
        name: "Rust http-store",
        code: Code::RustExample("http-store"),
        ports: Ports::Fixed { pairs: &[4110, 4120, 4130, 8001, 8003], http: &[8001, 8002, 8003] },
        writes: |round| store_writes(round, "PUT /keys/", "DELETE /keys/"),
        ..HTTP_STORE
    },
    Service {
        name: "Rust locks",
        code: Code::RustExample("locks"),
        data: "locks-data",
        ports: fixed(&[4210, 4220, 4230]),
        checkpoints: Checkpoints::Never,
        // No lock outlasts its round, because its lease could end in one run and not in the other.
        writes: |_| ["lock door anna", "lock door bob", "unlock door anna"].map(str::to_owned).into(),
        probe: Some("unlock door nobody"),
        // A fencing number is a time.
        comparable: |answer| answer.split("; fencing number").next().unwrap_or(answer).to_owned(),
        ..SAMPLE
    },
    Service {
        name: "Rust sqlite",
        code: Code::RustExample("sqlite"),
        data: "sqlite-data",
        ports: fixed(&[4310, 4320, 4330]),
        checkpoints: Checkpoints::Never,
        writes: sqlite_writes,
        reads: &["select * from rounds order by number"],
        probe: Some("select 1"),
        ..SAMPLE
    },
    Service {
        name: "Rust job-queue",
        code: Code::RustExample("job-queue"),
        data: "queue-data",
        ports: fixed(&[4410, 4420, 4430]),
        checkpoints: Checkpoints::Never,
        writes: queue_writes,
        probe: Some(r#"{"Finish":[0,0,0]}"#),
        // The ticket of a job ends with `],`.
        comparable: |answer| answer.rsplit("],").next().unwrap_or(answer).to_owned(),
        ..SAMPLE
    },
    Service {
        name: "Rust counter",
        code: Code::RustExample("counter"),
        ports: fixed(&[23010, 23020, 23030]),
        checkpoints: Checkpoints::Never,
        ..COUNTER
    },
    Service { name: "C++ ledger", code: Code::Native("compat-tests/earlier/cpp/ledger.cc"), ..LEDGER },
    Service {
        name: "C++ store",
        code: Code::Native("compat-tests/cpp/samples/replicated/store.cc"),
        arguments: "data {id} {members}",
        writes: |round| store_writes(round, "set ", "delete "),
        reads: &["get first", "get last", "get gone"],
        probe: Some("get last"),
        ..SAMPLE
    },
    Service {
        name: "C++ keyvalue",
        code: Code::Native("compat-tests/cpp/samples/keyvalue.cc"),
        is_ported: true,
        members: 1,
        arguments: "data {ports}",
        checkpoints: Checkpoints::OnRequest,
        writes: |round| store_writes(round, "set ", "delete "),
        reads: &["get first", "get last", "get gone"],
        comparable: |answer| answer.split(", decree").next().unwrap_or(answer).to_owned(),
        ..SAMPLE
    },
    Service {
        name: "C++ counter",
        code: Code::Native("compat-tests/cpp/samples/counter.cc"),
        ports: fixed(&[23110, 23120, 23130]),
        ..COUNTER
    },
    Service {
        name: "C counter",
        code: Code::Native("compat-tests/c/samples/counter_c.c"),
        members: 1,
        arguments: "data {ports}",
        ..COUNTER
    },
    CSHARP_LEDGER,
    Service { name: "C# shop", code: Code::Dotnet("compat-tests/earlier/csharp/Shop"), ..SHOP },
    Service {
        name: "C# KeyValue over HTTP",
        code: Code::Dotnet("csharp-bindings/Replicated/Samples/KeyValue"),
        arguments: "--Urls=http://127.0.0.1:{http} --Rsl:Directory=data --Rsl:Id={id} --Rsl:Members={members}",
        writes: keyed_http_writes,
        ..HTTP_STORE
    },
    Service {
        name: "C# KeyValue on mono",
        code: Code::Mono("csharp-bindings/Samples/KeyValue"),
        is_ported: true,
        arguments: "{index} {ports}",
        writes: |round| store_writes(round, "put ", "delete "),
        reads: &["get first", "get last", "get gone"],
        probe: Some("get last"),
        ..SAMPLE
    },
    Service {
        name: "C# Counter on mono",
        code: Code::Mono("csharp-bindings/Samples/Counter"),
        arguments: "{index} {ports}",
        ..COUNTER
    },
];

/// Each round also repeats a key and a request number of the round before, with the same command and with
/// other ones. During a rolling upgrade, another library has then often taken the first request.
fn ledger_writes(round: usize) -> Vec<String> {
    let mut writes = Vec::new();
    if round == 0 {
        writes.push("pay 100 early".to_owned());
    } else {
        let previous = round - 1;
        writes.extend([
            format!("keyed key{previous} 5 anna bob"),
            format!("keyed key{previous} 6 anna bob"),
            format!("keyed key{previous} 5 bob anna"),
            format!("once {round} 7 carl"),
            format!("once {round} 8 carl"),
        ]);
    }
    writes.extend([
        format!("pay {round} anna name{round}"),
        format!("keyed key{round} 5 anna bob"),
        "keyed key0 5 anna bob".to_owned(),
        format!("once {} 7 carl", round + 1),
    ]);
    writes
}

/// `put` and `delete` are what comes before the key. The last write is the one that the probe reads.
fn store_writes(round: usize, put: &str, delete: &str) -> Vec<String> {
    let first_write = match round {
        0 => format!("{put}first kept"),
        _ => format!("{delete}round{}", round - 1),
    };
    vec![
        first_write,
        format!("{put}round{round} value{round}"),
        format!("{put}gone soon"),
        format!("{delete}gone"),
        format!("{put}last value{round}"),
    ]
}

fn keyed_http_writes(round: usize) -> Vec<String> {
    let previous = round.saturating_sub(1);
    let mut writes = vec![
        format!("PUT /keys/keyed{round} value key{round}"),
        format!("PUT /keys/keyed{previous} value key{previous}"),
        format!("PUT /keys/keyed{previous} other key{previous}"),
    ];
    writes.extend(store_writes(round, "PUT /keys/", "DELETE /keys/"));
    writes
}

fn sqlite_writes(round: usize) -> Vec<String> {
    vec![
        "create table if not exists rounds (number integer primary key, visits integer)".to_owned(),
        format!("insert into rounds values ({round}, 0)"),
        "insert into rounds values (0, 0)".to_owned(),
        "update rounds set visits = visits + number".to_owned(),
    ]
}

/// The queue grows, so most jobs are taken after a restart.
fn queue_writes(round: usize) -> Vec<String> {
    vec![
        format!(r#"{{"Add":"first of round {round}"}}"#),
        format!(r#"{{"Add":"second of round {round}"}}"#),
        r#"{"Take":{"millis":3600000}}"#.to_owned(),
    ]
}
