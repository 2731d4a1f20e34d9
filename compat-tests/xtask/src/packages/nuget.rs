//! `cargo xtask nuget`: makes the package of the managed bindings, looks into it, and uses it in small
//! projects.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, bail, ensure};
use compat_support::managed::{self, GET_CORE, GET_MONO, Sdk};
use compat_support::native;
use compat_support::windows::STATIC_MSVC;

use crate::base::prerequisites;
use crate::base::sources::root;
use crate::base::steps::{Outcome, Steps};
use crate::base::tools::tool;
use crate::packages::contents::VERSION;
use crate::packages::dotnet_pack::{NativeFile, THIS_SYSTEM, no_registry, pack};
use crate::packages::linux::{self, Processor};
use crate::packages::{licences, nuget_samples, windows_arm};

const PROJECT_FILE: &str = "csharp-bindings/ManagedRSLib/ManagedRSLib.csproj";

/// What every package holds beside the native files.
const ENTRIES: &[&str] = &[
    "ManagedRSLib.nuspec",
    "lib/net40/ManagedRSLib.dll",
    "lib/net40/ManagedRSLib.xml",
    "lib/netstandard2.0/ManagedRSLib.dll",
    "lib/netstandard2.0/ManagedRSLib.xml",
    "unsigned/net40/ManagedRSLib.dll",
    "unsigned/netstandard2.0/ManagedRSLib.dll",
    "build/net40/ManagedRSLib.targets",
    "buildTransitive/net40/ManagedRSLib.targets",
    "buildTransitive/netstandard2.0/ManagedRSLib.targets",
    "build/native/ManagedRSLib.targets",
    "build/native/include/rsl.h",
    "build/native/include/rslutil.h",
    "build/native/include/rsl_replicated/replica.h",
    "README.md",
    "LICENSE",
];

/// Prints the name of the assembly and the checksum of "a": the assembly is found, and the native library by
/// it.
const PROGRAM: &str = "using System;\n\
    static class Program { static void Main() { \
    Console.WriteLine(typeof(ManagedRSLib.ManagedRSLUtils).Assembly.FullName); \
    Console.WriteLine(\"{0:x16}\", ManagedRSLib.ManagedRSLUtils.CalculateChecksum(new[] { (byte)'a' })); } }\n";
const CHECKSUM: &str = "d62bafc94e2152f3";

/// How the name of the assembly ends, with a strong name and without.
const SIGNED: &str = "PublicKeyToken=facdb0eebac457c7";
const UNSIGNED: &str = "PublicKeyToken=null";

const PROJECT: &str = r#"<Project Sdk="Microsoft.NET.Sdk">
  <PropertyGroup>
    <OutputType>Exe</OutputType>
    <!-- The only one that the SDK can build for without a registry. -->
    <TargetFramework>net$(BundledNETCoreAppTargetFrameworkVersion)</TargetFramework>
    <UseAppHost>false</UseAppHost>
    <InvariantGlobalization>true</InvariantGlobalization>
    <RestoreSources>FEED</RestoreSources>
    <Nullable>enable</Nullable>
    <TreatWarningsAsErrors>true</TreatWarningsAsErrors>
  </PropertyGroup>
  <ItemGroup>
REFERENCES
  </ItemGroup>
</Project>
"#;

const WINDOWS: &str = "win-x64";

