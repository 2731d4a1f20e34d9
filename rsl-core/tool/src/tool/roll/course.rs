//! The steps of a roll: it waits until a member may be restarted, has it restarted, and waits for its return.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::view::{Member, Next, Program, View};
use crate::common::text_input::values::member_id;
use crate::tool::monitor::history::History;
use crate::tool::monitor::swap::{FEWEST_VOTERS, PROGRESS_WINDOW};
use crate::tool::monitor::watcher::{TIMEOUT, Watcher};
use crate::tool::{admin, ask, service_version};

/// The pause between two lines that say what the roll waits for.
const REPORT_INTERVAL: Duration = Duration::from_secs(3);

/// What a roll cannot do itself. Each error ends the roll.
pub trait Operator {
    /// Whether a member has reached the goal.
    fn is_done(&mut self, member: &Member) -> Result<bool, String>;
    /// Replaces the program of a member, and restarts it. The restart may still be under way afterwards.
    fn restart(&mut self, member: &Member) -> Result<(), String>;
    /// Lets this time pass.
    fn pause(&mut self, time: Duration) -> Result<(), String>;
    /// Shows a line of progress.
    fn report(&mut self, line: &str);
}

/// How patient a roll is.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    /// The time between two polls.
    pub interval: Duration,
    /// How long a restarted member must run before the next one is stopped.
    pub settle: Duration,
    /// The longest wait for one step.
    pub timeout: Duration,
    /// Whether a set with fewer than three voters may be rolled.
    pub allows_pause: bool,
}

/// A restart that has been ordered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Begun {
    id: String,
    /// The process that is to end.
    process: Option<u64>,
}

impl Begun {
    pub(super) fn of(member: &Member) -> Begun {
        Begun { id: member.id.clone(), process: member.process() }
    }

    /// Whether the member still has the process that is to end. Between two legacy programs nobody can tell.
    fn is_awaited_at(&self, member: &Member) -> bool {
        self.id == member.id && self.process.is_some() && self.process == member.process()
    }
}

/// Restarts the members of a set, one at a time.
pub struct Roll<'a> {
    operator: &'a mut dyn Operator,
    pace: Pace,
    watcher: Watcher,
    /// The latest restart, which may be one of an earlier run.
    pub(super) begun: Option<Begun>,
    /// The operator's answers for each member since its last restart, by the program that it had then.
    answers: BTreeMap<String, BTreeMap<Option<Program>, bool>>,
    pub(super) view: View,
    pub(super) restarted: Vec<String>,
}

impl<'a> Roll<'a> {
    /// Each address is `[ID@]HOST:PORT`. The roll finds the other members if the set can tell them.
    pub fn new(addresses: &[String], pace: Pace, operator: &'a mut dyn Operator) -> Roll<'a> {
        let split = |address: &'_ String| match address.split_once('@') {
            Some((id, address)) => (Some(id.trim().to_owned()), address.to_owned()),
            None => (None, address.clone()),
        };
        let (ids, addresses) = addresses.iter().map(split).unzip();
        let mut history = History::new(addresses);
        history.ids = ids;
        Roll {
            operator,
            pace,
            watcher: Watcher::new(history),
            begun: None,
            answers: BTreeMap::new(),
            view: View::default(),
            restarted: Vec::new(),
        }
    }

    /// Returns when every member is done and works.
    ///
    /// # Errors
    /// At the first doubt, with the reason.
    pub fn run(&mut self) -> Result<(), String> {
        self.begin()?;
        // The member from which this roll has tried to take the lead.
        let mut former_leader = None;
        while let Some(member) = self.choose(self.pace.timeout)? {
            let id = &member.id;
            if self.restarted.contains(id) {
                return Err(format!("member {id} was done, and is not any more"));
            }
            if member.leads && former_leader.as_ref() != Some(id) {
                former_leader = Some(id.clone());
                if let Err(why) = self.hand_over(&member) {
                    self.operator.report(&format!(
                        "member {id} leads and cannot hand over ({why}), so the set will pause for an election"
                    ));
                }
                // The attempt has taken time, so the set is examined again.
                continue;
            }

            self.restart(&member)?;
        }
        Ok(())
    }

    /// Examines the set, and fails unless the first restart could begin now.
    pub(super) fn rehearse(&mut self) -> Result<(), String> {
        self.begin()?;
        self.choose(self.pace.timeout.min(3 * PROGRESS_WINDOW.max(self.pace.interval))).map(drop)
    }

