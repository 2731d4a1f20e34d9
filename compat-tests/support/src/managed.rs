//! Builds the managed bindings and their programs, and knows the .NET runtimes of this machine that they run
//! on.
//!
//! Two builds of one source: for .NET Framework 4.0 with mono's compiler into `target/dotnet`, for .NET
//! Standard 2.0 with Roslyn into `target/dotnet/netstandard2.0`. The native library lies beside both, the
//! assembly without a strong name in `unsigned` below.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

pub use self::sdk::{Sdk, get_windows_runtime};
use crate::native::{self, Language, root, target};

mod sdk;

/// The command that gets mono and its compiler.
pub const GET_MONO: &str = "apt-get install -y --no-install-recommends mono-mcs mono-devel";
/// What to do for an SDK.
pub const GET_DOTNET: &str = "install the .NET 10 SDK, or micromamba, with which `cargo xtask dotnet --build` gets it from conda-forge";
/// The command that gets .NET Core 3.1 for Linux and Windows.
pub const GET_CORE: &str = "compat-tests/toolchain/dotnet.sh";

/// A program over the bindings.
struct Program {
    name: &'static str,
    /// The directory of its sources.
    directory: &'static str,
    /// With a strong name: then everything that it refers to needs one, too.
    is_signed: bool,
    /// Compiled against the surface of the specification under another key, as services were against the
    /// legacy assembly.
    is_legacy: bool,
}

const fn program(name: &'static str, directory: &'static str) -> Program {
    Program { name, directory, is_signed: false, is_legacy: false }
}

const PROGRAMS: [Program; 6] = [
    program("RSLHost", "Host"),
    Program { is_signed: true, ..program("ManagedRSLib.Tests", "Tests") },
    program("Counter", "Samples/Counter"),
    program("KeyValue", "Samples/KeyValue"),
    Program { is_signed: true, ..program("Services", "Services") },
    Program { is_signed: true, is_legacy: true, ..program("Services.Legacy", "Services") },
];

/// What the programs need of a runtime. A `dotnet` that has several takes its newest.
pub const RUNTIME_CONFIG: &str = r#"{ "runtimeOptions": { "tfm": "netcoreapp3.1", "rollForward": "LatestMajor",
  "framework": { "name": "Microsoft.NETCore.App", "version": "3.1.0" },
  "configProperties": { "System.Globalization.Invariant": true } } }
"#;

/// Where the assemblies for .NET Framework go, and below it everything else.
#[must_use]
pub fn output() -> PathBuf {
    target().join("dotnet")
}

/// Where the assemblies for .NET Standard go.
#[must_use]
pub fn standard_output() -> PathBuf {
    output().join("netstandard2.0")
}

/// Whether mono and its compiler are here.
#[must_use]
pub fn has_mono() -> bool {
    ["mcs", "mono"]
        .iter()
        .all(|tool| Command::new(tool).arg("--version").output().is_ok_and(|output| output.status.success()))
}

/// A .NET runtime that the bindings are tested on.
#[derive(Clone, Debug)]
pub struct Runtime {
    /// For people.
    pub name: &'static str,
    /// What gets it, when it is not here.
    pub install: &'static str,
    /// Whether it is here.
    pub is_here: bool,
    program: OsString,
    standard: bool,
}

impl Runtime {
    /// All that there are.
    #[must_use]
    pub fn all() -> Vec<Runtime> {
        let (mono, sdk) = (has_mono(), Sdk::find());
        let on_mono = |name, standard: bool| Runtime {
            name,
            install: if mono { GET_DOTNET } else { GET_MONO },
            is_here: mono && (!standard || sdk.is_some()),
            program: "mono".into(),
            standard,
        };
        let core = Runtime {
            name: ".NET Core 3.1",
            install: if sdk.is_some() { GET_CORE } else { GET_DOTNET },
            is_here: sdk.is_some() && core_dotnet().is_file(),
            program: core_dotnet().into(),
            standard: true,
        };
        vec![
            on_mono("mono, .NET Framework 4.0", false),
            on_mono("mono, .NET Standard 2.0", true),
            core,
            Runtime::of(sdk.as_ref()),
        ]
    }

