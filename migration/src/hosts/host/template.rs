//! Command-line templates for starting hosts.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use rsl_tool::common::text_input;

use super::{Dialect, HostError};

/// A program and its arguments with placeholders, in shell syntax: `/opt/old/host --id {id} --dir
/// {dir} --members {members}`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Template {
    program: OsString,
    arguments: Vec<String>,
    /// Maps local directory prefixes to the prefixes that the program sees.
    dir_map: Vec<(PathBuf, String)>,
    /// The templates of the other hosts in a mixed set.
    others: Vec<Template>,
    /// Environment variables for the program.
    pub(super) environment: Vec<(String, OsString)>,
    /// Which of the extra arguments of its settings a host gets.
    pub(super) dialect: Dialect,
}

/// The values of the placeholders.
#[derive(Clone, Debug)]
pub(super) struct Values<'a> {
    pub(super) id: &'a str,
    pub(super) dir: &'a Path,
    pub(super) version: u16,
    pub(super) members: &'a str,
    pub(super) self_member: &'a str,
    pub(super) control: u16,
    pub(super) events: &'a Path,
    pub(super) execlog: &'a Path,
}

const PLACEHOLDERS: [&str; 8] = ["id", "dir", "version", "members", "self", "control", "events", "execlog"];

impl Template {
    /// Parses a template. Quotes and backslashes work as in a shell; an unknown placeholder is an error, and
    /// `{id}`, `{dir}`, `{version}`, `{members}` and `{control}` must all be there.
    pub fn parse(text: &str) -> Result<Self, HostError> {
        let invalid = |why: String| HostError::Template(why);
        let mut words =
            shlex::split(text).ok_or_else(|| invalid("a quote is not closed".to_owned()))?.into_iter();
        let program = words.next().ok_or_else(|| invalid("no program is named".to_owned()))?;
        let arguments: Vec<String> = words.collect();
        for word in std::iter::once(&program).chain(&arguments) {
            let first_character: String = word.chars().take(1).collect();
            // A path may contain any character, but a word that starts with a stray one is a mistyped option
            // or quote.
            text_input::refuse_stray_characters(&first_character)
                .map_err(|why| invalid(format!("{word}: {why}")))?;
            // A no-break space looks like a separator, but joins two words.
            if word.contains('\u{A0}') {
                return Err(invalid(format!("{word:?} holds a no-break space")));
            }
        }
        for argument in &arguments {
            if let Some(name) = placeholders(argument).find(|name| !PLACEHOLDERS.contains(name)) {
                return Err(invalid(format!("unknown placeholder {{{name}}}")));
            }
        }
        let template = Self {
            program: program.into(),
            arguments,
            dir_map: Vec::new(),
            others: Vec::new(),
            environment: Vec::new(),
            dialect: Dialect::Any,
        };
        match ["id", "dir", "version", "members", "control"].into_iter().find(|name| !template.names(name)) {
            Some(name) => Err(invalid(format!("placeholder {{{name}}} is missing"))),
            None => Ok(template),
        }
    }

    /// The template of `rsl replica`, given the path of the `rsl` binary.
    pub fn rsl_replica(rsl: &Path) -> Self {
        Self::ours(rsl, &["replica"])
    }

    /// The template of `rsl legacy-model`, given the path of the `rsl` binary.
    pub fn rsl_legacy_model(rsl: &Path) -> Self {
        Self { dialect: Dialect::Model, ..Self::ours(rsl, &["legacy-model"]) }
    }

    /// Marks the program as a host over the legacy library. Of the [extra
    /// arguments](super::HostSettings::extra) it gets none that only the hosts of this project know.
    #[must_use]
    pub fn of_old_host(self) -> Self {
        Self { dialect: Dialect::Old, ..self }
    }

    /// The template of a host that takes the arguments `first`, followed by those of the host
    /// contract.
    pub(super) fn ours(program: &Path, first: &[&str]) -> Self {
        let arguments = "--id {id} --dir {dir} --version {version} --members {members} --self {self} \
                         --control {control} --events {events} --execlog {execlog}";
        let first = first.iter().map(|word| (*word).to_owned());
        Self {
            program: program.as_os_str().to_owned(),
            arguments: first.chain(arguments.split_ascii_whitespace().map(str::to_owned)).collect(),
            dir_map: Vec::new(),
            others: Vec::new(),
            environment: Vec::new(),
            dialect: Dialect::Any,
        }
    }

