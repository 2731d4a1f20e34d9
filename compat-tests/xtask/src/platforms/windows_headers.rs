//! The C++ headers for Windows: what services are written like compiles with mingw, and in clang's way of
//! being Microsoft's compiler, with the options that change how a program's own code is compiled.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use compat_support::native::{Language, root, run};
use compat_support::{services, windows};

use crate::base::prerequisites;
use crate::base::steps::Outcome;

const CLANG: &str = prerequisites::CLANG.0;

/// Standard headers that `cpp/msvc/stl.h` stands for.
const STANDARD: &str = "ctype.h exception limits new stdexcept stdio.h stdlib.h string string.h type_traits utility vector wchar.h";

/// The macros of Microsoft's `<windows.h>` that mingw's lacks, or that its C++ library removes.
const MICROSOFT_MACROS: &str = "\
#undef min
#undef max
#define min(a, b) (((a) < (b)) ? (a) : (b))
#define max(a, b) (((a) > (b)) ? (a) : (b))
#define small char
";

/// What programs are compiled with. The first words say it as Microsoft's compiler does.
const OPTIONS: [(&str, &[&str]); 8] = [
    ("/W4", &["-std=c++14", "-Wshadow"]),
    ("/DUNICODE /DNOMINMAX", &["-std=c++17", "-DUNICODE", "-D_UNICODE", "-DNOMINMAX"]),
    ("/std:c++20 /DRSL_IMPORTS", &["-std=c++20", "-DRSL_IMPORTS"]),
    ("/Gv", &["-std=c++14", "-Xclang", "-fdefault-calling-conv=vectorcall"]),
    ("/GR- without /EHsc", &["-std=c++14", "-fno-rtti", "-fno-cxx-exceptions"]),
    ("/Zp1", &["-std=c++14", "-fpack-struct=1", "-DPACKED_BY_OPTION=1"]),
    ("/Zp2", &["-std=c++14", "-fpack-struct=2", "-DPACKED_BY_OPTION=2"]),
    ("/Zp4", &["-std=c++14", "-fpack-struct=4", "-DPACKED_BY_OPTION=4"]),
];

/// Installs the compilers if need be, and checks everything.
pub(crate) fn check() -> Result<Outcome> {
    check_with(&OPTIONS, &[17, 20])
}

/// What every change must pass: mingw, and the usual options of Microsoft's compiler.
pub(crate) fn check_usual() -> Result<Outcome> {
    check_with(&OPTIONS[..1], &[17])
}

/// `years` are the standards for `rsl_replicated.h`.
fn check_with(all: &[(&str, &[&str])], years: &[u8]) -> Result<Outcome> {
    prerequisites::install(&[prerequisites::CLANG, prerequisites::MINGW])?;
    let directory = tempfile::tempdir()?;
    let names = services::write_names(directory.path())?;
    let with_names =
        |microsoft| -> Result<Vec<_>> { Ok([services::sources(microsoft)?, names.clone()].concat()) };

    println!("mingw");
    services::check(&with_names(false)?, |_: &Path| windows::compiler(Language::Cpp(14)))?;
    // It needs a whole standard library, which the stand-ins for Microsoft's are not.
    let replicated = root().join("compat-tests/cpp/replicated/main.cc");
    for year in years {
        let with_macros = directory.path().join("after_windows_h.cc");
        fs::write(&with_macros, with_microsoft_macros(*year)?)?;
        for source in [&with_macros, &replicated] {
            run(windows::compiler(Language::Cpp(*year)).arg("-fsyntax-only").arg(source))?;
        }
    }
    // Microsoft's mode has its own rules for macros and templates, so it gets `RSL_FIELDS` with our system's
    // standard library.
    let mut lists = Command::new(CLANG);
    lists.args(["-std=c++17", "-fsyntax-only", "-fms-compatibility", "-fdelayed-template-parsing"]);
    lists.args(["-fms-compatibility-version=19.40", "-fgnuc-version=4.2.1", "-D__STRICT_ANSI__"]);
    lists.args(["-Wall", "-Wextra", "-Wshadow", "-Werror"]);
    lists.args(["-Wno-pragma-once-outside-header", "-x", "c++", "-I"]).arg(root().join("include"));
    run(lists.arg(replicated.with_file_name("field_lists.h")))?;

    let system = directory.path().join("system");
    fs::create_dir(&system)?;
    for header in STANDARD.split(' ') {
        fs::write(system.join(header), "#include \"stl.h\"\n")?;
    }
    let sources = with_names(true)?;
    for (name, options) in all {
        println!("{CLANG} as {name}");
        // A function that throws is no function of a program without exceptions.
        let throws =
            |source: &Path| source.ends_with("brought_along.cc") && options.contains(&"-fno-cxx-exceptions");
        let some: Vec<_> = sources.iter().filter(|source| !throws(source)).cloned().collect();
        ensure!(some.len() > 10, "{} sources", some.len());
        services::check(&some, |_: &Path| microsoft(&system, options))?;
    }
    Ok(Outcome::check(true))
}

/// A source that includes `rsl_replicated.h` after Microsoft's macros. The standard headers come first,
/// because those of mingw remove `min` and `max`.
fn with_microsoft_macros(year: u8) -> Result<String> {
    let mut standard = BTreeSet::new();
    for entry in fs::read_dir(root().join("include/rsl_replicated"))? {
        let text = fs::read_to_string(entry?.path())?;
        let included = text.lines().filter_map(|line| line.strip_prefix("#include <")?.split_once('>'));
        standard.extend(included.map(|(name, _)| name.to_owned()));
    }
    standard.retain(|name| !name.contains('.') && (year >= 20 || name != "coroutine"));
    let includes: String = standard.iter().map(|name| format!("#include <{name}>\n")).collect();
    Ok(format!("{includes}#include <windows.h>\n{MICROSOFT_MACROS}#include <rsl_replicated.h>\n"))
}

/// clang as Microsoft's compiler, with our stand-ins for what only Microsoft gives away.
fn microsoft(system: &Path, options: &[&str]) -> Command {
    let mut command = Command::new(CLANG);
    command.args([
        "--target=x86_64-pc-windows-msvc",
        "-fms-compatibility",
        "-fms-extensions",
        "-fcxx-exceptions",
    ]);
    command.args(["-ffreestanding", "-nostdinc++", "-nostdlibinc", "-isystem"]).arg(system);
    command.arg("-isystem").arg(root().join("compat-tests/cpp/msvc"));
    command.arg("-I").arg(root().join("include"));
    command.args(["-Wall", "-Wextra", "-Werror", "-Wno-microsoft-enum-forward-reference"]).args(options);
    command
}