    /// The members that are not done, in the order of their restarts.
    pub(super) fn remaining(&self) -> Vec<&Member> {
        self.view.order(self.begun.as_ref().map(|begun| &*begun.id))
    }

    fn begin(&mut self) -> Result<(), String> {
        self.look()?;
        if self.view.members.iter().all(|member| member.program.is_none()) {
            let reasons = self.view.faults();
            // An address without an id is no member of the view.
            let reasons = if reasons.is_empty() { self.view.doubts.clone() } else { reasons };
            return Err(format!("no member answers: {}", reasons.join("; ")));
        }
        let is_awaited = |begun: &&Begun| self.view.members.iter().any(|member| begun.is_awaited_at(member));
        if let Some(Begun { id, .. }) = self.begun.as_ref().filter(is_awaited) {
            self.operator.report(&format!(
                "an earlier roll has ordered a restart of member {id}, which may still come, so that member is first"
            ));
        }
        if !self.view.is_complete {
            self.operator
                .report("no member can tell the list of members, so you must have named all of them");
        }
        Ok(())
    }

    /// Waits for the next member that may be restarted. `None` if all are done.
    fn choose(&mut self, limit: Duration) -> Result<Option<Member>, String> {
        let mut held: Option<(Next, bool, Instant)> = None;
        self.wait(limit, |roll| {
            let view = &roll.view;
            if view.doubts.is_empty() && view.voters().count() < FEWEST_VOTERS && !roll.pace.allows_pause {
                return Err(
                    "with fewer than 3 voting members, the set pauses during each restart: name all \
                            members, or accept that with --allow-pause"
                        .to_owned(),
                );
            }
            let next = view.next(roll.begun.as_ref().map(|begun| &*begun.id));
            let member = match &next {
                Next::Finish => return Ok(Ok(None)),
                Next::Wait(why) => {
                    held = None;
                    return Ok(Err(why.clone()));
                }
                Next::Restart(id) => view.get(id).ok_or("a member is missing")?,
            };

            // One sample proves little. A fault must also last, because a busy member can lag for a moment.
            let is_broken = member.fault.is_some();
            let since = held.as_ref().filter(|it| it.0 == next && it.1 == is_broken).map(|it| it.2);
            held = Some((next, is_broken, since.unwrap_or_else(Instant::now)));
            Ok(match since {
                Some(since) if !is_broken || since.elapsed() >= PROGRESS_WINDOW => Ok(Some(member.clone())),
                _ => Err(member
                    .fault
                    .clone()
                    .unwrap_or_else(|| "the set has not worked at two polls in a row".to_owned())),
            })
        })
    }

    fn restart(&mut self, member: &Member) -> Result<(), String> {
        let Member { id, host, .. } = member;
        let count = self.view.members.len();
        let number = count - self.remaining().len() + 1;
        let fault =
            member.fault.as_ref().map(|fault| format!(", which is broken: {fault}")).unwrap_or_default();
        self.operator.report(&format!("[{number}/{count}] restarting member {id} at {host}{fault}"));
        if member.is_voter && self.view.voters().count() < FEWEST_VOTERS {
            self.operator.report("the set will pause until that member is back");
        }

        self.begun = Some(Begun::of(member));
        self.restarted.push(id.clone());
        self.operator.restart(member)?;
        // Progress before the restart says nothing about the time after it.
        self.watcher.history.lock().samples.clear();
        self.answers.remove(id);
        self.survey();
        self.await_return(id)?;
        self.operator.report(&format!("[{number}/{count}] member {id} is done, and has caught up"));
        Ok(())
    }

    /// Waits until the member works and is done, in a new process that has lasted for the settling time.
    fn await_return(&mut self, id: &str) -> Result<(), String> {
        let settle = self.pace.settle;
        let mut returned: Option<(Option<Program>, Instant)> = None;
        self.wait(self.pace.timeout + settle, |roll| {
            let member = roll.view.get(id).ok_or_else(|| format!("{id} is no member of the set any more"))?;
            returned.take_if(|(program, _)| *program != member.program);
            if let Some(fault) = &member.fault {
                return Ok(Err(fault.clone()));
            }
            if roll.begun.as_ref().is_some_and(|begun| begun.is_awaited_at(member)) {
                return Ok(Err(format!("{id} has not restarted")));
            }
            if member.is_done == Some(false) {
                roll.answers.remove(id);
                return Ok(Err(format!("{id} works, but has not reached the goal")));
            }
            if member.is_done.is_none() {
                return Ok(Err(format!("{id} is back, and has yet to be compared with the goal")));
            }
            let (_, since) = returned.get_or_insert_with(|| (member.program.clone(), Instant::now()));
            let has_settled = since.elapsed() >= settle;
            let settle = humantime::format_duration(settle);
            Ok(if has_settled {
                Ok(())
            } else {
                Err(format!("{id} is back, and has to stay up for {settle}"))
            })
        })
    }