/// Adds the step of `cargo xtask test`. It checks only what goes where, so short texts stand in for the
/// native files.
pub(crate) fn add_steps(steps: &mut Steps) {
    prerequisites::with_dotnet(steps, "package ManagedRSLib", |sdk| {
        let (built, feed) = (fresh("stand-ins")?, fresh("feed")?);
        let mut natives = Vec::new();
        for (runtime, names) in [
            (THIS_SYSTEM, &["librsl.so", "rsl"][..]),
            (WINDOWS, &["rsl.dll", "rsl.exe", "rsl.dll.lib", "rsl.lib", "rsl-host.exe"]),
            ("win-arm64", &["rsl.dll", "rsl.exe", "rsl.dll.lib"]),
        ] {
            fs::create_dir(built.join(runtime))?;
            for name in names.iter().chain(&licences::FILES) {
                let file = NativeFile::new(runtime, name, &built.join(runtime));
                fs::write(&file.built, format!("{name} for {runtime}"))?;
                natives.push(file);
            }
        }
        for (present, advice) in
            [(0, "cargo build --release -p rsl-ffi"), (1, "cargo build --release -p rsl-cli")]
        {
            let error =
                pack(sdk, PROJECT_FILE, &natives[..present], &feed).err().map(|error| error.to_string());
            ensure!(error.as_ref().is_some_and(|text| text.contains(advice)), "not {advice:?} but {error:?}");
        }
        check(&pack(sdk, PROJECT_FILE, &natives, &feed)?, &natives)?;
        Ok(Outcome::check(true))
    });
}

/// Makes and checks the package; true when all is well. A system that was not built for is missing in it,
/// and with `complete` a failure.
pub(crate) fn run(complete: bool) -> Result<bool> {
    let sdk = Sdk::get()?;
    let (natives, feed) = (natives(complete)?, managed::output().join("package"));
    make_and_use(&sdk, &natives, &feed, complete)?;
    let tests = crate::packages::replicated_dotnet::make_and_use(&sdk, &natives, &feed)?;
    ensure!(tests.is_ok(), "the tests of Rsl.Replicated have failed");
    println!("ok: the entries are there; used from projects for .NET Framework and .NET");
    Ok(true)
}

/// The same checks of a package that has only this library and the debug build of the tool, and is put where
/// nobody takes it for a release.
pub(crate) fn rehearse(sdk: &Sdk, library: PathBuf) -> Result<()> {
    let natives = [("librsl.so", library), ("rsl", native::rsl()?)];
    let natives = natives.map(|(name, built)| NativeFile { runtime: THIS_SYSTEM, name, built });
    make_and_use(sdk, &natives, &fresh("feed")?, false)
}

/// `feed` is the directory that gets the package.
fn make_and_use(sdk: &Sdk, natives: &[NativeFile], feed: &Path, complete: bool) -> Result<()> {
    ensure!(managed::has_mono(), "the reference assemblies of .NET Framework are missing: {GET_MONO}");
    let unpacked = check(&pack(sdk, PROJECT_FILE, natives, feed)?, natives)?;
    // An older package of this version may lie in the cache.
    let cached = managed::output().join("obj/packages/managedrslib");
    if cached.exists() {
        fs::remove_dir_all(&cached)?;
    }
    use_on_mono(&unpacked)?;
    let with_windows = natives.iter().any(|file| file.runtime == WINDOWS);
    let usual = format!("<PackageReference Include=\"ManagedRSLib\" Version=\"{VERSION}\" />");
    for (references, name) in [(&usual, SIGNED), (&unsigned_references()?, UNSIGNED)] {
        use_with_sdk(sdk, &project(references, feed)?, name, complete, with_windows)?;
    }
    native::run(Command::new(cached.join(VERSION).join("tools/linux-x64/rsl")).arg("--version"))?;
    if with_windows {
        nuget_samples::check(sdk, feed)?;
    }
    publish(sdk, &project(&usual, feed)?, &unpacked.join("runtimes/linux-x64/native/librsl.so"))
}

