//! What the members of a set have said at one moment, and which of them may be restarted then.

use rsl_core::types::{MemberSet, Node};

use crate::common::text_input::values::address;
use crate::tool::monitor::history::{History, PRIMARY};
use crate::tool::monitor::swap;

/// One member of the set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// Its id.
    pub id: String,
    /// Its host, as the operator or the set has named it.
    pub host: String,
    pub(super) address: String,
    pub(super) is_voter: bool,
    pub(super) is_witness: bool,
    pub(super) leads: bool,
    /// It is seen to accept the newest log entries, so it counts for a majority even if it is not ready.
    pub(super) accepts: bool,
    /// Why it is not known to be ready and up to date.
    pub(super) fault: Option<String>,
    /// `None` if it has not answered.
    pub(super) program: Option<Program>,
    /// `None` until that has been asked for its present program.
    pub(super) is_done: Option<bool>,
}

/// What a member runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Program {
    /// The random number of the process. A legacy member has none.
    pub(super) process: Option<u64>,
    /// The release of the library, as `rsl status` shows it.
    pub(super) release: String,
    pub(super) service_version: Option<u32>,
    pub(super) lead_priority: Option<u32>,
}

impl Member {
    pub(super) fn process(&self) -> Option<u64> {
        self.program.as_ref()?.process
    }

    pub(super) fn lead_priority(&self) -> Option<u32> {
        self.program.as_ref()?.lead_priority
    }
}

/// The set at one moment.
#[derive(Clone, Debug, Default)]
pub(super) struct View {
    pub(super) members: Vec<Member>,
    /// The reasons to restart no member at all.
    pub(super) doubts: Vec<String>,
    /// The reasons to restart no member that works, and to report no success.
    pub(super) transitions: Vec<String>,
    /// A member has told the list of members. A legacy member without a checkpoint cannot.
    pub(super) is_complete: bool,
}

/// What to do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Next {
    Finish,
    Wait(String),
    /// Restart the member with this id.
    Restart(String),
}

impl View {
    /// The latest sample of `history`, which tells only the process of each program.
    pub(super) fn of(history: &History) -> View {
        let Some(latest) = history.last() else { return View::default() };
        let mut view = View {
            members: Vec::new(),
            doubts: swap::alarms(history),
            transitions: swap::transitions(latest),
            is_complete: history.members.is_some(),
        };
        let newest_configuration = latest.answered().map(|status| status.configuration).max();
        for (index, name) in history.addresses.iter().enumerate() {
            let Some(id) = history.ids[index].clone() else {
                let why = latest.replicas[index].as_ref().err().map_or("", String::as_str);
                let silence = swap::silence(history, index, why);
                view.doubts.push(format!("{silence}; name it as ID@HOST:PORT if it is a member"));
                continue;
            };
            let node = history.members.as_ref().map(|members| find(members, &id));
            if node.is_some_and(|node| node.is_none()) {
                view.doubts.push(format!("{} is no member of the set", history.name(index)));
                continue;
            }

            let mut member = Member {
                id,
                host: address(name).map_or_else(|_| name.clone(), |address| address.host()),
                address: name.clone(),
                is_voter: node.flatten().is_none_or(Node::is_voting),
                is_witness: node.flatten().is_some_and(Node::is_witness),
                ..Member::default()
            };
            match &latest.replicas[index] {
                Err(why) => member.fault = Some(swap::silence(history, index, why)),
                Ok(status) => {
                    let lag = swap::lag(status).or_else(|| swap::stall(history, index));
                    let is_heard = latest.answered().any(|other| other.followers.contains(&status.member));
                    member.leads = status.role == PRIMARY;
                    member.program = Some(Program { process: status.process, ..Program::default() });
                    // A member that is not ready may have lost its vote, which only the leader can tell.
                    member.accepts = lag.is_none()
                        && Some(status.configuration) == newest_configuration
                        && (status.unready.is_none() || member.leads || is_heard);
                    member.fault = lag.or_else(|| swap::unreadiness(status));
                }
            }
            view.members.push(member);
        }
        view
    }

    pub(super) fn get(&self, id: &str) -> Option<&Member> {
        self.members.iter().find(|member| member.id == id)
    }

    pub(super) fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.is_voter)
    }

    /// The members that are not done, in the order of their restarts. `begun` is a member whose restart an
    /// earlier run has ordered, and which may therefore stop at any moment.
    pub(super) fn order(&self, begun: Option<&str>) -> Vec<&Member> {
        let mut waiting: Vec<&Member> = self.members.iter().filter(|it| it.is_done != Some(true)).collect();
        waiting.sort_by_key(|it| (it.fault.is_none(), Some(&*it.id) != begun, it.is_voter, it.leads));
        waiting
    }

    /// A member that works is restarted only while all voters work. A broken one is restarted only while the
    /// others are seen to be a majority, because it may be silent only towards this machine.
    pub(super) fn next(&self, begun: Option<&str>) -> Next {
        let unless = |reasons: Vec<String>, next| {
            if reasons.is_empty() { next } else { Next::Wait(reasons.join("; ")) }
        };
        if !self.doubts.is_empty() {
            return Next::Wait([self.faults(), self.doubts.clone()].concat().join("; "));
        }
        if let Some(member) = self.members.iter().find(|member| member.is_done.is_none()) {
            let unknown = format!("{} has yet to be compared with the goal", member.id);
            return Next::Wait([self.faults(), vec![unknown]].concat().join("; "));
        }
        let Some(&member) = self.order(begun).first() else {
            return unless([self.faults(), self.transitions.clone()].concat(), Next::Finish);
        };

        let restart = Next::Restart(member.id.clone());
        if member.fault.is_none() {
            let of_voters = self.voters().flat_map(|voter| &voter.fault);
            return unless(of_voters.chain(&self.transitions).cloned().collect(), restart);
        }
        let count = self.voters().count();
        let others = self.voters().filter(|other| other.id != member.id && other.accepts).count();
        // The operator has accepted that a small set pauses. Even there, no other voter may be down.
        let needed =
            if count < swap::FEWEST_VOTERS { count - usize::from(member.is_voter) } else { count / 2 + 1 };
        if others >= needed {
            return restart;
        }
        Next::Wait(format!("no majority is seen to work without {}: {}", member.id, self.faults().join("; ")))
    }

    pub(super) fn faults(&self) -> Vec<String> {
        self.members.iter().filter_map(|member| member.fault.clone()).collect()
    }
}

