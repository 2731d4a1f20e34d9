//! The list of commands in `rsl --help`, and shell completions.

use std::process::ExitCode;

use clap::Command;
use rsl_tool::common::output;

/// The commands by who needs them.
const GROUPS: [(&str, &[&str]); 6] = [
    (
        "Run a set",
        &[
            "init",
            "witness",
            "status",
            "monitor",
            "member",
            "transfer",
            "checkpoint",
            "backup",
            "archive",
            "roll",
            "finish-upgrade",
            "settings",
            "completions",
        ],
    ),
    ("Look at files, and recover from a loss", &["inspect", "verify", "restore", "recover", "vouch"]),
    (
        "Find and repair the mistakes of a service",
        &["check", "choose-state", "take-state", "skip", "reset-time"],
    ),
    ("Swap the legacy library for this one", &["check-upgrade", "upgrade", "go-back", "convert"]),
    ("Try it", &["demo", "bench"]),
    ("Test a host, or work on the library", &["conformance", "replica", "legacy-model", "decode"]),
];

/// The forms of values that all commands share.
const VALUES: &str = "\
Values:
  An address is HOST:PORT[:LEARNPORT], with an IPv6 address in brackets. The learn port defaults to PORT + 1.
  A member is ID@ADDRESS, or ID@IP:PORT/NAME with both an IPv4 address and a name. It can stand for its address.
  A witness has /#witness after its address.
  Commas, semicolons, spaces or line ends separate the members of a list.
  A time is written as 500ms, 10s or 1h 30m. A bare number means seconds, except in --delay-ms and in settings.
  A thumbprint has 40 or 64 hexadecimal digits, with or without colons, or is a line of `openssl x509 -fingerprint`.
  Spaces around a value are ignored. Only member ids and paths are case-sensitive.
  A TLS flag overrides its variable, such as RSL_TLS_THUMBPRINTS. `rsl replica` reads only the flags.";

/// Gives the program a help text that lists its commands in groups.
pub(crate) fn grouped(command: Command) -> Command {
    let mut list = String::new();
    for (heading, names) in GROUPS {
        list += &format!("{heading}:\n");
        for name in names {
            let about = command.find_subcommand(name).and_then(Command::get_about).map(ToString::to_string);
            let about = about.unwrap_or_default();
            list += &format!("  {name:<16}{}\n", about.split(". ").next().unwrap_or_default());
        }
        list.push('\n');
    }
    let template =
        format!("{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{list}Options:\n{{options}}");
    command.help_template(format!("{template}\n\n{VALUES}\n\n`rsl help COMMAND` describes a command."))
}

/// Print the completions for a shell.
///
/// For bash: `source <(rsl completions bash)`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    shell: clap_complete::Shell,
}

impl Args {
    pub(crate) fn run(self, mut command: Command) -> ExitCode {
        clap_complete::generate(self.shell, &mut command, "rsl", &mut output::Stdout);
        ExitCode::SUCCESS
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn every_command_is_in_one_group() {
        let command = crate::cli::Cli::command();
        let shown = command.get_subcommands().filter(|command| !command.is_hide_set());
        let mut commands: Vec<&str> = shown.map(Command::get_name).collect();
        let mut grouped = GROUPS.map(|(_, names)| names).concat();
        commands.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(commands, grouped);
    }
}
