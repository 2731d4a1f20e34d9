//! A set of hosts run together.

use std::time::{Duration, Instant};

use rsl_core::replica::{InitError, init_directory, write_spare_secret};
use serde_json::Value;

use super::{Control, Host, HostError, HostSettings, Template, Watch, private};

/// The hosts of one replica set. Dropping the cluster kills them all.
#[derive(Debug, Default)]
pub struct Cluster {
    hosts: Vec<Host>,
    /// A control connection per host, opened when first used.
    controls: Vec<Option<Control>>,
}

/// Returns the ballot of a recovered primary as a sort key: its number, then the length and bytes
/// of the member id. Returns `None` for any other replica.
pub fn office(status: &Value) -> Option<(u64, usize, String)> {
    let serves = status["isPrimary"] == true && status["recovered"] == true;
    let ballot = &status["maxBallot"];
    let member = ballot[1].as_str().unwrap_or_default().to_owned();
    serves.then(|| (ballot[0].as_u64().unwrap_or_default(), member.len(), member))
}

/// How long one status query may take.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

impl Cluster {
    /// Starts the hosts of a set that has not run yet. A new service gets what its operator would give it:
    /// the marks of `rsl init`, and a secret if the system does not tell which user calls.
    pub fn found(
        template: &Template,
        mut all: Vec<HostSettings>,
        ready_timeout: Duration,
    ) -> Result<Self, String> {
        let Some(log_dir) = all.first().map(|host| host.log_dir.clone()) else { return Ok(Self::default()) };
        let secret =
            write_spare_secret(&log_dir).map_err(|error| format!("{}: {error}", log_dir.display()))?;
        for (index, host) in all.iter_mut().enumerate() {
            let has =
                |option| template.of(index).has_argument(option) || host.extra.iter().any(|x| x == option);
            if !has("--new-service") {
                continue;
            }
            match init_directory(&host.dir) {
                Ok(()) | Err(InitError::HasHistory) => {}
                Err(error) => return Err(format!("{}: {error}", host.dir.display())),
            }
            if let Some(secret) = secret.as_ref().filter(|_| !has("--ssl-thumbs") && !has("--secret-file")) {
                host.extra.extend(["--secret-file".to_owned(), secret.display().to_string()]);
            }
        }
        Self::start(template, all, ready_timeout).map_err(|error| error.to_string())
    }

    /// Starts all hosts and waits until each has printed READY.
    pub fn start(
        template: &Template,
        all: Vec<HostSettings>,
        ready_timeout: Duration,
    ) -> Result<Self, HostError> {
        let mut cluster = Self { hosts: Vec::with_capacity(all.len()), controls: Vec::new() };
        for (index, settings) in all.into_iter().enumerate() {
            cluster.hosts.push(Host::start(template.of(index), settings)?);
            cluster.controls.push(None);
        }
        for host in &mut cluster.hosts {
            host.wait_ready(ready_timeout)?;
        }
        Ok(cluster)
    }

    /// Adds a stopped host. Start it with [`restart`](Self::restart).
    pub fn add(&mut self, template: &Template, settings: HostSettings) {
        self.hosts.push(Host::stopped(template.of(self.hosts.len()), settings));
        self.controls.push(None);
    }

    /// Changes the program that a host runs from its next start.
    pub fn set_template(&mut self, index: usize, template: &Template) {
        self.hosts[index].set_template(template.of(index));
    }

    /// Asks a host to exit, and kills it if it is still running after `timeout`. Returns whether
    /// it exited on its own with code 0.
    pub fn stop(&mut self, index: usize, timeout: Duration) -> bool {
        // Ignore the answer. Only the exit of the process matters.
        let _ = self.control(index).and_then(|control| control.ask("exit", STATUS_TIMEOUT));
        let ended = self.hosts[index].wait_exit(timeout).is_some_and(|status| status.success());
        self.kill(index);
        ended
    }

    /// The settings of a host's next start.
    pub fn settings_mut(&mut self, index: usize) -> &mut HostSettings {
        self.hosts[index].settings_mut()
    }

    /// How many hosts there are, running or not.
    pub fn len(&self) -> usize {
        self.hosts.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.hosts.is_empty()
    }

    /// The host at this index.
    pub fn host(&self, index: usize) -> &Host {
        &self.hosts[index]
    }

    /// All hosts.
    pub fn hosts(&self) -> &[Host] {
        &self.hosts
    }

    /// Restarts every host that exited with code 0, as a service manager would. Any other exit is
    /// an error.
    pub fn watch(&mut self) -> Result<(), HostError> {
        for (host, control) in self.hosts.iter_mut().zip(&mut self.controls) {
            if host.watch()? == Watch::Restarted {
                *control = None;
            }
        }
        Ok(())
    }

    /// Kills one host immediately.
    pub fn kill(&mut self, index: usize) {
        self.controls[index] = None;
        self.hosts[index].kill();
    }

    /// Starts a host again and waits for READY.
    pub fn restart(&mut self, index: usize, ready_timeout: Duration) -> Result<(), HostError> {
        self.controls[index] = None;
        self.hosts[index].restart()?;
        self.hosts[index].wait_ready(ready_timeout)
    }

    /// The control connection to one host.
    pub fn control(&mut self, index: usize) -> Result<&mut Control, HostError> {
        let slot = &mut self.controls[index];
        match slot {
            Some(control) => Ok(control),
            None => Ok(slot.insert(self.hosts[index].control(STATUS_TIMEOUT)?)),
        }
    }

    /// Drops a control connection, for example because an answer is still pending on it.
    pub fn disconnect(&mut self, index: usize) {
        self.controls[index] = None;
    }

    /// Queries one host's `status`. Fails while the host is restarting.
    pub fn status(&mut self, index: usize) -> Result<Value, HostError> {
        let answer = self.control(index)?.ask("status", STATUS_TIMEOUT);
        if answer.is_err() {
            self.disconnect(index);
        }
        answer
    }

    /// The index of the recovered primary, if there is one.
    pub fn primary(&mut self) -> Option<usize> {
        self.primary_among(0..self.len())
    }

    /// The index of the recovered primary among these hosts. A deposed primary may still claim the
    /// role, so the [newest](private::newest_primary) wins.
    pub fn primary_among(&mut self, indexes: impl IntoIterator<Item = usize>) -> Option<usize> {
        private::newest_primary(indexes.into_iter().filter_map(|index| {
            // A host without a process is not asked.
            self.hosts[index].pid()?;
            Some((self.status(index).ok()?, index))
        }))
    }

    /// Waits for a recovered primary, restarting hosts that exit with code 0 meanwhile. Returns
    /// `None` on timeout or when `stop` returns true.
    pub fn wait_primary(
        &mut self,
        limit: Duration,
        stop: impl Fn() -> bool,
    ) -> Result<Option<usize>, HostError> {
        let deadline = Instant::now() + limit;
        while Instant::now() < deadline && !stop() {
            self.watch()?;
            if let Some(index) = self.primary() {
                return Ok(Some(index));
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(None)
    }
}
