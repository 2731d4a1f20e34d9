//! The settings of a small set on this machine.

use std::path::Path;

use super::ports::{PortLease, lease};
use super::{HostError, HostSettings, Member};

impl HostSettings {
    /// Returns settings for three members, 101 to 103, on leased ports. Each has its own directory
    /// in `base`. Keep the leases while the hosts run.
    pub fn three_on_loopback(
        base: &Path,
        version: u16,
        extra: &[&str],
    ) -> Result<(Vec<HostSettings>, Vec<PortLease>), HostError> {
        let leases = lease(6)?;
        let (own, control) = leases.split_at(3);
        let member = |(id, lease): (u32, &PortLease)| Member::on_loopback(id.to_string(), lease.first());
        let members: Vec<Member> = (101..).zip(own).map(member).collect();
        let settings = members.iter().zip(control).map(|(member, control)| HostSettings {
            member: member.clone(),
            dir: base.join(&member.id),
            version,
            members: members.clone(),
            control_port: control.first(),
            log_dir: base.to_owned(),
            extra: extra.iter().map(|word| (*word).to_owned()).collect(),
        });
        Ok((settings.collect(), leases))
    }
}