    /// The one that comes with an SDK.
    #[must_use]
    pub fn of(sdk: Option<&Sdk>) -> Runtime {
        let program = sdk.map_or_else(|| "dotnet".into(), |sdk| sdk.program().into());
        Runtime {
            name: ".NET 10 or later",
            install: GET_DOTNET,
            is_here: sdk.is_some(),
            program,
            standard: true,
        }
    }

    /// The one that every machine of ours has.
    #[must_use]
    pub fn mono() -> Runtime {
        Self::all().swap_remove(0)
    }

    /// A program on this runtime.
    #[must_use]
    pub fn command(&self, program: &str) -> Command {
        let mut command = Command::new(&self.program);
        command.arg(self.assembly(program));
        command
    }

    /// How the C# host is started, for `rsl conformance` and `rsl demo`.
    #[must_use]
    pub fn host_template(&self) -> String {
        format!(
            "'{}' '{}' --id {{id}} --dir {{dir}} --version {{version}} --members {{members}} --self {{self}} \
             --control {{control}} --events {{events}} --execlog {{execlog}}",
            self.program.display(),
            self.assembly("RSLHost").display()
        )
    }

    fn assembly(&self, program: &str) -> PathBuf {
        if self.standard {
            standard_output().join(format!("{program}.dll"))
        } else {
            output().join(format!("{program}.exe"))
        }
    }
}

/// Where the SDK from conda-forge and the runtimes of `toolchain/dotnet.sh` are kept.
fn cache() -> PathBuf {
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    variable("RSL_DOTNET_DIR").unwrap_or_else(|| {
        let home = || variable("HOME").unwrap_or_else(std::env::temp_dir);
        variable("XDG_CACHE_HOME").unwrap_or_else(|| home().join(".cache")).join("rsl-dotnet")
    })
}

/// .NET Core 3.1 for Linux, where `toolchain/dotnet.sh` puts it.
#[must_use]
pub fn core_dotnet() -> PathBuf {
    cache().join("core31/dotnet")
}

/// .NET Core 3.1 for Windows, where `toolchain/dotnet.sh` puts it.
#[must_use]
pub fn windows_dotnet() -> PathBuf {
    cache().join("core31win/dotnet.exe")
}

/// Compiles everything for .NET Framework 4.0 with mono's compiler.
///
/// # Errors
/// With what cargo or the compiler says.
pub fn build_framework(release: bool) -> Result<()> {
    ensure!(has_mono(), "the C# compiler and runtime are missing: {GET_MONO}");
    let mcs = || {
        let mut mcs = Command::new("mcs");
        mcs.args(["-sdk:4.0-api", "-langversion:7.2", "-warnaserror", "-unsafe", "-optimize", "-debug"]);
        mcs.args(["-define:NET40", "-r:System.dll", "-r:System.Core.dll", "-r:System.Xml.dll"]);
        mcs.arg("-r:System.Runtime.Serialization.dll");
        mcs
    };
    build(&output(), "exe", release, mcs)
}

/// Compiles everything for .NET Standard 2.0.
///
/// # Errors
/// With what cargo or the compiler says.
pub fn build_standard(sdk: &Sdk, release: bool) -> Result<()> {
    let out = standard_output();
    build(&out, "dll", release, || sdk.compiler())?;
    for program in PROGRAMS {
        std::fs::write(out.join(format!("{}.runtimeconfig.json", program.name)), RUNTIME_CONFIG)?;
    }
    Ok(())
}

