//! `cargo xtask clause PROTO-66`: the text of clauses that the comments cite.

use std::fmt::Write as _;

use anyhow::{Result, bail};

use crate::base::sources::{Source, files, root};
use crate::checks::spec::{ClauseId, definition, expand};

/// Ids that an error proposes instead of an unknown one.
const PROPOSALS: usize = 3;

/// Prints the clauses with these ids. An id may stand in brackets, as in a comment, and may be a range:
/// `PROTO-77..84`.
pub(crate) fn run(ids: &[String]) -> Result<bool> {
    let sources = files(&root().join("docs/spec"), &[".md"])?;
    print!("{}", texts(&sources, ids)?);
    Ok(true)
}

fn texts(sources: &[Source], ids: &[String]) -> Result<String> {
    let plain = |id: &String| id.trim_matches(['[', ']', ',']).to_ascii_uppercase();
    let wanted = expand(&ids.iter().map(plain).collect::<Vec<_>>())?;
    let mut text = String::new();
    let mut symbols = false;
    for id in &wanted {
        let Some((source, line)) = find(sources, id) else { bail!("{}", unknown(sources, id)) };
        writeln!(text, "{id} (docs/spec/{}:{})\n{}\n", source.path, line + 1, clause(&source.text, line))?;
        symbols |= ["protocol.md", "transfer.md"].contains(&source.path.as_str());
    }
    if symbols {
        text.push_str("Section 0.1 of docs/spec/protocol.md explains the symbols (A, P, N, Tel, ...).\n");
    }
    Ok(text)
}

/// The file that defines a clause, and the index of the line.
fn find<'a>(sources: &'a [Source], id: &ClauseId) -> Option<(&'a Source, usize)> {
    sources.iter().find_map(|source| {
        let is_definition = |line| definition(line).is_some_and(|(defined, _)| defined == *id);
        Some((source, source.text.lines().position(is_definition)?))
    })
}

/// The text of the clause that begins at this line: a table row with the titles of its columns, or everything
/// up to the next clause or heading.
fn clause(text: &str, start: usize) -> String {
    let lines: Vec<&str> = text.lines().collect();
    let first = lines[start];
    if first.starts_with('|') {
        let above = lines[..start].iter().rposition(|line| !line.starts_with('|')).map_or(0, |line| line + 1);
        let cells = cells(first).into_iter().zip(cells(lines[above])).skip(1);
        return cells.map(|(cell, title)| format!("{title}: {cell}")).collect::<Vec<_>>().join("\n");
    }
    let rest = &lines[start + 1..];
    let ends = |line: &&str| line.starts_with('#') || definition(line).is_some();
    let end = rest.iter().position(ends).unwrap_or(rest.len());
    let mut rest = rest[..end].to_vec();
    if lines.get(start + 1 + end).is_some_and(|next| next.starts_with('|')) {
        // The next clause is a row: its table begins with an introduction and titles.
        while rest.pop_if(|line| line.is_empty() || line.starts_with('|') || line.ends_with(':')).is_some() {}
    }
    rest.insert(0, definition(first).map_or(first, |(_, words)| words.trim_start()));
    rest.join("\n").trim_end().to_owned()
}

fn cells(row: &str) -> Vec<&str> {
    row.trim().trim_matches('|').split(" | ").map(str::trim).collect()
}

/// Says that there is no such clause, and which ones are spelled like it.
fn unknown(sources: &[Source], id: &ClauseId) -> String {
    let defined = sources.iter().flat_map(|source| source.text.lines()).filter_map(definition);
    let wrong = id.to_string();
    let mut close: Vec<_> = defined
        .map(|(other, _)| (distance(&wrong, &other.to_string()), id.number.abs_diff(other.number), other))
        .collect();
    close.sort();
    let close: Vec<_> = close.iter().take(PROPOSALS).map(|(.., other)| other.to_string()).collect();
    format!("there is no clause {id}; close to it: {}", close.join(", "))
}

/// How many characters have to be inserted, deleted or replaced (Levenshtein).
fn distance(from: &str, to: &str) -> usize {
    let mut row: Vec<usize> = (0..=to.len()).collect();
    for (index, a) in from.bytes().enumerate() {
        let mut diagonal = std::mem::replace(&mut row[0], index + 1);
        for (column, b) in to.bytes().enumerate() {
            let replaced = diagonal + usize::from(a != b);
            diagonal = row[column + 1];
            row[column + 1] = replaced.min(diagonal + 1).min(row[column] + 1);
        }
    }
    row[to.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn print(ids: &[&str]) -> Result<String> {
        let text = "\
            # Rules\n\n**PROTO-1** Ballots are ordered:\n\n1. by id\n2. by member\n\nProcedures:\n\n\
            | Clause | Procedure | Actions |\n|---|---|---|\n| **PROTO-20** | INIT | S := x |\n\
            | **PROTO-21** | SEC | R := y |\n\n- **HARD-7** **Crash** -> ignore.\n## Next\nother\n";
        let source = Source { path: "storage.md".to_owned(), text: text.to_owned() };
        texts(&[source], &ids.iter().map(|id| (*id).to_owned()).collect::<Vec<_>>())
    }

    #[test]
    fn a_clause_is_printed_with_what_belongs_to_it() {
        let list = "PROTO-1 (docs/spec/storage.md:3)\nBallots are ordered:\n\n1. by id\n2. by member\n\n";
        assert_eq!(print(&["PROTO-1"]).unwrap(), list);
        let row = "PROTO-21 (docs/spec/storage.md:13)\nProcedure: SEC\nActions: R := y\n\n";
        assert_eq!(print(&["[proto-21]"]).unwrap(), row);
        let last = "HARD-7 (docs/spec/storage.md:15)\n**Crash** -> ignore.\n\n";
        assert_eq!(print(&["PROTO-21", "HARD-7"]).unwrap(), format!("{row}{last}"));
        assert!(print(&["PROTO-20..21"]).unwrap().ends_with(row));
    }

    #[test]
    fn an_unknown_id_is_an_error_that_names_close_ones() {
        let error = print(&["PROTO-210"]).unwrap_err().to_string();
        assert_eq!(error, "there is no clause PROTO-210; close to it: PROTO-21, PROTO-20, PROTO-1");
        assert!(print(&["PROTO"]).unwrap_err().to_string().contains("PROTO"));
    }

    #[test]
    fn every_clause_of_the_specification_has_a_text() {
        let sources = files(&root().join("docs/spec"), &[".md"]).unwrap();
        for source in &sources {
            for (line, text) in source.text.lines().enumerate() {
                if let Some((id, _)) = definition(text) {
                    assert!(clause(&source.text, line).len() > 10, "{id}");
                }
            }
        }
    }
}