/// The files for Linux on x86-64, which it builds, and those that `cargo xtask dist` has built for others.
fn natives(complete: bool) -> Result<Vec<NativeFile>> {
    // Each file has the name that cargo would give it, and the one that it has here.
    let for_linux = [("librsl.so", "librsl.so"), ("rsl", "rsl")];
    let for_windows = [("rsl.dll", "rsl.dll"), ("rsl.exe", "rsl.exe"), ("rsl.dll.lib", "rsl.lib")];
    let with_static = [&for_windows[..], &[("rsl.lib", STATIC_MSVC)]].concat();
    let (mut natives, staged) = (Vec::new(), fresh("native")?);
    for (runtime, target, directory, names) in [
        (THIS_SYSTEM, &*Processor::X86.linux(), linux::build(Processor::X86)?, &for_linux[..]),
        ("linux-arm64", &Processor::Arm.linux(), linux::directory(Processor::Arm), &for_linux),
        (WINDOWS, compat_support::windows::TARGET, compat_support::windows::directory(), &with_static),
        ("win-arm64", windows_arm::TARGET, windows_arm::directory(), &for_windows),
    ] {
        if directory.join(names[0].1).is_file() {
            natives.extend(names.iter().map(|(name, here)| NativeFile {
                runtime,
                name,
                built: directory.join(here),
            }));
            natives.extend(notices(runtime, target, &staged)?);
        } else {
            ensure!(!complete, "{} has no library: cargo xtask dist", directory.display());
            println!("without {runtime}, which cargo xtask dist builds");
        }
    }
    for library in natives.iter_mut().filter(|file| file.name == "librsl.so") {
        // The installed library has its version in its name. Mono asks for the plain one, and takes a library
        // that is loaded only if it is called so.
        let renamed = staged.join(library.runtime);
        fs::copy(&library.built, &renamed)?;
        native::run(tool("patchelf").args(["--set-soname", "librsl.so"]).arg(&renamed))?;
        library.built = renamed;
    }
    Ok(natives)
}

/// Writes the licences of others for the build of one system, below `staged`.
fn notices(runtime: &'static str, target: &str, staged: &Path) -> Result<[NativeFile; 2]> {
    let directory = staged.join("notices").join(runtime);
    licences::write(target, &directory)?;
    Ok(licences::FILES.map(|name| NativeFile::new(runtime, name, &directory)))
}

/// Where the package must have each native file, and the file itself.
fn places(natives: &[NativeFile]) -> Vec<(String, &Path)> {
    let mut places = Vec::new();
    for file @ NativeFile { runtime, name, built } in natives {
        let place = match *name {
            _ if file.is_library() => format!("runtimes/{runtime}/native/{name}"),
            _ if licences::FILES.contains(name) => format!("notices/{runtime}/{name}"),
            "rsl.dll.lib" => format!("build/native/lib/{runtime}/rsl.lib"),
            "rsl.lib" => format!("build/native/lib/{runtime}/{STATIC_MSVC}"),
            _ => format!("tools/{runtime}/{name}"),
        };
        places.push((place, built.as_path()));
        let has_host = natives.iter().any(|other| other.runtime == *runtime && other.name == "rsl-host.exe");
        if file.is_library() && has_host {
            places.push((format!("tools/{runtime}/{name}"), built));
        }
    }
    places
}

/// Unpacks the package, and compares what is in it with what has to be, and with what it was made from.
fn check(package: &Path, natives: &[NativeFile]) -> Result<PathBuf> {
    let unpacked = fresh("unpacked")?;
    zip::ZipArchive::new(fs::File::open(package)?)?.extract(&unpacked)?;
    for entry in ENTRIES {
        let length = fs::metadata(unpacked.join(entry)).with_context(|| format!("no {entry} in it"))?.len();
        ensure!(length > 0, "{entry} is empty");
    }
    let assemblies: Vec<PathBuf> = files(&unpacked.join("lib"))?;
    ensure!(assemblies.len() == 4, "more below lib than the assembly and its comments: {assemblies:?}");
    let assembly = fs::read(unpacked.join("lib/net40/ManagedRSLib.dll"))?;
    let has_commit = String::from_utf8_lossy(&assembly).contains(&format!("{VERSION}+"));
    ensure!(has_commit || !root().join(".git").exists(), "the product version names no commit");
    let described = fs::read_to_string(unpacked.join("ManagedRSLib.nuspec"))?;
    for text in [
        "<id>ManagedRSLib</id>",
        "targetFramework=\".NETFramework4.0\"",
        "targetFramework=\".NETStandard2.0\"",
        ">MIT<",
    ] {
        ensure!(described.contains(text), "{text} is not in the description");
    }
    ensure!(!described.contains("<dependency "), "it depends on other packages");
    let places = places(natives);
    for (place, built) in &places {
        let packed = fs::read(unpacked.join(place)).with_context(|| format!("no {place} in it"))?;
        ensure!(packed == fs::read(built)?, "{place} is not {}", built.display());
    }
    let mut packed = files(&unpacked)?;
    let directories =
        ["runtimes", "tools", "notices", "build/native/lib"].map(|directory| unpacked.join(directory));
    packed.retain(|file| directories.iter().any(|directory| file.starts_with(directory)));
    ensure!(packed.len() == places.len(), "more native files than were built: {packed:?}");
    Ok(unpacked)
}

