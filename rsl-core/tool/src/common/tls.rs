//! TLS for the tools: the options that all of them share, and certificates for rehearsals.

use std::ffi::OsString;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command, FromArgMatches, value_parser};
use rcgen::{CertificateParams, DnType, KeyPair};
use rsl_core::replica::{CertificateSource, Tls};
use rsl_core::settings::{ALL, Setting, configure_tls, unknown_variables};
use rsl_core_net::tls::Thumbprint;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::common::output;

/// How connections to replicas are protected: a flag for each setting for TLS, in the order of the command
/// line.
#[derive(Clone, Debug, Default)]
pub struct TlsArgs(Vec<(String, OsString)>);

fn settings() -> impl Iterator<Item = &'static Setting> {
    ALL.iter().filter(|setting| setting.is_for_tls())
}

fn flag(setting: &Setting) -> String {
    setting.name.replace('_', "-")
}

/// The environment variables for TLS that have a value.
fn variables() -> Vec<(String, OsString)> {
    let read =
        |name: String| std::env::var_os(&name).filter(|value| !value.is_empty()).map(|value| (name, value));
    settings().map(Setting::variable).filter_map(read).collect()
}

impl TlsArgs {
    /// Sets TLS up for this process from the flags alone, as the host contract wants it.
    ///
    /// # Errors
    /// When a value is malformed, or no certificate fits.
    pub fn apply(&self) -> Result<(), String> {
        if self.0.is_empty() {
            for (name, _) in variables() {
                output::print_error(format_args!(
                    "warning: {name} is ignored and TLS is off, because this command takes its settings from flags alone"
                ));
            }
        }
        self.apply_variables_then_flags(Vec::new())
    }

    /// Like [`apply`](Self::apply), but a setting without a flag comes from its environment variable. So the
    /// tool works without flags in the environment of a service.
    ///
    /// # Errors
    /// The same.
    pub fn apply_with_environment(&self) -> Result<(), String> {
        self.apply_variables_then_flags(variables())
    }

    /// The flags as names and values of settings, for a command that runs a member.
    ///
    /// # Errors
    /// When a value is empty, or not Unicode.
    pub fn as_settings(&self) -> Result<Vec<(String, String)>, String> {
        self.refuse_empty()?;
        let setting = |(flag, value): &(String, OsString)| {
            let value = value.to_str().ok_or_else(|| format!("{flag} is not Unicode"))?;
            Ok((flag.clone(), value.to_owned()))
        };
        self.0.iter().map(setting).collect()
    }

    /// An unset shell variable gives an empty value, which must not turn TLS off silently.
    fn refuse_empty(&self) -> Result<(), String> {
        let empty = self.0.iter().find(|(_, value)| value.to_string_lossy().trim().is_empty());
        empty.map_or(Ok(()), |(flag, _)| Err(format!("{flag} is empty")))
    }

    /// Applies `variables` and then the flags, which thus take precedence.
    fn apply_variables_then_flags(&self, variables: Vec<(String, OsString)>) -> Result<(), String> {
        for warning in unknown_variables() {
            output::print_error(format_args!("warning: {warning}"));
        }
        self.refuse_empty()?;
        let all = variables.iter().chain(&self.0).map(|(name, value)| (name.as_str(), value.as_os_str()));
        configure_tls(&Tls::process(), all).map_err(|error| error.to_string())
    }
}

