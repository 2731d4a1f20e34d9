//! Asks the source of a copied state whether that state has matched the set's digest [V7-58].

use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};

use rsl_core::types::{Decree, SetId};
use rsl_core_node::replicated::Request;
use rsl_core_protocol::format::{Record, RecordStream};
use rsl_core_protocol::wire::Message;
use rsl_core_protocol::wire::admin::Findings;

use super::follower::open;
use super::members::{Member, View};
use super::names::Base;
use super::progress::Progress;
use super::standing::Standing;
use super::store::Store;

const INTERVAL: Duration = Duration::from_millis(200);

#[derive(Default)]
pub(super) struct Confirmer {
    asked: Option<Instant>,
    /// For each waiting base, a decree before it whose digest is not enough, because a command follows.
    too_early: BTreeMap<Base, Decree>,
}

impl Confirmer {
    /// Whether a process that answers can still confirm a base.
    pub(super) fn is_waiting(store: &Store, view: &View) -> bool {
        view.members.iter().any(|member| !waiting_for(store, member).is_empty())
    }

    /// Returns whether it has confirmed or withdrawn a base.
    pub(super) fn step(&mut self, store: &mut Store, view: &View, progress: &Progress) -> io::Result<bool> {
        if self.asked.is_some_and(|asked| asked.elapsed() < INTERVAL) {
            return Ok(false);
        }
        let mut has_judged = false;
        let too_early = std::mem::take(&mut self.too_early);
        for member in &view.members {
            let bases = waiting_for(store, member);
            if bases.is_empty() {
                continue;
            }
            // The status comes second, and shows that the findings are those of the same process.
            let Some(findings) = member.findings().filter(|_| member.status_of_process(store.set).is_ok())
            else {
                continue;
            };
            for base in bases {
                let too_early = too_early.get(&base).copied();
                let Some(standing) = self.judge(member, store.set, &findings, base, too_early) else {
                    continue;
                };
                if standing == Standing::Withdrawn {
                    progress.warn(format_args!(
                        "the base of decree {} is withdrawn, because the state of member {} is in doubt",
                        base.decree,
                        member.id()
                    ));
                }
                store.set_standing(base, standing)?;
                has_judged = true;
            }
        }
        self.asked = Some(Instant::now());
        Ok(has_judged)
    }

    fn judge(
        &mut self,
        member: &Member,
        set: SetId,
        findings: &Findings,
        base: Base,
        too_early: Option<Decree>,
    ) -> Option<Standing> {
        if findings.has_stopped || is_unsound(findings) {
            return Some(Standing::Withdrawn);
        }
        if !findings.has_digest {
            return Some(Standing::Confirmed);
        }
        // A repair replaces the state, and the next match says nothing about the old one.
        let reproduced = findings.service.as_ref()?.reproduced.filter(|_| !findings.is_under_repair)?;
        if reproduced >= base.decree {
            return Some(Standing::Confirmed);
        }
        if too_early != Some(reproduced) && !has_command(member, set, reproduced, base.decree)? {
            return Some(Standing::Confirmed);
        }
        self.too_early.insert(base, reproduced);
        None
    }
}

pub(super) fn is_unsound(findings: &Findings) -> bool {
    findings.service.as_ref().and_then(|report| report.state.as_ref()).is_some_and(|state| !state.is_sound)
}

fn waiting_for(store: &Store, member: &Member) -> Vec<Base> {
    let awaits = member.incarnation().map(Standing::Awaits);
    store.held().iter().filter(|held| Some(held.standing) == awaits).map(|held| held.base).collect()
}

/// Whether the member has logged a command after the decree `after` and up to `last`. `None` if it does not
/// send all those votes. The archive cannot tell, because it may begin later, and gets an idle set's last
/// vote only with the next one.
fn has_command(member: &Member, set: SetId, after: Decree, last: Decree) -> Option<bool> {
    let stream = open(member, set, Message::FetchVotes, after.next()).ok()?;
    let mut records = RecordStream::new(stream, u32::MAX.into());
    let mut reached = after;
    while let Some(record) = records.next_record().ok()? {
        let Record::Vote(vote) = record else { continue };
        if vote.decree() > reached.next() {
            return None;
        }
        reached = vote.decree();
        // A later vote can replace this one, so the reading lasts until `last` is proved or the log ends.
        if reached > last {
            if !vote.is_linked() || vote.chosen_before() >= last {
                break;
            }
        } else if vote
            .request_slices()
            .any(|bytes| Request::parse(bytes).map_or(true, |it| it.kind.has_command()))
        {
            return Some(true);
        }
    }
    (reached >= last).then_some(false)
}