/// Compiles against the net40 assembly and runs beside the package's `runtimes`, as its targets file lays
/// them out.
fn use_on_mono(unpacked: &Path) -> Result<()> {
    let place = fresh("framework")?;
    let native = place.join("runtimes/linux-x64/native");
    fs::create_dir_all(&native)?;
    fs::copy(unpacked.join("lib/net40/ManagedRSLib.dll"), place.join("ManagedRSLib.dll"))?;
    fs::copy(unpacked.join("runtimes/linux-x64/native/librsl.so"), native.join("librsl.so"))?;
    fs::write(place.join("Program.cs"), PROGRAM)?;
    let mut mcs = Command::new("mcs");
    native::run(mcs.current_dir(&place).args(["-sdk:4.0-api", "-r:ManagedRSLib.dll", "Program.cs"]))?;
    answers(Command::new("mono").current_dir(&place).arg("Program.exe"), SIGNED)
}

/// How the README says that a project refers to the assembly without a strong name.
fn unsigned_references() -> Result<String> {
    let readme = fs::read_to_string(root().join("csharp-bindings/README.md"))?;
    let example = readme.split("```xml\n").find(|text| text.starts_with("<PackageReference "));
    let example =
        example.and_then(|text| text.split_once("```")).context("no such references in the README")?;
    Ok(example.0.to_owned())
}

/// Makes a project that refers to the package, and says where it is.
fn project(references: &str, feed: &Path) -> Result<PathBuf> {
    let place = fresh("project")?;
    fs::write(place.join("Program.cs"), PROGRAM)?;
    let text = PROJECT.replace("REFERENCES", references).replace("FEED", &feed.to_string_lossy());
    fs::write(place.join("Program.csproj"), text)?;
    Ok(place)
}

/// `dotnet build` or `dotnet publish` of a project, with nothing but the package to choose from.
fn sdk_command(sdk: &Sdk, verb: &str, project: &Path) -> Command {
    let mut command = sdk.dotnet();
    command.current_dir(project).args([verb, "-nologo", "-v:q", "-c", "Release"]);
    command.arg(no_registry());
    command
}

/// Builds a project that refers to the package and runs it, also on .NET Core 3.1; on that for Windows under
/// Wine when the package has something for it. With `complete`, a missing .NET Core is a failure.
fn use_with_sdk(sdk: &Sdk, place: &Path, name: &str, complete: bool, with_windows: bool) -> Result<()> {
    native::run(sdk_command(sdk, "build", place).args(["-o", "out"]))?;
    let program = place.join("out/Program.dll");
    answers(sdk.dotnet().arg(&program), name)?;

    // The SDK has no reference assemblies of .NET Core 3.1. The files of the package stay as the build has
    // laid them out, and only the program is compiled again, for .NET Standard.
    let mut compiler = sdk.compiler();
    compiler.current_dir(place).args(["-r:out/ManagedRSLib.dll", "-out:out/Program.dll", "Program.cs"]);
    native::run(&mut compiler)?;
    fs::write(program.with_extension("runtimeconfig.json"), managed::RUNTIME_CONFIG)?;
    let (linux, windows) = (managed::core_dotnet(), managed::windows_dotnet());
    for (dotnet, mut command, is_wanted) in [
        (&linux, Command::new(&linux), true),
        (&windows, compat_support::windows::wine(&windows), with_windows),
    ] {
        if is_wanted && dotnet.is_file() {
            answers(command.arg(&program), name)?;
            if *dotnet == windows {
                // A project may still copy the legacy library. Any DLL without our functions stands in for
                // it.
                let mut compiler = Command::new("x86_64-w64-mingw32-gcc-posix");
                native::run(compiler.current_dir(place).args([
                    "-shared",
                    "-xc",
                    "/dev/null",
                    "-o",
                    "out/RSL.dll",
                ]))?;
                answers(&mut command, name)?;
            }
        } else if is_wanted {
            ensure!(!complete, "{} is missing: {GET_CORE}", dotnet.display());
            println!("skipped: {} is missing: {GET_CORE}", dotnet.display());
        }
    }
    Ok(())
}

