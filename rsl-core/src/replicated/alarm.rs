//! The timer thread that polls the application's `Alarm`, and submits a request to the replica when the alarm
//! is due.

use std::io;
use std::sync::Arc;

use parking_lot::{Condvar, Mutex};

use crate::node::replicated::{Alarm, Time};
use crate::replica::{Cookie, Grouping, Replica};

#[derive(Debug, Default)]
struct Setting {
    alarm: Alarm,
    has_ended: bool,
}

#[derive(Debug, Default)]
pub(super) struct AlarmTimer {
    setting: Mutex<Setting>,
    changed: Condvar,
}

impl AlarmTimer {
    pub(super) fn set(&self, alarm: Alarm) {
        if self.setting.lock().alarm.update(alarm) {
            self.changed.notify_one();
        }
    }

    /// The time that the application has last asked for.
    #[cfg(feature = "testing")]
    pub(super) fn due_at(&self) -> Option<Time> {
        self.setting.lock().alarm.at
    }

    /// Wakes the alarm thread when this member has become the leader, or a test has advanced the time.
    pub(super) fn wake(&self) {
        drop(self.setting.lock());
        self.changed.notify_one();
    }

    pub(super) fn end(&self) {
        self.setting.lock().has_ended = true;
        self.changed.notify_one();
    }

    /// Starts the thread that submits a request whenever the application's alarm is due.
    pub(super) fn start(self: &Arc<Self>, replica: Replica) -> io::Result<()> {
        let alarm = Arc::clone(self);
        std::thread::Builder::new().name("rsl alarm".to_owned()).spawn(move || alarm.run(&replica)).map(drop)
    }

    fn run(&self, replica: &Replica) {
        let mut setting = self.setting.lock();
        while !setting.has_ended {
            let (request, sleep) = setting.alarm.poll(timestamp(replica), replica.is_primary());
            if let Some(request) = request {
                // A refusal can be ignored, because the alarm tries again later.
                let _ = replica.replicate(request, Cookie::NONE, Grouping::Batched);
            }
            self.changed.wait_for(&mut setting, sleep);
        }
    }
}

/// The time that a request of this member would carry now. `None` while it knows too few clocks.
pub(super) fn timestamp(replica: &Replica) -> Option<Time> {
    let run = replica.shared();
    run.service.time(Time::reaching(run.wall_clock.now()), run.clock.now())
}
