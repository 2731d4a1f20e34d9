//! Builds `librsl` and C or C++ programs against it, for tests and for `cargo xtask cpp`.

use std::ffi::OsString;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context as _, Result, bail, ensure};

/// Names more flags for the compilers of C and C++, for example `-fsanitize=address`.
pub const TEST_FLAGS: &str = "RSL_TEST_FLAGS";
/// Names a program that runs test programs, with its arguments, for example `valgrind --quiet`.
pub const TEST_RUNNER: &str = "RSL_TEST_RUNNER";

/// The words of an environment variable.
fn words(variable: &str) -> Vec<String> {
    std::env::var(variable).unwrap_or_default().split_whitespace().map(str::to_owned).collect()
}

/// Starts a test program, below what `RSL_TEST_RUNNER` names.
#[must_use]
pub fn test_program(program: &Path) -> Command {
    let mut words = words(TEST_RUNNER).into_iter();
    match words.next() {
        Some(runner) => {
            let mut command = Command::new(runner);
            command.args(words).arg(program);
            command
        }
        None => Command::new(program),
    }
}

/// The top of the repository.
#[must_use]
pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("the package is two directories below it")
}

/// Where cargo builds.
#[must_use]
pub fn target() -> PathBuf {
    root().join(std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| "target".into(), PathBuf::from))
}

/// The cargo that runs us, at the top of the repository.
#[must_use]
pub fn cargo() -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    outside_of_cargo(command.current_dir(root()));
    // `.cargo/config.toml` allows more threads for the quick tests. Long tests compute, and some need
    // gigabytes.
    command.env("RUST_TEST_THREADS", std::thread::available_parallelism().map_or(1, usize::from).to_string());
    command
}

/// Removes the variables with which cargo describes a package to its programs. The build script of `ring`
/// watches them: with other values, cargo compiles it again, and with it the whole library.
pub fn outside_of_cargo(command: &mut Command) {
    let describes = |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(describes)) {
        command.env_remove(name);
    }
}

/// The packages and features of the build that all tests share. The simulator's tests have an optimised build
/// of their own.
pub const TESTED: [&str; 3] = ["--workspace", "--exclude=rsl-sim", "--all-features"];

/// Makes `cargo build` reuse the build of all tests. Only with an example do dependencies have the same
/// features as there.
pub const AS_FOR_TESTS: [&str; 4] = [TESTED[0], TESTED[1], TESTED[2], "--example=counter"];

/// A path below the target directory for a program of this thread: a test runs in a thread of its own.
#[must_use]
pub fn scratch(name: &str) -> PathBuf {
    let directory = target().join("test-programs");
    // Whoever writes the file says so if it is not there.
    let _ = std::fs::create_dir_all(&directory);
    directory.join(format!("{name}-{:?}", std::thread::current().id()).replace(['(', ')'], ""))
}

/// The directory that holds the library, which is built first.
///
/// # Errors
/// When cargo fails.
pub fn library(release: bool) -> Result<PathBuf> {
    if release && RELEASE_IS_BUILT.load(Ordering::Relaxed) {
        return Ok(target().join("release"));
    }
    if !release && is_workspace_built() {
        return Ok(target().join("debug"));
    }
    let mut cargo = cargo();
    cargo.args(["build", "--quiet", "--package", "rsl-ffi"]);
    if release {
        cargo.arg("--release");
    }
    let output = cargo.output().context("cargo cannot be started")?;
    ensure!(output.status.success(), "building rsl-ffi: {}", String::from_utf8_lossy(&output.stderr));
    Ok(target().join(if release { "release" } else { "debug" }))
}

/// The same, built once per test program.
///
/// # Errors
/// When cargo fails.
pub fn debug_library() -> Result<&'static Path> {
    static LIBRARY: OnceLock<Result<PathBuf, String>> = OnceLock::new();
    let built = LIBRARY.get_or_init(|| library(false).map_err(|error| format!("{error:#}")));
    built.as_deref().map_err(|error| anyhow::anyhow!("{error}"))
}

/// Set while all tests of the workspace run: [`build_workspace`] has run for them. Another build of one
/// package would compile most of it anew, because it asks for other features, and would wait for the linter's
/// lock.
pub const RSL_IS_BUILT: &str = "RSL_IS_BUILT";

/// The same for this process.
static WORKSPACE_IS_BUILT: AtomicBool = AtomicBool::new(false);

