//! `cargo xtask languages`: `Replicated` in Rust, C++ and C#, as one set under a checked load, or side by
//! side for their speed. The same members and load also age a set.
//!
//! Each language has a member with four sums. A command is a key of one byte, an amount of eight, and
//! padding; its answer is the sum before. The arguments of a member are its settings as `NAME=VALUE`. With
//! the variable `RESTORE` it first restores that backup. It ends in order with its input. Each line there is
//! a tag and one of these calls, which run beside each other:
//!
//! | call | its value |
//! |---|---|
//! | `write CLIENT NUMBER KEY AMOUNT PADDING`, exactly once unless the number is 0 | the answer |
//! | `read KEY` | the sum |
//! | `run` | how often it has loaded a state |
//! | `lead ID`, `checkpoint`, `backup FILE` | 0 |
//! | `load TASKS MILLISECONDS BYTES FEATURE`, with a feature of `speed.rs` | how often it works per second |
//! | `cancel`, in Rust and C++: begins one call of each kind, and gives it up | 0 |
//! | `disconnect`, in C++: breaks the connections of its own process | their number |
//! | `subscribe DECREE INDEX`, in C++, from the state if the decree is 0 | the next position, and then `state` with the sums, or `changes` with the key, amount and answer of each |
//! | `members LIST`, in Rust | 0 |
//!
//! It answers with the tag and `ok VALUE`, `refused WHY` if nothing was executed, or `unknown WHY`.

mod ageing;
#[cfg(target_os = "linux")]
pub(crate) mod bulk;
pub(crate) mod checked_load;
pub(crate) mod cluster;
pub(crate) mod guide;
#[path = "../../../../rsl-core/tests/checked_load/history.rs"]
pub(crate) mod history;
mod large;
pub(crate) mod member;
mod speed;
pub(crate) mod workload;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use compat_support::managed::Sdk;
use compat_support::native::{self, Build, Language};
use compat_support::ports::lease;
use compat_support::sample;

pub(crate) use self::large::LargeArgs;
pub(crate) use self::speed::SpeedArgs;
use crate::base::prerequisites::with_dotnet;
use crate::base::sources::root;
use crate::base::steps::{Outcome, Steps};

/// What the history needs to know of the application.
pub(crate) mod store {
    pub(crate) const KEYS: u8 = 4;

    #[derive(Clone, Copy, Debug)]
    pub(crate) struct Add {
        pub(crate) key: u8,
        pub(crate) amount: u64,
    }
}

/// How the member of one language is started.
#[derive(Clone)]
pub(crate) struct Program {
    pub(crate) language: &'static str,
    pub(crate) words: Vec<OsString>,
    pub(crate) variables: Vec<(OsString, OsString)>,
}

impl Program {
    fn command(&self) -> Command {
        let mut command = Command::new(&self.words[0]);
        // Cargo names its own directories there, where another librsl.so may be.
        command.args(&self.words[1..]).envs(self.variables.clone()).env_remove("LD_LIBRARY_PATH");
        command
    }

    fn native(language: &'static str, file: PathBuf) -> Program {
        Program { language, words: vec![file.into()], variables: Vec::new() }
    }

    /// Builds `compat-tests/cpp/NAME.cc` against the library in this directory.
    fn cpp(name: &str, build: &Build, library: &Path) -> Result<Program> {
        let (source, program) =
            (root().join(format!("compat-tests/cpp/{name}.cc")), library.join("languages").join(name));
        std::fs::create_dir_all(library.join("languages"))?;
        build.program(&[source], library, &program).map(|()| Program::native("C++", program))
    }

    /// The same for the project `csharp-bindings/Replicated/NAME`.
    fn csharp(name: &str, sdk: &Sdk, library: &Path) -> Result<Program> {
        Program::csharp_in(&root().join("csharp-bindings/Replicated").join(name), name, sdk, library)
    }

    /// The same for a project in any directory.
    fn csharp_in(project: &Path, name: &str, sdk: &Sdk, library: &Path) -> Result<Program> {
        let out = library.join("languages/dotnet");
        let mut build = sdk.msbuild();
        let sources = root().join("compat-tests/toolchain/offline/NuGet.Config");
        build.arg("build").arg(project);
        // The step of the package runs the analyzers.
        build.args(["-nologo", "-v:q", "-c", "Release", "-p:RunAnalyzers=false", "-o"]).arg(&out);
        build.arg(format!("-p:RslOutput={}/languages/", compat_support::managed::output().display()));
        native::run(build.arg(format!("-p:RestoreConfigFile={}", sources.display())))?;
        std::fs::copy(library.join("librsl.so"), out.join("librsl.so"))?;
        Ok(Program::built_csharp(name, sdk, library))
    }

