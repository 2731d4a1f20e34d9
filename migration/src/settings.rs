//! `rsl settings`: the text of `docs/SETTINGS.md`.

use std::process::ExitCode;

use migration::output;
use rsl_core::settings::{ALL, Setting};

const HEAD: &str = r#"# Settings

`rsl settings` prints this page from `rsl-core/src/settings/table.rs`. Every setting can be set in every language:

| where | how |
|---|---|
| Rust | the method of that name of `ConfigBuilder` or `Setup`, or `setup.set("election_delay", "3 s")?` |
| `Replicated` in C++ | `settings.set("election_delay", "3 s")`; [a few more names](FFI.md#settings-and-the-log) describe the member |
| `Replicated` in C# | `"ElectionDelay": "3 s"` in the section of the configuration, with the same further names |
| C | `rsl_machine_set(machine, "election_delay", "3 s")` before `rsl_machine_initialize` |
| C++ | `machine.SetRSLSetting("election_delay", "3 s")` before `Initialize` |
| C# | `machine.SetRSLSetting("election_delay", "3 s")` before `Initialize` |
| environment | `RSL_ELECTION_DELAY=3s`. C, C++ and C# always read it, and it wins; Rust reads it with `Setup::environment` |
| `rsl replica` | `--election-delay 3s` |

Letter case, `-` and `_` in a name do not count. Times need a unit (`500 ms`, `3 s`, `1 h`). Sizes are bytes or have a unit
(`100 MiB`; `MB` means the same). Switches are `on` or `off`. An other name that ends in `Sec`, `MB` or `GB` takes a number of
that unit. An environment variable that makes no sense is logged and ignored.

New services get their defaults from `Replicated`, `Setup::for_new_service` with `ConfigBuilder::for_new_service`,
`UseRSLNewServiceDefaults`, or `rsl replica --new-service`. They are for sets without legacy members. A ported service takes
`UseRSLFastDefaults` instead, which changes no callback's contract. In Rust, `rdma` needs a call of `rsl_rdma::apply`, and `memory_journal` one of
`rsl_persistent_memory::apply`.

| name | default | for new services | limits | other name | meaning |
|---|---|---|---|---|---|"#;

/// List all settings with their defaults and limits, as Markdown.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {}

impl Args {
    pub(crate) fn run(self) -> ExitCode {
        lines().for_each(output::print_line);
        ExitCode::SUCCESS
    }
}

fn lines() -> impl Iterator<Item = String> {
    HEAD.lines().map(str::to_owned).chain(ALL.iter().map(row))
}

fn row(setting: &Setting) -> String {
    let Setting { name, default, .. } = setting;
    let default = if default.is_empty() { "not set" } else { default };
    let new = setting.for_new_services.unwrap_or_default();
    let limits = setting.range.map(|(low, high)| format!("{low} to {high}")).unwrap_or_default();
    let other = setting.other_name.map(|name| format!("`{name}`")).unwrap_or_default();
    format!("| `{name}` | {default} | {new} | {limits} | {other} | {} |", setting.about())
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_manual_is_up_to_date() {
        let manual = include_str!("../../docs/SETTINGS.md");
        assert!(manual.lines().eq(super::lines()), "run `rsl settings > docs/SETTINGS.md`");
    }
}
