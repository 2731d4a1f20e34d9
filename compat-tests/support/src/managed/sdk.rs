//! The .NET SDK: where it comes from, its commands and its C# compiler.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};

use super::{GET_DOTNET, cache, option, output};

/// The oldest SDK that will do, and the one that is installed.
const VERSION: u32 = 10;
/// The directory of the cache that holds the packages from conda-forge.
const INSTALLED: &str = "sdk10";
/// The same for the runtime for Windows.
const INSTALLED_FOR_WINDOWS: &str = "runtime10win";
/// How the names of the directories begin in which an installation is prepared.
const UNFINISHED: &str = "unfinished-";

/// A .NET SDK of version 10 or later, with ASP.NET Core.
#[derive(Clone, Debug)]
pub struct Sdk {
    /// Where `dotnet` itself is, and not a link to it.
    root: PathBuf,
    /// The directory of the newest SDK below `root`.
    directory: PathBuf,
}

impl Sdk {
    /// That of the `dotnet` on the path if it will do, or else the one that [`Sdk::get`] has installed.
    #[must_use]
    pub fn find() -> Option<Sdk> {
        Sdk::find_in(&path(), &cache())
    }

    /// Like [`Sdk::find`], but where there is none, the `micromamba` on the path installs it from
    /// conda-forge.
    ///
    /// # Errors
    /// With what to install, if there is no `micromamba`, the user declines, or the installation fails.
    pub fn get() -> Result<Sdk> {
        Sdk::get_in(&path(), &cache(), crate::consent::to_install)
            .with_context(|| format!("no .NET SDK ({GET_DOTNET})"))
    }

    fn find_in(path: &OsStr, cache: &Path) -> Option<Sdk> {
        let on_path = program("dotnet", path).and_then(|dotnet| Sdk::of(&dotnet));
        on_path.or_else(|| Sdk::of(&cache.join(INSTALLED).join("lib/dotnet/dotnet")))
    }

    fn get_in(path: &OsStr, cache: &Path, is_allowed: fn(&str) -> bool) -> Result<Sdk> {
        if let Some(sdk) = Sdk::find_in(path, cache) {
            return Ok(sdk);
        }
        let micromamba = program("micromamba", path).context("micromamba is not on the path")?;
        let what = format!(".NET {VERSION} from conda-forge (700 MB) into {}", cache.display());
        ensure!(is_allowed(&what), "its installation was declined");
        let _lock = lock(cache)?;
        if Sdk::find_in(path, cache).is_none() {
            install(&micromamba, cache, INSTALLED, &[], "dotnet-sdk")?;
        }
        Sdk::find_in(path, cache).context("what micromamba has installed does not run here")
    }

    /// The newest SDK of a `dotnet`, if it will do.
    fn of(dotnet: &Path) -> Option<Sdk> {
        let list = |what| String::from_utf8(Command::new(dotnet).arg(what).output().ok()?.stdout).ok();
        let will_do = |version: &str| {
            version.split('.').next().and_then(|major| major.parse::<u32>().ok()) >= Some(VERSION)
        };
        // The lines are "10.0.100 [DIRECTORY]", the newest last, and "Microsoft.AspNetCore.App 10.0.0
        // [DIRECTORY]".
        let (sdks, runtimes) = (list("--list-sdks")?, list("--list-runtimes")?);
        let (version, sdks) = sdks.lines().last()?.strip_suffix(']')?.split_once(" [")?;
        let mut web = runtimes.lines().filter_map(|line| line.strip_prefix("Microsoft.AspNetCore.App "));
        let (root, directory) = (Path::new(sdks).parent()?.to_owned(), Path::new(sdks).join(version));
        (will_do(version) && web.any(will_do)).then_some(Sdk { root, directory })
    }

    /// `dotnet` itself, which also runs programs.
    pub(super) fn program(&self) -> PathBuf {
        self.root.join("dotnet")
    }

    /// `dotnet`, which asks no server for news and leaves no process behind. Everything that it writes is in
    /// `target/dotnet/obj` or where the arguments say. The caller names the sources of packages.
    #[must_use]
    pub fn dotnet(&self) -> Command {
        let mut command = Command::new(self.program());
        let own = output().join("obj");
        command.env("DOTNET_ROOT", &self.root);
        command.env("DOTNET_CLI_HOME", own.join("home")).env("NUGET_PACKAGES", own.join("packages"));
        command.envs([
            ("DOTNET_ROLL_FORWARD", "Major"),
            ("DOTNET_SYSTEM_GLOBALIZATION_INVARIANT", "1"),
            ("DOTNET_CLI_TELEMETRY_OPTOUT", "1"),
            ("DOTNET_CLI_WORKLOAD_UPDATE_NOTIFY_DISABLE", "true"),
            ("DOTNET_GENERATE_ASPNET_CERTIFICATE", "false"),
            ("DOTNET_ADD_GLOBAL_TOOLS_TO_PATH", "false"),
            ("DOTNET_NOLOGO", "1"),
            ("MSBUILDDISABLENODEREUSE", "1"),
            // MSBuild takes these for properties.
            ("NuGetAudit", "false"),
            ("UseSharedCompilation", "false"),
        ]);
        command
    }