    /// Makes a mixed set: its hosts use this template and `others` in rotation, starting with this
    /// one.
    #[must_use]
    pub fn mixed_with(mut self, others: Vec<Template>) -> Self {
        self.others = others;
        self
    }

    /// The template of the host at this index in the set.
    pub(super) fn of(&self, index: usize) -> &Template {
        match index % (self.others.len() + 1) {
            0 => self,
            other => &self.others[other - 1],
        }
    }

    /// Whether the template has `{self}`, which passes the host's own address separately from the
    /// member list.
    pub fn names_self(&self) -> bool {
        self.names("self")
    }

    /// Whether the template has the placeholder with this name.
    pub fn names(&self, placeholder: &str) -> bool {
        self.arguments.iter().any(|argument| placeholders(argument).any(|name| name == placeholder))
    }

    pub(super) fn has_argument(&self, wanted: &str) -> bool {
        self.arguments.iter().any(|argument| argument == wanted)
    }

    /// The program to start.
    pub fn program(&self) -> &OsString {
        &self.program
    }

    /// Appends arguments to the template.
    #[must_use]
    pub fn with_arguments<I: IntoIterator<Item = S>, S: Into<String>>(mut self, more: I) -> Self {
        self.arguments.extend(more.into_iter().map(Into::into));
        self
    }

    /// Enables TLS for all hosts. They share one certificate, from the directory `certificates`.
    #[must_use]
    pub fn with_tls(mut self, thumbprint: &str, certificates: &Path) -> Self {
        let mut source = OsString::from("dir:");
        source.push(self.mapped(certificates));
        self.environment.push(("RSL_TLS_CERTS".to_owned(), source));
        self.others = self.others.into_iter().map(|other| other.with_tls(thumbprint, certificates)).collect();
        self.with_arguments(["--ssl-thumbs", thumbprint])
    }

    /// Removes `--execlog` and its value. Benchmarks do not read exec logs.
    #[must_use]
    pub fn without_exec_log(mut self) -> Self {
        while let Some(index) = self.arguments.iter().position(|argument| argument == "--execlog") {
            self.arguments.drain(index..(index + 2).min(self.arguments.len()));
        }
        self.others = self.others.into_iter().map(Template::without_exec_log).collect();
        self
    }

    /// Maps paths for a program that sees a different file system. `map` is `FROM=TO`, and replaces
    /// the prefix `FROM` with `TO`. If `TO` contains a backslash, the rest of the path uses
    /// backslashes too.
    pub fn with_dir_map(mut self, map: &str) -> Result<Self, HostError> {
        let (from, to) = map
            .split_once('=')
            .filter(|(from, to)| !from.is_empty() && !to.is_empty())
            .ok_or_else(|| HostError::Template(format!("directory map {map}: expected FROM=TO")))?;
        self.dir_map.push((from.into(), to.to_owned()));
        Ok(self)
    }

    /// Translates a local path to the path that the program sees.
    fn mapped(&self, path: &Path) -> OsString {
        let found = self.dir_map.iter().find_map(|(from, to)| Some((to, path.strip_prefix(from).ok()?)));
        let Some((to, below)) = found else { return path.as_os_str().to_owned() };
        let separator = if to.contains('\\') { "\\" } else { "/" };
        let mut mapped = OsString::from(to.trim_end_matches(['/', '\\']));
        for part in below {
            mapped.push(separator);
            mapped.push(part);
        }
        mapped
    }

    /// The arguments with all placeholders replaced.
    pub(super) fn arguments(&self, values: &Values<'_>) -> Vec<OsString> {
        let paths = MappedPaths {
            dir: self.mapped(values.dir),
            events: self.mapped(values.events),
            execlog: self.mapped(values.execlog),
        };
        self.arguments.iter().map(|argument| expand(argument, values, &paths)).collect()
    }
}

/// The names in braces. An unmatched brace is plain text.
fn placeholders(argument: &str) -> impl Iterator<Item = &str> {
    argument.split('{').skip(1).filter_map(|part| part.split_once('}')).map(|(name, _)| name)
}

