//! A release must not share its version with one that has another public surface or other formats.
//!
//! `compat-tests/surface.txt` has the version and the checksum of the last release. While the workspace has
//! that version, the checksum must stay. It covers declarations and bytes, so comments, bodies of functions
//! and the order of items may change. So may hidden items, and those of the inner crates that `rsl-core` does
//! not export.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result};
use quote::ToTokens;
use syn::Visibility::Public;
use syn::visit::{self, Visit};

use crate::base::sources::Source;

pub(super) const RECORD: &str = "compat-tests/surface.txt";

/// The Rust library.
const LIBRARY: &str = "rsl-core/src/";
/// The module of an inner crate that the library exports whole.
const TYPES: &str = "rsl-core/protocol/src/types/";
/// The inner crates, from which the library exports single items.
const INNER: [&str; 4] =
    ["rsl-core/protocol/src/", "rsl-core/storage/src/", "rsl-core/node/src/", "rsl-core/net/src/"];
/// How a `use` of the library begins, if it names an inner crate.
const INNER_PATHS: [&str; 5] =
    ["crate :: engine", "crate :: net", "crate :: node", "crate :: storage", "rsl_core_"];
/// The crates that declare the flags of `rsl`.
const TOOL: [&str; 2] = ["rsl-core/tool/src/", "migration/src/"];
/// The snapshots of the formats and of the C ABI.
const SNAPSHOTS: [&str; 2] =
    ["rsl-core/tests/formats/snapshots/", "compat-tests/tests/programs/snapshots/programs__c_abi"];

/// What is wrong, if these sources have the recorded version and another surface.
pub(super) fn check(sources: &[Source], version: &str) -> Result<Option<String>> {
    let record =
        sources.iter().find(|source| source.path == RECORD).context("no record of the last release")?;
    let (released, recorded) = record.text.trim().split_once(' ').context("a version and a checksum")?;
    let present = format!("{:016x}", checksum(sources)?);
    Ok((version == released && present != recorded).then(|| {
        format!(
            "the public surface or a format differs from release {released}: raise the version in Cargo.toml. \
             If you are making this release, record `{version} {present}`"
        )
    }))
}

fn checksum(sources: &[Source]) -> Result<u64> {
    let mut found = Declarations::default();
    declare_rust(sources, &mut found)?;
    for Source { path, text } in sources {
        let lines = || text.lines().map(str::trim);
        if SNAPSHOTS.iter().any(|at| path.starts_with(at)) {
            // The head of a snapshot only says which test has made it.
            found.all.insert(lines().skip(1).skip_while(|line| *line != "---").collect());
        } else if path.starts_with("include/") && path.ends_with(".h") {
            let is_code = |line: &&str| !["//", "/*", "*"].iter().any(|start| line.starts_with(start));
            found.all.extend(lines().filter(is_code).map(str::to_owned));
        } else if path.starts_with("csharp-bindings/") && path.ends_with(".cs") && !path.contains("/Tests/") {
            found.all.extend(lines().filter(|line| line.starts_with("public ")).map(str::to_owned));
        } else if path == "docs/SETTINGS.md" {
            found.all.extend(
                lines().filter_map(|line| Some(line.strip_prefix("| `")?.split('`').next()?.to_owned())),
            );
        } else if TOOL.iter().any(|at| path.starts_with(at)) && path.ends_with(".rs") {
            // clap names a flag after the field that follows its attribute.
            let flags = lines().zip(lines().skip(1)).filter(|(above, _)| above.starts_with("#[arg("));
            found.all.extend(
                flags.filter_map(|(_, field)| Some(field.split_once(':')?.0.rsplit(' ').next()?.to_owned())),
            );
        }
    }
    Ok(crc::Crc::<u64>::new(&crc::CRC_64_XZ).checksum(Vec::from_iter(found.all).join("\n").as_bytes()))
}

/// Adds the Rust items that the documentation of the library shows.
fn declare_rust(sources: &[Source], found: &mut Declarations) -> Result<()> {
    let mut items = Vec::new();
    for Source { path, text } in sources {
        let is_covered = path.starts_with(LIBRARY) || INNER.iter().any(|at| path.starts_with(at));
        if is_covered && path.ends_with(".rs") && !path.contains("/tests") {
            let file = syn::parse_file(text).with_context(|| format!("parsing {path}"))?;
            items.extend(file.items.into_iter().map(|item| (path.as_str(), item)));
        }
    }
    let mut exports = Exports::default();
    for (path, item) in &items {
        exports.note(path, item);
    }
    for (path, item) in &items {
        if exports.shows(path, item) {
            found.visit_item(item);
        }
    }
    Ok(())
}

/// What decides whether users see an item. It compares names, so a namesake of an exported item counts too.
#[derive(Default)]
struct Exports {
    /// The items that the library exports from the inner crates.
    inner: BTreeSet<String>,
    /// The items that the library exports with `doc(hidden)`.
    hidden: BTreeSet<String>,
    /// The paths of the library's hidden modules, without `.rs`.
    hidden_modules: Vec<String>,
}

