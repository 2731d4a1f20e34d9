//! The pages of the manual: the guides are short, the book has all pages, and links find their headings.

use std::fs;
use std::path::{Path, PathBuf};

fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(name)
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn pages(folder: &str) -> Vec<PathBuf> {
    let files = fs::read_dir(path(folder)).unwrap().map(|file| file.unwrap().path());
    files.filter(|file| file.extension().is_some_and(|ending| ending == "md")).collect()
}

/// The anchors of the headings of a page.
pub(crate) fn anchors(page: &str) -> Vec<String> {
    let anchor = |heading: &str| {
        let words = heading.trim_start_matches('#').trim().to_lowercase();
        words.replace(' ', "-").replace(|c: char| !c.is_alphanumeric() && !"-_".contains(c), "")
    };
    page.lines().filter(|line| line.starts_with('#')).map(anchor).collect()
}

fn has_anchor(page: &str, wanted: &str) -> bool {
    anchors(page).iter().any(|anchor| anchor == wanted)
}

/// Whether a link from the top of the repository finds its page, and its heading if it names one.
pub(crate) fn leads_somewhere(link: &str) -> bool {
    let (file, wanted) = link.split_once('#').unwrap_or((link, ""));
    fs::read_to_string(path(file)).is_ok_and(|page| wanted.is_empty() || has_anchor(&page, wanted))
}

/// `cargo xtask test --only guide` runs their code.
#[test]
fn a_guide_has_one_language() {
    let guides = [("RUST", "rust"), ("CPP", "cpp"), ("CSHARP", "csharp")];
    for (name, own) in guides {
        let page = read(&path(&format!("docs/{name}.md")));
        for (_, language) in guides {
            assert_eq!(page.contains(&format!("```{language}\n")), language == own, "{language} in {name}");
        }
    }
}

/// A word in backquotes is the tool's or the API's.
#[test]
fn the_pages_for_new_services_avoid_the_legacy_words() {
    for name in ["RUST", "CPP", "CSHARP", "SERVICES"] {
        let page = read(&path(&format!("docs/{name}.md"))).to_lowercase();
        let prose = page.split('`').step_by(2).flat_map(|text| text.split(|c: char| !c.is_alphabetic()));
        let legacy =
            ["primary", "primaries", "secondary", "secondaries", "replica", "replicas", "decree", "decrees"];
        let found: Vec<&str> = prose.filter(|word| legacy.contains(word)).collect();
        assert!(found.is_empty(), "{name} says {found:?}");
    }
}

#[test]
fn the_book_has_every_page() {
    let summary = read(&path("docs/SUMMARY.md"));
    for folder in ["", "internals/"] {
        for page in pages(&format!("docs/{folder}")) {
            let name = page.file_name().unwrap().to_str().unwrap();
            let is_listed = summary.contains(&format!("({folder}{name})"));
            assert!(name == "SUMMARY.md" || is_listed, "SUMMARY.md lacks {name}");
        }
    }
}

/// `cargo xtask tidy` checks that the files exist.
#[test]
fn links_lead_to_headings() {
    let folders = [".", "docs", "docs/internals", "docs/adr", "docs/spec", "csharp-bindings"];
    for page in folders.into_iter().flat_map(pages) {
        let text = read(&page);
        let links = text.split("](").skip(1).filter_map(|rest| rest.split_once(')')?.0.split_once('#'));
        for (file, wanted) in links.filter(|(file, _)| file.is_empty() || file.ends_with(".md")) {
            let target = if file.is_empty() { text.clone() } else { read(&page.with_file_name(file)) };
            assert!(has_anchor(&target, wanted), "{}: no heading for {file}#{wanted}", page.display());
        }
    }
}

/// The operator of an earlier release may read today's manual.
#[test]
fn the_links_of_released_messages_lead_to_their_text() {
    let list = read(&path("compat-tests/released-links.txt"));
    let links: Vec<&str> = list.lines().filter(|line| !line.starts_with('#')).collect();
    assert!(links.len() > 50, "{links:?}");
    for link in links {
        assert!(leads_somewhere(link), "a release gives the link {link}");
    }
    assert!(!leads_somewhere("docs/RECOVERY.md#no-such-entry"));
}
