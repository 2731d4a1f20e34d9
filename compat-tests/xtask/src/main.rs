//! `cargo xtask`: the commands that check, test and exercise the repository. It does not depend on the
//! library, so a check of the sources builds none of that.

use std::fmt::Arguments;
use std::io::{self, Write as _};

/// As that of std, which panics when nobody reads any more: `cargo xtask clauses | head`.
macro_rules! print {
    ($($text:tt)*) => {
        $crate::write_out(format_args!($($text)*))
    };
}

/// The same with the end of a line.
macro_rules! println {
    () => {
        print!("\n")
    };
    ($($text:tt)*) => {
        print!("{}\n", format_args!($($text)*))
    };
}

fn write_out(text: Arguments<'_>) {
    if cfg!(test) {
        // Captured by the test runner. Its own output would count these lines as results of tests.
        return std::print!("{text}");
    }
    if let Err(error) = io::stdout().write_fmt(text)
        && error.kind() != io::ErrorKind::BrokenPipe
    {
        // Standard error may be on the same disk.
        let _ = writeln!(io::stderr(), "xtask: standard output: {error}");
        std::process::exit(2);
    }
}

mod base;
mod checks;
mod languages;
mod nightly;
mod packages;
mod platforms;
mod suites;
mod test;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

use crate::checks::{clause, clauses, header, scenarios, spec, tidy};
use crate::packages::{crates, dist, install, licences, linux, nuget};
use crate::platforms::{arm, guest, macos, windows};
use crate::suites::{coverage, cpp, dotnet, instructions, mutants, readme, sanitize};

/// Project automation.
#[derive(Parser)]
#[command(name = "xtask", bin_name = "cargo xtask")]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Print clauses of the specification: `cargo xtask clause PROTO-66`.
    Clause {
        /// The ids that a comment cites: `PROTO-66`, or a range, `PROTO-77..84`.
        #[arg(value_name = "ID", required = true)]
        ids: Vec<String>,
    },
    /// Count the clauses of the specification that a test cites; list the rest; exit 1 on gaps.
    Clauses {
        /// What to look at: `WIRE`, `wire.md` or `wire.md:HARD`. Nothing: every clause.
        #[arg(value_name = "FAMILY|FILE.md[:FAMILY]")]
        selections: Vec<spec::Selection>,
        /// Print the totals only.
        #[arg(long)]
        quiet: bool,
    },
    /// Run the tests that cite a scenario of protocol.md (SCN-n) and print each scenario with its result.
    Scenarios,
    /// Check what rustc and clippy cannot: file headers, file lengths, layering, stray paths.
    Tidy,
    /// Check that each HARD clause, a fault of the legacy library, has a test or a reason for none. The same
    /// as `clauses HARD`.
    Compatibility {
        /// Has no effect: the command only checks.
        #[arg(long, hide = true)]
        check: bool,
    },
    /// Build the C++ host and the samples under target/cpp/.
    Cpp {
        /// Against the optimised library.
        #[arg(long)]
        release: bool,
    },
    /// Generate include/rsl_c.h from rsl-ffi, and NativeMethods.g.cs from that.
    Header,
    /// Build the library, headers, pkg-config and CMake packages and `rsl`, and install them below a
    /// directory.
    Install {
        /// Where to: `bin`, `include`, `lib` and `share` are made there. It can be moved afterwards.
        #[arg(long, value_name = "DIR")]
        prefix: std::path::PathBuf,
    },
    /// Make the packages for others under target/dist/, with checksums: Linux and Windows, x86-64 and ARM64.
    /// Installs the compilers.
    Dist {
        /// Leave out that for Windows.
        #[arg(long)]
        linux_only: bool,
    },
    /// Build only the library of the packages for Linux x86-64, with its profile-guided optimisation.
    Library,
    /// Package the crates under target/package/; from there and from a git address, run the demo and a
    /// service.
    Crates {
        /// Run only the steps with this in their name; may be repeated.
        #[arg(long, value_name = "PART")]
        only: Vec<String>,
    },
    /// Build the managed bindings, their host and samples; test them on every .NET runtime that is here.
    Dotnet(dotnet::Args),
    /// Run one set of a Rust, a C++ and a C# member under a load whose history is checked.
    Languages {
        /// Time writes, reads and a subscription in each language instead, beside plain writes in Rust.
        #[arg(long)]
        speed: bool,
        #[command(flatten)]
        options: languages::SpeedArgs,
    },
    Large(languages::LargeArgs),
    #[cfg(target_os = "linux")]
    Bulk(languages::bulk::Args),
    /// Age a set of processes with restarts, reconnects, handovers, cancelled calls and new members, and
    /// check that nothing grows.
    Age {
        /// How many of the nightly step's events to run.
        #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
        percent: u32,
    },
    /// Build for Windows x86_64 under target/windows/: rsl.dll, import libraries, rsl.exe, the C++ host, the
    /// samples.
    Windows {
        /// Then test all of it under Wine.
        #[arg(long)]
        test: bool,
        /// Run only the steps with this in their name; may be repeated.
        #[arg(long, value_name = "PART")]
        only: Vec<String>,
    },
    /// Build for Linux on aarch64 and run the unit tests in an emulator.
    Arm,
    /// Run `cargo check` of the crates for macOS.
    Macos,
    /// Run replicas in virtual machines with persistent memory and RDMA: power failures under load, a network
    /// without RDMA.
    Guest {
        /// The program of the replicas, built with the feature `rdma`. Default: build it.
        #[arg(long, value_name = "FILE")]
        rsl: Option<std::path::PathBuf>,
        /// Run only the steps with this in their name; may be repeated.
        #[arg(long, value_name = "PART")]
        only: Vec<String>,
    },
    /// Make the NuGet packages ManagedRSLib and Rsl.Replicated in target/dotnet/package/, and use them in
    /// small projects.
    Nuget,
    /// Write the licences of the crates that are linked into the library and the tool. `dotnet pack` takes
    /// them from beside the native files.
    Notices {
        /// The system that the native files are for.
        #[arg(long, default_value = "host-tuple", value_name = "TRIPLE")]
        target: String,
        /// Where to write them.
        #[arg(default_value = "target/release")]
        directory: std::path::PathBuf,
    },
    /// Type the blocks of docs/FFI.md that bring up a service in Rust, C# and C++, and see the services work.
    Readme,
    /// Count the instructions of a write at a leader and at a follower, and print the change since the
    /// record.
    Instructions {
        /// Count this build of the example `hot_path`, such as one of another release.
        #[arg(long)]
        program: Option<std::path::PathBuf>,
        /// Keep the figures as the new record.
        #[arg(long)]
        record: bool,
    },
    /// Run the tests and the linters; installs what it needs.
    Test(test::Args),
    /// Run the C and C++ tests under ASAN, UBSAN and Valgrind, and the request queue under loom.
    Sanitize {
        /// Run only the steps with this in their name; may be repeated.
        #[arg(long, value_name = "PART")]
        only: Vec<String>,
    },
    /// Run seeded protocol bugs, one at a time; exit 1 when the checks do not notice one.
    Mutants(mutants::Options),
    /// Count the lines of engine, storage, formats and wire that the simulator runs.
    Coverage(coverage::Args),
    /// What takes too long for every change: more seeds, 100 kills, every version, fuzzing, mutants.
    Nightly(nightly::Args),
    /// What a release needs beyond `test` and `nightly`: Windows, ARM, macOS, guests, packages, licences, the
    /// Rust API.
    Release {
        /// Run only the steps with this in their name; may be repeated.
        #[arg(long, value_name = "PART")]
        only: Vec<String>,
    },
}