    /// [`Sdk::dotnet`] for a command that builds a project. MSBuild and the compiler end after seconds, so
    /// optimising their own code costs more than it saves.
    #[must_use]
    pub fn msbuild(&self) -> Command {
        let mut command = self.dotnet();
        command.envs([
            ("DOTNET_TieredCompilation", "1"),
            ("DOTNET_TieredPGO", "0"),
            // Hexadecimal milliseconds before anything is optimised.
            ("DOTNET_TC_CallCountingDelayMs", "fffff"),
            ("DOTNET_EnableWriteXorExecute", "0"),
            ("DOTNET_gcServer", "0"),
        ]);
        command
    }

    /// The C# compiler against the reference assembly of .NET Standard 2.0, every warning an error.
    pub fn compiler(&self) -> Command {
        let mut csc = self.dotnet();
        csc.arg("exec").arg(self.directory.join("Roslyn/bincore/csc.dll"));
        // The sources are C# 7.2, as mono's compiler checks; a later language is needed to write down what
        // may be null.
        csc.args(["-nologo", "-noconfig", "-nostdlib", "-langversion:8", "-nullable:annotations"]);
        csc.args(["-warnaserror", "-unsafe"]);
        csc.args(["-optimize", "-debug:portable", "-deterministic", "-define:NETSTANDARD2_0"]);
        csc.arg(option("-r:", &self.directory.join("ref/netstandard.dll")));
        csc
    }
}

/// The `dotnet.exe` of .NET 10 for Windows x86_64, with ASP.NET Core and without an SDK. If it is missing,
/// the `micromamba` on the path installs it from conda-forge.
///
/// # Errors
/// If there is no `micromamba`, the user declines, or the installation fails.
pub fn get_windows_runtime() -> Result<PathBuf> {
    let cache = cache();
    let dotnet = cache.join(INSTALLED_FOR_WINDOWS).join("dotnet/dotnet.exe");
    if dotnet.is_file() {
        return Ok(dotnet);
    }
    let what = format!(".NET {VERSION} for Windows from conda-forge (110 MB) into {}", cache.display());
    let micromamba =
        program("micromamba", &path()).with_context(|| format!("micromamba is needed to install {what}"))?;
    ensure!(crate::consent::to_install(&what), "the installation of {what} was declined");
    let _lock = lock(&cache)?;
    if !dotnet.is_file() {
        install(&micromamba, &cache, INSTALLED_FOR_WINDOWS, &["--platform", "win-64"], "dotnet-runtime")?;
    }
    ensure!(dotnet.is_file(), "micromamba has not installed {}", dotnet.display());
    Ok(dotnet)
}

/// Checkouts share the cache. Whoever waits here finds what the other has installed.
fn lock(cache: &Path) -> Result<File> {
    fs::create_dir_all(cache).with_context(|| cache.display().to_string())?;
    let lock = File::create(cache.join("sdk.lock")).with_context(|| cache.display().to_string())?;
    lock.lock()?;
    Ok(lock)
}

fn path() -> OsString {
    std::env::var_os("PATH").unwrap_or_default()
}

fn program(name: &str, path: &OsStr) -> Option<PathBuf> {
    std::env::split_paths(path).map(|directory| directory.join(name)).find(|file| file.is_file())
}

