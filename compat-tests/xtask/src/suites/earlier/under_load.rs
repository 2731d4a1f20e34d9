//! A set of three members is upgraded from the previous release and goes back, beside a load whose history
//! must be linearizable.
//!
//! Its program is compiled once, with the headers of that release, and only its `librsl.so` is replaced. On
//! each way the set meets all that passes between two releases: the copy of a state, subscriptions, changes
//! of the members, the commands of the other release's tool, and a backup.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use compat_support::native::root;
use compat_support::ports::lease;

use super::archive::output;
use super::network::{Network, Security};
use super::other_builds::Build;
use super::releases::Release::{self, Current, Previous};
use super::releases::{directory, link};
use super::subscription;
use crate::languages::Program;
use crate::languages::checked_load::{Clients, Load, SETTINGS};
use crate::languages::cluster::Cluster;
use crate::languages::history::History;
use crate::languages::member::Member;
use crate::languages::store::KEYS;

const LOAD: Load = Load { first_writer: 0, pause: Duration::from_millis(25) };

/// Where the members run, and what an operator has there.
struct Site<'a> {
    network: Network,
    operator_variables: Vec<(OsString, OsString)>,
    /// The compiled program.
    service: PathBuf,
    /// Each member has its program and its library in a directory below this one.
    programs: &'a Path,
    files: &'a Path,
}

/// The files stay when it fails.
pub(super) fn run(security: Security) -> Result<()> {
    Previous.build()?;
    Current.build()?;
    let programs = tempfile::tempdir_in(directory())?;
    let source = root().join("compat-tests/cpp/sums.cc");
    let service = Build { source: &source, library: Previous, output: programs.path() }.native()?;
    // The path of a local socket must be short.
    let files = tempfile::Builder::new().prefix("rsl-upgrade-").tempdir()?.keep();
    println!("files and logs are in {}", files.display());
    let network = Network::new(security, &files.join("certificates"))?;
    let site = Site {
        operator_variables: network.operator_variables()?,
        network,
        service: service.get_program().into(),
        programs: programs.path(),
        files: &files,
    };
    site.upgrade_and_go_back()?;
    Ok(fs::remove_dir_all(files)?)
}

