//! A voter that needs neither the service's program nor memory for its state [V7-72].

use std::sync::Arc;

use super::{ReplicaControl, Settings, StartFailure};
use crate::node::{ServiceState, WitnessHost};
use crate::replica::{Replica, ReplicaHost, StopReason};

/// A member that stores the log and copies of the checkpoints, and breaks the tie between two sites. It never
/// loads a state, and takes no calls. The command `rsl witness` runs one. Dropping this value stops it.
#[derive(Debug)]
pub struct Witness {
    replica: Replica,
}

type Service = Box<dyn Fn() -> Arc<ServiceState> + Send + Sync>;

impl ReplicaHost for WitnessHost<Service> {
    fn is_watched(&self) -> bool {
        false
    }

    fn shut_down(&self) {}
}

impl Witness {
    /// Reads the directory and joins the set. This call blocks meanwhile. If `settings` has a list of
    /// founders, that list must mark this member as [a witness](super::Member::witness).
    ///
    /// # Errors
    /// When the settings are invalid, the directory cannot be used, the ports are taken, or the set has this
    /// member as one that runs the service.
    pub fn start(settings: Settings) -> Result<Witness, StartFailure> {
        let mut setup = settings.into_setup()?;
        setup.node = setup.node.as_witness();
        setup.config.for_witness();
        let attach = |replica: &Replica| {
            let replica = replica.clone();
            let service: Service = Box::new(move || Arc::clone(&replica.shared().service));
            Arc::new(WitnessHost(service)) as _
        };
        Ok(Witness { replica: Replica::start_host(setup, attach)? })
    }

    /// The underlying replica, for its status and counters. Its `unload` stops the witness.
    #[must_use]
    pub const fn replica(&self) -> ReplicaControl<'_> {
        ReplicaControl(&self.replica)
    }

    /// Blocks until the witness has ended, and returns the reason.
    #[must_use]
    pub fn wait(&self) -> Option<StopReason> {
        self.replica.wait()
    }
}

impl Drop for Witness {
    fn drop(&mut self) {
        self.replica.unload();
    }
}