impl FromArgMatches for TlsArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<TlsArgs, clap::Error> {
        let mut flags: Vec<String> = settings()
            .flat_map(|setting| setting.other_name.map(str::to_owned).into_iter().chain([flag(setting)]))
            .collect();
        // A switch without a value has the default "false" in clap, which would override the other name and
        // the variable.
        flags.retain(|flag| matches.value_source(flag) == Some(ValueSource::CommandLine));
        flags.sort_by_key(|flag| matches.index_of(flag));
        let value = |flag: &String| Some((format!("--{flag}"), matches.get_one::<OsString>(flag)?.clone()));
        Ok(TlsArgs(flags.iter().filter_map(value).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = TlsArgs::from_arg_matches(matches)?;
        Ok(())
    }
}

impl clap::Args for TlsArgs {
    fn augment_args(mut command: Command) -> Command {
        for setting in settings() {
            let arg = |flag: String| {
                let arg = Arg::new(flag.clone())
                    .long(flag)
                    .value_name("VALUE")
                    .value_parser(value_parser!(OsString));
                arg.default_missing_values(setting.alone).help_heading("TLS")
            };
            let is_switch = setting.alone.is_some();
            let min_values = usize::from(!is_switch);
            let also = setting.other_name.map(|other| format!(" Also --{other}.")).unwrap_or_default();
            let help = format!("{} VALUE is {}.{also}", setting.about(), setting.form);
            command = command.arg(arg(flag(setting)).num_args(min_values..=1).help(help));
            // A switch under its other name takes no value, so an address may follow it.
            if let Some(other) = setting.other_name {
                command = command.arg(arg(other.to_owned()).num_args(min_values).hide(true));
            }
        }
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        TlsArgs::augment_args(command)
    }
}

/// Creates one certificate for all members of a rehearsal in `directory`, and returns its
/// thumbprint.
///
/// # Errors
/// When it cannot be made or written.
pub fn make_certificate(directory: &Path) -> Result<String, String> {
    let failed = |error: &dyn std::fmt::Display| format!("a certificate for the replicas: {error}");
    let key = KeyPair::generate().map_err(|error| failed(&error))?;
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name.push(DnType::CommonName, "rsl rehearsal");
    let certificate = parameters.self_signed(&key).map_err(|error| failed(&error))?;
    write_private(directory, &(certificate.pem() + &key.serialize_pem())).map_err(|error| failed(&error))?;
    Ok(Thumbprint::sha1(certificate.der()).to_string())
}

/// Like [`make_certificate`], with the certificate and the key of this PEM file.
///
/// # Errors
/// When the file lacks either, or cannot be copied.
pub fn copy_certificate(file: &Path, directory: &Path) -> Result<String, String> {
    let failed = |error: &dyn std::fmt::Display| format!("{}: {error}", file.display());
    let text = crate::common::text_input::read_file(file).map_err(|error| failed(&error))?;
    let certificate = CertificateDer::from_pem_slice(text.as_bytes())
        .map_err(|_| failed(&"it has no certificate in PEM form"))?;
    PrivateKeyDer::from_pem_slice(text.as_bytes())
        .map_err(|_| failed(&"it has no private key in PEM form without a password"))?;
    write_private(directory, &text).map_err(|error| failed(&error))?;
    Ok(Thumbprint::sha1(&certificate).to_string())
}

/// Writes a certificate with its key into a file that only its owner can read.
fn write_private(directory: &Path, text: &str) -> std::io::Result<()> {
    std::fs::create_dir_all(directory)?;
    let mut file = tempfile::NamedTempFile::new_in(directory)?;
    file.write_all(text.as_bytes())?;
    Ok(file.persist(directory.join("rsl.pem")).map(drop)?)
}

/// Makes `tls` use a certificate from [`make_certificate`], and returns it.
///
/// # Errors
/// When it cannot be read.
pub fn with_certificate(tls: Tls, thumbprint: &str, directory: PathBuf) -> Result<Tls, String> {
    tls.set_source(CertificateSource::Directory(directory)).map_err(|error| error.to_string())?;
    tls.set_thumbprints(Some(thumbprint), None, false, false).map_err(|error| error.to_string())?;
    Ok(tls)
}

#[cfg(test)]
mod tests {
    use clap::Args as _;

    use super::*;

    #[test]
    fn only_the_flags_that_were_typed_count() {
        let given = |words: &[&str]| {
            let command = TlsArgs::augment_args(Command::new("rsl").no_binary_name(true));
            TlsArgs::from_arg_matches(&command.try_get_matches_from(words).unwrap()).unwrap().0
        };
        assert_eq!(given(&[]), []);
        for flag in ["--tls-member-names", "--ssl-member-names", "--tls-validate-chain", "--ssl-validate-ca"]
        {
            assert_eq!(given(&[flag]), [(flag.to_owned(), OsString::from("on"))]);
        }
    }
}
