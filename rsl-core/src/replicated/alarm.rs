//! Brings the log to the time that the application has asked for: the leader submits a request with that time and nothing else.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use super::request::{Kind, Time, bare};
use crate::replica::{Cookie, Grouping, Replica};

/// The longest sleep, because the clock may be set meanwhile.
const LONGEST: Duration = Duration::from_secs(1);
/// The pause before the next request, unless the application names another time.
const AGAIN: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
struct Setting {
    /// When the application wants a batch, and the time of its last one.
    at: Option<Time>,
    reached: Time,
    has_ended: bool,
}

#[derive(Debug, Default)]
pub(super) struct Alarm {
    setting: Mutex<Setting>,
    changed: Condvar,
}

impl Alarm {
    pub(super) fn set(&self, at: Option<Time>, reached: Time) {
        let mut setting = self.setting.lock();
        setting.reached = reached;
        if std::mem::replace(&mut setting.at, at) != at {
            self.changed.notify_one();
        }
    }

    /// This member has become the leader.
    pub(super) fn wake(&self) {
        drop(self.setting.lock());
        self.changed.notify_one();
    }

    pub(super) fn end(&self) {
        self.setting.lock().has_ended = true;
        self.changed.notify_one();
    }

    /// Starts the thread that submits the requests.
    pub(super) fn start(self: &Arc<Self>, replica: Replica) -> io::Result<()> {
        let alarm = Arc::clone(self);
        std::thread::Builder::new().name("rsl alarm".to_owned()).spawn(move || alarm.run(&replica)).map(drop)
    }

    fn run(&self, replica: &Replica) {
        let mut setting = self.setting.lock();
        while !setting.has_ended {
            let now = Time::now();
            let sleep = match setting.at.filter(|_| replica.is_primary()) {
                Some(at) if at <= now.max(setting.reached) => {
                    // Whatever refuses it now, the next try follows.
                    let _ = replica.replicate(bare(Kind::Alarm, Some(now)), Cookie::NONE, Grouping::Batched);
                    AGAIN
                }
                Some(at) => LONGEST.min(Duration::from_micros(at.0 - now.0)),
                None => LONGEST,
            };
            self.changed.wait_for(&mut setting, sleep);
        }
    }
}