impl Site<'_> {
    fn upgrade_and_go_back(&self) -> Result<()> {
        let programs = [self.install(0, Previous)?, self.install(1, Previous)?, self.install(2, Previous)?];
        let set = self.files.join("set");
        // With the previous release, empty directories begin a set by themselves only on loopback.
        for id in (0..3).filter(|_| self.network.security != Security::Loopback) {
            self.rsl(Previous, &["init", &set.join(id.to_string()).display().to_string()])?;
        }
        let hosts = self.network.founders_hosts();
        let cluster = Cluster::start_at(hosts, programs.each_ref(), &set, &SETTINGS, None)?;
        let (history, number) = (History::default(), AtomicU64::new(0));
        for (release, joining_ids) in [(Current, [3, 4]), (Previous, [5, 6])] {
            let clients = Clients::new(&cluster, LOAD, &history, &number);
            clients
                .under_load(|| self.roll(&cluster, &clients, release, joining_ids))
                .and_then(|()| self.back_up_and_restore(&cluster, release))
                .with_context(|| format!("on the way to {release}"))?;
        }
        cluster.end()?;
        println!("{} calls are linearizable", history.check(self.files));
        Ok(())
    }

    /// Prepares the member with this id.
    fn install(&self, id: usize, release: Release) -> Result<Program> {
        let directory = self.programs.join(id.to_string());
        link(&self.service, &directory)?;
        self.give_library(id, release)?;
        let words = self.network.enter(directory.join(self.service.file_name().unwrap_or_default()));
        Ok(Program { language: "C++", words, variables: self.network.member_variables(id)? })
    }

    /// The member gets this library at its next start.
    fn give_library(&self, id: usize, release: Release) -> Result<()> {
        release.link_library(&self.programs.join(id.to_string()))
    }

    /// Takes all members to `release`, from the other one.
    fn roll(
        &self,
        cluster: &Cluster<'_>,
        clients: &Clients<'_>,
        release: Release,
        joining_ids: [usize; 2],
    ) -> Result<()> {
        let swap = |id| {
            println!("member {id} leads, and is restarted with {release}");
            cluster.lead(id)?.end()?;
            self.give_library(id, release)?;
            clients.progress(Some(id))?;
            cluster.restart(id)?;
            clients.progress(None)?;
            subscription::follow(cluster).context("a subscription")
        };
        swap(0)?;
        // Member 0 is the only one with its release, so the state comes from the other release.
        clients.copy_state(0)?;
        self.add_and_remove(cluster, 0, joining_ids[0], release.other())?;
        self.add_and_remove(cluster, 1, joining_ids[1], release)?;
        swap(1)?;
        swap(2)?;
        self.operate(cluster, release)?;
        clients.progress(None)
    }

    /// A member joins and leaves. It and the tool have `release`, and the leader has the other one.
    fn add_and_remove(
        &self,
        cluster: &Cluster<'_>,
        leader: usize,
        id: usize,
        release: Release,
    ) -> Result<()> {
        println!("member {id} with {release} joins and leaves at a leader with {}", release.other());
        let ports = lease(1)?;
        let address = format!("{}:{}", self.network.spare_host(), ports[0].first());
        let place = (id, format!("address={address}"));
        let member = Member::spawn(&self.install(id, release)?, place, &cluster.directory, &SETTINGS, None)?;
        let contact = self.contact(cluster, leader);
        cluster.lead(leader)?;
        self.rsl(release, &["member", "add", &contact, &format!("{id}@{address}")])?;
        let list = self.rsl(release, &["member", "list", &contact])?;
        ensure!(list.contains(&address), "member {id} is not listed: {list}");
        let earlier_sum = cluster.member(leader).insist("read 0")?;
        ensure!(member.insist("read 0")? >= earlier_sum, "member {id} lacks writes");
        self.rsl(release, &["member", "remove", &contact, &id.to_string()])?;
        let list = self.rsl(release, &["member", "list", &contact])?;
        ensure!(!list.contains(&address), "member {id} is still listed: {list}");
        member.end()
    }

    /// All members have `release`, and the tool has the other one.
    fn operate(&self, cluster: &Cluster<'_>, release: Release) -> Result<()> {
        let tool = release.other();
        println!("the tool of {tool} works on the members of {release}");
        let contacts = [0, 1, 2].map(|id| self.contact(cluster, id));
        self.rsl(tool, &["transfer", &contacts[0], "0"])?;
        self.rsl(tool, &["checkpoint", &contacts[1], "--on", "1"])?;
        self.rsl(tool, &["member", "demote", &contacts[0], "2"])?;
        self.rsl(tool, &["member", "promote", &contacts[0], "2"])?;
        self.rsl(tool, &["check", &contacts[0]])?;
        let version =
            if release == Current { env!("CARGO_PKG_VERSION").to_owned() } else { release.to_string() };
        for id in 0..3 {
            let status = self.rsl(tool, &["status", &cluster.address_of(id)])?;
            ensure!(status.contains(&format!("{version} (commit")), "member {id} lacks {version}: {status}");
        }
        Ok(())
    }

    /// All members have `release`, and no load runs. The other tool takes their backup, their own tool
    /// restores it, and the other library runs the restored set.
    fn back_up_and_restore(&self, cluster: &Cluster<'_>, release: Release) -> Result<()> {
        println!("a backup of {release} is restored for {}", release.other());
        let sums = |member: &Member| -> Result<Vec<u64>> {
            (0..KEYS).map(|key| member.insist(&format!("read {key}"))).collect()
        };
        let expected = sums(&cluster.member(0))?;
        let backup = self.files.join(format!("{release}.backup")).display().to_string();
        self.rsl(release.other(), &["backup", &self.contact(cluster, 1), &backup, "--on", "1"])?;

        let (id, ports) = (if release == Current { 7 } else { 8 }, lease(1)?);
        let list = format!("{id}@{}:{}", self.network.spare_host(), ports[0].first());
        let restored = self.files.join("restored");
        self.rsl(
            release,
            &["restore", &backup, "--members", &list, "--into", &restored.display().to_string()],
        )?;
        let program = self.install(id, release.other())?;
        let member = Member::spawn(&program, (id, format!("members={list}")), &restored, &SETTINGS, None)?;
        let found = sums(&member)?;
        ensure!(found == expected, "the restored set has {found:?}, and not {expected:?}");
        member.end()
    }

    /// What an operator writes for MEMBER.
    fn contact(&self, cluster: &Cluster<'_>, id: usize) -> String {
        match self.network.security {
            Security::Loopback | Security::Plain => cluster.directory_of(id).display().to_string(),
            Security::Secret | Security::Tls => cluster.address_of(id),
        }
    }

    /// Runs the tool of a release, which must succeed. Returns its output.
    fn rsl(&self, release: Release, arguments: &[&str]) -> Result<String> {
        let words = self.network.enter(release.tool().get_program().into());
        output(
            Command::new(&words[0]).args(&words[1..]).args(arguments).envs(self.operator_variables.clone()),
        )
    }
}