impl Exports {
    fn note(&mut self, path: &str, item: &syn::Item) {
        match item {
            syn::Item::Mod(module) if path.starts_with(LIBRARY) && is_hidden(&module.attrs) => {
                let parent = path.trim_end_matches(".rs").trim_end_matches("/mod").trim_end_matches("/lib");
                self.hidden_modules.push(format!("{parent}/{}", module.ident));
            }
            syn::Item::Use(syn::ItemUse { vis: Public(_), attrs, tree, .. }) => {
                let text = tree.to_token_stream().to_string();
                let is_inner = INNER_PATHS.iter().any(|start| text.starts_with(start));
                if path.starts_with(LIBRARY) && is_hidden(attrs) {
                    add_names(tree, &mut self.hidden);
                } else if path.starts_with(TYPES) || (path.starts_with(LIBRARY) && is_inner) {
                    add_names(tree, &mut self.inner);
                }
            }
            _ => {}
        }
    }

    fn shows(&self, path: &str, item: &syn::Item) -> bool {
        let is_among = |names: &BTreeSet<String>| name_of(item).is_some_and(|name| names.contains(&name));
        if !path.starts_with(LIBRARY) {
            return path.starts_with(TYPES) || is_among(&self.inner);
        }
        let is_in =
            |module: &String| path.strip_prefix(module).is_some_and(|rest| rest.starts_with(['/', '.']));
        !self.hidden_modules.iter().any(is_in) && !is_among(&self.hidden)
    }
}

fn add_names(tree: &syn::UseTree, names: &mut BTreeSet<String>) {
    match tree {
        syn::UseTree::Path(path) => add_names(&path.tree, names),
        syn::UseTree::Group(group) => group.items.iter().for_each(|tree| add_names(tree, names)),
        syn::UseTree::Name(syn::UseName { ident }) | syn::UseTree::Rename(syn::UseRename { ident, .. }) => {
            names.insert(ident.to_string());
        }
        syn::UseTree::Glob(_) => {}
    }
}

/// The name that the item declares, or the type of an `impl`.
fn name_of(item: &syn::Item) -> Option<String> {
    use syn::Item::{Const, Enum, Fn, Impl, Struct, Trait, Type};
    let name = match item {
        Const(syn::ItemConst { ident, .. })
        | Enum(syn::ItemEnum { ident, .. })
        | Struct(syn::ItemStruct { ident, .. })
        | Trait(syn::ItemTrait { ident, .. })
        | Type(syn::ItemType { ident, .. }) => ident,
        Fn(function) => &function.sig.ident,
        Impl(block) => match &*block.self_ty {
            syn::Type::Path(of) => &of.path.segments.last()?.ident,
            _ => return None,
        },
        _ => return None,
    };
    Some(name.to_string())
}

fn is_hidden(attributes: &[syn::Attribute]) -> bool {
    attributes.iter().any(|attribute| attribute.meta.to_token_stream().to_string() == "doc (hidden)")
}

#[derive(Default)]
struct Declarations {
    all: BTreeSet<String>,
    /// The type or trait whose members are visited.
    owner: String,
}

impl Declarations {
    fn add(&mut self, part: impl ToTokens) {
        self.all.insert(format!("{} {}", self.owner, part.into_token_stream()));
    }