/// Parses the command line and runs the command. The exit code is 0 for success, 1 for a finding or a
/// failure, 2 for bad arguments.
fn main() -> ExitCode {
    let done = match Cli::parse().command {
        Command::Clause { ids } => clause::run(&ids),
        Command::Clauses { selections, quiet } => clauses::run(&selections, quiet),
        Command::Scenarios => scenarios::run(),
        Command::Tidy => tidy::run(),
        Command::Compatibility { check: _ } => clauses::hardened(),
        Command::Cpp { release } => cpp::run(release),
        Command::Header => header::run(),
        Command::Install { prefix } => install::run(&prefix),
        Command::Dist { linux_only } => dist::run(linux_only),
        Command::Library => linux::run(),
        Command::Crates { only } => Ok(crates::run(only)),
        Command::Dotnet(args) => dotnet::run(args),
        Command::Windows { test, only } => windows::run(test, only),
        Command::Languages { speed: false, .. } => languages::run(),
        Command::Languages { speed: true, options } => languages::speed(&options),
        Command::Large(args) => languages::large(&args),
        #[cfg(target_os = "linux")]
        Command::Bulk(args) => args.run().map(|()| true),
        Command::Age { percent } => languages::age(percent),
        Command::Arm => arm::run(),
        Command::Macos => Ok(macos::run()),
        Command::Test(args) => test::run(args),
        Command::Sanitize { only } => sanitize::run(only),
        Command::Nightly(args) => nightly::run(args),
        Command::Release { only } => nightly::release(only),
        Command::Guest { rsl, only } => guest::run(rsl, only),
        Command::Nuget => nuget::run(false),
        Command::Notices { target, directory } => licences::write(&target, &directory).map(|()| true),
        Command::Readme => readme::run(),
        Command::Instructions { record, program } => instructions::run(record, program).map(|()| true),
        Command::Mutants(options) => mutants::run(&options),
        Command::Coverage(args) => coverage::run(&args).map(|()| true),
    };
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("xtask: {error:#}");
            ExitCode::FAILURE
        }
    }
}