/// The paths among the [`Values`], as the program sees them.
struct MappedPaths {
    dir: OsString,
    events: OsString,
    execlog: OsString,
}

/// Replaces the placeholders in one argument.
fn expand(argument: &str, values: &Values<'_>, paths: &MappedPaths) -> OsString {
    let mut expanded = OsString::new();
    let mut unexpanded = argument;
    while let Some((before, after)) = unexpanded.split_once('{') {
        expanded.push(before);
        let known = after.split_once('}').filter(|(name, _)| PLACEHOLDERS.contains(name));
        let Some((name, after_placeholder)) = known else {
            expanded.push("{");
            unexpanded = after;
            continue;
        };
        match name {
            "id" => expanded.push(values.id),
            "dir" => expanded.push(&paths.dir),
            "version" => expanded.push(values.version.to_string()),
            "members" => expanded.push(values.members),
            "self" => expanded.push(values.self_member),
            "control" => expanded.push(values.control.to_string()),
            "events" => expanded.push(&paths.events),
            // Only "execlog" remains.
            _ => expanded.push(&paths.execlog),
        }
        unexpanded = after_placeholder;
    }
    expanded.push(unexpanded);
    expanded
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values() -> Values<'static> {
        Values {
            id: "a",
            dir: Path::new("/d {id}"),
            version: 4,
            members: "a@127.0.0.1:1",
            self_member: "a@127.0.0.1:1:2",
            control: 7,
            events: Path::new("/e"),
            execlog: Path::new("/x"),
        }
    }

    #[test]
    fn words_are_split_like_a_shell_and_placeholders_replaced_once() {
        let template = Template::parse(
            "'/my host' -i={id} '{dir}' {version}{members} --self {self} {control} \"{events} {execlog}\"",
        )
        .unwrap();
        assert_eq!(template.program(), "/my host");
        let expected =
            ["-i=a", "/d {id}", "4a@127.0.0.1:1", "--self", "a@127.0.0.1:1:2", "7", "/e /x", "--n", "{odd"];
        assert_eq!(template.with_arguments(["--n", "{odd"]).arguments(&values()), expected);
    }

    #[test]
    fn directories_are_renamed_for_a_program_that_sees_others() {
        let mapped = |map: &str, path: &str| {
            let template = Template::parse("p {id} {dir} {version} {members} {control}").unwrap();
            template.with_dir_map(map).unwrap().mapped(Path::new(path))
        };
        assert_eq!(mapped("/tmp/x=Z:\\x", "/tmp/x/r1/logs"), "Z:\\x\\r1\\logs");
        assert_eq!(mapped("/tmp/x=Z:\\", "/tmp/x/r1"), "Z:\\r1");
        assert_eq!(mapped("/tmp/x=/y/", "/tmp/x"), "/y");
        assert_eq!(mapped("/tmp/x=/y", "/tmp/xx/r1"), "/tmp/xx/r1", "no part of a name");
        let template = Template::parse("p {id} {dir} {version} {members} {control}").unwrap();
        assert!(template.clone().with_dir_map("/tmp").is_err() && template.with_dir_map("=x").is_err());
    }

    #[test]
    fn measured_hosts_keep_no_exec_log() {
        let bare = Template::rsl_replica(Path::new("/rsl")).without_exec_log().arguments(&values());
        assert!(!bare.iter().any(|argument| argument == "--execlog" || argument == "/x"), "{bare:?}");
        assert_eq!(bare.len(), Template::rsl_replica(Path::new("/rsl")).arguments(&values()).len() - 2);
    }

    #[test]
    fn bad_templates_are_refused() {
        for text in [
            "",
            "host 'x",
            "host {id} {dir} {version} {members}",
            "host {id} {dir} {version} {members} {control} {port}",
        ] {
            assert!(Template::parse(text).is_err(), "{text}");
        }
        for (text, why) in [
            (
                "host –id {id} {dir} {version} {members} {control}",
                "host template: –id: it holds '–' (U+2013)",
            ),
            ("“my host” {id} {dir} {version} {members} {control}", "“my: it holds '“' (U+201C)"),
            ("host\u{A0}{id} {dir} {version} {members} {control}", "holds a no-break space"),
        ] {
            let error = Template::parse(text).unwrap_err().to_string();
            assert!(error.contains(why), "{text}: {error}");
        }
    }
}
