//! A cluster of test replicas.

use super::*;

/// Engines on a network without faults and with a delay of one tick. Disconnected members neither send nor
/// receive.
pub(in crate::engine::tests) struct Cluster {
    pub(in crate::engine::tests) replicas: BTreeMap<u64, TestReplica>,
    pub(in crate::engine::tests) cut: Vec<u64>,
    /// Pairs of members that cannot reach each other.
    pub(in crate::engine::tests) apart: Vec<(u64, u64)>,
    /// Duplicates and swaps messages.
    pub(in crate::engine::tests) unruly: Option<Prng>,
    /// A member whose messages are changed on their way.
    pub(in crate::engine::tests) liar: Option<(u64, Lie)>,
}

/// How a message is changed.
pub(in crate::engine::tests) type Lie = Box<dyn Fn(&mut Message)>;

impl Cluster {
    pub(in crate::engine::tests) fn new(count: u64, adjust: impl Fn(u64, &mut Parameters)) -> Cluster {
        Cluster::with(&configuration(1..=count), 1..=count, adjust)
    }

    /// The replicas `present`, which all start with the member set `set`. They need not be in it.
    pub(in crate::engine::tests) fn with(
        set: &Configuration,
        present: impl IntoIterator<Item = u64>,
        adjust: impl Fn(u64, &mut Parameters),
    ) -> Cluster {
        let replica = |member| {
            let mut settings = settings(member);
            adjust(member, &mut settings);
            let disk = recovered(set, Position::new(Decree::ZERO, Ballot::EMPTY), Ballot::EMPTY);
            (member, TestReplica::new(settings, disk, member))
        };
        Cluster::of(present.into_iter().map(replica))
    }

    pub(in crate::engine::tests) fn of(replicas: impl IntoIterator<Item = (u64, TestReplica)>) -> Cluster {
        Cluster {
            replicas: replicas.into_iter().collect(),
            cut: Vec::new(),
            apart: Vec::new(),
            unruly: None,
            liar: None,
        }
    }

    /// Asks member `on` to change to another set.
    pub(in crate::engine::tests) fn change(
        &mut self,
        on: u64,
        token: u64,
        set: impl IntoIterator<Item = u64>,
    ) {
        let token = ChangeToken(token);
        let command = Command::ChangeConfiguration { members: members(set), token };
        self.replicas.get_mut(&on).unwrap().command(command);
    }

    /// Runs for `time`, in steps of 10 ms.
    pub(in crate::engine::tests) fn run(&mut self, time: Duration) {
        for _ in 0..time.as_millis() / 10 {
            self.step();
        }
    }

    pub(in crate::engine::tests) fn run_until(&mut self, limit: Duration, done: impl Fn(&Cluster) -> bool) {
        for _ in 0..limit.as_millis() / 10 {
            if done(self) {
                return;
            }
            self.step();
        }
        assert!(done(self), "not reached within {limit:?}: {:?}", self.roles());
    }

    pub(in crate::engine::tests) fn roles(&self) -> Vec<(u64, crate::engine::Role)> {
        self.replicas.iter().map(|(member, replica)| (*member, replica.engine.role())).collect()
    }

    /// The only primary that is not disconnected.
    pub(in crate::engine::tests) fn primary(&self) -> Option<u64> {
        let mut leads = self
            .replicas
            .iter()
            .filter(|(member, replica)| replica.engine.is_primary() && !self.cut.contains(member))
            .map(|(member, _)| *member);
        let first = leads.next();
        if leads.next().is_some() { None } else { first }
    }

    /// The only primary among these members.
    pub(in crate::engine::tests) fn primary_among(&self, members: &[u64]) -> Option<u64> {
        let mut leads = members.iter().filter(|member| self.replicas[member].engine.is_primary());
        let first = leads.next();
        if leads.next().is_some() { None } else { first.copied() }
    }

