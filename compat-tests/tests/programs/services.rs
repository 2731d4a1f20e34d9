//! What services are written like compiles against the C++ headers, with every compiler found here.
//! `cargo xtask windows` checks the same sources for Windows.

#![cfg(unix)]

use std::path::Path;

use compat_tests::native::{Build, Language, root};
use compat_tests::{header_names, services};

/// [API-1] [API-2] Types, functions, base classes, namespaces and macros of services have the names that they
/// like, and what came with the legacy headers comes with ours.
#[test]
fn services_compile_as_they_are() {
    let directory = tempfile::tempdir().unwrap();
    let mut sources = services::sources(false).unwrap();
    sources.extend(services::write_names(directory.path()).unwrap());
    assert!(sources.len() > 10, "{sources:?}");
    for compiler in Language::Cpp(14).compilers() {
        let build = Build { compiler, ..Build::new(Language::Cpp(14)) };
        services::check(&sources, |_: &Path| build.command()).unwrap();
    }
}

/// The names that the headers keep to themselves are those that they use.
#[test]
fn the_list_of_names_is_that_of_the_headers() {
    let committed = std::fs::read_to_string(root().join("include/rsl_names.h")).unwrap();
    assert!(
        committed == header_names::generate().unwrap(),
        "include/rsl_names.h is not what `cargo xtask header` writes"
    );
}
