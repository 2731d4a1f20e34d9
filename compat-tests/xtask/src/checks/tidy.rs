//! `cargo xtask tidy`: what rustc and clippy cannot see.
//!
//! 1. Line 1 of every Rust file says what the file is (`//! ...`).
//! 2. A file over 600 lines says why in a comment that begins with `Long file:`; 1,000 lines are too many.
//! 3. Modules use only what the layering of docs/internals/ARCHITECTURE.md allows. Test code is not bound by
//!    it.
//! 4. No file names a directory of somebody's machine.
//! 5. Relative links between documents lead somewhere.
//! 6. The version changes when the public surface or a format does.
//! 7. Comments in Rust are no wider than the code. Tables and code blocks may be.

use std::fmt;

use anyhow::{Context as _, Result};
use proc_macro2::{Delimiter, TokenStream, TokenTree};

use super::surface;
use crate::base::sources::{Source, files, root};

const LONG: usize = 600;
const TOO_LONG: usize = 1000;
/// The `max_width` of `rustfmt.toml`. A stable rustfmt does not apply it to comments.
const WIDTH: usize = 110;

/// Text files that must not name a machine.
const TEXT: &[&str] = &[
    ".rs", ".md", ".toml", ".sh", ".yml", ".json", ".c", ".h", ".cc", ".hh", ".cs", ".py", ".txt", "run",
    ".in", ".service", ".snap",
];

/// Runs all checks over the repository. True when there is no finding.
pub(crate) fn run() -> Result<bool> {
    let findings = check_repository()?;
    for finding in &findings {
        println!("{finding}");
    }
    println!("tidy: {} findings", findings.len());
    Ok(findings.is_empty())
}

struct Finding {
    path: String,
    line: usize,
    what: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {}", self.path, self.line, self.what)
    }
}

fn check_repository() -> Result<Vec<Finding>> {
    let sources = files(root(), TEXT)?;
    let mut findings = check(&sources)?;
    let other_surface = surface::check(&sources, env!("CARGO_PKG_VERSION"))?;
    findings.extend(other_surface.map(|what| Finding { path: surface::RECORD.to_owned(), line: 1, what }));
    Ok(findings)
}

fn check(sources: &[Source]) -> Result<Vec<Finding>> {
    let mut findings = Vec::new();
    for source in sources {
        let mut add = |line, what: String| findings.push(Finding { path: source.path.clone(), line, what });
        machine_paths(source, &mut add);
        if source.path.ends_with(".md") {
            links(source, sources, &mut add);
        }
        if source.path.ends_with(".rs") {
            first_line(source, &mut add);
            length(source, &mut add);
            comment_width(source, &mut add)?;
            layering(source, &mut add)?;
        }
    }
    Ok(findings)
}

fn first_line(source: &Source, add: &mut dyn FnMut(usize, String)) {
    let first = source.text.lines().next().unwrap_or_default();
    if first.strip_prefix("//! ").is_none_or(|words| words.trim().is_empty()) {
        add(1, "line 1 must say what the file is: `//! ...`".to_owned());
    }
}

fn length(source: &Source, add: &mut dyn FnMut(usize, String)) {
    let lines = source.text.lines().count();
    let justified = source.text.lines().any(|line| {
        let comment = line.trim_start().trim_start_matches('/').trim_start_matches('!').trim_start();
        line.trim_start().starts_with("//")
            && comment.strip_prefix("Long file:").is_some_and(|why| !why.trim().is_empty())
    });
    if lines > TOO_LONG {
        add(lines, format!("{lines} lines: split the file, {TOO_LONG} is the limit"));
    } else if lines > LONG && !justified {
        add(lines, format!("{lines} lines: split the file or say why in a comment `Long file: ...`"));
    }
}

fn comment_width(source: &Source, add: &mut dyn FnMut(usize, String)) -> Result<()> {
    let mut is_code_block = false;
    for (number, line) in (1..).zip(source.text.lines()) {
        let Some(comment) = line.trim_start().strip_prefix("//") else { continue };
        let text = comment.trim_start_matches(['/', '!']).trim_start();
        if text.starts_with("```") {
            is_code_block = !is_code_block;
        }
        let can_wrap = !is_code_block && !text.starts_with('|') && text.contains(' ');
        if can_wrap && line.chars().count() > WIDTH && !continues_literal(tokens_of(source)?, number) {
            add(number, format!("wrap the comment at column {WIDTH}"));
        }
    }
    Ok(())
}

