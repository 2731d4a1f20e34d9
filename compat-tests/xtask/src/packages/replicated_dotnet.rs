//! The package `Rsl.Replicated`: makes it, and builds and runs its samples and tests from it, outside the
//! checkout.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use compat_support::managed::Sdk;
use compat_support::native;

use crate::base::prerequisites;
use crate::base::sources::{files, root};
use crate::base::steps::{self, Outcome, Steps};
use crate::packages::dotnet_pack::{NativeFile, THIS_SYSTEM, no_registry, pack};

const SOURCES: &str = "csharp-bindings/Replicated";
const SAMPLE: &str = "Samples/KeyValue";
const SAMPLE_TEST: &str = "Samples/KeyValueTest";
/// The project that is made of the first program in the README.
const README: &str = "Readme";

/// What a new user is promised of the sample.
const MOST_LINES: usize = 95;

/// Adds the step of `cargo xtask test`.
pub(crate) fn add_steps(steps: &mut Steps) {
    prerequisites::with_dotnet(steps, "Rsl.Replicated for .NET", |sdk| {
        let feed = tempfile::tempdir()?;
        let natives = [NativeFile::new(THIS_SYSTEM, "librsl.so", &native::library(false)?)];
        make_and_use(sdk, &natives, feed.path())
    });
}

/// Makes the package in the directory `feed`, and tests it.
pub(super) fn make_and_use(sdk: &Sdk, natives: &[NativeFile], feed: &Path) -> Result<Outcome> {
    pack(sdk, &format!("{SOURCES}/Library/Rsl.Replicated.csproj"), natives, feed)?;
    let user = User::new(sdk, feed)?;
    user.build()?;
    user.test_sample()?;
    // The tests mostly wait.
    std::thread::scope(|scope| {
        let published = scope.spawn(|| user.publish(natives));
        let kept = root().join("rsl-core/tests/directories");
        let tests = steps::test_command(user.program("Tests").env("KEPT_DIRECTORIES", kept));
        published.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)).and(tests)
    })
}

fn write(file: &Path, bytes: impl AsRef<[u8]>) -> Result<()> {
    fs::create_dir_all(file.parent().context("a file in a directory")?)?;
    fs::write(file, bytes).with_context(|| file.display().to_string())
}

/// A copy of the samples and tests, which has nothing of the checkout but the package.
struct User<'a> {
    sdk: &'a Sdk,
    feed: &'a Path,
    home: tempfile::TempDir,
}

impl<'a> User<'a> {
    fn new(sdk: &'a Sdk, feed: &'a Path) -> Result<User<'a>> {
        let user = User { sdk, feed, home: tempfile::tempdir()? };
        for source in files(root(), &[".cs", ".csproj", "appsettings.json"])? {
            if let Ok(path) = Path::new(&source.path).strip_prefix(SOURCES)
                && !path.starts_with("Library")
            {
                write(&user.path(path), source.text)?;
            }
        }
        let readme = fs::read_to_string(root().join(SOURCES).join("README.md"))?;
        let program = readme.split("```csharp\n").nth(1).and_then(|rest| rest.split("```").next());
        write(&user.path(README).join("Program.cs"), program.context("no program in the README")?)?;
        fs::copy(user.path(SAMPLE).join("KeyValue.csproj"), user.path(README).join("Readme.csproj"))?;
        fs::create_dir(user.path("tmp"))?;
        Ok(user)
    }

    fn path(&self, below: impl AsRef<Path>) -> PathBuf {
        self.home.path().join(below)
    }

    fn at_home(&self, mut dotnet: Command) -> Command {
        // The shared cache may have an older package of this version, and cargo names directories with
        // another librsl.so.
        dotnet.env("NUGET_PACKAGES", self.path("packages")).env_remove("LD_LIBRARY_PATH");
        dotnet.env("TMPDIR", self.path("tmp")).current_dir(self.home.path());
        dotnet
    }

    fn msbuild(&self, verb: &str, project: &str) -> Command {
        let mut command = self.at_home(self.sdk.msbuild());
        command.args([verb, project, "-v:q", "-c", "Release", "-warnaserror"]);
        command.arg("-p:AnalysisLevel=10-recommended");
        command.arg(format!("-p:RestoreSources={}", self.feed.display()));
        command.arg(no_registry());
        command
    }

    fn program(&self, project: &str) -> Command {
        let mut command = self.at_home(self.sdk.dotnet());
        command.arg(self.path(project).join(format!("bin/Release/net10.0/{}.dll", name(project))));
        command
    }

    fn build(&self) -> Result<()> {
        let projects = [SAMPLE, SAMPLE_TEST, README, "Tests"]
            .map(|project| format!("<Project Path=\"{project}/{}.csproj\" />", name(project)));
        write(&self.path("All.slnx"), format!("<Solution>{}</Solution>", projects.concat()))?;
        native::run(&mut self.msbuild("build", "All.slnx"))
    }

    fn test_sample(&self) -> Result<()> {
        let lines = fs::read_to_string(self.path(SAMPLE).join("Program.cs"))?.lines().count();
        ensure!(lines <= MOST_LINES, "the sample has {lines} lines, and {MOST_LINES} are promised");
        let start = Instant::now();
        native::run(&mut self.program(SAMPLE_TEST))?;
        println!("the sample has {lines} lines, and its test took {:.1?}", start.elapsed());
        Ok(())
    }

    /// Publishing takes the library of the platform, and fails with the reason where the package has none.
    fn publish(&self, natives: &[NativeFile]) -> Result<()> {
        let publish = |platform: &str| {
            let mut command = self.msbuild("publish", README);
            // The SDK has the launcher of its own platform only. The build above has run the analyzers.
            command.args(["-r", platform, "-p:UseAppHost=false", "-p:RunAnalyzers=false", "-o", platform]);
            command
        };
        for platform in ["linux-musl-x64", "osx-arm64"] {
            // The refusal comes before anything needs the program, so its compilation is saved.
            let error =
                native::run(publish(platform).arg("-p:NoBuild=true")).err().map(|error| error.to_string());
            let expected = format!("The package Rsl.Replicated has no native library for {platform}");
            ensure!(error.as_ref().is_some_and(|text| text.contains(&expected)), "for {platform}: {error:?}");
        }
        for NativeFile { runtime, name, built } in natives.iter().filter(|file| file.is_library()) {
            native::run(&mut publish(runtime))?;
            let published =
                fs::read(self.path(runtime).join(name)).with_context(|| format!("{runtime}/{name}"))?;
            ensure!(published == fs::read(built)?, "the library for {runtime} is not {}", built.display());
        }
        Ok(())
    }
}

/// A project has the name of its directory.
fn name(project: &str) -> &str {
    project.rsplit_once('/').map_or(project, |(_, name)| name)
}