/// Builds everything for .NET Standard 2.0, and copies it into a new directory with the DLLs for Windows.
///
/// # Errors
/// With what a compiler says, or when the library for Windows has not been built.
pub fn build_for_windows(sdk: &Sdk) -> Result<tempfile::TempDir> {
    build_standard(sdk, false)?;
    let (from, to) = (standard_output(), tempfile::tempdir()?);
    for entry in std::fs::read_dir(&from)? {
        let entry = entry?;
        if entry.file_type()?.is_file() && entry.file_name() != library_name() {
            std::fs::copy(entry.path(), to.path().join(entry.file_name()))?;
        }
    }
    for name in ["spec", "unsigned", "other", "foreign"] {
        std::fs::create_dir(to.path().join(name))?;
    }
    for name in ["spec/ManagedRSLib.dll", "spec/managed.md", "unsigned/ManagedRSLib.dll"] {
        std::fs::copy(from.join(name), to.path().join(name))?;
    }
    std::fs::copy(crate::windows::built("rsl.dll")?, to.path().join("rsl.dll"))?;
    for stand_in in ["other", "foreign"] {
        let mut gcc = Command::new("x86_64-w64-mingw32-gcc-posix");
        gcc.arg("-shared").arg(from.join(stand_in).join("library.c"));
        native::run(gcc.arg("-o").arg(to.path().join(stand_in).join("rsl.dll")))?;
    }
    Ok(to)
}

/// Compiles all assemblies and puts the native library beside them.
fn build(out: &Path, extension: &str, release: bool, compiler: impl Fn() -> Command) -> Result<()> {
    std::fs::create_dir_all(out).with_context(|| out.display().to_string())?;
    let stage = tempfile::Builder::new().prefix("build-").tempdir_in(out)?;
    compile(stage.path(), extension, release, compiler)?;
    move_into(stage.path(), out).with_context(|| out.display().to_string())
}

/// Puts the files of one directory into another, in the place of those of the same name. A process that has
/// mapped an old one keeps it. Written over, the old one would lose its relocations in that process, whose
/// next call goes to address 0.
fn move_into(from: &Path, to: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let place = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            move_into(&entry.path(), &place)?;
        } else {
            std::fs::rename(entry.path(), place)?;
        }
    }
    Ok(())
}

fn compile(out: &Path, extension: &str, release: bool, compiler: impl Fn() -> Command) -> Result<()> {
    std::fs::create_dir_all(out.join("spec"))?;
    let library = native::library(release)?.join(library_name());
    std::fs::copy(&library, out.join(library_name())).with_context(|| library.display().to_string())?;
    let surface = surface(out, compiler())?;
    std::fs::write(out.join("Services.Legacy.exe.config"), app_config()?)?;
    stand_ins(out)?;
    let bindings = out.join("ManagedRSLib.dll");
    std::fs::create_dir_all(out.join("unsigned"))?;
    let product_version = out.join("spec/ProductVersion.cs");
    let version = format!("{}+{}", env!("CARGO_PKG_VERSION"), commit());
    std::fs::write(
        &product_version,
        format!("[assembly: System.Reflection.AssemblyInformationalVersion(\"{version}\")]\n"),
    )?;
    for (assembly, is_signed) in [(&bindings, true), (&out.join("unsigned/ManagedRSLib.dll"), false)] {
        let mut library = compiler();
        library.arg("-target:library").arg(option("-doc:", &assembly.with_extension("xml")));
        library.arg(option("-resource:", &kept_by_trimming()));
        library.args(is_signed.then(strong_name));
        library.arg(&product_version);
        native::run(library.arg(sources("ManagedRSLib")).arg(option("-out:", assembly)))?;
    }
    for program in PROGRAMS {
        let mut command = compiler();
        command.arg(option("-r:", if program.is_legacy { &surface } else { &bindings }));
        command.args(program.is_signed.then(strong_name)).arg(sources(program.directory));
        native::run(command.arg(option("-out:", &out.join(format!("{}.{extension}", program.name)))))?;
    }
    Ok(())
}

/// The commit that is checked out, as the product version of an assembly names it.
#[must_use]
pub fn commit() -> String {
    let output = Command::new("git").args(["rev-parse", "HEAD"]).current_dir(root()).output().ok();
    let text = output
        .filter(|output| output.status.success())
        .and_then(|output| String::from_utf8(output.stdout).ok());
    text.as_deref().and_then(|text| text.get(..8)).unwrap_or("unknown").to_owned()
}

/// The list of what a trimmer has to keep. The assembly holds it under the same name.
fn kept_by_trimming() -> PathBuf {
    root().join("csharp-bindings/ManagedRSLib/ILLink.Descriptors.xml")
}