/// Whether this line begins inside a string, such as a program in another language.
fn continues_literal(tokens: TokenStream, line: usize) -> bool {
    tokens.into_iter().any(|token| match token {
        TokenTree::Group(group) => continues_literal(group.stream(), line),
        TokenTree::Literal(text) => text.span().start().line < line && line <= text.span().end().line,
        TokenTree::Ident(_) | TokenTree::Punct(_) => false,
    })
}

fn tokens_of(source: &Source) -> Result<TokenStream> {
    source.text.parse().map_err(|error| anyhow::anyhow!("{error}")).context(source.path.clone())
}

fn machine_paths(source: &Source, add: &mut dyn FnMut(usize, String)) {
    // Put together here so that this file does not name them itself.
    let roots = ["work", "home", "root", "Users"].map(|dir| format!("/{dir}/"));
    for (index, line) in source.text.lines().enumerate() {
        for root in &roots {
            for (at, _) in line.match_indices(root.as_str()) {
                // Part of a longer path or of a URL is fine: `target/work/x`, `https://x.org/home/`.
                let before = line[..at].chars().next_back();
                if before.is_none_or(|c| !c.is_ascii_alphanumeric() && !"._-/}>*".contains(c)) {
                    add(index + 1, format!("names a directory of one machine ({root}...)"));
                }
            }
        }
    }
}

/// Every `](path)` names a file or directory beside the document.
fn links(source: &Source, all: &[Source], add: &mut dyn FnMut(usize, String)) {
    let folder = source.path.rsplit_once('/').map_or("", |(folder, _)| folder);
    for (index, line) in source.text.lines().enumerate() {
        for target in
            line.split("](").skip(1).filter_map(|rest| rest.split_once(')')).map(|(target, _)| target)
        {
            let target = target.split('#').next().unwrap_or_default();
            if target.is_empty() || target.contains("://") || target.contains(' ') {
                continue;
            }
            let mut parts: Vec<&str> = folder.split('/').filter(|part| !part.is_empty()).collect();
            for part in target.trim_end_matches('/').split('/') {
                match part {
                    "." => {}
                    ".." => drop(parts.pop()),
                    name => parts.push(name),
                }
            }
            let path = parts.join("/");
            let below = format!("{path}/");
            let is_source = all.iter().any(|file| file.path == path || file.path.starts_with(&below));
            // Snapshots are no sources.
            if !is_source && !root().join(&path).exists() {
                add(index + 1, format!("the link {target} leads nowhere"));
            }
        }
    }
}

/// Code below `layer` must not mention any of `never`.
struct Layer {
    layer: &'static str,
    never: &'static [&'static str],
}

/// Files, sockets, clocks, threads and what unites them.
const OUTSIDE: &[&str] = &[
    "std::fs",
    "std::net::TcpListener",
    "std::net::TcpStream",
    "std::net::ToSocketAddrs",
    "std::net::UdpSocket",
    "std::os",
    "std::process",
    "std::thread",
    "std::env",
    "std::time::Instant",
    "std::time::SystemTime",
    "std::sync::mpsc",
    "mio",
    "tokio",
    "socket2",
    "parking_lot",
    "libc",
    "windows_sys",
    "getrandom",
];

/// The folders of one module. Each may use only those before it, so that imports form no circle.
struct Stack {
    directory: &'static str,
    module: &'static str,
    folders: &'static [&'static str],
}

const STACKS: &[Stack] = &[
    Stack {
        directory: "rsl-core/src/replica/",
        module: "crate::replica::",
        folders: &[
            "shared", "api", "files", "admin", "peers", "commit", "catch_up", "apply", "driver", "start",
        ],
    },
    Stack {
        directory: "rsl-core/node/src/",
        module: "crate::",
        folders: &[
            "service_data",
            "state_check",
            "shared",
            "files",
            "start",
            "execution",
            "replicated",
            "node",
        ],
    },
];

impl Stack {
    /// Says what is wrong, if `file` may not use `path`.
    fn objection(&self, file: &str, path: &str) -> Option<String> {
        let place = |name| self.folders.iter().position(|folder| *folder == name);
        let own = file.strip_prefix(self.directory)?.split('/').next()?;
        let used = path.strip_prefix(self.module)?.split("::").next()?;
        let own_place = place(own)?;
        // A type that the crate exports at its top could come from any folder.
        if self.module == "crate::" && used.starts_with(char::is_uppercase) {
            return Some(format!("name the folder of {path}"));
        }
        (place(used)? > own_place).then(|| format!("{own} must not use {used} (found {path})"))
    }
}