    fn step(&mut self) {
        let mut mail: Vec<(u64, u64, Message)> = Vec::new();
        let everyone: Vec<u64> = self.replicas.keys().copied().collect();
        for (&member, replica) in &mut self.replicas {
            for (to, message) in std::mem::take(&mut replica.sent) {
                match to {
                    Destination::AllPeers => {
                        mail.extend(replica.peers.iter().map(|other| (member, *other, message.clone())));
                    }
                    Destination::Peer(peer) => {
                        let peer = peer.as_number().unwrap();
                        mail.push((member, peer, message));
                    }
                    Destination::Connection(connection) => mail.push((member, connection.0, message)),
                }
            }
        }
        if let Some((liar, lie)) = &self.liar {
            mail.iter_mut().filter(|(from, ..)| from == liar).for_each(|(.., message)| lie(message));
        }
        mail.retain(|(from, to, _)| !self.cut.contains(from) && !self.cut.contains(to));
        mail.retain(|(from, to, _)| {
            !self.apart.contains(&(*from, *to)) && !self.apart.contains(&(*to, *from))
        });
        let mut inbox: BTreeMap<u64, Vec<(u64, Message)>> = BTreeMap::new();
        mail.retain(|(_, to, _)| self.replicas.contains_key(to));
        if let Some(chance) = &mut self.unruly {
            for _ in 0..mail.len() {
                let from = usize::try_from(chance.below(mail.len() as u64)).unwrap();
                let to = usize::try_from(chance.below(mail.len() as u64)).unwrap();
                mail.swap(from, to);
            }
            let again: Vec<_> = mail.iter().filter(|_| chance.below(3) == 0).cloned().collect();
            mail.extend(again);
        }
        for (from, to, message) in mail {
            // Encodes and decodes the message.
            let bytes = message.encode().unwrap();
            inbox.entry(to).or_default().push((from, Message::decode(&bytes).unwrap()));
        }
        for member in everyone {
            self.serve_fetches(member);
            let replica = self.replicas.get_mut(&member).unwrap();
            replica.now = replica.now + Duration::from_millis(10);
            replica.receive_all(inbox.remove(&member).unwrap_or_default());
        }
    }

    /// Answers FetchVotes from the log of the source. It has no checkpoints.
    fn serve_fetches(&mut self, member: u64) {
        let fetches = std::mem::take(&mut self.replicas.get_mut(&member).unwrap().fetches);
        for fetch in fetches {
            let Effect::Fetch { fetch, from, request, kind } = fetch else { continue };
            let source = u64::from(super::number_at(from));
            let cut = self.cut.contains(&source) || self.cut.contains(&member);
            let reachable = !cut && self.replicas.contains_key(&source);
            let mut records = Vec::new();
            if reachable && matches!(kind, FetchKind::Votes) {
                let log = &self.replicas[&source].log;
                let decree = request.header().decree;
                let is_it = |record: &Record| matches!(record, Record::Vote(vote) if vote.decree() == decree);
                if let Some(first) = log.iter().rposition(is_it) {
                    records = log[first..].to_vec();
                }
            }
            let empty = records.is_empty();
            let outcome = match kind {
                FetchKind::Votes => FetchOutcome::VotesEnded { empty },
                FetchKind::Checkpoint { .. } => FetchOutcome::CheckpointFailed,
            };
            let replica = self.replicas.get_mut(&member).unwrap();
            replica.give(vec![Event::Fetched { fetch, records }, Event::FetchEnded { fetch, outcome }]);
        }
    }

    /// Each pair of replicas has executed the same values, as far as both have executed [PROTO-12].
    pub(in crate::engine::tests) fn check_agreement(&self) {
        let mut chosen: BTreeMap<Decree, Vote> = BTreeMap::new();
        for (member, replica) in &self.replicas {
            let mut last = None;
            for apply in &replica.applied {
                let Apply::Execute { vote, .. } = apply else { continue };
                let decree = vote.decree();
                assert!(last.is_none_or(|last| decree.follows(last)), "member {member} skips to {decree}");
                last = Some(decree);
                let first = chosen.entry(decree).or_insert_with(|| vote.clone());
                assert!(first.same_value(vote), "member {member} executes another value at {decree}");
            }
        }
    }
}
