//! The processes of a set with the members 0, 1 and 2.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use anyhow::Result;
use compat_support::ports::{PortLease, lease};

use super::Program;
use super::member::{Member, locked};

/// Leaves the mark of `rsl init` in a member directory. The measurements and the training of the optimised
/// library have no other use for the tool, and would compile the library once more to get it.
pub(crate) fn mark_founder(directory: &Path) -> Result<()> {
    std::fs::create_dir_all(directory)?;
    Ok(std::fs::write(directory.join("founder"), "")?)
}

/// Its members are killed when it is dropped.
pub(crate) struct Cluster<'a> {
    pub(crate) programs: [&'a Program; 3],
    pub(crate) directory: PathBuf,
    pub(crate) settings: &'a [&'a str],
    hosts: [&'a str; 3],
    /// They end before their ports are given back.
    running: Mutex<Vec<Arc<Member>>>,
    ports: Arc<[PortLease]>,
}

impl<'a> Cluster<'a> {
    /// Begins a set. With `restore`, each member first restores that backup.
    pub(crate) fn start(
        programs: [&'a Program; 3],
        directory: &Path,
        settings: &'a [&'a str],
        restore: Option<&Path>,
    ) -> Result<Cluster<'a>> {
        if restore.is_none() {
            (0..3).try_for_each(|id| mark_founder(&directory.join(id.to_string())))?;
        }
        Cluster::start_at(["127.0.0.1"; 3], programs, directory, settings, restore)
    }

    /// The same with these IP addresses, in directories that the caller has prepared.
    pub(crate) fn start_at(
        hosts: [&'a str; 3],
        programs: [&'a Program; 3],
        directory: &Path,
        settings: &'a [&'a str],
        restore: Option<&Path>,
    ) -> Result<Cluster<'a>> {
        let directory = directory.to_owned();
        let cluster = Cluster {
            programs,
            directory,
            settings,
            hosts,
            running: Mutex::default(),
            ports: lease(3)?.into(),
        };
        for id in 0..3 {
            let member = cluster.spawn(id, restore)?;
            locked(&cluster.running).push(member);
        }
        Ok(cluster)
    }

    /// The same set in another directory, for [`restart`](Self::restart). All members must have ended.
    pub(crate) fn moved_to<'b>(&self, programs: [&'b Program; 3], directory: &Path) -> Cluster<'b>
    where
        'a: 'b,
    {
        Cluster {
            programs,
            directory: directory.to_owned(),
            settings: self.settings,
            hosts: self.hosts,
            running: Mutex::new(self.members()),
            ports: Arc::clone(&self.ports),
        }
    }

    fn spawn(&self, id: usize, restore: Option<&Path>) -> Result<Arc<Member>> {
        let place = format!("members={}", self.list());
        Member::spawn(self.programs[id], (id, place), &self.directory, self.settings, restore).map(Arc::new)
    }

    /// The members, as the setting `members` has them.
    pub(crate) fn list(&self) -> String {
        [0, 1, 2].map(|id| format!("{id}@{}", self.address_of(id))).join(",")
    }

    pub(crate) fn address_of(&self, id: usize) -> String {
        format!("{}:{}", self.hosts[id], self.ports[id].first())
    }

    pub(crate) fn member(&self, id: usize) -> Arc<Member> {
        Arc::clone(&locked(&self.running)[id])
    }

    pub(crate) fn members(&self) -> Vec<Arc<Member>> {
        locked(&self.running).clone()
    }

    pub(crate) fn directory_of(&self, id: usize) -> PathBuf {
        self.directory.join(id.to_string())
    }

    /// Starts a member again, whose process has ended.
    pub(crate) fn restart(&self, id: usize) -> Result<()> {
        let member = self.spawn(id, None)?;
        locked(&self.running)[id] = member;
        Ok(())
    }

    pub(crate) fn lead(&self, id: usize) -> Result<Arc<Member>> {
        let member = self.member(id);
        member.insist(&format!("lead {id}")).map(|_| member)
    }

    /// Ends all members in order.
    pub(crate) fn end(&self) -> Result<()> {
        (0..3).try_for_each(|id| self.member(id).end())
    }
}
