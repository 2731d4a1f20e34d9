//! `include/rsl_c.h` and `include/rsl_replicated_c.h`, generated from the crate `rsl-ffi`.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use cbindgen::{Builder, Config, DocumentationLength, DocumentationStyle, Language, SortKey, Style};

use crate::native::root;

const HEADER: &str = "\
/* The C ABI of the Replicated State Library. docs/FFI.md is the guide to it.
 *
 * Rules for every function, unless its comment says otherwise:
 * - A NULL or malformed argument gives a negative code and changes nothing; out-parameters are written on success only.
 * - Input is borrowed for the call and copied. What a callback gets is valid until it returns.
 * - Any thread may call it, callbacks included; it waits neither for a callback nor for another replica. Who creates,
 *   initializes, replays and destroys one machine does that in turn. None may be called while the library is unloaded,
 *   or in the child of a fork that follows the start of a machine.
 * - A status is RSL_OK (0), a legacy code above 0, or a negative code with a text (rsl_last_error). On a machine that is
 *   not initialised, functions with a status give RSL_E_STATE, others 0; structs of a wrong size give RSL_E_ABI.
 * - What is handed out has one function that releases it; nothing is freed across the boundary otherwise.
 * - Strings are UTF-8 and end with a NUL. A backslash in a path is a separator; outside Windows a path may have any encoding.
 *
 * Generated from rsl-ffi by `cargo xtask header`. Do not edit. */";

const REPLICATED: &str = "\
/* Replicated over bytes: the C ABI for new services. docs/SERVICES.md describes it, and rsl_replicated.h is its
 * C++ interface. It needs no rsl_init, and never ends the process.
 *
 * Rules for every function, unless its comment says otherwise:
 * - A status is RSL_OK, or a negative code whose text rsl_last_error has on the same thread. A NULL or malformed argument gives such
 *   a code and changes nothing.
 * - Input is borrowed for the call and copied. What a callback gets is valid until it returns. No exception may leave a callback.
 * - Any thread may call it, beside any other call. A callback that makes a call which could wait for it gets RSL_E_REENTRANT.
 * - A function with an rsl_done_fn does not block. If it returns RSL_OK, done is called exactly once, possibly before the function has
 *   returned, and otherwise never. Each replica has one thread for all its completions, so a completion must not wait for another
 *   one. A caller that gives up a read or a wait calls rsl_cancel_wait. Of any other call it ignores the completion.
 * - Strings are UTF-8 and end with a NUL.
 *
 * Generated from rsl-ffi by `cargo xtask header`. Do not edit. */";

/// Structs and cookies count on 64 bits, and options of a compiler must not change what the library was built
/// with [CABI-4].
const PLATFORM: &str = "
#if UINTPTR_MAX != 0xffffffffffffffff
#error \"librsl is for 64-bit targets\"
#endif

// How functions and callbacks are called, whatever a program's compiler is told to do with its own (/Gv, /Gz). A callback that
// is compiled with such an option needs it, too: int32_t RSL_CALL load(void *ctx, rsl_reader *reader).
#ifdef _WIN32
#define RSL_CALL __cdecl
#else
#define RSL_CALL
#endif

// The layout of structs, whatever packing a program has chosen (/Zp).
#pragma pack(push, 8)";

const END_OF_LAYOUT: &str = "#pragma pack(pop)\n";

/// Where the header is kept.
#[must_use]
pub fn path() -> PathBuf {
    root().join("include/rsl_c.h")
}

/// The text of the header as the code says it now.
///
/// # Errors
/// When the crate cannot be parsed.
pub fn generate() -> Result<String> {
    // In the order in which the header is read best.
    let files = "codes types callbacks process lifecycle settings ends cancel domains calls queries members metrics streams \
                 checkpoint_tools init vouch machine";
    header_of("rsl-ffi/src", files, "RSL_C_H", HEADER, PLATFORM)
}

/// Where the header for new services is kept.
#[must_use]
pub fn replicated_path() -> PathBuf {
    root().join("include/rsl_replicated_c.h")
}