/// What the README of the bindings says to put into `app.config`.
fn app_config() -> Result<String> {
    let readme = std::fs::read_to_string(root().join("csharp-bindings/README.md"))?;
    let example = readme.split("```xml\n").find(|text| text.starts_with("<configuration>"));
    let example = example.and_then(|text| text.split_once("```")).context("no app.config in the README")?;
    Ok(example.0.to_owned())
}

/// The option that gives an assembly a strong name, with the key of the project.
fn strong_name() -> OsString {
    option("-keyfile:", &root().join("csharp-bindings/ManagedRSLib.snk"))
}

/// The surface as the specification has it, to be compared with ours and to compile services against. Its
/// strong name is that of somebody else, as the legacy one is.
fn surface(out: &Path, mut compiler: Command) -> Result<PathBuf> {
    let (assembly, key, version) =
        (out.join("spec/ManagedRSLib.dll"), out.join("spec/other.key"), out.join("spec/Version.cs"));
    std::fs::copy(root().join("docs/spec/managed.md"), out.join("spec/managed.md"))?;
    std::fs::write(&version, "[assembly: System.Reflection.AssemblyVersion(\"6.0.0.0\")]\n")?;
    std::fs::write(&key, OTHER_KEY_START.into_iter().chain([0xa5; 128]).collect::<Vec<u8>>())?;
    compiler.args(["-target:library", "-nowarn:67,414", "-delaysign+"]).arg(option("-keyfile:", &key));
    compiler.arg(version).arg(root().join("docs/spec/tools/ManagedSurface.cs"));
    native::run(compiler.arg(option("-out:", &assembly)))?;
    Ok(assembly)
}

/// How a public key of 1024 bits begins, before its modulus.
const OTHER_KEY_START: [u8; 32] = [
    0x00, 0x24, 0x00, 0x00, 0x04, 0x80, 0x00, 0x00, 0x94, 0x00, 0x00, 0x00, 0x06, 0x02, 0x00, 0x00, 0x00,
    0x24, 0x00, 0x00, b'R', b'S', b'A', b'1', 0x00, 0x04, 0x00, 0x00, 0x01, 0x00, 0x01, 0x00,
];

/// Libraries of the same name that are not ours, for tests: one of another interface, one of something else.
fn stand_ins(out: &Path) -> Result<()> {
    for (directory, text) in [
        ("other", "unsigned rsl_abi_version(void) { return 9u << 16; }\n"),
        ("foreign", "int something_else(void) { return 0; }\n"),
    ] {
        let directory = out.join(directory);
        std::fs::create_dir_all(&directory)?;
        let source = directory.join("library.c");
        std::fs::write(&source, text)?;
        let mut compiler = Command::new(Language::C.compilers().swap_remove(0));
        compiler.args(["-shared", "-fPIC", "-o"]).arg(directory.join(library_name())).arg(source);
        native::run(&mut compiler)?;
    }
    Ok(())
}

/// The file name of the native library.
#[must_use]
pub fn library_name() -> &'static str {
    if cfg!(windows) { "rsl.dll" } else { "librsl.so" }
}

/// All sources in a directory and below it.
fn sources(directory: &str) -> OsString {
    option("-recurse:", &root().join("csharp-bindings").join(directory).join("*.cs"))
}

fn option(name: &str, path: &Path) -> OsString {
    let mut option = OsString::from(name);
    option.push(path);
    option
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::Read as _;

    use super::move_into;

    /// A build beside programs that run: they keep the library that they have mapped.
    #[test]
    fn a_build_leaves_files_in_use_alone() {
        let place = tempfile::tempdir().unwrap();
        let (new, old) = (place.path().join("new"), place.path().join("old"));
        for (directory, text) in [(&new, "new"), (&old, "old")] {
            fs::create_dir_all(directory.join("below")).unwrap();
            fs::write(directory.join("below/library"), text).unwrap();
        }
        let mut in_use = fs::File::open(old.join("below/library")).unwrap();
        move_into(&new, &old).unwrap();
        let mut text = String::new();
        in_use.read_to_string(&mut text).unwrap();
        assert_eq!(text, "old");
        assert_eq!(fs::read_to_string(old.join("below/library")).unwrap(), "new");
    }
}