/// Installs `package` and ASP.NET Core as the directory `name` of the cache. It installs into a directory of
/// its own and renames that, so an interrupted installation is never taken for a complete one. The packages
/// find their files by relative paths, and do not mind.
fn install(micromamba: &Path, cache: &Path, name: &str, options: &[&str], package: &str) -> Result<()> {
    for entry in fs::read_dir(cache)?.flatten() {
        if entry.file_name().to_string_lossy().starts_with(UNFINISHED) {
            // The micromamba of an interrupted run may still write there. What stays only takes room.
            _ = fs::remove_dir_all(entry.path());
        }
    }
    let installed = cache.join(name);
    println!("installing .NET {VERSION} from conda-forge into {}", installed.display());
    let stage = tempfile::Builder::new().prefix(UNFINISHED).tempdir_in(cache)?;
    let prefix = stage.path().join("prefix");
    let mut create = Command::new(micromamba);
    create.args(["create", "--prefix"]).arg(&prefix).args(["--yes", "--quiet"]).args(options);
    create.args(["--override-channels", "--channel", "conda-forge"]);
    create.args([package, "dotnet-aspnetcore"].map(|package| format!("{package}={VERSION}")));
    // The downloads go away with the stage, so an interruption cannot damage the user's own cache of
    // packages.
    create.env("CONDA_PKGS_DIRS", stage.path().join("downloads"));
    let status = create.stdin(Stdio::null()).status().with_context(|| micromamba.display().to_string())?;
    ensure!(status.success(), "micromamba could not install it ({status})");
    if installed.exists() {
        // It does not run, or we would not be here.
        fs::rename(&installed, stage.path().join("damaged"))?;
    }
    fs::rename(prefix, &installed).with_context(|| installed.display().to_string())
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    /// A `micromamba` that counts its runs and installs the script `new`. With a file `fails`, it fails after
    /// that.
    const MICROMAMBA: &str = r#"here=${0%/*}; echo "$*" >>"$here/runs"
        mkdir -p "$3/lib/dotnet" && cp "$here/new" "$3/lib/dotnet/dotnet" && [ ! -e "$here/fails" ]"#;

    /// A machine whose path is one directory, with the cache in it.
    struct Machine(tempfile::TempDir);

    impl Machine {
        fn new() -> Machine {
            Machine(tempfile::tempdir().unwrap())
        }

        fn with_micromamba() -> Machine {
            let machine = Machine::new();
            machine.script("micromamba", MICROMAMBA);
            machine.dotnet("new", &["10.0.100"], "10.0.0");
            machine
        }

        fn file(&self, name: &str) -> PathBuf {
            self.0.path().join(name)
        }

        fn script(&self, name: &str, text: &str) {
            // A child writes the file: one that this process has open for writing cannot be executed while
            // another test forks.
            let write = r#"printf '#!/bin/sh\n%s\n' "$1" >"$2" && chmod +x "$2""#;
            crate::native::run(Command::new("sh").args(["-c", write, "sh", text]).arg(self.file(name)))
                .unwrap();
        }

        fn dotnet(&self, name: &str, sdks: &[&str], web: &str) {
            let sdks = sdks.join(" ");
            let text = format!(
                r#"if [ "$1" = --list-sdks ]; then for sdk in {sdks}; do echo "$sdk [${{0%/*}}/sdk]"; done
                else echo "Microsoft.AspNetCore.App {web} [a]"; echo "Microsoft.NETCore.App 10.0.0 [b]"; fi"#
            );
            self.script(name, &text);
        }

        fn find(&self) -> Option<Sdk> {
            Sdk::find_in(self.0.path().as_os_str(), &self.file("cache"))
        }

        fn get(&self) -> Result<Sdk> {
            Sdk::get_in(self.0.path().as_os_str(), &self.file("cache"), |_| true)
        }

        fn runs(&self) -> Vec<String> {
            fs::read_to_string(self.file("runs")).unwrap_or_default().lines().map(str::to_owned).collect()
        }
    }

    #[test]
    fn the_dotnet_on_the_path_counts_from_version_10_with_asp_net_core() {
        for (sdks, web, taken) in [
            (&["9.0.300", "10.0.100"][..], "10.0.0", Some("10.0.100")),
            (&["11.0.100-preview.1"], "11.0.0-preview.1", Some("11.0.100-preview.1")),
            (&["9.0.300"], "10.0.0", None),
            (&["10.0.100"], "9.0.5", None),
            (&[], "10.0.0", None),
        ] {
            let machine = Machine::new();
            machine.dotnet("dotnet", sdks, web);
            let expected = taken.map(|version| machine.file("sdk").join(version));
            assert_eq!(machine.find().map(|sdk| sdk.directory), expected, "{sdks:?} {web}");
        }
    }

    #[test]
    fn conda_forge_is_asked_once_and_only_if_the_path_has_nothing_that_will_do() {
        let machine = Machine::with_micromamba();
        machine.dotnet("dotnet", &["10.0.100"], "10.0.0");
        assert_eq!(machine.get().unwrap().root, machine.0.path());
        assert!(machine.runs().is_empty());

        machine.dotnet("dotnet", &["8.0.100"], "8.0.0");
        std::thread::scope(|scope| {
            for _ in 0..3 {
                scope.spawn(|| {
                    assert_eq!(machine.get().unwrap().root, machine.file("cache/sdk10/lib/dotnet"))
                });
            }
        });
        let asked = "--override-channels --channel conda-forge dotnet-sdk=10 dotnet-aspnetcore=10";
        assert!(matches!(&machine.runs()[..], [run] if run.ends_with(asked)), "{:?}", machine.runs());

        machine.dotnet("dotnet", &["10.0.100"], "10.0.0");
        assert_eq!(machine.find().unwrap().root, machine.0.path());
    }

    #[test]
    fn an_unfinished_or_damaged_installation_is_not_used_and_is_replaced() {
        let machine = Machine::with_micromamba();
        fs::write(machine.file("fails"), "").unwrap();
        assert!(machine.get().unwrap_err().to_string().starts_with("micromamba could not install it"));
        assert!(machine.find().is_none());

        fs::remove_file(machine.file("fails")).unwrap();
        for left in ["cache/unfinished-killed/prefix", "cache/sdk10/lib"] {
            fs::create_dir_all(machine.file(left)).unwrap();
        }
        machine.get().unwrap();
        let mut names: Vec<_> =
            machine.file("cache").read_dir().unwrap().map(|entry| entry.unwrap().file_name()).collect();
        names.sort();
        assert_eq!(names, ["sdk.lock", "sdk10"]);
    }

    #[test]
    fn without_micromamba_nothing_is_installed() {
        let machine = Machine::new();
        assert_eq!(machine.get().unwrap_err().to_string(), "micromamba is not on the path");
        assert!(!machine.file("cache").exists());
    }
}
