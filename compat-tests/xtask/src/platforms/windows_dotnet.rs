//! Runs the tests of both C# bindings, and the C# guide, on Microsoft's .NET 10 for Windows under Wine.
//!
//! The SDK of this machine compiles the assemblies, which are the same for every system.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use compat_support::managed::{self, Sdk};
use compat_support::native::{self, Language};
use compat_support::windows;

use crate::base::sources::{files, root};
use crate::base::steps::{self, Outcome, Steps};
use crate::languages::{Program, guide};

const REPLICATED: &str = "csharp-bindings/Replicated";

/// What .NET 10 needs under Wine 8.
const VARIABLES: [(&str, &str); 2] = [
    // The default of `wine.sh` also disables `mscoree`, without which Wine does not load the assemblies.
    ("WINEDLLOVERRIDES", "mshtml,winedbg.exe="),
    // Otherwise the runtime crashes when it collects dynamic methods, also in a program without this library.
    ("DOTNET_EnableWriteXorExecute", "0"),
];

/// Adds the steps, which need the library for Windows. They fail if the SDK or the runtime cannot be had.
pub(crate) fn add_steps(steps: &mut Steps) {
    steps.run("Windows: .NET 10 under Wine, ManagedRSLib", || Tools::get()?.managed_tests());
    steps.run("Windows: .NET 10 under Wine, Rsl.Replicated", || Tools::get()?.replicated_tests());
    steps.run("Windows: .NET 10 under Wine, guide", || Tools::get()?.guide());
}

struct Tools {
    sdk: Sdk,
    /// `dotnet.exe`.
    runtime: PathBuf,
    /// `rsl.dll`.
    library: PathBuf,
}

impl Tools {
    fn get() -> Result<Tools> {
        let library = windows::built("rsl.dll")?;
        Ok(Tools { sdk: Sdk::get()?, runtime: managed::get_windows_runtime()?, library })
    }

    fn command(&self, assembly: &Path) -> Command {
        let mut command = windows::wine(&self.runtime);
        command.arg(assembly).envs(VARIABLES);
        command
    }

    /// The tests throw exceptions through native frames, which Wine 8 survives only with `stale_frames.c`.
    fn test_runner(&self, assembly: &Path) -> Result<Command> {
        let workaround = assembly.with_file_name("stale_frames.dll");
        let mut gcc = windows::compiler(Language::C);
        gcc.arg("-shared").arg(root().join("compat-tests/toolchain/stale_frames.c"));
        native::run(gcc.arg("-o").arg(&workaround))?;
        let mut command = self.command(assembly);
        command.env("WINE_WORKAROUND", workaround);
        Ok(command)
    }

    /// The tests of `ManagedRSLib`, and the host contract.
    fn managed_tests(&self) -> Result<Outcome> {
        let built = managed::build_for_windows(&self.sdk)?;
        let mut runner = self.test_runner(&built.path().join("ManagedRSLib.Tests.dll"))?;
        let tests = steps::test_command(&mut runner)?;
        let host = format!("'{}'", built.path().join("RSLHost.dll").display());
        let mut conformance = Command::new(native::rsl()?);
        conformance.args(["conformance", "--host", &windows::host_template(&self.runtime, &host)]);
        Ok(tests.and(steps::command(conformance.envs(VARIABLES))?))
    }

    fn replicated_tests(&self) -> Result<Outcome> {
        let built = self.build_replicated_tests()?;
        let mut tests = self.test_runner(&built.join("Tests.dll"))?;
        steps::test_command(tests.env("KEPT_DIRECTORIES", root().join("rsl-core/tests/directories")))
    }

    /// Builds a copy of the tests and their sample, which refers to the sources of the library in place of
    /// the package. Returns the directory of the assemblies.
    fn build_replicated_tests(&self) -> Result<PathBuf> {
        const PACKAGE: &str = r#"<PackageReference Include="Rsl.Replicated" Version="3.*" />"#;
        let library = root().join(REPLICATED).join("Library/Rsl.Replicated.csproj");
        let reference = format!(r#"<ProjectReference Include="{}" />"#, library.display());
        let copy = tempfile::tempdir()?;
        for source in files(root(), &[".cs", ".csproj", "appsettings.json"])? {
            if let Ok(path) = Path::new(&source.path).strip_prefix(REPLICATED)
                && (path.starts_with("Tests") || path.starts_with("Samples/KeyValue"))
            {
                let is_project = source.path.ends_with(".csproj");
                ensure!(!is_project || source.text.contains(PACKAGE), "{} lacks {PACKAGE}", source.path);
                let file = copy.path().join(path);
                fs::create_dir_all(file.parent().context("a file in a directory")?)?;
                fs::write(file, source.text.replace(PACKAGE, &reference))?;
            }
        }

        let out = windows::directory().join("replicated-tests");
        let no_registry = root().join("compat-tests/toolchain/offline/NuGet.Config");
        let mut build = self.sdk.msbuild();
        build.arg("build").arg(copy.path().join("Tests")).arg("-o").arg(&out);
        build.args(["-v:q", "-c", "Release", "-p:RunAnalyzers=false", "-p:UseAppHost=false"]);
        build.arg(format!("-p:RslOutput={}/languages/", managed::output().display()));
        native::run(build.arg(format!("-p:RestoreConfigFile={}", no_registry.display())))?;
        fs::copy(&self.library, out.join("rsl.dll"))?;
        Ok(out)
    }

    /// The test and the members of the guide run under Wine. Its shell commands run on this system.
    fn guide(&self) -> Result<Outcome> {
        guide::follow_csharp(&self.sdk, |program| {
            let assembly = Path::new(program.words.last().context("a program has an assembly")?);
            fs::copy(&self.library, assembly.with_file_name("rsl.dll"))?;
            let command = self.command(assembly);
            let words = std::iter::once(command.get_program()).chain(command.get_args());
            let variables = VARIABLES.map(|(name, value)| (name.into(), value.into())).into();
            Ok(Program { words: words.map(OsString::from).collect(), variables, ..program })
        })
    }
}