    fn add_field(&mut self, (place, field): (usize, &syn::Field)) {
        let (place, name, of) = (field.ident.is_none().then_some(place), &field.ident, &field.ty);
        self.add(quote::quote!(#place #name #of));
    }
}

impl Visit<'_> for Declarations {
    fn visit_item(&mut self, item: &syn::Item) {
        use syn::Item::{Const, Enum, Fn, Impl, Mod, Struct, Trait, Type, Use};
        self.owner.clear();
        match item {
            Fn(syn::ItemFn { attrs, .. })
            | Use(syn::ItemUse { attrs, .. })
            | Const(syn::ItemConst { attrs, .. })
            | Type(syn::ItemType { attrs, .. })
            | Struct(syn::ItemStruct { attrs, .. })
            | Enum(syn::ItemEnum { attrs, .. })
            | Trait(syn::ItemTrait { attrs, .. })
            | Impl(syn::ItemImpl { attrs, .. })
            | Mod(syn::ItemMod { attrs, .. })
                if is_hidden(attrs) => {}
            Fn(syn::ItemFn { vis: Public(_), sig, .. }) => self.add(sig),
            Use(syn::ItemUse { vis: Public(_), tree, .. }) => self.add(tree),
            Const(syn::ItemConst { vis: Public(_), ident, .. })
            | Type(syn::ItemType { vis: Public(_), ident, .. }) => self.add(ident),
            Struct(syn::ItemStruct { vis: Public(_), ident, fields, .. }) => {
                self.add(ident);
                self.owner = ident.to_string();
                let public = fields.iter().enumerate().filter(|(_, field)| matches!(field.vis, Public(_)));
                public.for_each(|field| self.add_field(field));
            }
            Enum(syn::ItemEnum { vis: Public(_), ident, variants, .. }) => {
                for variant in variants {
                    self.owner = ident.to_string();
                    self.add(&variant.ident);
                    self.owner = format!("{ident}::{}", variant.ident);
                    variant.fields.iter().enumerate().for_each(|field| self.add_field(field));
                }
            }
            Trait(syn::ItemTrait { vis: Public(_), ident, .. }) => {
                self.add(ident);
                self.owner = ident.to_string();
                visit::visit_item(self, item);
            }
            Impl(syn::ItemImpl { self_ty, .. }) => {
                self.owner = self_ty.to_token_stream().to_string();
                visit::visit_item(self, item);
            }
            Mod(syn::ItemMod { ident, .. }) if ident != "tests" => visit::visit_item(self, item),
            _ => {}
        }
    }

    fn visit_trait_item_fn(&mut self, method: &syn::TraitItemFn) {
        if !is_hidden(&method.attrs) {
            self.add(&method.sig);
        }
    }

    fn visit_impl_item_fn(&mut self, method: &syn::ImplItemFn) {
        if matches!(method.vis, Public(_)) && !is_hidden(&method.attrs) {
            self.add(&method.sig);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_users_have_counts() {
        let source = |path: &str, text: &str| Source { path: path.to_owned(), text: text.to_owned() };
        let exports =
            "pub use crate::node::Shown;\n#[doc(hidden)] pub mod inside;\n#[doc(hidden)] pub use a::tool;";
        let with = |path, text| {
            checksum(&[source("rsl-core/src/replica/mod.rs", exports), source(path, text)]).unwrap()
        };
        for (path, text, counts) in [
            ("rsl-core/node/src/a.rs", "pub struct Shown;", true),
            ("rsl-core/node/src/a.rs", "impl Shown { pub fn a() {} }", true),
            ("rsl-core/node/src/a.rs", "impl Shown { #[doc(hidden)] pub fn a() {} }", false),
            ("rsl-core/node/src/a.rs", "pub struct Other;\nimpl Other { pub fn a() {} }", false),
            ("rsl-core/protocol/src/types/a.rs", "pub struct Other;", true),
            ("rsl-core/src/replica/a.rs", "#[doc(hidden)] pub fn a() {}", false),
            ("rsl-core/src/replica/a.rs", "pub fn tool() {}", false),
            ("rsl-core/src/replica/inside.rs", "pub fn a() {}", false),
            ("rsl-core/src/replica/inside/a.rs", "pub fn a() {}", false),
            ("rsl-core/src/replica/insider.rs", "pub fn a() {}", true),
        ] {
            assert_eq!(with(path, text) != with(path, ""), counts, "{path}: {text}");
        }
    }

    #[test]
    fn another_surface_needs_another_version() {
        let source = |path: &str, text: &str| Source { path: path.to_owned(), text: text.to_owned() };
        let snapshot = "rsl-core/tests/formats/snapshots/a.snap";
        for (path, released, same, other) in [
            (
                "rsl-core/src/a.rs",
                "pub fn a() {}",
                "/// A.\npub fn a() { b() }\nfn b() {}",
                "pub fn a(b: u8) {}",
            ),
            ("rsl-core/src/a.rs", "pub enum A { B }", "pub enum A { /** B. */ B }", "pub enum A { B, C }"),
            (
                "rsl-core/src/a.rs",
                "pub struct A { b: u8 }",
                "pub struct A { c: u8 }",
                "pub struct A { pub b: u8 }",
            ),
            ("rsl-core/src/a.rs", "impl A {}", "impl A { fn b() {} }", "impl A { pub fn b() {} }"),
            (snapshot, "---\nsource: a\n---\n01", "---\nsource: b\n---\n01", "---\nsource: a\n---\n02"),
            ("include/a.h", "int a();", "// A.\nint a();", "long a();"),
            ("csharp-bindings/A.cs", "public int A;", "public int A;\nint b;", "public long A;"),
            ("docs/SETTINGS.md", "| `a` | One. |", "| `a` | Another. |", "| `b` | One. |"),
            (
                "migration/src/a.rs",
                "#[arg(long)]\na: u8,",
                "#[arg(long)]\npub a: u8,",
                "#[arg(long)]\nb: u8,",
            ),
        ] {
            let record = format!("1.0.0 {:016x}\n", checksum(&[source(path, released)]).unwrap());
            let passes = |text, version| {
                check(&[source(RECORD, &record), source(path, text)], version).unwrap().is_none()
            };
            assert!(passes(same, "1.0.0") && !passes(other, "1.0.0") && passes(other, "1.1.0"), "{other}");
        }
    }
}
