//! The built-in test hosts, which a user selects by a short name instead of a command line: ours in three
//! languages, and the model of the legacy library.

use std::path::{Path, PathBuf};

use super::{HostError, Template};

/// The short names, in the order in which they are listed.
pub const NAMES: [&str; 4] = ["legacy-model", "rust", "cpp", "csharp"];

impl Template {
    /// Returns the template for a short name. Any other text is parsed with [`Template::parse`].
    pub fn named(text: &str) -> Result<Template, HostError> {
        let rsl = std::env::current_exe().map_err(|error| HostError::Template(error.to_string()))?;
        Template::named_beside(&rsl, text)
    }

    /// Like [`named`](Self::named), but a command stands for [an old host](Self::of_old_host).
    pub fn named_old(text: &str) -> Result<Template, HostError> {
        let template = Template::named(text)?;
        Ok(if text == "rsl" || NAMES.contains(&text) { template } else { template.of_old_host() })
    }

    /// Like `named`, but looks for the other hosts relative to the binary at the path `rsl`.
    fn named_beside(rsl: &Path, text: &str) -> Result<Template, HostError> {
        match text {
            "legacy-model" => Ok(Template::rsl_legacy_model(rsl)),
            "rust" | "rsl" => Ok(Template::rsl_replica(rsl)),
            "cpp" => Ok(Template::ours(&find_companion(rsl, "cpp/rsl-host", "cargo xtask cpp")?, &[])),
            "csharp" => {
                let assembly = find_companion(rsl, "dotnet/RSLHost.exe", "cargo xtask dotnet")?;
                if cfg!(windows) {
                    return Ok(Template::ours(&assembly, &[]));
                }
                Ok(Template::ours(Path::new("mono"), &[&assembly.to_string_lossy()]))
            }
            command => Template::parse(command),
        }
    }
}

/// Finds a companion program: next to `rsl` in an installation, otherwise in cargo's target
/// directory.
fn find_companion(rsl: &Path, path: &str, command: &str) -> Result<PathBuf, HostError> {
    let name = Path::new(path).file_name().map(Path::new).unwrap_or(Path::new(path));
    let dir = rsl.parent().unwrap_or(Path::new("."));
    let candidates = [dir.join(name), dir.join("..").join(path), dir.join("../..").join(path)];
    let missing = || {
        let advice =
            format!("in a checkout, run `{command}`, and this command with `cargo run --bin rsl --`");
        HostError::Template(format!("{path} is not built beside {}: {advice}", rsl.display()))
    };
    candidates.into_iter().find(|candidate| candidate.is_file()).ok_or_else(missing)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_name_is_a_program_beside_this_one() {
        let target = tempfile::tempdir().unwrap();
        let rsl = target.path().join("debug/rsl");
        let named = |text: &str| Template::named_beside(&rsl, text);
        assert_eq!(named("rust").unwrap(), Template::rsl_replica(&rsl));
        assert_eq!(named("rsl").unwrap(), named("rust").unwrap());
        assert_ne!(named("rust").unwrap(), named("legacy-model").unwrap());
        let missing = named("cpp").unwrap_err().to_string();
        assert!(missing.contains("in a checkout, run `cargo xtask cpp`"), "{missing}");
        for dir in ["debug", "cpp", "dotnet"] {
            std::fs::create_dir(target.path().join(dir)).unwrap();
        }
        std::fs::write(target.path().join("cpp/rsl-host"), "").unwrap();
        std::fs::write(target.path().join("dotnet/RSLHost.exe"), "").unwrap();
        assert!(named("cpp").unwrap().program().to_string_lossy().ends_with("cpp/rsl-host"));
        let names = NAMES.iter().map(|name| named(name).unwrap());
        assert!(names.into_iter().all(|template| template.names_self()));
        assert!(named("fortran").is_err(), "a command without placeholders");
    }
}
