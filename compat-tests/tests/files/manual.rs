//! The pages of the manual: their code is tested, the book has them all, and their links find their headings.

use std::fs;
use std::path::{Path, PathBuf};

fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(name)
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn pages() -> Vec<PathBuf> {
    let files = fs::read_dir(path("docs")).unwrap().map(|file| file.unwrap().path());
    files.filter(|file| file.extension().is_some_and(|ending| ending == "md")).collect()
}

fn without_spaces(code: &str) -> String {
    code.split_whitespace().collect()
}

#[test]
fn the_code_of_the_tutorial_is_that_of_its_test() {
    let page = read(&path("docs/SERVICES.md"));
    let upgrade = read(&path("rsl-core/src/testing/tests/upgrade.rs"));
    for (language, file) in [
        ("```rust", "rsl-core/tests/services/manual.rs"),
        ("```cpp", "compat-tests/cpp/guide.cc"),
        ("```csharp", "csharp-bindings/Replicated/Guide/Program.cs"),
    ] {
        let tested = without_spaces(&(read(&path(file)) + &upgrade));
        let blocks = page.split(language).skip(1).map(|rest| rest.split_once("```").unwrap().0);
        assert_ne!(blocks.clone().count(), 0);
        for block in blocks {
            assert!(tested.contains(&without_spaces(block)), "{file} lacks:{block}");
        }
    }
}

#[test]
fn the_book_has_every_page() {
    let summary = read(&path("docs/SUMMARY.md"));
    for page in pages() {
        let name = page.file_name().unwrap().to_str().unwrap();
        assert!(name == "SUMMARY.md" || summary.contains(&format!("({name})")), "SUMMARY.md lacks {name}");
    }
}

/// `cargo xtask tidy` checks that the files exist.
#[test]
fn links_lead_to_headings() {
    let anchor = |heading: &str| {
        let words = heading.trim_start_matches('#').trim().to_lowercase();
        words.replace(' ', "-").replace(|c: char| !c.is_alphanumeric() && !"-_".contains(c), "")
    };
    for page in pages().into_iter().chain(["README.md", "csharp-bindings/README.md"].map(path)) {
        let text = read(&page);
        let links = text.split("](").skip(1).filter_map(|rest| rest.split_once(')')?.0.split_once('#'));
        for (file, wanted) in links.filter(|(file, _)| file.is_empty() || file.ends_with(".md")) {
            let target = if file.is_empty() { text.clone() } else { read(&page.with_file_name(file)) };
            let found = target.lines().any(|line| line.starts_with('#') && anchor(line) == wanted);
            assert!(found, "{}: no heading for {file}#{wanted}", page.display());
        }
    }
}
