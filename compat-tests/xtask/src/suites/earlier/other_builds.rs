//! Builds a program in C, C++ or C# with the headers or the bindings of one release.
//!
//! Warnings are no errors here, because this library may deprecate what an earlier sample uses.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};
use compat_support::managed::Sdk;
use compat_support::native::{self, Language, root};

use super::releases::Release;

/// What to build, and for which library.
#[derive(Clone, Copy)]
pub(super) struct Build<'a> {
    /// A file in C or C++, or a directory with C#.
    pub(super) source: &'a Path,
    pub(super) library: Release,
    /// A directory for this program alone.
    pub(super) output: &'a Path,
}

impl Build<'_> {
    /// C or C++, by the name of the file. The program uses the `librsl.so` that lies beside it.
    pub(super) fn native(self) -> Result<Command> {
        let is_c = self.source.extension().is_some_and(|extension| extension == "c");
        let (language, standard) =
            if is_c { (Language::C, "-std=c11") } else { (Language::Cpp(20), "-std=c++20") };
        let program = self.output.join("program");
        let mut compiler = Command::new(language.compilers().swap_remove(0));
        compiler.arg(standard).arg("-I").arg(self.library.sources().join("include"));
        compiler.arg(self.source).arg("-o").arg(&program);
        compiler.arg("-L").arg(self.output).args(["-Wl,-rpath,$ORIGIN", "-lrsl", "-lpthread"]);
        self.library.link_library(self.output)?;
        native::run(&mut compiler)?;
        Ok(Command::new(program))
    }

    /// C# with the callbacks of `ManagedRSLib`, on mono.
    pub(super) fn mono(self) -> Result<Command> {
        let bindings = self.output.join("ManagedRSLib.dll");
        let program = self.output.join("Program.exe");
        let mcs = |sources: &Path, assembly: &Path| {
            let mut mcs = Command::new("mcs");
            mcs.args(["-sdk:4.0-api", "-langversion:7.2", "-unsafe", "-define:NET40"]);
            mcs.args(["-r:System.Core.dll", "-r:System.Xml.dll", "-r:System.Runtime.Serialization.dll"]);
            mcs.arg(format!("-recurse:{}/*.cs", sources.display()));
            mcs.arg(format!("-out:{}", assembly.display()));
            mcs
        };
        native::run(mcs(&self.bindings("ManagedRSLib"), &bindings).arg("-target:library"))?;
        native::run(mcs(self.source, &program).arg(format!("-r:{}", bindings.display())))?;
        self.library.link_library(self.output)?;
        let mut mono = Command::new("mono");
        mono.arg(program);
        Ok(mono)
    }

    /// C# with `Rsl.Replicated`. A generated project refers to the library's project in place of its package.
    pub(super) fn dotnet(self) -> Result<Command> {
        let sdk = Sdk::get()?;
        let project = self.output.join("Program.csproj");
        let sources = self.adapted_sources()?;
        fs::write(&project, self.project(&sources)).with_context(|| project.display().to_string())?;
        let package_sources = root().join("compat-tests/toolchain/offline/NuGet.Config");
        let mut build = sdk.dotnet();
        build.arg("build").arg(project).args(["-nologo", "-v:q", "-p:RunAnalyzers=false"]);
        build.arg(format!("-p:RslOutput={}/dotnet/", self.library.output().display()));
        build.arg(format!("-p:RestoreConfigFile={}", package_sources.display()));
        native::run(build.arg("-o").arg(self.output.join("bin")))?;
        self.library.link_library(&self.output.join("bin"))?;
        let mut dotnet = sdk.dotnet();
        dotnet.arg(self.output.join("bin/Program.dll"));
        Ok(dotnet)
    }

    /// Copies the files in C#, and takes the step that the changelog asks for.
    fn adapted_sources(self) -> Result<PathBuf> {
        // A project compiles all files below its own directory, so the copy lies beside that.
        let copy = self.output.with_added_extension("sources");
        if copy.exists() {
            fs::remove_dir_all(&copy)?;
        }
        fs::create_dir_all(&copy)?;
        for entry in fs::read_dir(self.source)? {
            let entry = entry?;
            if entry.path().extension().is_some_and(|extension| extension == "cs") {
                let mut text = fs::read_to_string(entry.path())?;
                if self.library == Release::Current {
                    text = text.replace("Advice.Unknown", "Advice.RetryIfIdempotent");
                }
                fs::write(copy.join(entry.file_name()), text)?;
            }
        }
        Ok(copy)
    }

    fn project(self, sources: &Path) -> String {
        format!(
            r#"<Project Sdk="Microsoft.NET.Sdk.Web">
  <PropertyGroup>
    <TargetFramework>net10.0</TargetFramework>
    <Nullable>enable</Nullable>
    <ImplicitUsings>enable</ImplicitUsings>
    <UseAppHost>false</UseAppHost>
  </PropertyGroup>
  <ItemGroup>
    <Compile Include="{}/*.cs" />
    <ProjectReference Include="{}" />
  </ItemGroup>
</Project>
"#,
            sources.display(),
            self.bindings("Replicated/Library/Rsl.Replicated.csproj").display()
        )
    }

    fn bindings(self, path: &str) -> PathBuf {
        self.library.sources().join("csharp-bindings").join(path)
    }
}
