//! Prepares a demo set's directories: empty ones, or copies of a legacy set's.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rsl_tool::common::text_input;
use rsl_tool::tool::inspect;
use rsl_tool::tool::inspect::dir::WorkingDir;
use rsl_tool::tool::inspect::restart::{Members, plan_start};
use rsl_tool::tool::inspect::survey::require_directory;
use serde_json::Value;

use crate::hosts::exec_log::{self, Row};
use crate::hosts::host::Member;
use crate::hosts::host::ports::{self, PortLease};

/// How long to wait for a set's ports while another demo of the same set is using them.
const PORT_LEASE_TIMEOUT: Duration = Duration::from_secs(120);

/// The initial members and history of the set.
pub(crate) struct Start {
    /// The members of the newest configuration.
    pub(crate) members: Vec<Member>,
    /// Replicas that have left the set. They are started too, and must stay inactive.
    pub(crate) former: Vec<Member>,
    pub(crate) version: u16,
    /// What each legacy replica had executed, by id.
    pub(crate) executed_before: Vec<(String, Vec<Row>)>,
    /// Reserves the members' ports while the demo runs.
    pub(crate) _leases: Vec<PortLease>,
}

/// A member's directory inside the demo's directory.
pub(crate) fn member_dir(dir: &Path, id: &str) -> PathBuf {
    dir.join(format!("r{id}"))
}

/// Prepares a new set with no history.
pub(crate) fn fresh(replicas: usize, version: u16) -> Result<Start, String> {
    let ids: Vec<String> = (1..=replicas).map(|number| (100 + number).to_string()).collect();
    let (members, leases) = on_free_ports(&ids)?;
    Ok(Start { members, former: Vec::new(), version, executed_before: Vec::new(), _leases: leases })
}

fn on_free_ports(ids: &[String]) -> Result<(Vec<Member>, Vec<PortLease>), String> {
    let leases = ports::lease(ids.len()).map_err(|error| error.to_string())?;
    let members = ids.iter().zip(&leases).map(|(id, lease)| Member::on_loopback(id, lease.first())).collect();
    Ok((members, leases))
}

/// Copies the working directories under `from` to `dir`, and determines the members and protocol
/// version. The members come from the replicas' files, else from `manifest.json`, else from
/// `given`. `protocol` overrides the version in the files.
pub(crate) fn prepare(
    from: &Path,
    dir: &Path,
    given: Option<Vec<Member>>,
    protocol: Option<u16>,
) -> Result<Start, String> {
    let mut executed_before = Vec::new();
    let mut ids = Vec::new();
    let mut found = Found::default();
    for (id, source) in replica_dirs(from)? {
        let target = member_dir(dir, &id);
        let failed = |error: std::io::Error| format!("{}: {error}", source.display());
        let start =
            plan_start(&WorkingDir::open(&source).map_err(failed)?, &Members::Assumed).map_err(failed)?;
        if let Err(error) = start.outcome {
            return Err(format!("this library does not start: {error}"));
        }
        copy_working_dir(&source, &target)?;
        found.scan(&target)?;
        let log = source.join("exec.txt");
        if log.is_file() {
            let text = text_input::read_file(&log).map_err(|error| format!("{}: {error}", log.display()))?;
            let rows = exec_log::parse(&text).map_err(|why| format!("{}: {why}", log.display()))?;
            executed_before.push((id.clone(), rows));
        }
        ids.push(id);
    }

    let version = protocol.or(found.version).ok_or("the files hold no record; --protocol is needed")?;
    let mut former = Vec::new();
    let (members, leases) = match (found.newest_configuration, manifest_members(from)?, given) {
        // The replicas use the addresses in their files, regardless of the command line.
        (Some(Configuration { members, .. }), manifest, _) => {
            for member in manifest.into_iter().flatten() {
                found.known_members.entry(member.id.clone()).or_insert(member);
            }
            // A replica that has a directory, but is not in the newest configuration, has left the set.
            let removed_ids = ids.iter().filter(|id| members.iter().all(|member| member.id != **id));
            former.extend(removed_ids.filter_map(|id| found.known_members.get(id).cloned()));
            let leases: Result<Vec<_>, _> = members
                .iter()
                .chain(&former)
                .map(|member| ports::lease_exactly(member.address.port(), PORT_LEASE_TIMEOUT))
                .collect();
            (members, leases.map_err(|error| error.to_string())?)
        }
        // The manifest's addresses belong to the original run, so keep only the ids.
        (None, Some(members), _) => {
            on_free_ports(&members.into_iter().map(|member| member.id).collect::<Vec<_>>())?
        }
        (None, None, Some(members)) => (members, Vec::new()),
        (None, None, None) => {
            return Err("neither files nor manifest name the members; --members is needed".to_owned());
        }
    };
    for member in members.iter().chain(&former) {
        fs::create_dir_all(member_dir(dir, &member.id)).map_err(|error| error.to_string())?;
    }
    Ok(Start { members, former, version, executed_before, _leases: leases })
}

