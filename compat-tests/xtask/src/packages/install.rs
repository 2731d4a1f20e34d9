//! `cargo xtask install`: the library, headers and `rsl` below a prefix; and the check that programs can be
//! built with them.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, bail, ensure};
use compat_support::native;
use compat_support::ports::lease;
use compat_support::sample::Sample;

use crate::base::steps::{self, Outcome, Steps};
use crate::packages::contents::{self, Content};

/// The programs that are built from the installed samples.
pub(crate) const SAMPLES: [&str; 6] =
    ["counter", "keyvalue", "reconfigure", "counter_c", "store", "store_test"];

const ARCHIVE_UNIT: &str = "share/rsl/rsl-archive@.service";

/// Builds and installs. True.
pub(crate) fn run(prefix: &Path) -> Result<bool> {
    install(prefix, &contents::build()?)?;
    println!("installed below {}", prefix.display());
    Ok(true)
}

/// Gives the paths of the installed files.
fn install(prefix: &Path, built: &Path) -> Result<Vec<String>> {
    let mut entries = contents::entries(built, "lib")?;
    let unit = entries.iter_mut().find(|entry| entry.path == ARCHIVE_UNIT).map(|entry| &mut entry.content);
    let Some(Content::Text(unit)) = unit else { bail!("the package lacks {ARCHIVE_UNIT}") };
    *unit = unit.replace("\nExecStart=rsl ", &format!("\n{} ", start_of_unit(prefix)?));
    contents::write(&entries, prefix)?;
    Ok(entries.into_iter().map(|entry| entry.path).collect())
}

/// The beginning of the line with which a unit of systemd runs the `rsl` below `prefix`.
fn start_of_unit(prefix: &Path) -> Result<String> {
    let program = std::path::absolute(prefix.join("bin/rsl"))?.display().to_string().replace('%', "%%");
    let quote = if program.contains(char::is_whitespace) { "\"" } else { "" };
    Ok(format!("ExecStart={quote}{program}{quote}"))
}

/// Installs, moves what was installed, and builds and runs the samples from there in every way.
pub(crate) fn check(steps: &mut Steps) {
    let place = native::target().join("install-check");
    let prefix = place.join("moved");
    let mut installed = false;
    steps.run("install", || {
        if place.exists() {
            fs::remove_dir_all(&place)?;
        }
        install(&place.join("first"), &contents::build_quickly()?)?;
        fs::rename(place.join("first"), &prefix)?;
        installed = true;
        let start = start_of_unit(&place.join("first"))?;
        ensure!(fs::read_to_string(prefix.join(ARCHIVE_UNIT))?.contains(&start), "the unit lacks `{start}`");
        steps::command(Command::new(prefix.join("bin/rsl")).arg("--version"))
    });
    steps.run("installed library: versions for cmake", || {
        ensure!(installed, "nothing is installed");
        ask_for_versions(&prefix, &place.join("versions"))
    });
    for way in [Way::PkgConfig, Way::CMake] {
        steps.run(&format!("installed library: {}", way.tool()), || {
            ensure!(installed, "nothing is installed");
            // In one directory, the second build finds the objects of the first, and only links.
            let out = place.join(way.tool());
            fs::create_dir_all(&out)?;
            for is_static in [false, true] {
                way.build(&prefix, &out, is_static)?;
                try_programs(&prefix, &out, is_static)?;
            }
            Ok(Outcome::check(true))
        });
    }
}

/// A service that asks for a version with the same C ABI configures, unless it excludes this version.
fn ask_for_versions(prefix: &Path, out: &Path) -> Result<Outcome> {
    let project = format!(
        r#"cmake_minimum_required(VERSION 3.19)
project(versions C)
function(ask is_served)
  find_package(rsl ${{ARGN}} QUIET)
  if(NOT rsl_FOUND EQUAL is_served)
    message(SEND_ERROR "find_package(rsl ${{ARGN}}) gives ${{rsl_FOUND}}")
  endif()
endfunction()
ask(1)
ask(1 1)
ask(1 1.5)
ask(1 1.5...{version})
ask(1 {version} EXACT)
ask(0 1.5 EXACT)
ask(0 1...<2)
ask(0 99)
"#,
        version = contents::VERSION
    );
    fs::create_dir_all(out)?;
    fs::write(out.join("CMakeLists.txt"), project)?;
    let mut configure = Command::new("cmake");
    configure.arg("-S").arg(out).arg("-B").arg(out.join("build"));
    steps::command(configure.arg(format!("-DCMAKE_PREFIX_PATH={}", prefix.display())))
}

/// Flags with which `cc` takes the linker that comes with Rust, or none if there is none. GNU's linker needs
/// five seconds for each program with the unoptimised static library.
fn quick_linker() -> Result<String> {
    let printed = Command::new("rustc").args(["--print", "target-libdir"]).output().context("rustc")?;
    let directory = Path::new(String::from_utf8(printed.stdout)?.trim()).with_file_name("bin/gcc-ld");
    let directory = directory.to_string_lossy();
    // The flags are split at spaces.
    let is_usable = Path::new(&*directory).is_dir() && !directory.contains(' ');
    Ok(if is_usable { format!("-B{directory} -fuse-ld=lld") } else { String::new() })
}

/// How the samples are built.
#[derive(Clone, Copy)]
enum Way {
    PkgConfig,
    CMake,
}