    fn hand_over(&mut self, leader: &Member) -> Result<(), String> {
        let runs_this_library = |member: &Member| member.process().is_some();
        let can_lead = |other: &&Member| other.id != leader.id && other.fault.is_none() && !other.is_witness;
        let candidates = self.view.voters().filter(can_lead).filter(|other| runs_this_library(other));
        let successor = candidates.max_by_key(|other| (other.is_done, other.lead_priority()));
        if !runs_this_library(leader) {
            return Err("it runs the legacy library".to_owned());
        }
        let successor = successor.ok_or("no other ready full member runs this library")?;
        admin::hand_over(&leader.address, member_id(&successor.id)?, self.pace.timeout)?;
        self.operator.report(&format!("member {} has handed the lead to member {}", leader.id, successor.id));
        Ok(())
    }

    /// Polls the set until `step` has a result. Its inner error says what it waits for.
    fn wait<T>(
        &mut self,
        limit: Duration,
        mut step: impl FnMut(&mut Self) -> Result<Result<T, String>, String>,
    ) -> Result<T, String> {
        let began = Instant::now();
        let mut reported = began;
        loop {
            self.look()?;
            let why = match step(self)? {
                Ok(result) => return Ok(result),
                Err(why) => why,
            };
            if began.elapsed() >= limit {
                return Err(format!("after {}: {why}", humantime::format_duration(limit)));
            }
            if reported.elapsed() >= REPORT_INTERVAL {
                self.operator.report(&format!("waiting: {why}"));
                reported = Instant::now();
            }
            self.operator.pause(self.pace.interval)?;
        }
    }

    /// Renews the view. The operator may be slow, so it is asked first, and a restart rests on a fresh poll.
    fn look(&mut self) -> Result<(), String> {
        for member in &self.view.members {
            // The operator's check may fail while the machine of a restarted member is down.
            let is_returning = member.fault.is_some() && self.restarted.contains(&member.id);
            if !is_returning && self.answer_for(member).is_none() {
                let is_done = self.operator.is_done(member)?;
                self.answers.entry(member.id.clone()).or_default().insert(member.program.clone(), is_done);
            }
        }
        self.survey();
        Ok(())
    }

    /// Renews the view without asking the operator.
    pub(super) fn survey(&mut self) {
        self.watcher.poll();
        let mut view = View::of(&self.watcher.history.lock());
        let programs = ask::for_all(&view.members, program_of);
        for (member, program) in view.members.iter_mut().zip(programs) {
            member.program = program.unwrap_or_else(|why| {
                member.accepts = false;
                member.fault.get_or_insert(format!("{} does not answer: {why}", member.id));
                None
            });
            let is_awaited = self.begun.as_ref().is_some_and(|begun| begun.is_awaited_at(member));
            member.is_done = if is_awaited { Some(false) } else { self.answer_for(member) };
        }
        self.view = view;
    }

    fn answer_for(&self, member: &Member) -> Option<bool> {
        self.answers.get(&member.id)?.get(&member.program).copied()
    }
}

/// Completes the program that a poll has shown. Fails if another process answers by now.
fn program_of(member: &Member) -> Result<Option<Program>, String> {
    let Some(polled) = &member.program else { return Ok(None) };
    let (port, answer) = ask::find(&member.address, TIMEOUT)?;
    let findings = ask::findings_at(port, &answer, TIMEOUT);
    if answer.announcement.map(|announced| announced.incarnation) != polled.process {
        return Err("it has just restarted".to_owned());
    }
    if findings.is_none() && !answer.is_legacy() && !answer.lacks_features() {
        return Err("it does not name its release".to_owned());
    }
    Ok(Some(Program {
        process: polled.process,
        release: ask::release(&answer, findings.as_ref()),
        service_version: findings.as_ref().and_then(service_version::of_member),
        lead_priority: findings.as_ref().and_then(ask::lead_priority),
    }))
}