/// Like [`generate`], for that header.
///
/// # Errors
/// When the crate cannot be parsed.
pub fn generate_replicated() -> Result<String> {
    let files = "types callback replica calls watching waits administration test_set";
    let beginning = "\n#include \"rsl_c.h\"\n\n#pragma pack(push, 8)";
    header_of("rsl-ffi/src/replicated", files, "RSL_REPLICATED_C_H", REPLICATED, beginning)
}

fn header_of(directory: &str, files: &str, guard: &str, comment: &str, beginning: &str) -> Result<String> {
    let mut config = Config {
        language: Language::C,
        header: Some(comment.to_owned()),
        include_guard: Some(guard.to_owned()),
        cpp_compat: true,
        documentation_style: DocumentationStyle::C99,
        documentation_length: DocumentationLength::Full,
        style: Style::Both,
        usize_is_size_t: true,
        no_includes: true,
        sys_includes: vec!["stddef.h".to_owned(), "stdint.h".to_owned()],
        after_includes: Some(beginning.to_owned()),
        line_length: 110,
        ..Config::default()
    };
    config.function.sort_by = Some(SortKey::None);
    let sources = root().join(directory);
    let mut builder = Builder::new().with_config(config);
    for file in files.split_whitespace() {
        builder = builder.with_src(sources.join(file).with_extension("rs"));
    }
    let bindings = builder.generate().context(directory.to_owned())?;
    let mut text = Vec::new();
    bindings.write(&mut text);
    // The sections for Rust's own readers say nothing that the rules at the top do not.
    let text = String::from_utf8(text)?;
    with_platform(&with_parentheses(&without_safety(&text)), guard)
}

/// Spells out the calling convention of every function and callback, and ends what [`PLATFORM`] begins.
fn with_platform(text: &str, guard: &str) -> Result<String> {
    let mut out = String::new();
    // Parameters on lines of their own stay below the first.
    let mut indent = "";
    for line in text.lines() {
        let (before, after) = line.split_at(place_of_convention(line).unwrap_or(line.len()));
        let convention = if after.is_empty() { "" } else { "RSL_CALL " };
        out.extend([indent, before, convention, after, "\n"]);
        if !convention.is_empty() && line.ends_with(',') {
            indent = "         ";
        } else if line.ends_with(';') {
            indent = "";
        }
    }
    let guard = &format!("#endif  /* {guard} */");
    let (declarations, _) = out.split_once(guard).context("the end of the header")?;
    Ok(format!("{declarations}{END_OF_LAYOUT}\n{guard}\n"))
}

/// Before the star of a callback, `void (*name)(`, and before the name of a function, `const char *name(`.
fn place_of_convention(line: &str) -> Option<usize> {
    let code = line.split("//").next().unwrap_or_default();
    if let Some(at) = code.find("(*") {
        return Some(at + 1);
    }
    let is_declaration = code.starts_with(|first: char| first.is_ascii_lowercase());
    let (head, _) = code.split_once('(').filter(|_| is_declaration)?;
    head.rfind([' ', '*']).map(|at| at + 1)
}

/// Leaves out `# Safety` and what follows it in a comment.
fn without_safety(text: &str) -> String {
    let mut lines: Vec<&str> = Vec::new();
    let mut skipping = false;
    for line in text.lines() {
        let comment = line.trim_start().strip_prefix("//");
        skipping &= comment.is_some();
        if comment.is_some_and(|words| words.trim() == "# Safety") {
            skipping = true;
            while lines.last().is_some_and(|line| line.trim() == "//") {
                lines.pop();
            }
        }
        if !skipping {
            lines.push(line.trim_end());
        }
    }
    lines.push("");
    lines.join("\n")
}

/// A negative number in a macro belongs in parentheses.
fn with_parentheses(text: &str) -> String {
    let one = |line: &str| match line.split_once(" -") {
        Some((name, number)) if name.starts_with("#define ") => format!("{name} (-{number})\n"),
        _ => format!("{line}\n"),
    };
    text.lines().map(one).collect()
}
