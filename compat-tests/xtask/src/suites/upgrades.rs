//! Rolling upgrades from the legacy model, with our hosts in three languages.

use std::path::Path;
use std::process::Command;

use anyhow::Result;
use compat_support::{managed, native};

use crate::base::steps::{self, Steps};
use crate::suites::dotnet;

const TLS: &str = "--tls";

/// What every change must pass: the usual course to the C++ host with TLS, swaps by kill to the C# host, and
/// a network that fails during an upgrade to the Rust host.
const USUAL: [(&str, &str, &str); 3] =
    [("classic-3", "cpp", TLS), ("crash-swap", "csharp", ""), ("partitioned-primary", "rust", "")];

/// Those that also run with TLS at night.
const WITH_TLS: [(&str, &str); 4] = [
    ("classic-3-rollback", "csharp"),
    ("bad-links", "rust"),
    ("partitioned-primary", "cpp"),
    ("during-copy", "rust"),
];

/// Plays the usual plans, after [`dotnet::add_build_step`].
pub(crate) fn usual(steps: &mut Steps, rsl: &Path) {
    let plays = USUAL.map(|(plan, new, options)| play(rsl, plan, new, options));
    let has_csharp_host = steps.includes(dotnet::BUILT_FOR_MONO);
    let build = || {
        native::rsl()?;
        if has_csharp_host { native::build_programs(false).map(drop) } else { build_hosts(false) }
    };
    steps.after_build(build, plays.into());
}

/// Plays all plans with the Rust host, and each with one of the others; and random steps for ten minutes.
pub(crate) fn all(steps: &mut Steps, rsl: &Path, plans: &[String]) {
    let mut plays = vec![steps::named("upgrade: soak", rsl, "upgrade soak --seconds 600 --json")];
    for (number, plan) in plans.iter().enumerate() {
        plays.extend(["rust", ["cpp", "csharp"][number % 2]].map(|new| play(rsl, plan, new, "")));
    }
    plays.extend(WITH_TLS.map(|(plan, new)| play(rsl, plan, new, TLS)));
    steps.after_build(|| crate::base::optimised::rsl().and_then(|_| build_hosts(true)), plays);
}

fn build_hosts(release: bool) -> Result<()> {
    native::build_programs(release)?;
    managed::build_framework(release)
}

fn play(rsl: &Path, plan: &str, new: &str, options: &str) -> (String, Command) {
    let name = format!("upgrade: {plan}, {new} host {options}");
    steps::named(name.trim_end(), rsl, &format!("upgrade {plan} --new {new} {options}"))
}
