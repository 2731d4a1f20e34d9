//! The runbook and what leads to it: messages and alerts name entries that exist, and the entries quote
//! messages that exist.

use std::fs;
use std::path::{Path, PathBuf};

use crate::manual::{anchors, leads_somewhere};

const RUNBOOK: &str = "docs/RECOVERY.md";

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn read(name: impl AsRef<Path>) -> String {
    let path = root().join(name);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The sources of the library, its C++ layer and the tool without their tests, with each string on one line.
fn sources() -> Vec<(PathBuf, String)> {
    let root = root();
    let files = ["rsl-core", "rsl-ffi", "migration", "include/rsl_replicated"]
        .map(|name| ignore::Walk::new(root.join(name)));
    let is_product = |path: &PathBuf| {
        path.extension().is_some_and(|ending| ending == "rs" || ending == "h")
            && !path.strip_prefix(&root).unwrap().iter().any(|part| part == "tests" || part == "tests.rs")
    };
    let joined = |text: String| text.split("\\\n").map(str::trim_start).collect::<String>();
    let paths = files.into_iter().flatten().map(|file| file.unwrap().into_path()).filter(is_product);
    paths.map(|path| (path.clone(), joined(read(path)))).collect()
}

/// The pages of the manual that a text names, with their anchors.
fn named_pages(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && !"/.#-".contains(c));
    let links = words.filter(|word| word.starts_with("docs/") && word.contains(".md"));
    links.map(|link| link.trim_end_matches('.'))
}

/// The anchors with which a text names entries of the runbook.
fn named_entries(text: &str) -> impl Iterator<Item = &str> {
    let anchors = text.split(RUNBOOK).skip(1).filter_map(|rest| rest.strip_prefix('#'));
    anchors.filter_map(|rest| rest.split(|c: char| !c.is_ascii_alphanumeric() && c != '-').next())
}

#[test]
fn messages_and_panels_name_entries_that_exist() {
    let dashboard = "docs/monitoring/dashboard.json";
    let mut count = 0;
    for (path, text) in sources().into_iter().chain([(dashboard.into(), read(dashboard))]) {
        for link in named_pages(&text) {
            assert!(leads_somewhere(link), "{}: {link} leads nowhere", path.display());
            count += 1;
        }
    }
    assert!(count > 50, "only {count} messages name an entry");
}

#[test]
fn every_alert_leads_to_an_entry_that_names_it() {
    let (runbook, rules) = (read(RUNBOOK), read("docs/monitoring/rules.yml"));
    let alerts: Vec<&str> = rules.split("- alert: ").skip(1).collect();
    assert!(alerts.len() > 20, "{alerts:?}");
    for alert in alerts {
        let name = format!("`{}`", alert.lines().next().unwrap());
        let annotation = alert.lines().find(|line| line.trim_start().starts_with("runbook: "));
        let named = annotation.and_then(|line| named_entries(line).next());
        let named = named.unwrap_or_else(|| panic!("{name} names no entry"));
        let entry = runbook.split("\n#").find(|entry| anchors(&format!("#{entry}"))[0] == named);
        assert!(entry.is_some_and(|entry| entry.contains(&name)), "{name} is not in an entry {named}");
        let leads_there = |row: &str| row.contains(&name) && row.ends_with(&format!("(#{named}) |"));
        assert!(runbook.lines().any(leads_there), "the first table does not lead from {name} to {named}");
    }
}

/// An operator searches the page for the words of a message. `...` stands for a variable part.
#[test]
fn the_runbook_quotes_messages_that_exist() {
    let (runbook, sources) = (read(RUNBOOK), sources());
    let prose: String = runbook.split("```").step_by(2).flat_map(|text| text.split('`').step_by(2)).collect();
    let quotes: Vec<&str> = prose.split('"').skip(1).step_by(2).collect();
    assert!(quotes.len() > 75, "{quotes:?}");
    let exists = |quote: &str| {
        sources.iter().any(|(_, text)| quote.split("...").all(|part| text.contains(part.trim())))
    };
    let unknown: Vec<&str> = quotes.into_iter().filter(|quote| !exists(quote)).collect();
    assert!(unknown.is_empty(), "no message has these words: {unknown:#?}");
}