/// What makes two runs of the engine differ.
const UNSTABLE: &[&str] =
    &["HashMap", "HashSet", "std::collections::hash_map", "std::hash::RandomState", "rand"];

const LAYERS: &[Layer] = &[
    Layer { layer: "rsl-core/protocol/src", never: OUTSIDE },
    Layer { layer: "rsl-core/protocol/src/types", never: &["crate::wire", "crate::format", "crate::engine"] },
    Layer { layer: "rsl-core/protocol/src/wire", never: &["crate::format", "crate::engine"] },
    Layer { layer: "rsl-core/protocol/src/format", never: &["crate::engine"] },
    Layer { layer: "rsl-core/protocol/src/engine", never: UNSTABLE },
    Layer { layer: "rsl-core/storage/src", never: &["crate::engine::Engine"] },
    Layer { layer: "rsl-core/net/src", never: &["crate::engine::Engine"] },
    Layer { layer: "rsl-core/src/replica", never: &["crate::replicated"] },
    Layer {
        layer: "rsl-core/simulator/src",
        never: &[
            "crate::net",
            "crate::replica",
            "std::thread",
            "tokio",
            "mio",
            "std::net::TcpListener",
            "std::net::TcpStream",
            "std::net::UdpSocket",
            "std::time::Instant",
            "std::time::SystemTime",
        ],
    },
    Layer { layer: "rsl-core/simulator/src", never: &["HashMap", "HashSet"] },
    Layer { layer: "rsl-core/tool/src/common", never: &["crate::tool"] },
    // The tool may run under `sudo`, so it has `ToolDisk`.
    Layer { layer: "rsl-core/tool/src/tool", never: &["OsDisk"] },
    Layer { layer: "migration/src/hosts", never: &["crate::rehearsal", "crate::bench"] },
    Layer { layer: "migration/src/rehearsal", never: &["crate::bench"] },
    Layer {
        layer: "compat-tests/xtask/src/base",
        never: &["crate::checks", "crate::packages", "crate::platforms", "crate::suites"],
    },
    Layer { layer: "compat-tests/xtask/src/languages", never: &["crate::packages", "crate::suites"] },
    Layer { layer: "compat-tests/xtask/src/packages", never: &["crate::platforms", "crate::suites"] },
    // The boundary is over the driver and the offline tools; what they consist of is none of its business.
    Layer { layer: "rsl-ffi/src", never: &["crate::engine", "crate::wire", "crate::format", "rsl_core_net"] },
];

fn layering(source: &Source, add: &mut dyn FnMut(usize, String)) -> Result<()> {
    // Tests and programs may use what the layer that they call must not.
    let is_outside = ["/tests/", "/src/bin/"].iter().any(|part| source.path.contains(part));
    let is_outside = is_outside || source.path.ends_with("/tests.rs");
    let layers: Vec<&Layer> = LAYERS.iter().filter(|layer| within(&source.path, layer.layer)).collect();
    let stack = STACKS.iter().find(|stack| source.path.starts_with(stack.directory));
    if is_outside || (layers.is_empty() && stack.is_none()) {
        return Ok(());
    }
    for (line, path) in paths_in(tokens_of(source)?) {
        let path = resolve(&path, &source.path);
        if let Some(what) = stack.and_then(|stack| stack.objection(&source.path, &path)) {
            add(line, what);
        }
        for layer in &layers {
            let hit = layer.never.iter().find(|never| names(&path, never));
            if let Some(never) = hit {
                add(line, format!("{} must not use {never} (found {path})", layer.layer));
            }
        }
    }
    Ok(())
}

/// Whether `file` is the module `layer` (a directory or a file of that name).
fn within(file: &str, layer: &str) -> bool {
    file.strip_prefix(layer).is_some_and(|rest| rest.starts_with('/') || rest == ".rs")
}

/// Whether `path` is `never` or something below it. A single capitalised word is looked for everywhere.
fn names(path: &str, never: &str) -> bool {
    if never.starts_with(|c: char| c.is_ascii_uppercase()) {
        return path.split("::").any(|segment| segment == never);
    }
    path.strip_prefix(never).is_some_and(|rest| rest.starts_with("::"))
        || (path == never && (never.contains("::") || never.starts_with("crate")))
}

