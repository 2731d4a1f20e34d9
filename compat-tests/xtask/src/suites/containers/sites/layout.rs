//! Where the members are, and the Compose file that runs them.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};

use crate::suites::containers::deployment_file;
use crate::suites::containers::stack::Member;

/// The member with the highest `lead_priority`.
pub(super) const HOME: Member = 1;
pub(super) const WITNESS: Member = 3;

/// The full members of the two large sites.
#[derive(Clone, Copy)]
pub(super) struct Layout {
    pub(super) name: &'static str,
    pub(super) home_site: &'static [Member],
    pub(super) other_site: &'static [Member],
    compresses: bool,
}

impl Layout {
    pub(super) const SMALL: Layout =
        Layout { name: "1+1+1", home_site: &[HOME], other_site: &[2], compresses: false };
    pub(super) const LARGE: Layout =
        Layout { name: "2+2+1", home_site: &[HOME, 4], other_site: &[2, 5], compresses: true };

    pub(super) fn full_members(self) -> Vec<Member> {
        [self.home_site, self.other_site].concat()
    }

    pub(super) fn members(self) -> Vec<Member> {
        [self.home_site, self.other_site, &[WITNESS]].concat()
    }

    /// The example's file with a short retention and the further members. `disk` holds the witness's volume.
    pub(super) fn compose_file(self, state_mib: usize, disk: Option<&Path>) -> Result<String> {
        let mut file = fs::read_to_string(deployment_file("sites.yaml"))?;
        let mut add_after = |place: &str, text: String| {
            ensure!(file.matches(place).count() == 1, "sites.yaml must have {place:?} once");
            file = file.replace(place, &format!("{place}{text}"));
            Ok(())
        };
        // A member is beyond all retention when the state has been replaced about three times.
        let log_len = format!("RSL_MAX_LOG_LEN: {} MiB", state_mib.div_ceil(5));
        let retention = [&log_len[..], "RSL_MAX_LOGS: 2", "RSL_MAX_CHECKPOINTS: 1"];
        for setting in retention.into_iter().chain(self.compresses.then_some("RSL_COMPRESS: 'on'")) {
            add_after("&environment\n", format!("  {setting}\n"))?;
        }
        for id in self.full_members().into_iter().filter(|member| *member > WITNESS) {
            add_after("STORE_HOSTS: ", format!("{id}@store-{id} "))?;
            add_after("--members=", format!("{id}@store-{id}:4100,"))?;
            let volumes = format!("['data-{id}:/var/lib/store', *secret]");
            let service = format!("  store-{id}: {{<<: *member, command: ['{id}'], volumes: {volumes}}}\n");
            add_after("\nservices:\n", service)?;
            add_after("\nvolumes:\n", format!("  data-{id}:\n"))?;
        }
        if let Some(disk) = disk {
            let options = format!("    driver_opts: {{type: none, o: bind, device: '{}'}}\n", disk.display());
            add_after(&format!("  data-{WITNESS}:\n"), options)?;
        }
        Ok(file)
    }
}