/// This process has built the optimised library.
pub static RELEASE_IS_BUILT: AtomicBool = AtomicBool::new(false);

/// Builds `rsl`, the library and the member of `cargo xtask languages` with the features of the tests.
///
/// # Errors
/// When cargo fails.
pub fn build_workspace() -> Result<()> {
    if !is_workspace_built() {
        run(cargo().args(["build", "--quiet", "--lib", "--bin=rsl", "--example=sums"]).args(TESTED))?;
        WORKSPACE_IS_BUILT.store(true, Ordering::Relaxed);
    }
    Ok(())
}

/// Whether [`build_workspace`] has run, in this process or in the one that started it.
#[must_use]
pub fn is_workspace_built() -> bool {
    WORKSPACE_IS_BUILT.load(Ordering::Relaxed) || std::env::var_os(RSL_IS_BUILT).is_some()
}

/// The debug build of `rsl`, which is built first, once per test program.
///
/// # Errors
/// When cargo fails.
pub fn rsl() -> Result<PathBuf> {
    static BUILT: OnceLock<Result<(), String>> = OnceLock::new();
    let build = || {
        if is_workspace_built() {
            return Ok(());
        }
        let mut cargo = cargo();
        cargo.args(["build", "--quiet", "--package", "rsl-cli", "--bin", "rsl"]);
        run(&mut cargo).map_err(|error| format!("{error:#}"))
    };
    BUILT.get_or_init(build).as_ref().map_err(|error| anyhow::anyhow!("{error}"))?;
    Ok(target().join("debug").join(format!("rsl{}", std::env::consts::EXE_SUFFIX)))
}

/// A language and how strictly it is compiled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Language {
    /// C11.
    C,
    /// C++ of this standard: 11, 14, 17, 20.
    Cpp(u8),
}

impl Language {
    /// The compilers found here: `CC` or `cc`, `CXX` or `c++`; and clang where it is installed.
    #[must_use]
    pub fn compilers(self) -> Vec<OsString> {
        let (variable, usual, clangs) = match self {
            Language::C => ("CC", "cc", ["clang", "clang-19"]),
            Language::Cpp(_) => ("CXX", "c++", ["clang++", "clang++-19"]),
        };
        let mut found = vec![std::env::var_os(variable).unwrap_or_else(|| usual.into())];
        let works =
            |name: &&str| Command::new(name).arg("--version").output().is_ok_and(|o| o.status.success());
        found.extend(clangs.into_iter().find(works).map(OsString::from));
        found
    }

    fn standard(self) -> String {
        match self {
            Language::C => "-std=c11".to_owned(),
            Language::Cpp(year) => format!("-std=c++{year}"),
        }
    }
}

/// One compilation.
#[derive(Clone, Debug)]
pub struct Build {
    /// The language.
    pub language: Language,
    /// The compiler.
    pub compiler: OsString,
    /// More arguments.
    pub arguments: Vec<OsString>,
}

impl Build {
    /// With the first compiler of the language, every warning an error, no extensions of the compiler.
    #[must_use]
    pub fn new(language: Language) -> Build {
        let compiler = language.compilers().swap_remove(0);
        Build { language, compiler, arguments: Vec::new() }
    }

    /// One more argument.
    #[must_use]
    pub fn arg(mut self, argument: impl Into<OsString>) -> Build {
        self.arguments.push(argument.into());
        self
    }

    /// The command without inputs and outputs.
    #[must_use]
    pub fn command(&self) -> Command {
        let mut command = Command::new(&self.compiler);
        command.arg(self.language.standard()).args(["-Wall", "-Wextra", "-Wpedantic", "-Werror", "-g1"]);
        command.arg("-I").arg(root().join("include")).args(&self.arguments);
        command.args(words(TEST_FLAGS));
        command
    }

    /// Compiles and links a program against the shared library, which it finds by itself.
    ///
    /// # Errors
    /// With what the compiler says.
    pub fn program(&self, sources: &[PathBuf], library: &Path, output: &Path) -> Result<()> {
        let mut command = self.command();
        command.args(self.objects(sources)?).arg("-o").arg(output).arg("-L").arg(library);
        command.arg(format!("-Wl,-rpath,{}", library.display())).args(["-lrsl", "-lpthread"]);
        run(&mut command)
    }

    fn objects(&self, sources: &[PathBuf]) -> Result<Vec<PathBuf>> {
        sources.iter().map(|source| self.object(source)).collect()
    }