/// Turns leading `super`, `rsl_core` and `rsl_core_protocol` into `crate::...`; `core` and `alloc` name the
/// same things as `std`.
fn resolve(path: &str, file: &str) -> String {
    let mut segments: Vec<&str> = path.split("::").collect();
    let supers = segments.iter().take_while(|segment| **segment == "super").count();
    if supers > 0 {
        let inside = file.split_once("/src/").map_or(file, |(_, rest)| rest);
        let module = inside.trim_end_matches(".rs").trim_end_matches("/mod");
        let mut parents: Vec<&str> = module.split('/').collect();
        parents.truncate(parents.len().saturating_sub(supers));
        segments.splice(..supers, std::iter::once("crate").chain(parents));
    } else if ["rsl_core", "rsl_core_protocol"].contains(&segments[0]) && segments.len() > 1 {
        segments[0] = "crate";
    } else if ["core", "alloc"].contains(&segments[0]) && segments.len() > 1 {
        segments[0] = "std";
    }
    segments.join("::")
}

/// Every path in the code with its line (from 1): `use` trees are spelled out, macro arguments are included,
/// items under `#[cfg(test)]` are not.
fn paths_in(tokens: TokenStream) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    scan(tokens, "", &mut found);
    found
}

fn scan(tokens: TokenStream, prefix: &str, found: &mut Vec<(usize, String)>) {
    let tokens: Vec<TokenTree> = tokens.into_iter().collect();
    let mut at = 0;
    while at < tokens.len() {
        match &tokens[at] {
            TokenTree::Punct(hash) if hash.as_char() == '#' => {
                let test_only = matches!(tokens.get(at + 1), Some(TokenTree::Group(group))
                    if group.delimiter() == Delimiter::Bracket && is_for_tests(&group.to_string()));
                at += 1;
                if test_only {
                    at = end_of_item(&tokens, at + 1);
                }
            }
            TokenTree::Ident(ident) => {
                let line = ident.span().start().line;
                let mut path = join(prefix, &ident.to_string());
                at += 1;
                while is_colons(&tokens, at) {
                    at += 2;
                    match tokens.get(at) {
                        Some(TokenTree::Ident(next)) => {
                            path = join(&path, &next.to_string());
                            at += 1;
                        }
                        Some(TokenTree::Group(group)) if group.delimiter() == Delimiter::Brace => {
                            scan(group.stream(), &path, found);
                            at += 1;
                            break;
                        }
                        _ => break,
                    }
                }
                found.push((line, path));
            }
            TokenTree::Group(group) => {
                scan(group.stream(), "", found);
                at += 1;
            }
            TokenTree::Punct(_) | TokenTree::Literal(_) => at += 1,
        }
    }
}

fn is_for_tests(attribute: &str) -> bool {
    let attribute = attribute.replace(' ', "");
    attribute == "[cfg(test)]" || attribute.starts_with("[cfg(all(test,")
}

fn join(prefix: &str, segment: &str) -> String {
    if prefix.is_empty() { segment.to_owned() } else { format!("{prefix}::{segment}") }
}

fn is_colons(tokens: &[TokenTree], at: usize) -> bool {
    let colon = |token: Option<&TokenTree>| matches!(token, Some(TokenTree::Punct(p)) if p.as_char() == ':');
    colon(tokens.get(at)) && colon(tokens.get(at + 1))
}

