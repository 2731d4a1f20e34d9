//! Removes the command-line options that a host would not understand.
//!
//! A *host* is a test program that runs one replica, and the *host contract* lists the options that every
//! host must accept. Our own hosts know more. In a mixed set, those must not reach a legacy host.

use clap::Args as _;
use rsl_core::settings::ALL;

/// The options of the contract, apart from the fields of `RSLConfigParam`.
const CONTRACT: [&str; 21] = [
    "id",
    "dir",
    "version",
    "members",
    "self",
    "new-api",
    "bootstrap",
    "bootstrap-timeout",
    "control",
    "events",
    "execlog",
    "trace",
    "original-defaults",
    "listen-all",
    "independent-heartbeat",
    "serialize-fastreads",
    "cookie",
    "cannot-become",
    "print-config",
    "ssl-thumbs",
    "ssl-validate-ca",
];

/// The options that change the test service and not the library. The legacy model runs the same service as
/// `rsl replica`.
const SERVICE: [&str; 2] = ["load-null-false", "short-hash"];

/// The options that a host knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// The host gets every option.
    Any,
    /// A host on the legacy library knows only the options of the contract.
    Old,
    /// `rsl legacy-model` also knows the options in `SERVICE`.
    Model,
}

impl Dialect {
    /// Whether such a host knows an option of `rsl replica`, given without its dashes.
    pub(crate) fn knows(self, option: &str) -> bool {
        let is_parameter = || {
            ALL.iter()
                .any(|setting| setting.other_name.and_then(|name| name.strip_prefix("m_")) == Some(option))
        };
        match self {
            Dialect::Any => true,
            Dialect::Old => CONTRACT.contains(&option) || is_parameter(),
            Dialect::Model => Dialect::Old.knows(option) || SERVICE.contains(&option),
        }
    }

    /// `arguments` without the options of `rsl replica` that such a host does not know, and without their
    /// values. Options that `rsl replica` does not know stay: they are meant for the other host.
    pub(super) fn select(self, arguments: &[String]) -> Vec<&String> {
        if self == Dialect::Any {
            return arguments.iter().collect();
        }
        let ours = crate::hosts::replica::Args::augment_args(clap::Command::new("replica"));
        // A value is kept or dropped with the option before it.
        let mut is_kept = true;
        let mut selected = Vec::new();
        for argument in arguments {
            if let Some(option) = argument.strip_prefix("--").and_then(|option| option.split('=').next()) {
                let is_ours = ours.get_arguments().any(|known| known.get_long() == Some(option));
                is_kept = self.knows(option) || !is_ours;
            }
            if is_kept {
                selected.push(argument);
            }
        }
        selected
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_host_gets_the_options_that_it_knows() {
        let given = "--pipelining --maxLogs 3 --journal j --polling=2,3 --short-hash --theirs 1 --listen-all --metrics a:1";
        let arguments: Vec<String> = given.split(' ').map(str::to_owned).collect();
        let selected =
            |dialect: Dialect| dialect.select(&arguments).into_iter().cloned().collect::<Vec<_>>().join(" ");
        assert_eq!(selected(Dialect::Any), given);
        assert_eq!(selected(Dialect::Old), "--maxLogs 3 --theirs 1 --listen-all");
        assert_eq!(selected(Dialect::Model), "--maxLogs 3 --short-hash --theirs 1 --listen-all");
    }
}