    /// The program that `csharp` has built.
    fn built_csharp(name: &str, sdk: &Sdk, library: &Path) -> Program {
        let (dotnet, out) = (sdk.dotnet(), library.join("languages/dotnet"));
        let variables =
            dotnet.get_envs().filter_map(|(name, value)| Some((name.into(), value?.into()))).collect();
        Program {
            language: "C#",
            words: vec![dotnet.get_program().into(), out.join(format!("{name}.dll")).into()],
            variables,
        }
    }
}

/// Builds the library and the Rust member with this name, and returns their directory.
fn build_rust(name: &str, speed: bool) -> Result<PathBuf> {
    let mut cargo = native::cargo();
    cargo.args(["build", "--quiet", "--example", name]);
    if speed {
        // Built on its own, the library would get other features, and all would be compiled twice.
        native::run(cargo.args(["--release", "--lib", "--package", "rsl-ffi"]))?;
        return Ok(native::target().join("release"));
    }
    if !native::is_workspace_built() {
        native::run(cargo.args(["--package", "rsl-ffi"]))?;
    }
    native::library(false)
}

/// The members, optimised for `speed`. Otherwise the C++ one has ASan and UBSan.
fn build(sdk: &Sdk, speed: bool) -> Result<[Program; 3]> {
    let library = build_rust("sums", speed)?;
    let flags =
        if speed { &["-O2"][..] } else { &["-fsanitize=address,undefined", "-fno-sanitize-recover=all"] };
    let cpp = flags.iter().fold(Build::new(Language::Cpp(20)), |build, flag| build.arg(flag));
    Ok([
        Program::native("Rust", library.join("examples/sums")),
        Program::cpp("sums", &cpp, &library)?,
        Program::csharp("Sums", sdk, &library)?,
    ])
}

/// Runs the example of a state on disk, in C++ or C#.
fn check_on_disk(program: &Program) -> Result<Outcome> {
    let (directory, ports) = (tempfile::tempdir()?, lease(1)?);
    let member = format!("1@127.0.0.1:{}", ports[0].first());
    sample::init(&directory.path().join("data"), &["1"])?;
    let output = program.command().arg(member).current_dir(&directory).output()?;
    ensure!(output.status.success() && output.stdout == b"stored 6\nstored 7\n", "{output:?}");
    Ok(Outcome::check(true))
}

/// True when all went well.
pub(crate) fn run() -> Result<bool> {
    checked_load::run(&build(&Sdk::get()?, false)?).map(|()| true)
}

/// Times each feature in each language.
pub(crate) fn speed(args: &SpeedArgs) -> Result<bool> {
    args.measure(&args.programs(&Sdk::get()?)?).map(|()| true)
}

/// The members with a large state in this `target/release`.
fn built_entries(sdk: &Sdk, library: &Path) -> [Program; 3] {
    [
        Program::native("Rust", library.join("examples/entries")),
        Program::native("C++", library.join("languages/entries")),
        Program::built_csharp("Entries", sdk, library),
    ]
}

/// Builds the members with a large state in C++ and C#, against the library in this directory.
fn build_other_entries(sdk: &Sdk, library: &Path) -> Result<()> {
    Program::cpp("entries", &Build::new(Language::Cpp(17)).arg("-O2"), library)?;
    Program::csharp("Entries", sdk, library).map(drop)
}

/// Measures a large state in each language.
pub(crate) fn large(args: &LargeArgs) -> Result<bool> {
    let sdk = Sdk::get()?;
    let library = args.built.clone().map_or_else(|| build_rust("entries", true), Ok)?;
    if args.built.is_none() {
        build_other_entries(&sdk, &library)?;
    }
    args.measure(&built_entries(&sdk, &library)).map(|()| true)
}

/// Ages a set with this percentage of the events. No member has a sanitizer or a garbage collector, whose
/// memory would hide a leak.
pub(crate) fn age(percent: u32) -> Result<bool> {
    let library = build_rust("sums", false)?;
    let rust = || Program::native("Rust", library.join("examples/sums"));
    let mut programs = [Program::cpp("sums", &Build::new(Language::Cpp(20)), &library)?, rust(), rust()];
    // With an arena for each thread, the memory would depend on which threads have happened to run together.
    programs.iter_mut().for_each(|program| program.variables.push(("MALLOC_ARENA_MAX".into(), "1".into())));
    ageing::run(&programs, percent).map(|()| true)
}

/// The examples of a state on disk, for `cargo xtask test`.
pub(crate) fn add_on_disk_steps(steps: &mut Steps) {
    steps.run("manual: a state on disk in C++", || {
        check_on_disk(&Program::cpp("on_disk", &Build::new(Language::Cpp(17)), &native::library(false)?)?)
    });
    with_dotnet(steps, "manual: a state on disk in C#", |sdk| {
        check_on_disk(&Program::csharp("OnDisk", sdk, &native::library(false)?)?)
    });
}

/// The checked load, for `cargo xtask test`.
pub(crate) fn add_set_step(steps: &mut Steps) {
    with_dotnet(steps, "one set of three languages", |sdk| {
        checked_load::run(&build(sdk, false)?).map(|()| Outcome::check(true))
    });
}