/// The index after the item that starts at `at`: after its `;` or its braces.
fn end_of_item(tokens: &[TokenTree], at: usize) -> usize {
    let last = tokens[at..].iter().position(|token| match token {
        TokenTree::Punct(p) => p.as_char() == ';',
        TokenTree::Group(group) => group.delimiter() == Delimiter::Brace,
        TokenTree::Ident(_) | TokenTree::Literal(_) => false,
    });
    last.map_or(tokens.len(), |offset| at + offset + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(path: &str, text: &str) -> Vec<String> {
        let source = Source { path: path.to_owned(), text: text.to_owned() };
        check(&[source]).unwrap().iter().map(ToString::to_string).collect()
    }

    #[test]
    fn every_way_to_reach_a_forbidden_module_is_seen() {
        for code in [
            "use std::collections::HashMap;",
            "use std::{collections::{BTreeMap, HashMap}, fmt};",
            "fn f() { let m = std::collections::HashMap::<u8, u8>::new(); }",
            "use std::{fs, fmt};",
            "fn f() { assert!(std::time::Instant::now() > x); }",
            "use std::thread;",
            "fn f() { tokio::spawn(x); }",
        ] {
            let found = findings("rsl-core/protocol/src/engine/core.rs", &format!("//! Core.\n{code}\n"));
            assert!(!found.is_empty(), "{code}");
            assert!(found[0].starts_with("rsl-core/protocol/src/engine/core.rs:2: "), "{found:?}");
        }
    }

    #[test]
    fn the_folders_of_a_replica_use_only_earlier_ones() {
        let found =
            |code| findings("rsl-core/src/replica/commit/log.rs", &format!("//! Log.\n{code}\n")).len();
        assert_eq!(found("use crate::replica::{driver::Driver, shared::Mailbox};"), 1);
        assert_eq!(found("use super::super::apply::Executor;"), 1);
        assert_eq!(found("use crate::replica::files::Files; use super::Batch;"), 0);
    }

    #[test]
    fn the_folders_of_the_node_use_only_earlier_ones() {
        let found = |code| findings("rsl-core/node/src/shared/a.rs", &format!("//! A.\n{code}\n")).len();
        assert_eq!(found("use crate::replicated::Time;"), 1);
        assert_eq!(found("use crate::Executor;"), 1);
        assert_eq!(found("use crate::{state_check::Applied, types::Decree}; use super::Progress;"), 0);
    }

    #[test]
    fn the_c_abi_is_over_the_driver() {
        for code in ["use rsl_core_protocol::engine::StopReason;", "fn f() { rsl_core_net::bind(b); }"] {
            assert_eq!(findings("rsl-ffi/src/calls.rs", &format!("//! Calls.\n{code}\n")).len(), 1, "{code}");
        }
        let fine = "//! Calls.\nuse rsl_core::{checksum, replica::Replica};\nuse rsl_core_storage::OsDisk;\nuse crate::log::notify;\n";
        assert_eq!(findings("rsl-ffi/src/calls.rs", fine), [""; 0]);
    }

    #[test]
    fn allowed_uses_and_test_code_pass() {
        let text = "//! Core.\nuse std::collections::BTreeMap;\nuse crate::types::Instant;\nuse super::net_name;\n\
                    // std::thread in a comment\n#[cfg(test)]\nmod tests { use std::collections::HashMap; }\n";
        assert_eq!(findings("rsl-core/protocol/src/engine/core.rs", text), [""; 0]);
        let hash = "//! X.\nuse std::collections::HashMap;\n";
        assert_eq!(findings("rsl-core/net/src/peers.rs", hash), [""; 0]);
        assert_eq!(findings("rsl-core/protocol/src/engine/tests/x.rs", hash), [""; 0]);
    }

    #[test]
    fn comments_are_no_wider_than_the_code() {
        let found = |code: String| findings("a.rs", &format!("//! A.\n{code}\n")).len();
        let full = format!("a {}", "µ".repeat(WIDTH - "// a ".len()));
        assert_eq!(found(format!("// {full}")), 0);
        assert_eq!(found(format!(" // {full}")), 1);
        assert_eq!(found(format!("//! | {full} |")), 0);
        assert_eq!(found(format!("//! ```\n//! {full}\n//! ```\n//! {full}")), 1);
        assert_eq!(found(format!("const C: &str = \"\n/// {full}\n\";")), 0);
    }

    #[test]
    fn headers_lengths_and_machine_paths() {
        assert_eq!(findings("a.rs", "fn main() {}\n").len(), 1);
        let long = format!("//! A.\n{}", "// x\n".repeat(LONG));
        assert_eq!(findings("a.rs", &long).len(), 1);
        assert_eq!(findings("a.rs", &format!("{long}// Long file: one table.\n")), [""; 0]);
        assert_eq!(
            findings("a.rs", &format!("//! A.\n// Long file: y.\n{}", "// x\n".repeat(TOO_LONG))).len(),
            1
        );
        let link = "[a](sub/b.md#x) [b](https://x.y) [c](../c.md)\n";
        assert_eq!(findings("docs/a.md", link).len(), 2);
        let path = format!("see /{}/x\n", "work");
        assert_eq!(findings("a.md", &path).len(), 1);
        assert_eq!(findings("a.md", &path.replace(" /", " target/")), [""; 0]);
    }
}
