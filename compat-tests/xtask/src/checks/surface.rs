//! A release must not share its version with one that has another public surface or other formats.
//!
//! `compat-tests/surface.txt` has the version and the checksum of the last release. While the workspace has
//! that version, the checksum must stay. It covers declarations and bytes, so comments, bodies of functions
//! and the order of items may change.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result};
use quote::ToTokens;
use syn::Visibility::Public;
use syn::visit::{self, Visit};

use crate::base::sources::Source;

pub(super) const RECORD: &str = "compat-tests/surface.txt";

/// The published crates that make up the Rust library.
const LIBRARY: [&str; 5] = [
    "rsl-core/src/",
    "rsl-core/protocol/src/",
    "rsl-core/storage/src/",
    "rsl-core/node/src/",
    "rsl-core/net/src/",
];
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
    for Source { path, text } in sources {
        let lines = || text.lines().map(str::trim);
        if path.ends_with(".rs") && LIBRARY.iter().any(|at| path.starts_with(at)) && !path.contains("/tests")
        {
            found.visit_file(&syn::parse_file(text).with_context(|| format!("parsing {path}"))?);
        } else if SNAPSHOTS.iter().any(|at| path.starts_with(at)) {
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
        self.add(&method.sig);
    }

    fn visit_impl_item_fn(&mut self, method: &syn::ImplItemFn) {
        if matches!(method.vis, Public(_)) {
            self.add(&method.sig);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
