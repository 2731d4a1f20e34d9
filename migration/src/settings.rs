//! `rsl settings`: the text of `docs/SETTINGS.md`.

use std::process::ExitCode;

use rsl_core::settings::{ALL, Group, Setting};

use crate::output;

const HEAD: &str = "# Settings

A service runs with the defaults, and most services change none but the first ten settings on this page. The tables show the defaults of
new services, which `Replicated` uses. [How to set them](#how-to-set-them) follows the first table.";

const HOW: &str = r#"## How to set them

| where | how |
|---|---|
| environment | Set `RSL_ELECTION_DELAY=3s`. C, C++ and C# always read these variables, and a variable wins over the program, except for TLS. A Rust program reads them with `Setup::environment`. |
| Rust | Call `setup.set("election_delay", "3 s")?`. Most settings also have a method of that name in `ConfigBuilder` or `Setup`. |
| `Replicated` in C++ | Call `settings.set("election_delay", "3 s")`. [A few more names](FFI.md#settings-and-the-log) describe the member. |
| `Replicated` in C# | Write `"ElectionDelay": "3 s"` into the section of the configuration. |
| C | Call `rsl_machine_set(machine, "election_delay", "3 s")` before `rsl_machine_initialize`. |
| a state machine in C++ or C# | Call `machine.SetRSLSetting("election_delay", "3 s")` before `Initialize`. |
| `rsl replica` | Pass `--election-delay 3s`. |

- Letter case, `-` and `_` do not matter in a name, except in the name of an environment variable.
- A time needs a unit, as in `500 ms`, `3s` or `1 h`. A size is a number of bytes or has a unit, as in `100 MiB`; `MB` means the same.
- A switch is `on` or `off`. `off` also turns off every setting whose default is "not set" or zero. To name a directory `off`, write `./off`.
- The replica logs a warning for a variable that begins with `RSL_` and names no setting. It logs an error for a variable with a wrong
  value, and ignores that variable. A wrong value of a `tls_` setting makes the start fail instead.
- If a program turns TLS on itself, by a call or by a setting, the replica ignores the variables of all `tls_` settings and logs a warning.
  It also ignores the variable of a `tls_` setting that the program has set."#;

const PORTED: &str = "A ported service is one that was written for the legacy library. It has the defaults of that library, and so does a Rust program
that calls `Setup::new`. `Setup::for_new_service` with `ConfigBuilder::for_new_service`, `UseRSLNewServiceDefaults` and
`rsl replica --new-service` choose the defaults of new services, which are only for sets without legacy members. Once its last legacy member
is gone, a ported service can call `UseRSLFastDefaults`, which takes only those defaults that change no callback's contract.

The settings in this table concern the callbacks of a ported service, or its legacy members.";

/// The headings in their order, each with the text before its table.
const GROUPS: [(Group, &str, &str); 7] = [
    (
        Group::First,
        "The ten that you may need",
        "The primary is the member that `Replicated` calls the leader, and the secondaries are its followers.",
    ),
    (
        Group::Tls,
        "TLS",
        "[TLS](TLS.md) explains certificates and these rules. The tool `rsl` takes the `tls_` settings as flags and as variables.",
    ),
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

const NAMES: &str = "## Defaults of ported services, and other names

This table lists each setting that has another default in a ported service, or that is also known by its legacy name or an earlier one.
If such a name ends in `Sec`, `MB` or `GB`, it takes a plain number of that unit.

| name | default of ported services | other name |
|---|---|---|";

const FOOT: &str = "`rsl settings` prints this page from `rsl-core/src/settings/table.rs`.";

/// List all settings with their defaults and limits, as Markdown.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {}

impl Args {
    pub(crate) fn run(self) -> ExitCode {
        page().lines().for_each(output::print_line);
        ExitCode::SUCCESS
    }
}

fn page() -> String {
    let mut parts = vec![HEAD.to_owned()];
    for (group, heading, text) in GROUPS {
        let rows: String = ALL.iter().filter(|setting| setting.group == group).map(row).collect();
        parts.push(format!(
            "## {heading}\n\n{text}\n\n| name | default | limits | meaning |\n|---|---|---|---|{rows}"
        ));
        parts.extend((group == Group::First).then(|| HOW.to_owned()));
    }
    let differs = |setting: &&Setting| setting.for_new_services.is_some() || setting.other_name.is_some();
    parts.push(ALL.iter().filter(differs).fold(NAMES.to_owned(), |table, setting| table + &names(setting)));
    parts.push(FOOT.to_owned());
    parts.join("\n\n")
}

fn row(setting: &Setting) -> String {
    let default = match (setting.group, setting.for_new_services) {
        (Group::Ported, Some(new)) => format!("{}; {new} in new services", setting.default),
        (_, new) => shown(new.unwrap_or(setting.default)).to_owned(),
    };
    let limits = setting.range.map(|(low, high)| format!("{low} to {high}")).unwrap_or_default();
    format!("\n| `{}` | {default} | {limits} | {} |", setting.name, setting.about())
}

fn names(setting: &Setting) -> String {
    let other = setting.other_name.map(|name| format!("`{name}`")).unwrap_or_default();
    format!("\n| `{}` | {} | {other} |", setting.name, shown(setting.default))
}

const fn shown(default: &str) -> &str {
    if default.is_empty() { "not set" } else { default }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_is_up_to_date() {
        let manual = include_str!("../../docs/SETTINGS.md");
        assert!(manual.lines().eq(page().lines()), "run `rsl settings > docs/SETTINGS.md`");
        assert!(ALL.iter().all(|setting| manual.contains(&setting.about())), "a group has no heading");
    }
}
