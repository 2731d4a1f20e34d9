//! Clients of the store that check their answers. Each write has a key of its own, so a lost, repeated or
//! invented one shows.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::stack::{Member, Stack, TIMEOUT};
use super::until;

/// What each member acknowledges between two faults.
const WRITES: u64 = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Write {
    Acknowledged,
    Refused,
    Unknown,
}

pub(super) struct Load<'a> {
    stack: &'a Stack,
    /// The position of a write is its key.
    writes: Mutex<Vec<Write>>,
    /// The members that take calls, and how many writes each has acknowledged.
    acknowledged: BTreeMap<Member, AtomicU64>,
    /// The pause of a client between two writes.
    pause: Duration,
    /// When any member has last acknowledged a write, and the longest time without one.
    outage: Mutex<(Instant, Duration)>,
}

impl<'a> Load<'a> {
    pub(super) fn new(stack: &'a Stack, members: &[Member], pause: Duration) -> Load<'a> {
        let acknowledged = members.iter().map(|member| (*member, AtomicU64::new(0))).collect();
        let outage = Mutex::new((Instant::now(), Duration::ZERO));
        Load { stack, writes: Mutex::default(), acknowledged, pause, outage }
    }

    fn members(&self) -> Vec<Member> {
        self.acknowledged.keys().copied().collect()
    }

    /// The longest time without an acknowledged write since the last call.
    pub(super) fn take_longest_outage(&self) -> Duration {
        let mut outage = self.outage.lock().expect("nothing panics under this lock");
        let (last, longest) = std::mem::replace(&mut *outage, (Instant::now(), Duration::ZERO));
        longest.max(last.elapsed())
    }

    /// Runs a client at each member beside these faults. Then every member must have all writes so far.
    pub(super) fn beside(&self, faults: impl FnOnce() -> Result<()>) -> Result<()> {
        let is_over = &AtomicBool::new(false);
        thread::scope(|scope| {
            let client = |member| scope.spawn(move || self.write_all(member, is_over));
            let clients: Vec<_> = self.members().into_iter().map(client).collect();
            let result = self.progress(&self.members()).and_then(|()| faults());
            is_over.store(true, Ordering::SeqCst);
            // A client that has found a fault stops, so its error explains a lack of progress.
            clients.into_iter().try_for_each(|client| client.join().expect("a client does not panic"))?;
            result
        })?;
        self.check_all()
    }

    /// Waits until each of these members has acknowledged more writes.
    pub(super) fn progress(&self, members: &[Member]) -> Result<()> {
        let count = |member: Member| self.count_of(member).load(Ordering::SeqCst);
        let goals: Vec<_> = members.iter().map(|member| (*member, count(*member) + WRITES)).collect();
        goals.into_iter().try_for_each(|(member, goal)| {
            until(&format!("member {member} serves"), || {
                ensure!(count(member) >= goal, "it has acknowledged {} writes of {goal}", count(member));
                Ok(())
            })
        })
    }

    fn count_of(&self, member: Member) -> &AtomicU64 {
        &self.acknowledged[&member]
    }

    fn writes(&self) -> std::sync::MutexGuard<'_, Vec<Write>> {
        self.writes.lock().expect("nothing panics under this lock")
    }

    fn write_all(&self, member: Member, is_over: &AtomicBool) -> Result<()> {
        while !is_over.load(Ordering::SeqCst) {
            self.write(member)?;
            thread::sleep(self.pause);
        }
        Ok(())
    }

    fn write(&self, member: Member) -> Result<()> {
        let key = {
            let mut writes = self.writes();
            writes.push(Write::Unknown);
            writes.len() - 1
        };
        let answer = self.stack.put(member, &key.to_string(), &key.to_string(), TIMEOUT);
        match answer.status {
            Some(200) => {
                ensure!(answer.body == r#"{"before":null}"#, "write {key} was applied twice: {answer:?}");
                self.writes()[key] = Write::Acknowledged;
                self.count_of(member).fetch_add(1, Ordering::SeqCst);
                self.note_acknowledgement();
                let members = self.members();
                let next = members.iter().copied().find(|other| *other > member).unwrap_or(members[0]);
                let read = self.stack.get(next, &format!("keys/{key}"));
                ensure!(read.status != Some(404), "member {next} lacks the acknowledged write {key}");
            }
            Some(503) => self.writes()[key] = Write::Refused,
            Some(504) | None => {}
            Some(_) => anyhow::bail!("write {key} got {answer:?}"),
        }
        Ok(())
    }

    fn note_acknowledgement(&self) {
        let mut outage = self.outage.lock().expect("nothing panics under this lock");
        *outage = (Instant::now(), outage.1.max(outage.0.elapsed()));
    }

    fn check_all(&self) -> Result<()> {
        let writes = self.writes();
        for member in self.members() {
            for (key, write) in writes.iter().enumerate() {
                let answer = self.stack.get_patiently(member, &key.to_string());
                let is_right = match answer.status {
                    Some(200) => *write != Write::Refused && answer.body == key.to_string(),
                    Some(404) => *write != Write::Acknowledged,
                    _ => false,
                };
                ensure!(is_right, "write {key} is {write:?}, and member {member} answers {answer:?}");
            }
        }
        let acknowledged = writes.iter().filter(|write| **write == Write::Acknowledged).count();
        println!("every member has all {acknowledged} acknowledged writes of {}", writes.len());
        Ok(())
    }
}
