//! A network namespace with addresses beyond loopback, and what members and operators need to talk there.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};
use compat_support::sample::Sample;

use super::archive::output;
use super::member::TIMEOUT;
use crate::base::prerequisites;

/// The addresses of the three founders.
const HOSTS: [&str; 3] = ["192.0.2.1", "192.0.2.2", "192.0.2.3"];
/// The address of members that join.
const SPARE_HOST: &str = "192.0.2.4";
const LOOPBACK: &str = "127.0.0.1";

/// The arguments with which `openssl req` makes a key.
const NEW_KEY: [&str; 5] = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"];

/// How a set keeps strangers out.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Security {
    /// It stays on loopback, with the defaults.
    Loopback,
    /// It trusts its network, and takes an operator's commands at local sockets.
    Plain,
    /// Its members and its operator share a secret.
    Secret,
    /// As in "One certificate for each member" of `docs/ADMINISTRATION.md`.
    Tls,
}

/// The namespace ends with the last process in it.
pub(super) struct Network {
    pub(super) security: Security,
    /// A process that waits in the namespace.
    holder: Sample,
    certificates: PathBuf,
}

impl Network {
    /// `certificates` is a new directory.
    pub(super) fn new(security: Security, certificates: &Path) -> Result<Network> {
        prerequisites::install(&[("ip", "iproute2")])?;
        let script =
            r#"set -e; ip link set lo up; for host; do ip address add "$host" dev lo; done; echo up; cat"#;
        let mut unshare = Command::new("unshare");
        unshare.args(["--map-root-user", "--net", "sh", "-c", script, "sh"]).args(HOSTS).arg(SPARE_HOST);
        let mut holder = Sample::start(&mut unshare)?;
        holder.line(TIMEOUT, |line| line == "up").context("this step needs a network namespace")?;
        let network = Network { security, holder, certificates: certificates.to_owned() };
        fs::create_dir(certificates)?;
        if security == Security::Secret {
            let mut shell = Command::new("sh");
            output(
                shell.args(["-c", "umask 077; openssl rand -base64 32 > secret"]).current_dir(certificates),
            )?;
        } else if security == Security::Tls {
            network.openssl("req -x509 -subj /CN=rsl-ca -keyout ca.key -out ca.pem", &NEW_KEY)?;
        }
        Ok(network)
    }

    pub(super) fn founders_hosts(&self) -> [&'static str; 3] {
        if self.security == Security::Loopback { [LOOPBACK; 3] } else { HOSTS }
    }

    pub(super) fn spare_host(&self) -> &'static str {
        if self.security == Security::Loopback { LOOPBACK } else { SPARE_HOST }
    }

    /// The words that run a program in the namespace.
    pub(super) fn enter(&self, program: PathBuf) -> Vec<OsString> {
        let target = format!("--target={}", self.holder.id());
        let nsenter = ["nsenter", &target, "--user", "--net", "--preserve-credentials"];
        nsenter.map(OsString::from).into_iter().chain([program.into()]).collect()
    }

    /// The environment of the member with this id.
    pub(super) fn member_variables(&self, id: usize) -> Result<Vec<(OsString, OsString)>> {
        let (mut variables, more) = match self.security {
            Security::Loopback | Security::Secret => return self.operator_variables(),
            Security::Plain => (Vec::new(), [("RSL_TRUST_NETWORK", "on"), ("RSL_ADMIN", "socket")]),
            Security::Tls => (
                self.certify(&format!("member:{id}"))?,
                [("RSL_TLS_MEMBER_NAMES", "on"), ("RSL_ADMIN", "tls")],
            ),
        };
        variables.extend(more.map(|(name, value)| (name.into(), value.into())));
        Ok(variables)
    }

    /// The environment of `rsl`.
    pub(super) fn operator_variables(&self) -> Result<Vec<(OsString, OsString)>> {
        match self.security {
            Security::Loopback | Security::Plain => Ok(Vec::new()),
            Security::Secret => Ok(vec![("RSL_SECRET_FILE".into(), self.certificates.join("secret").into())]),
            Security::Tls => self.certify("admin"),
        }
    }

    /// Issues a certificate, and returns the variables with which a program presents it.
    fn certify(&self, name: &str) -> Result<Vec<(OsString, OsString)>> {
        let own = name.replace(':', "-");
        let directory = self.certificates.join(&own);
        fs::create_dir(&directory)?;
        fs::copy(self.certificates.join("ca.pem"), directory.join("ca.pem"))?;
        let extensions = format!("extendedKeyUsage=serverAuth,clientAuth\nsubjectAltName=URI:rsl:{name}\n");
        fs::write(self.certificates.join("own.ext"), extensions)?;
        self.openssl(&format!("req -new -subj /CN=rsl -keyout {own}/own.key -out own.csr"), &NEW_KEY)?;
        let sign = "x509 -req -in own.csr -CA ca.pem -CAkey ca.key -CAcreateserial -extfile own.ext";
        self.openssl(sign, &["-out", &format!("{own}/own.pem")])?;
        let issuer = self.openssl("x509 -in ca.pem -noout -fingerprint -sha256", &[])?;
        Ok(vec![
            ("RSL_TLS_SUBJECTS".into(), "rsl".into()),
            ("RSL_TLS_ISSUERS".into(), issuer.trim().into()),
            ("RSL_TLS_CERTIFICATES".into(), format!("dir:{}", directory.display()).into()),
        ])
    }

    fn openssl(&self, words: &str, more: &[&str]) -> Result<String> {
        output(Command::new("openssl").args(words.split(' ')).args(more).current_dir(&self.certificates))
    }
}