/// Lists the directories named `rID`, sorted by id.
fn replica_dirs(from: &Path) -> Result<Vec<(String, PathBuf)>, String> {
    let failed = |error: std::io::Error| format!("{}: {error}", from.display());
    require_directory(from).map_err(failed)?;
    let mut dirs = Vec::new();
    for entry in fs::read_dir(from).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if let Some(id) = name.strip_prefix('r').filter(|id| !id.is_empty() && path.is_dir()) {
            dirs.push((id.to_owned(), path));
        }
    }
    dirs.sort();
    if dirs.is_empty() {
        return Err(format!("{} holds no directory named rID", from.display()));
    }
    Ok(dirs)
}

fn copy_working_dir(source: &Path, target: &Path) -> Result<(), String> {
    let failed = |error: std::io::Error| format!("copying {}: {error}", source.display());
    fs::create_dir_all(target).map_err(failed)?;
    for entry in fs::read_dir(source).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        let name = path.file_name().unwrap_or_default();
        let text = name.to_string_lossy();
        if text.ends_with(".log") || text.ends_with(".codex") || text == "defunct.txt" {
            fs::copy(&path, target.join(name)).map_err(failed)?;
        }
    }
    Ok(())
}

/// The version and members found in the files of all replicas.
#[derive(Default)]
struct Found {
    /// The highest version of any record or checkpoint.
    version: Option<u16>,
    /// The highest-numbered configuration that any replica would restart with.
    newest_configuration: Option<Configuration>,
    /// Every member of any replica's restart configuration.
    known_members: BTreeMap<String, Member>,
}

struct Configuration {
    number: u64,
    members: Vec<Member>,
}

impl Found {
    fn scan(&mut self, dir: &Path) -> Result<(), String> {
        let failed = |error: &dyn std::fmt::Display| format!("{}: {error}", dir.display());
        let (_, json) = inspect::inspect_json(dir, &Members::Assumed, Vec::new()).map_err(|e| failed(&e))?;
        let json: Value = serde_json::from_slice(&json).map_err(|error| failed(&error))?;
        for file in json["files"].as_object().into_iter().flatten().map(|(_, file)| file) {
            self.add_version(&file["checkpoint"]["version"]);
            for record in file["messages"].as_array().into_iter().flatten() {
                self.add_version(&record["msg"]["version"]);
            }
        }
        self.add_configuration(&json["restart"]["configuration"]);
        Ok(())
    }

    fn add_version(&mut self, version: &Value) {
        let version = version.as_u64().and_then(|number| u16::try_from(number).ok());
        self.version = self.version.max(version.filter(|number| (1..=6).contains(number)));
    }

    fn add_configuration(&mut self, json: &Value) {
        let members = json["memberSet"]["members"].as_array();
        let (Some(number), Some(members)) = (json["number"].as_u64(), members) else { return };
        let Some(members) = members.iter().map(member_of).collect::<Option<Vec<Member>>>() else { return };
        for member in &members {
            self.known_members.entry(member.id.clone()).or_insert_with(|| member.clone());
        }
        let is_newer = self.newest_configuration.as_ref().is_none_or(|newest| number > newest.number);
        if is_newer && !members.is_empty() {
            self.newest_configuration = Some(Configuration { number, members });
        }
    }
}

/// Parses a member from the JSON output of the inspection.
fn member_of(json: &Value) -> Option<Member> {
    let port = |field: &str| json[field].as_u64().and_then(|port| u16::try_from(port).ok());
    let mut text = format!("{}@{}:{}", json["id"].as_str()?, json["ip"].as_str()?, port("rslPort")?);
    if let Some(learn) = port("learnPort").filter(|learn| *learn != 0) {
        text.push_str(&format!(":{learn}"));
    }
    text.parse().ok()
}

/// Reads the members from `manifest.json` in `from`, if that file exists.
fn manifest_members(from: &Path) -> Result<Option<Vec<Member>>, String> {
    let path = from.join("manifest.json");
    if !path.is_file() {
        return Ok(None);
    }
    let failed = |error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
    let text = text_input::read_file(&path).map_err(|error| failed(&error))?;
    let manifest: Value = serde_json::from_str(&text).map_err(|error| failed(&error))?;
    match manifest["members"].as_str() {
        Some(members) => Member::parse_list(members).map(Some).map_err(|error| failed(&error)),
        None => Ok(None),
    }
}
