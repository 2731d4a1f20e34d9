//! Clients of the store that check their answers. Each write has a key of its own, so a lost, repeated or
//! invented one shows.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};

use super::stack::{MEMBERS, Member, Stack, TIMEOUT};
use super::until;

/// What each member acknowledges between two faults.
const WRITES: u64 = 10;
const PAUSE: Duration = Duration::from_millis(50);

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
    acknowledged: [AtomicU64; MEMBERS.len()],
}

impl<'a> Load<'a> {
    pub(super) fn new(stack: &'a Stack) -> Load<'a> {
        Load { stack, writes: Mutex::default(), acknowledged: Default::default() }
    }

    /// Runs a client at each member beside these faults. Then every member must have all writes so far.
    pub(super) fn beside(&self, faults: impl FnOnce() -> Result<()>) -> Result<()> {
        let is_over = &AtomicBool::new(false);
        thread::scope(|scope| {
            let clients = MEMBERS.map(|member| scope.spawn(move || self.write_all(member, is_over)));
            let result = self.progress(&MEMBERS).and_then(|()| faults());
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
        &self.acknowledged[usize::from(member) - 1]
    }

    fn writes(&self) -> std::sync::MutexGuard<'_, Vec<Write>> {
        self.writes.lock().expect("nothing panics under this lock")
    }

    fn write_all(&self, member: Member, is_over: &AtomicBool) -> Result<()> {
        while !is_over.load(Ordering::SeqCst) {
            self.write(member)?;
            thread::sleep(PAUSE);
        }
        Ok(())
    }

    fn write(&self, member: Member) -> Result<()> {
        let key = {
            let mut writes = self.writes();
            writes.push(Write::Unknown);
            writes.len() - 1
        };
        let answer = self.stack.put(member, &key.to_string(), TIMEOUT);
        match answer.status {
            Some(200) => {
                ensure!(answer.body == r#"{"before":null}"#, "write {key} was applied twice: {answer:?}");
                self.writes()[key] = Write::Acknowledged;
                self.count_of(member).fetch_add(1, Ordering::SeqCst);
                let next = member % 3 + 1;
                let read = self.stack.get(next, &format!("keys/{key}"));
                ensure!(read.status != Some(404), "member {next} lacks the acknowledged write {key}");
            }
            Some(503) => self.writes()[key] = Write::Refused,
            Some(504) | None => {}
            Some(_) => anyhow::bail!("write {key} got {answer:?}"),
        }
        Ok(())
    }

    fn check_all(&self) -> Result<()> {
        let writes = self.writes();
        for member in MEMBERS {
            let answers = self.stack.get_keys(member, writes.len() - 1)?;
            ensure!(answers.len() == writes.len(), "{} answers for {} keys", answers.len(), writes.len());
            for (key, (write, answer)) in writes.iter().zip(answers).enumerate() {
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
