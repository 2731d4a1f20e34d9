//! `cargo xtask nuget`: makes the package of the managed bindings, looks into it, and uses it in small
//! projects.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, bail, ensure};
use compat_support::managed::{self, GET_CORE, GET_MONO, Sdk};
use compat_support::native;
use compat_support::windows::STATIC_MSVC;

use crate::base::sources::root;
use crate::base::tools::tool;
use crate::packages::linux::{self, Processor};
use crate::packages::{nuget_samples, windows_arm};

/// What every package holds, and below `runtimes` the native libraries.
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

/// The native libraries for Linux and Windows on x86-64.
const LINUX: &str = "linux-x64/native/librsl.so";
const WINDOWS: &str = "win-x64/native/rsl.dll";

/// Makes and checks the package; true when all is well. A native library that was not built is missing in it,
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

/// The same checks of a package that has only this library for Linux, and is put where nobody takes it for a
/// release.
pub(crate) fn rehearse(sdk: &Sdk, library: PathBuf) -> Result<()> {
    make_and_use(sdk, &[(LINUX, library)], &fresh("feed")?, false)
}

/// `feed` is the directory that gets the package.
fn make_and_use(sdk: &Sdk, natives: &[(&str, PathBuf)], feed: &Path, complete: bool) -> Result<()> {
    ensure!(managed::has_mono(), "the reference assemblies of .NET Framework are missing: {GET_MONO}");
    let package = pack(sdk, natives, feed)?;
    println!("{}", package.display());
    let unpacked = check(&package, natives)?;
    use_on_mono(&unpacked)?;
    let with_windows = natives.iter().any(|(place, _)| *place == WINDOWS);
    let usual =
        format!("<PackageReference Include=\"ManagedRSLib\" Version=\"{}\" />", env!("CARGO_PKG_VERSION"));
    for (references, name) in [(&usual, SIGNED), (&unsigned_references()?, UNSIGNED)] {
        use_with_sdk(sdk, &project(references, feed)?, name, complete, with_windows)?;
    }
    if with_windows {
        nuget_samples::check(sdk, feed)?;
    }
    publish(sdk, &project(&usual, feed)?, &unpacked.join("runtimes").join(LINUX))
}

/// The native libraries: where each goes below `runtimes`, and the file itself.
fn natives(complete: bool) -> Result<Vec<(&'static str, PathBuf)>> {
    let mut natives = vec![(LINUX, linux::library(Processor::X86)?.join("librsl.so"))];
    for (place, built) in [
        ("linux-arm64/native/librsl.so", linux::directory(Processor::Arm).join("librsl.so")),
        (WINDOWS, compat_support::windows::directory().join("rsl.dll")),
        ("win-arm64/native/rsl.dll", windows_arm::directory().join("rsl.dll")),
    ] {
        if built.is_file() {
            natives.push((place, built));
        } else {
            ensure!(!complete, "{} is missing: cargo xtask dist", built.display());
            println!("without runtimes/{place}, which cargo xtask dist builds");
        }
    }
    let staged = fresh("native")?;
    for (place, library) in natives.iter_mut().filter(|(place, _)| place.starts_with("linux-")) {
        // The installed library has its version in its name. Mono asks for the plain one, and takes a library
        // that is loaded only if it is called so.
        let renamed = staged.join(place.replace('/', "-"));
        fs::copy(&*library, &renamed)?;
        native::run(tool("patchelf").args(["--set-soname", "librsl.so"]).arg(&renamed))?;
        *library = renamed;
    }
    Ok(natives)
}

fn pack(sdk: &Sdk, natives: &[(&str, PathBuf)], feed: &Path) -> Result<PathBuf> {
    let (version, out) = (env!("CARGO_PKG_VERSION"), managed::output());
    let package = feed.join(format!("ManagedRSLib.{version}.nupkg"));
    if package.exists() {
        fs::remove_file(&package)?;
    }
    // An older package of this version may lie in the cache.
    let cached = out.join("obj/packages/managedrslib");
    if cached.exists() {
        fs::remove_dir_all(cached)?;
    }
    let runtimes = fresh("runtimes")?;
    let for_linker = fresh("linker")?;
    let loaded = natives.iter().map(|(place, built)| (runtimes.join(place), built.clone()));
    for (place, built) in loaded.chain(linker_libraries(natives, &for_linker)) {
        fs::create_dir_all(place.parent().context("a file in a directory")?)?;
        fs::copy(&built, place).with_context(|| built.display().to_string())?;
    }
    let mut command = sdk.dotnet();
    command.arg("pack").arg(root().join("csharp-bindings/ManagedRSLib/ManagedRSLib.csproj"));
    command.args(["-nologo", "-v:q", "-c", "Release", "-p:Offline=true"]);
    command.arg("-p:FrameworkPathOverride=/usr/lib/mono/4.0-api").arg(format!("-p:Version={version}"));
    command.arg(format!("-p:RslOutput={}/", out.display()));
    command.arg(format!("-p:PackageOutputPath={}", feed.display()));
    command.arg(format!("-p:NativeLibraries={}", runtimes.display()));
    command.arg(format!("-p:LinkerLibraries={}", for_linker.display()));
    command.arg(format!("-p:RestoreConfigFile={}", no_registry().display()));
    native::run(&mut command)?;
    ensure!(package.is_file(), "{} was not made", package.display());
    Ok(package)
}

/// What Microsoft's linker needs: where each file goes below `directory`, and the file itself.
fn linker_libraries(natives: &[(&str, PathBuf)], directory: &Path) -> Vec<(PathBuf, PathBuf)> {
    let mut libraries = Vec::new();
    for (place, built) in natives {
        let Some(runtime) = place.strip_suffix("/native/rsl.dll") else { continue };
        let names: &[&str] = if *place == WINDOWS { &["rsl.lib", STATIC_MSVC] } else { &["rsl.lib"] };
        for name in names {
            libraries.push((directory.join(runtime).join(name), built.with_file_name(name)));
        }
    }
    libraries
}

fn no_registry() -> PathBuf {
    root().join("compat-tests/toolchain/offline/NuGet.Config")
}

/// Unpacks the package, and compares what is in it with what has to be, and with what it was made from.
fn check(package: &Path, natives: &[(&str, PathBuf)]) -> Result<PathBuf> {
    let unpacked = fresh("unpacked")?;
    native::run(Command::new("python3").args(["-m", "zipfile", "-e"]).arg(package).arg(&unpacked))?;
    for entry in ENTRIES {
        let length = fs::metadata(unpacked.join(entry)).with_context(|| format!("no {entry} in it"))?.len();
        ensure!(length > 0, "{entry} is empty");
    }
    let assemblies: Vec<PathBuf> = files(&unpacked.join("lib"))?;
    ensure!(assemblies.len() == 4, "more below lib than the assembly and its comments: {assemblies:?}");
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
    let runtimes = unpacked.join("runtimes");
    ensure!(files(&runtimes)?.len() == natives.len(), "more native libraries than were built");
    for (place, built) in natives {
        let packed = fs::read(runtimes.join(place)).with_context(|| format!("no runtimes/{place} in it"))?;
        ensure!(packed == fs::read(built)?, "runtimes/{place} is not {}", built.display());
    }
    for (place, _) in linker_libraries(natives, &unpacked.join("build/native/lib")) {
        ensure!(place.is_file(), "no {} in it", place.display());
    }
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
    command.arg(format!("-p:RestoreConfigFile={}", no_registry().display()));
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