    /// Compiles a source, unless an earlier call has compiled the same preprocessed text in the same way.
    /// Several tests and steps need the same programs.
    fn object(&self, source: &Path) -> Result<PathBuf> {
        let mut preprocess = self.command();
        // With debug information, the text would name the working directory, which differs between callers.
        preprocess.args(["-g0", "-E"]).arg(source);
        let text = preprocess.output().context("the compiler cannot be started")?;
        let mut hasher = DefaultHasher::new();
        (format!("{preprocess:?}"), text.stdout, text.stderr).hash(&mut hasher);
        let directory = target().join("objects");
        let object = directory.join(format!("{:016x}.o", hasher.finish()));
        std::fs::create_dir_all(&directory)?;
        // Tests that begin together wait for the one that compiles.
        let lock = std::fs::File::create(object.with_extension("lock"))?;
        lock.lock()?;
        if !object.exists() {
            let new = tempfile::NamedTempFile::new_in(&directory)?.into_temp_path();
            run(self.command().arg("-c").arg(source).arg("-o").arg(&new))?;
            new.persist(&object)?;
        }
        Ok(object)
    }

    /// Compiles and links a program with the static library.
    ///
    /// # Errors
    /// With what the compiler says.
    pub fn static_program(&self, sources: &[PathBuf], library: &Path, output: &Path) -> Result<()> {
        let mut command = self.command();
        command.args(self.objects(sources)?).arg("-o").arg(output).arg(library.join("librsl.a"));
        command.args(["-lpthread", "-ldl", "-lm"]);
        run(&mut command)
    }
}

/// Runs a command to its end.
///
/// # Errors
/// With what it printed.
pub fn run(command: &mut Command) -> Result<()> {
    let output = command.output().with_context(|| format!("{command:?}"))?;
    if !output.status.success() {
        let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        bail!("{command:?} ended with {}\n{out}{err}", output.status);
    }
    Ok(())
}

/// Builds the C++ host over legacy's public API alone, as `target/cpp/rsl-host-legacy-api`. The macros hide
/// all that legacy's header lacks.
///
/// # Errors
/// With what cargo or the compiler says.
pub fn build_legacy_api_host() -> Result<PathBuf> {
    let (library, output) = (library(false)?, target().join("cpp"));
    std::fs::create_dir_all(&output)?;
    let build = Build::new(Language::Cpp(11)).arg("-DRSL_NO_EXTENSIONS").arg("-DRSL_NO_C_NAMES");
    let program = output.join("rsl-host-legacy-api");
    build.program(&[root().join("compat-tests/cpp/host/main.cc")], &library, &program)?;
    Ok(program)
}

/// The C++ host and the samples that are one file each: name, language and source. The host is first.
///
/// # Errors
/// When a directory cannot be read.
pub fn programs() -> Result<Vec<(String, Language, PathBuf)>> {
    let host = root().join("compat-tests/cpp/host/main.cc");
    let mut programs = vec![("rsl-host".to_owned(), Language::Cpp(11), host)];
    for directory in ["compat-tests/c/samples", "compat-tests/cpp/samples"] {
        for entry in std::fs::read_dir(root().join(directory)).context(directory)? {
            let path = entry?.path();
            let (name, language) = match path.file_name().and_then(|name| name.to_str()?.rsplit_once('.')) {
                Some((name, "c")) => (name.to_owned(), Language::C),
                Some((name, "cc")) => (name.to_owned(), Language::Cpp(11)),
                _ => continue,
            };
            programs.push((name, language, path));
        }
    }
    programs[1..].sort_by(|a, b| a.0.cmp(&b.0));
    Ok(programs)
}

/// Builds the C++ host and the samples under `target/cpp/`; gives their paths, the host first.
///
/// # Errors
/// With what cargo or a compiler says.
pub fn build_programs(release: bool) -> Result<Vec<PathBuf>> {
    let (library, output) = (library(release)?, target().join("cpp"));
    std::fs::create_dir_all(&output)?;
    // Put in their place when they are whole: another test may be starting one of them.
    let stage = tempfile::Builder::new().prefix("build-").tempdir_in(&output)?;
    let mut built = Vec::new();
    for (name, language, source) in programs()? {
        let (new, program) = (stage.path().join(&name), output.join(&name));
        let build = Build::new(language).arg("-O1");
        build.program(&[source], &library, &new)?;
        std::fs::rename(new, &program)?;
        built.push(program);
    }
    Ok(built)
}
