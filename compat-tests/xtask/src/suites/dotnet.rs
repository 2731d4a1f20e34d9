//! `cargo xtask dotnet`: builds the managed bindings, their host and samples, and tests them on every runtime
//! that is here.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use compat_support::managed::{self, GET_MONO, Runtime, Sdk};
use compat_support::native;

use crate::base::prerequisites;
use crate::base::sources::root;
use crate::base::steps::{self, Outcome, Steps};
use crate::packages::nuget;

/// The step that builds everything for mono. Its name contains that of the tests on mono, so that `--only`
/// never selects those without it.
pub(crate) const BUILT_FOR_MONO: &str = "managed bindings on mono, built";

/// What to do beyond the tests of the bindings on every runtime, and the host contract on the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::Args)]
pub(crate) struct Args {
    /// Against the optimised library.
    #[arg(long)]
    release: bool,
    /// Build only.
    #[arg(long)]
    build: bool,
    /// The host contract and mixed sets with the host on every runtime, scenarios too; a runtime that is
    /// missing is a failure.
    #[arg(long, conflicts_with = "build")]
    thorough: bool,
}

impl Args {
    /// What the nightly run does.
    pub(crate) const fn thorough() -> Args {
        Args { release: false, build: false, thorough: true }
    }
}

/// Builds everything, and tests it unless told otherwise. True when all went well.
pub(crate) fn run(args: Args) -> Result<bool> {
    let mut steps = Steps::default();
    let sdk = match Sdk::get() {
        Ok(sdk) => Some(sdk),
        Err(error) if args.thorough => return Err(error),
        Err(error) => {
            ensure!(managed::has_mono(), "no mono ({GET_MONO}), and {error:#}");
            steps.skip("build for .NET Standard 2.0", &format!("{error:#}"));
            None
        }
    };
    if managed::has_mono() {
        steps.run("build for .NET Framework 4.0", || {
            managed::build_framework(args.release).map(|()| Outcome::check(true))
        });
    }
    if let Some(sdk) = &sdk {
        steps.run("build for .NET Standard 2.0", || {
            managed::build_standard(sdk, args.release).map(|()| Outcome::check(true))
        });
    }
    if args.build {
        return Ok(steps.summary());
    }
    let runtimes = Runtime::all();
    for runtime in &runtimes {
        steps.run(&format!("tests on {}", runtime.name), || tests(runtime, args.thorough));
    }
    let present = runtimes.iter().filter(|runtime| runtime.is_here);
    for runtime in present.take(if args.thorough { usize::MAX } else { 1 }) {
        hosts(&mut steps, runtime, args.thorough)?;
    }
    if let Some(sdk) = sdk.filter(|_| managed::has_mono()) {
        let library = managed::standard_output().join(managed::library_name());
        steps.run("the package, with this library", || {
            nuget::rehearse(&sdk, library).map(|()| Outcome::check(true))
        });
    }
    Ok(steps.summary())
}

/// Builds the bindings, their host and their tests for mono.
pub(crate) fn add_build_step(steps: &mut Steps) {
    steps.run(BUILT_FOR_MONO, || managed::build_framework(false).map(|()| Outcome::check(true)));
}

/// The tests on mono, on the runtime of the SDK and of the package, after [`add_build_step`].
pub(crate) fn add_steps(steps: &mut Steps) {
    steps.run("managed bindings on mono", || tests(&Runtime::mono(), true));
    prerequisites::with_dotnet(steps, "managed bindings on .NET", |sdk| {
        managed::build_standard(sdk, false)?;
        tests(&Runtime::of(Some(sdk)), true)
    });
    nuget::add_steps(steps);
}

/// Runs the tests of the bindings on a runtime; says what gets it where it is not.
fn tests(runtime: &Runtime, needed: bool) -> Result<Outcome> {
    if !runtime.is_here {
        ensure!(!needed, "{} is not here: {}", runtime.name, runtime.install);
        println!("skipped: {} is not here: {}", runtime.name, runtime.install);
        return Ok(Outcome::skipped());
    }
    // Tests of how a process ends cannot remove its files.
    let scratch = native::target().join(format!("dotnet-scratch-{}", std::process::id()));
    std::fs::create_dir_all(&scratch)?;
    let mut tests = runtime.command("ManagedRSLib.Tests");
    let outcome = steps::test_command(tests.current_dir(root()).env("TMPDIR", &scratch))?;
    if outcome.is_ok() {
        std::fs::remove_dir_all(&scratch)?;
    }
    Ok(outcome)
}

/// The host contract, an upgrade, and sets of three languages.
fn hosts(steps: &mut Steps, runtime: &Runtime, thorough: bool) -> Result<()> {
    let cpp = cpp_host_template(&native::build_programs(false)?[0]);
    let csharp = runtime.host_template();
    let name = runtime.name;
    steps.run(&format!("host contract, {name}"), || rsl(&["conformance", "--host", &csharp]));
    steps.run(&format!("upgrade to C#, {name}"), || {
        rsl(&["upgrade", "classic-3", "--json", "--new", &csharp])
    });
    let all = ["--host", "rsl", "--host", &cpp, "--host", &csharp];
    for version in ["3", "6"] {
        steps.run(&format!("Rust, C++, C#: version {version}, {name}"), || {
            rsl(&[&["demo", "--protocol", version, "--kills", "3"], &all[..]].concat())
        });
        let scenarios: &[&str] = if thorough { &["grow", "shrink", "replace-primary"] } else { &[] };
        for scenario in scenarios {
            steps.run(&format!("Rust, C++, C#: {scenario}, {version}, {name}"), || {
                rsl(&[&["demo", "--protocol", version, "--scenario", scenario], &all[..]].concat())
            });
        }
    }
    Ok(())
}

fn rsl(arguments: &[&str]) -> Result<Outcome> {
    steps::command(Command::new(native::rsl()?).args(arguments))
}

/// How the C++ host is started.
fn cpp_host_template(program: &Path) -> String {
    format!(
        "'{}' --id {{id}} --dir {{dir}} --version {{version}} --members {{members}} --self {{self}} \
         --control {{control}} --events {{events}} --execlog {{execlog}}",
        program.display()
    )
}