/// Publishes a project for a platform that the package has, for those that it lacks, and with a library of
/// the user.
fn publish(sdk: &Sdk, place: &Path, packaged: &Path) -> Result<()> {
    let publishing = |platform: &str, library: &str| {
        let mut command = sdk_command(sdk, "publish", place);
        command.args(["--no-self-contained", "-r", platform, "-o"]).arg(format!("out/{platform}"));
        command.args((!library.is_empty()).then(|| format!("-p:RslNativeLibrary={library}")));
        command
    };
    native::run(&mut publishing("linux-x64", ""))?;
    answers(sdk.dotnet().arg(place.join("out/linux-x64/Program.dll")), SIGNED)?;
    for (platform, library, error) in [
        ("linux-musl-x64", "", "RSL0001: The package ManagedRSLib has no native library for linux-musl-x64."),
        ("osx-arm64", "", "RSL0001: The package ManagedRSLib has no native library for osx-arm64."),
        ("osx-arm64", "absent/librsl.dylib", "RSL0002: RslNativeLibrary is 'absent/librsl.dylib'."),
    ] {
        let output = publishing(platform, library).output()?;
        let printed = String::from_utf8_lossy(&output.stdout);
        ensure!(!output.status.success() && printed.contains(error), "not \"{error}\" but: {printed}");
    }

    // NuGet would give musl the library for glibc, which has the same name.
    let published = place.join("out/linux-musl-x64");
    native::run(&mut publishing("linux-musl-x64", "system"))?;
    ensure!(!published.join("librsl.so").exists(), "the library for glibc was published for musl");
    // One byte more tells it from that of the package, and it still runs here.
    let own = [fs::read(packaged)?, vec![0]].concat();
    fs::create_dir(place.join("own"))?;
    fs::write(place.join("own/librsl.so"), &own)?;
    native::run(&mut publishing("linux-musl-x64", "own/librsl.so"))?;
    ensure!(fs::read(published.join("librsl.so"))? == own, "the library of the user was not published");
    answers(sdk.dotnet().arg(published.join("Program.dll")), SIGNED)
}

/// Whether a program prints the name of the assembly, with this end, and the checksum.
fn answers(command: &mut Command, name: &str) -> Result<()> {
    // Cargo names its own directories there, where another librsl.so may be.
    let output = command.env_remove("LD_LIBRARY_PATH").output().with_context(|| format!("{command:?}"))?;
    let printed = String::from_utf8_lossy(&output.stdout);
    let lines: Vec<&str> = printed.lines().map(str::trim).collect();
    let is_right =
        matches!(lines[..], [assembly, checksum] if assembly.ends_with(name) && checksum == CHECKSUM);
    if !output.status.success() || !is_right {
        bail!("{command:?} printed {printed}{}", String::from_utf8_lossy(&output.stderr));
    }
    Ok(())
}

/// An empty directory outside of every project.
fn fresh(name: &str) -> Result<PathBuf> {
    let place = managed::output().join("package-test").join(name);
    if place.exists() {
        fs::remove_dir_all(&place)?;
    }
    fs::create_dir_all(&place)?;
    Ok(place)
}

fn files(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            found.extend(files(&path)?);
        } else {
            found.push(path);
        }
    }
    Ok(found)
}
