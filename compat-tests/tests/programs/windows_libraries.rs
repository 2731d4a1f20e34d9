//! The libraries for Visual Studio, used as its linker uses them: programs compiled by clang for Microsoft's
//! ABI, linked by lld-link and run under Wine. `cargo xtask windows --test` builds the libraries and runs
//! this.

#![cfg(unix)]

use std::path::{Path, PathBuf};
use std::process::Command;

use compat_tests::native::{root, run, target};
use compat_tests::windows::{STATIC_LIBRARIES, STATIC_MSVC, built, exports_and_imports, read_object, wine};

/// Compiles C without Microsoft's headers.
fn compile(source: &Path, object: &Path) {
    let mut clang = Command::new("clang-19");
    clang.args([
        "--target=x86_64-pc-windows-msvc",
        "-ffreestanding",
        "-Wall",
        "-Wextra",
        "-Werror",
        "-O1",
        "-c",
    ]);
    run(clang.arg("-I").arg(root().join("include")).arg(source).arg("-o").arg(object)).unwrap();
}

/// Links as a release build of Visual Studio does: what nothing refers to goes, equal functions become one.
fn link(inputs: &[PathBuf], program: &Path) {
    let mut lld = Command::new("lld-link-19");
    lld.args(["/entry:start", "/subsystem:console", "/nodefaultlib", "/opt:ref", "/opt:icf"]).args(inputs);
    run(lld.arg(format!("/out:{}", program.display()))).unwrap();
}

/// Every function is in the short form of import libraries, which Microsoft's linker treats as one piece.
#[test]
#[ignore = "needs the Windows build"]
fn windows_import_library_is_in_microsofts_form() {
    let (exports, _) = exports_and_imports(&built("rsl.dll").unwrap()).unwrap();
    let members = read_object(&built("rsl.lib").unwrap(), &[]).unwrap();
    let mut names: Vec<&str> =
        members.lines().filter_map(|line| line.strip_prefix("Export name: ")).collect();
    names.sort_unstable();
    assert_eq!(names, exports);
    assert_eq!(members.matches("Format: COFF-import-file-x86-64").count(), exports.len());
}

/// A program in Microsoft's ABI calls the DLL through the import library.
#[test]
#[ignore = "needs the Windows build"]
fn windows_import_library_serves_microsofts_linker() {
    let place = tempfile::tempdir().unwrap();
    let file = |name: &str| place.path().join(name);
    let text = "#include \"rsl_c.h\"\nint start(void) { return rsl_checksum(\"abc\", 3) == 0 ? 1 : \
                rsl_struct_size(0) == sizeof(rsl_node) ? 42 : 2; }\n";
    std::fs::write(file("tiny.c"), text).unwrap();
    compile(&file("tiny.c"), &file("tiny.obj"));
    link(&[file("tiny.obj"), built("rsl.lib").unwrap()], &file("tiny.exe"));
    std::fs::copy(built("rsl.dll").unwrap(), file("rsl.dll")).unwrap();
    assert_eq!(wine(&file("tiny.exe")).status().unwrap().code(), Some(42));
}

/// The static library in Microsoft's ABI becomes a part of a program, which needs system libraries only.
#[test]
#[ignore = "needs the Windows build"]
fn windows_static_library_serves_microsofts_linker() {
    let place = tempfile::tempdir().unwrap();
    let program = place.path().join("static.exe");
    let mut inputs = vec![built(STATIC_MSVC).unwrap()];
    for name in ["runtime", "static"] {
        let object = place.path().join(name).with_extension("obj");
        compile(&root().join("compat-tests/c/msvc").join(name).with_extension("c"), &object);
        inputs.push(object);
    }
    // Those of Microsoft are not to be had here: mingw's name the same DLLs.
    let system = STATIC_LIBRARIES.iter().map(|library| library.trim_start_matches("-l")).chain(["ucrtbase"]);
    inputs.extend(system.map(|name| PathBuf::from(format!("/usr/x86_64-w64-mingw32/lib/lib{name}.a"))));
    // That of the C library leaves out what mingw has itself.
    let (definitions, math) = (place.path().join("math.def"), place.path().join("math.lib"));
    let exports = ["ceil", "exp", "floor", "fmod", "log", "pow", "powf"].join("\n");
    std::fs::write(&definitions, format!("LIBRARY ucrtbase.dll\nEXPORTS\n{exports}\n")).unwrap();
    let mut tool = Command::new("/usr/lib/llvm-19/bin/llvm-dlltool");
    run(tool.args(["-m", "i386:x86-64", "-d"]).arg(&definitions).arg("-l").arg(&math)).unwrap();
    inputs.push(math);
    let gcc = Command::new("x86_64-w64-mingw32-gcc-posix").arg("-print-libgcc-file-name").output().unwrap();
    inputs.push(String::from_utf8(gcc.stdout).unwrap().trim().into());
    inputs.push("/alternatename:__chkstk=___chkstk_ms".into());
    link(&inputs, &program);
    let (_, imports) = exports_and_imports(&program).unwrap();
    assert!(!imports.iter().any(|name| name == "rsl.dll"), "{imports:?}");
    assert_eq!(wine(&program).status().unwrap().code(), Some(42));
}

/// The DLL for ARM64, which nothing here can run, is for that processor and has the functions of the other
/// one.
#[test]
#[ignore = "needs the Windows build for ARM64"]
fn windows_arm_dll_is_that_of_x86() {
    let arm = target().join("windows-arm64");
    let (exports, imports) = exports_and_imports(&arm.join("rsl.dll")).unwrap();
    assert_eq!(exports, exports_and_imports(&built("rsl.dll").unwrap()).unwrap().0);
    insta::assert_snapshot!("arm_imports", imports.join("\n"));
    for name in ["rsl.dll", "rsl.exe"] {
        let header = read_object(&arm.join(name), &["--file-headers"]).unwrap();
        assert!(header.contains("Machine: IMAGE_FILE_MACHINE_ARM64 "), "{header}");
    }
    let members = read_object(&arm.join("rsl.lib"), &[]).unwrap();
    assert_eq!(members.matches("Format: COFF-import-file-ARM64").count(), exports.len());
}