impl Way {
    fn tool(self) -> &'static str {
        match self {
            Way::PkgConfig => "pkg-config",
            Way::CMake => "cmake",
        }
    }

    /// Builds the installed samples into `out`, as a service would. The sample in C always has the system's
    /// linker, which minds the order of the libraries.
    fn build(self, prefix: &Path, out: &Path, is_static: bool) -> Result<()> {
        let linker = if is_static { quick_linker()? } else { String::new() };
        match self {
            Way::PkgConfig => {
                let samples = prefix.join("share/rsl/samples");
                let package = if is_static { "rsl-static" } else { "rsl" };
                let script = format!(
                    "set -e\n\
                     flags=$(pkg-config --cflags --libs '{package} >= {version}')\n\
                     cflags=$(pkg-config --cflags {package})\n\
                     cd \"$2\"\n\
                     for sample in counter keyvalue reconfigure; do\n\
                     [ -e $sample.o ] || c++ -std=c++11 -c \"$1/$sample.cc\" $cflags\n\
                     done\n\
                     for sample in store store_test; do\n\
                     [ -e $sample.o ] || c++ -std=c++17 -c \"$1/replicated/$sample.cc\" $cflags\n\
                     done\n\
                     for object in *.o; do\n\
                     c++ {linker} $object -o ${{object%.o}} $flags -Wl,-rpath,\"$3\"\n\
                     done\n\
                     cc -std=c11 \"$1/counter_c.c\" -o counter_c $flags -Wl,-rpath,\"$3\"",
                    version = contents::VERSION,
                );
                let mut shell = Command::new("sh");
                shell.args(["-c", &script, "sh"]).arg(&samples).arg(out).arg(prefix.join("lib"));
                native::run(shell.env("PKG_CONFIG_PATH", prefix.join("lib/pkgconfig")))
            }
            Way::CMake => {
                // CMake puts these "libraries" on the link line alone, so the objects stay valid.
                cmake(prefix, out, is_static, &[&format!("-DCMAKE_CXX_STANDARD_LIBRARIES={linker}")])
            }
        }
    }
}

/// Builds the installed samples with CMake, which is told `more`.
pub(crate) fn cmake(prefix: &Path, out: &Path, is_static: bool, more: &[&str]) -> Result<()> {
    let mut configure = Command::new("cmake");
    configure.arg("-S").arg(prefix.join("share/rsl/samples")).arg("-B").arg(out).args(more);
    configure.arg(format!("-DCMAKE_PREFIX_PATH={}", prefix.display()));
    configure.arg(format!("-DRSL_STATIC={}", if is_static { "ON" } else { "OFF" }));
    native::run(&mut configure)?;
    native::run(Command::new("cmake").arg("--build").arg(out))
}

/// The programs need the library under its installed name, or not at all, and most of them run.
fn try_programs(prefix: &Path, out: &Path, is_static: bool) -> Result<()> {
    for sample in SAMPLES {
        let program = out.join(sample);
        // The loader itself says what it finds.
        let listed = Command::new("ldd").arg(&program).output().context("ldd")?;
        let listed = String::from_utf8_lossy(&listed.stdout).into_owned();
        let needed: Vec<&str> = listed.lines().filter(|line| line.contains("librsl")).collect();
        let library = prefix.join("lib").join(contents::soname());
        let expected = format!("{} => {}", contents::soname(), library.display());
        let fits = match needed[..] {
            [] => is_static,
            [line] => !is_static && line.contains(&expected),
            _ => false,
        };
        ensure!(fits, "{}: {listed}", program.display());
    }
    let data = out.join(if is_static { "data-static" } else { "data-shared" });
    try_samples(|sample| Command::new(out.join(sample)), Command::new(prefix.join("bin/rsl")), &data)
}

/// Starts the samples that need no other member, as `program` says, and talks to them. `tool` is the
/// `rsl` that comes with them.
pub(crate) fn try_samples(program: impl Fn(&str) -> Command, tool: Command, data: &Path) -> Result<()> {
    try_replicated(&program, tool, &data.join("store"))?;
    // An outgoing connection of any process can take a port that the system has chosen.
    let ports = lease(2)?;
    let start = |sample: &str, directory: &str, port: u16| {
        let directory = data.join(directory);
        fs::create_dir_all(&directory)?;
        Sample::start(program(sample).arg(directory).arg(port.to_string()))
    };
    let mut counter = start("counter_c", "c", ports[0].first())?;
    let mut store = start("keyvalue", "kv", ports[1].first())?;
    counter.expect("primary: 1")?;
    counter.say("5 7")?;
    counter.expect("12")?;
    store.expect("primary: 1")?;
    store.say("set a 17")?;
    store.expect("ok, ")?;
    store.say("get a")?;
    store.expect("17")?;
    counter.end()?;
    store.end()
}

/// The service over `rsl_replicated.h`, and its test.
fn try_replicated(program: &impl Fn(&str) -> Command, mut tool: Command, data: &Path) -> Result<()> {
    fs::create_dir_all(data)?;
    native::run(tool.arg("init").arg(data.join("1")))?;
    let ports = lease(1)?;
    let members = format!("1@127.0.0.1:{}", ports[0].first());
    let mut store = Sample::start(program("store").arg(data).args(["1", &members]))?;
    store.say("set a 17")?;
    store.expect("ok")?;
    store.say("get a")?;
    store.expect("17")?;
    store.end()?;
    let mut test = Sample::start(&mut program("store_test"))?;
    test.expect("passed")?;
    test.end()
}
