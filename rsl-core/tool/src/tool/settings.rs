//! `rsl settings`: the text of `docs/SETTINGS.md`.

use std::process::ExitCode;

use rsl_core::settings::{ALL, Group, Setting};

use crate::common::output;

const INTRODUCTION: &str = "# Settings

The tables show the defaults of new services, which `Replicated` uses. The names say `primary` for the leader, and `vote` for a log entry.";

const HOW_TO_SET: &str = r#"## How to set them

| where | how |
|---|---|
| environment | Set `RSL_ELECTION_DELAY=3s`. A variable overrides the program's value. A ported service in Rust reads the variables only if it calls `Setup::environment`. `rsl replica` reads only `RSL_TRUST_NETWORK`. |
| `Replicated` in Rust | Pass `("election_delay", "3 s")` to `Settings::named`, or write `election_delay = "3 s"` into your own TOML or YAML, and deserialize `Settings`. |
| Rust | Call `setup.set("election_delay", "3 s")?`. Most settings also have their own method in `ConfigBuilder` or `Setup`, which `Settings::config` and `Settings::setup` reach. |
| `Replicated` in C++ | Call `settings.set("election_delay", "3 s")`. |
| `Replicated` in C# | Write `"ElectionDelay": "3 s"` into the configuration section that you pass to `AddReplicated`. |
| C | Call `rsl_machine_set(machine, "election_delay", "3 s")` before `rsl_machine_initialize`. |
| a state machine in C++ or C# | Call `machine.SetRSLSetting("election_delay", "3 s")` before `Initialize`. |
| `rsl replica` | Pass `--election-delay 3s`. |

- Letter case, `-` and `_` do not matter in a name, except in the name of an environment variable.
- A time needs a unit, as in `500 ms`, `3s` or `1 h`. A size is in bytes unless it has a unit, as in `100 MiB`. `MB` means `MiB`.
- A switch is `on` or `off`. You can also write `off` to disable any setting whose default is "not set" or zero. For a directory that is
  named `off`, write `./off`.
- An invalid value fails the start. That includes a path in quotes, and a comment after a number. A line end after a value does not count.
  A `#` in a path or an id is part of it.
- An unknown variable that begins with `RSL_` causes a warning. One that begins with `RSL_TLS_` or `RSL_SECRET` fails the start of a member that
  has neither TLS nor a secret.
- No variable weakens the TLS or the secret of a program. If the program turns one of them on, the replica ignores its variables and
  `RSL_TRUST_RDMA_NETWORK`, with a warning. Nor does a variable override a `tls_` setting that the program has set. `RSL_KNOWN_BY_CERTIFICATE`
  does apply, because only the operator knows whether the network rewrites addresses.
- The setting `ignore_environment` turns the variables off, in code or as `RSL_IGNORE_ENVIRONMENT=on`. The start still fails if the member would be
  less protected than `RSL_SECRET_FILE`, `RSL_TLS_THUMBPRINTS`, `RSL_TLS_SUBJECTS` or `RSL_ADMIN` asks. Then set that setting by name in the program,
  to `off` if the variable is meant for something else. `TestSet` always ignores all variables."#;

const PORTED: &str = "A service that was written for the legacy library keeps its defaults, as does `Setup::new` in Rust. Without legacy members, it can
[select faster ones, or all those of new services](FFI.md#settings). In Rust, call both `Setup::for_new_service` and `ConfigBuilder::for_new_service`.
With `rsl replica`, pass `--new-service`.

These settings concern callbacks, or legacy members.";

/// The headings in their order, each with the text before its table.
const GROUPS: [(Group, &str, &str); 8] = [
    (Group::First, "The ten that you may need", "Most services change no others."),
    (
        Group::Tls,
        "TLS",
        "[Run a set](ADMINISTRATION.md#tls) has the details. The tool `rsl` takes `secret_file` and the `tls_` settings as flags or environment variables.",
    ),
    (Group::Replicated, "Only for `Replicated`", "In Rust, their methods belong to `Settings`."),
    (Group::Tuning, "Timeouts, limits and alerts", "The defaults suit nearly every service."),
    (
        Group::Many,
        "Many replicas in one process",
        "These settings matter when one process runs members of many sets.",
    ),
    (Group::Ported, "Ported services", PORTED),
    (
        Group::Hardware,
        "Special hardware",
        "These settings are for persistent memory, RDMA and processors that nothing else uses.",
    ),
    (
        Group::NoEffect,
        "Settings without effect",
        "The library accepts these settings so that ported services keep working.",
    ),
];

const OTHER_NAMES_HEAD: &str = "## Defaults of ported services, and other names

A default is listed where it differs. With a name that ends in `Sec`, `MB` or `GB`, write the value without a unit.

| name | default of ported services | other name |
|---|---|---|";

const FOOTER: &str = "`rsl settings` prints this page from `rsl-core/src/settings/table.rs`.";

/// List the settings of a replica with their defaults and limits, as Markdown.
#[derive(Debug, clap::Args)]
pub struct Args {}

impl Args {
    /// Runs the command.
    pub fn run(self) -> ExitCode {
        output::print(page());
        ExitCode::SUCCESS
    }
}

fn page() -> String {
    let mut parts = vec![INTRODUCTION.to_owned()];
    for (group, heading, text) in GROUPS {
        let rows: String = ALL.iter().filter(|setting| setting.group == group).map(row).collect();
        parts.push(format!(
            "## {heading}\n\n{text}\n\n| name | default (limits) | meaning |\n|---|---|---|{rows}"
        ));
        if group == Group::First {
            parts.push(HOW_TO_SET.to_owned());
        }
    }

    let mut other_names = OTHER_NAMES_HEAD.to_owned();
    for setting in ALL {
        if setting.for_new_services.is_some() || setting.other_name.is_some() {
            other_names += &other_names_row(setting);
        }
    }
    parts.push(other_names);
    parts.push(FOOTER.to_owned());
    parts.join("\n\n")
}

fn row(setting: &Setting) -> String {
    // The tables show the default of new services. Only that of the ported services shows both.
    let default = match (setting.group, setting.for_new_services) {
        (Group::Ported, Some(new)) => format!("{}; {new} in new services", setting.default),
        (_, new) => or_not_set(new.unwrap_or(setting.default)).to_owned(),
    };
    let limits = setting.range.map(|(low, high)| format!(" ({low} to {high})")).unwrap_or_default();
    format!("\n| `{}` | {default}{limits} | {} |", setting.name, setting.about())
}

fn other_names_row(setting: &Setting) -> String {
    let other = setting.other_name.map(|name| format!("`{name}`")).unwrap_or_default();
    let default = if setting.for_new_services.is_some() { or_not_set(setting.default) } else { "" };
    format!("\n| `{}` | {default} | {other} |", setting.name)
}

const fn or_not_set(default: &str) -> &str {
    if default.is_empty() { "not set" } else { default }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_is_up_to_date() {
        let manual = include_str!("../../../../docs/SETTINGS.md");
        assert!(manual.lines().eq(page().lines()), "run `rsl settings > docs/SETTINGS.md`");
        assert!(ALL.iter().all(|setting| manual.contains(&setting.about())), "a group has no heading");
    }
}
