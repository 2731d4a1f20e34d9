//! A C++ and a C# sample, built outside the checkout from nothing but the NuGet package, and run.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use compat_support::managed::Sdk;
use compat_support::native;
use compat_support::ports::lease;
use compat_support::sample::Sample;
use compat_support::windows::wine;

use crate::base::sources::root;

const CSHARP_PROJECT: &str = r#"<Project Sdk="Microsoft.NET.Sdk">
  <PropertyGroup>
    <OutputType>Exe</OutputType>
    <TargetFramework>net$(BundledNETCoreAppTargetFrameworkVersion)</TargetFramework>
    <UseAppHost>false</UseAppHost>
  </PropertyGroup>
  <ItemGroup><PackageReference Include="ManagedRSLib" Version="*" /></ItemGroup>
</Project>
"#;

/// `feed` is the directory of a package with the libraries for Linux and Windows.
pub(super) fn check(sdk: &Sdk, feed: &Path) -> Result<()> {
    cpp(sdk, feed)?;
    csharp(sdk, feed)
}

fn cpp(sdk: &Sdk, feed: &Path) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let place = directory.path();
    fs::copy(root().join("compat-tests/cpp/msvc/package.proj"), place.join("keyvalue.proj"))?;
    fs::copy(root().join("compat-tests/cpp/samples/keyvalue.cc"), place.join("keyvalue.cc"))?;
    let refused = build(sdk, feed, place).arg("-p:Platform=Win32").output()?;
    let printed = String::from_utf8_lossy(&refused.stdout);
    ensure!(!refused.status.success() && printed.contains("RSL0001"), "Win32 is not refused: {printed}");
    native::run(build(sdk, feed, place).arg("-p:Platform=x64"))?;

    let ports = lease(1)?;
    let mut program = wine(&place.join("out/keyvalue.exe"));
    let mut store = Sample::start(program.arg(place.join("data")).arg(ports[0].first().to_string()))?;
    store.expect("primary: 1")?;
    store.say("set a 17")?;
    store.expect("ok, ")?;
    store.end()
}

fn csharp(sdk: &Sdk, feed: &Path) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let place = directory.path();
    fs::write(place.join("Counter.csproj"), CSHARP_PROJECT)?;
    fs::copy(root().join("csharp-bindings/Samples/Counter/Counter.cs"), place.join("Counter.cs"))?;
    native::run(build(sdk, feed, place).arg("-p:OutDir=out/"))?;

    let ports = lease(1)?;
    let mut program = sdk.dotnet();
    program.current_dir(place).env_remove("LD_LIBRARY_PATH").args(["out/Counter.dll", "0"]);
    let mut counter = Sample::start(program.arg(ports[0].first().to_string()))?;
    counter.expect("primary")?;
    counter.end()
}

fn build(sdk: &Sdk, feed: &Path, place: &Path) -> Command {
    let mut command = sdk.dotnet();
    command.current_dir(place).args(["msbuild", "-restore", "-nologo", "-v:q", "-p:NuGetAudit=false"]);
    command.arg(format!("-p:RestoreSources={}", feed.display()));
    command.arg(format!("-p:RestorePackagesPath={}", place.join("obj/packages").display()));
    command
}
