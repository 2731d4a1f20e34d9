//! `cargo xtask languages`: `Replicated` in Rust, C++ and C#, as one set under a checked load, or side by side for their speed.
//!
//! Each language has a member with four sums. A command is a key of one byte, an amount of eight, and padding; its answer is the sum
//! before. The arguments of a member are its settings as `NAME=VALUE`. With the variable `RESTORE` it first restores that backup. It
//! ends in order with its input. Each line there is a tag and one of these calls, which run beside each other:
//!
//! | call | its value |
//! |---|---|
//! | `write CLIENT NUMBER KEY AMOUNT PADDING`, exactly once unless the number is 0 | the answer |
//! | `read KEY` | the sum |
//! | `run` | how often it has loaded a state |
//! | `lead ID`, `checkpoint`, `backup FILE` | 0 |
//! | `load TASKS MILLISECONDS` | awaited writes of 100 bytes per second |
//!
//! It answers with the tag and `ok VALUE`, `refused WHY` if nothing was executed, or `unknown WHY`.

mod checked_load;
#[path = "../../../../rsl-core/tests/checked_load/history.rs"]
mod history;
mod member;
mod speed;

use std::ffi::OsString;

use anyhow::Result;

use super::prerequisites::with_dotnet;
use super::sources::root;
use super::steps::{Outcome, Steps};
use crate::managed::Sdk;
use crate::native::{self, Build, Language};

/// What the history needs to know of the application.
mod store {
    pub(crate) const KEYS: u8 = 4;

    #[derive(Clone, Copy, Debug)]
    pub(crate) struct Add {
        pub(crate) key: u8,
        pub(crate) amount: u64,
    }
}

/// How the member of one language is started.
struct Program {
    language: &'static str,
    words: Vec<OsString>,
    variables: Vec<(OsString, OsString)>,
}

/// Optimised for `speed`. Otherwise the C++ member has ASan and UBSan.
fn build(sdk: &Sdk, speed: bool) -> Result<[Program; 3]> {
    let library = native::library(speed)?;
    let mut cargo = native::cargo();
    cargo.args(["build", "--quiet", "--example", "sums"]).args(speed.then_some("--release"));
    let is_built = !speed && native::is_workspace_built();
    native::run(cargo.args(if is_built {
        ["--workspace", "--all-features"]
    } else {
        ["--package", "rsl-ffi"]
    }))?;

    let out = library.join("languages");
    std::fs::create_dir_all(&out)?;
    let flags =
        if speed { &["-O2"][..] } else { &["-fsanitize=address,undefined", "-fno-sanitize-recover=all"] };
    let cpp = flags.iter().fold(Build::new(Language::Cpp(20)), |build, flag| build.arg(flag));
    cpp.program(&[root().join("compat-tests/cpp/sums.cc")], &library, &out.join("sums"))?;

    let mut dotnet = sdk.dotnet();
    dotnet
        .arg("build")
        .arg(root().join("csharp-bindings/Replicated/Sums/Sums.csproj"))
        .args(["-nologo", "-v:q", "-c", "Release", "-o"])
        .arg(&out);
    dotnet
        .arg(format!("-p:RslOutput={}/", crate::managed::output().display()))
        .arg("--disable-build-servers");
    dotnet.arg(format!(
        "-p:RestoreConfigFile={}",
        root().join("compat-tests/toolchain/offline/NuGet.Config").display()
    ));
    native::run(&mut dotnet)?;
    std::fs::copy(library.join("librsl.so"), out.join("librsl.so"))?;

    let variables =
        dotnet.get_envs().filter_map(|(name, value)| Some((name.into(), value?.into()))).collect();
    Ok([
        Program {
            language: "Rust",
            words: vec![library.join("examples/sums").into()],
            variables: Vec::new(),
        },
        Program { language: "C++", words: vec![out.join("sums").into()], variables: Vec::new() },
        Program {
            language: "C#",
            words: vec![dotnet.get_program().into(), out.join("Sums.dll").into()],
            variables,
        },
    ])
}

/// True when all went well.
pub(crate) fn run(speed: bool) -> Result<bool> {
    let programs = build(&Sdk::get()?, speed)?;
    if speed { speed::run(&programs) } else { checked_load::run(&programs) }.map(|()| true)
}

/// The checked load, for `cargo xtask test`.
pub(super) fn add_steps(steps: &mut Steps) {
    with_dotnet(steps, "one set of three languages", |sdk| {
        checked_load::run(&build(sdk, false)?).map(|()| Outcome::check(true))
    });
}
