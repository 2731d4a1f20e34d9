//! The processes of a set with the members 0, 1 and 2.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use anyhow::Result;
use compat_support::ports::{PortLease, lease};

use super::Program;
use super::member::{Member, locked};

/// Its members are killed when it is dropped.
pub(super) struct Cluster<'a> {
    pub(super) programs: [&'a Program; 3],
    pub(super) directory: PathBuf,
    pub(super) settings: &'a [&'a str],
    /// They end before their ports are given back.
    running: Mutex<Vec<Arc<Member>>>,
    ports: Vec<PortLease>,
}

impl<'a> Cluster<'a> {
    /// With `restore`, each member first restores that backup.
    pub(super) fn start(
        programs: [&'a Program; 3],
        directory: &Path,
        settings: &'a [&'a str],
        restore: Option<&Path>,
    ) -> Result<Cluster<'a>> {
        let directory = directory.to_owned();
        let cluster = Cluster { programs, directory, settings, running: Mutex::default(), ports: lease(3)? };
        for id in 0..3 {
            let member = cluster.spawn(id, restore)?;
            locked(&cluster.running).push(member);
        }
        Ok(cluster)
    }

    fn spawn(&self, id: usize, restore: Option<&Path>) -> Result<Arc<Member>> {
        let place = format!("members={}", self.list());
        Member::spawn(self.programs[id], (id, place), &self.directory, self.settings, restore).map(Arc::new)
    }

    /// The members, as the setting `members` has them.
    pub(super) fn list(&self) -> String {
        let members: Vec<_> =
            (0..).zip(&self.ports).map(|(id, port)| format!("{id}@127.0.0.1:{}", port.first())).collect();
        members.join(",")
    }

    pub(super) fn member(&self, id: usize) -> Arc<Member> {
        Arc::clone(&locked(&self.running)[id])
    }

    pub(super) fn members(&self) -> Vec<Arc<Member>> {
        locked(&self.running).clone()
    }

    pub(super) fn directory_of(&self, id: usize) -> PathBuf {
        self.directory.join(id.to_string())
    }

    /// Starts a member again, whose process has ended.
    pub(super) fn restart(&self, id: usize) -> Result<()> {
        let member = self.spawn(id, None)?;
        locked(&self.running)[id] = member;
        Ok(())
    }

    pub(super) fn lead(&self, id: usize) -> Result<Arc<Member>> {
        let member = self.member(id);
        member.insist(&format!("lead {id}")).map(|_| member)
    }

    /// Ends all members in order.
    pub(super) fn end(&self) -> Result<()> {
        (0..3).try_for_each(|id| self.member(id).end())
    }
}