fn find<'a>(members: &'a MemberSet, id: &str) -> Option<&'a Node> {
    members.nodes.iter().find(|node| node.id.to_string() == id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tool::monitor::advice::tests::{history, status};
    use crate::tool::monitor::history::{ReplicaStatus, SECONDARY};

    /// A word for each of the members 1, 2 and so on. Its letters say that the member `l`eads, is `d`one, is
    /// `s`ilent, is `u`nready, is unready and not `h`eard by the leader, or is `p`aused.
    fn view(words: &str) -> View {
        let words: Vec<&str> = words.split(' ').collect();
        let heard = (1..).zip(&words).filter(|(_, word)| !word.contains('h'));
        let followers: Vec<String> = heard.map(|(id, _): (u32, _)| id.to_string()).collect();
        let replica = |id: u32, word: &str, decree| {
            let role = if word.contains('l') { PRIMARY } else { SECONDARY };
            let status = status(&id.to_string(), role, if word.contains('p') { 4 } else { decree })?;
            Ok(ReplicaStatus {
                unready: word.contains(['u', 'h']).then(|| "it differs".to_owned()),
                followers: if role == PRIMARY { followers.clone() } else { Vec::new() },
                ..status
            })
        };
        let sample = |decree| (1..).zip(&words).map(move |(id, word)| replica(id, word, decree));
        let last =
            sample(5).zip(&words).map(|(it, word)| if word.contains('s') { Err("no".into()) } else { it });
        let mut view = View::of(&history(vec![sample(4).collect(), last.collect()]));
        for (member, word) in view.members.iter_mut().zip(&words) {
            member.is_done = Some(word.contains('d'));
        }
        view
    }

    fn next(words: &str, begun: Option<&str>) -> String {
        match view(words).next(begun) {
            Next::Finish => "finish".to_owned(),
            Next::Wait(_) => "wait".to_owned(),
            Next::Restart(id) => id,
        }
    }

    #[test]
    fn broken_members_come_first_and_the_leader_last() {
        for (words, expected) in [
            ("l - -", "2"),
            ("l d -", "3"),
            ("l d d", "1"),
            ("ld d d", "finish"),
            ("l - s", "3"),
            ("l - p", "3"),
            ("lu - -", "1"),
            ("ld u u", "2"),
            ("l - - s s", "4"),
        ] {
            assert_eq!(next(words, None), expected, "{words}");
        }
    }

    #[test]
    fn no_second_member_is_stopped() {
        for words in
            ["l - sd", "l - pd", "l - ud", "l - - - sd", "l s s", "l s pd", "l u hd", "- - -", "l l -"]
        {
            assert_eq!(next(words, None), "wait", "{words}");
        }
        assert_eq!(next("ld d sd", None), "wait", "a broken member is no success");
        assert_eq!(next("d d d", None), "wait", "the leader is a member that nobody has named");
    }

    #[test]
    fn a_restart_that_was_ordered_is_completed_first() {
        assert_eq!(next("l - -", Some("1")), "1");
        assert_eq!(next("l - -", Some("3")), "3");
        assert_eq!(next("l - d", Some("3")), "2");
    }

    /// Tries every set of three or five whose members are in these states.
    #[test]
    fn a_restart_always_leaves_a_majority_that_accepts() {
        const STATES: [&str; 8] = ["-", "d", "s", "sd", "u", "hd", "p", "pd"];
        let mut restarts = 0;
        for size in [3, 5] {
            for number in 0..STATES.len().pow(size) {
                let state = |place| STATES[number / STATES.len().pow(place) % STATES.len()];
                let states: Vec<&str> = (0..size).map(state).collect();
                let words = format!("l{}", states.join(" "));
                let Ok(id) = next(&words, None).parse::<usize>() else { continue };
                let others = || (1..).zip(&states).filter(|(other, _)| *other != id);
                // A leader counts even if it is not ready.
                let accepts = |(other, it): &(usize, &&str)| {
                    !it.contains(['s', 'p']) && (*other == 1 || !it.contains('h'))
                };
                assert!(others().filter(accepts).count() > states.len() / 2, "{words}: {id}");
                let works = |state: &str| matches!(state, "-" | "d");
                assert!(!works(states[id - 1]) || others().all(|(_, it)| works(it)), "{words}: {id}");
                restarts += 1;
            }
        }
        assert!(restarts > 1000, "{restarts}");
    }
}
