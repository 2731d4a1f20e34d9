//! The rules of legacy's restart, with its assertions [STOR-59]. They see only numbers and positions, so that
//! a running model and the prediction of `rsl inspect` follow the same ones.

use rsl_core_protocol::format::{FileName, LegacyName};
use rsl_core_protocol::types::{Ballot, Decree, MemberId, Position};
use rsl_core_protocol::wire::Vote;

/// The state of a legacy replica after a restart.
#[derive(Clone, Debug, Default)]
pub struct State {
    /// The last executed decree.
    pub executed: u64,
    /// Decree and ballot of the highest accepted vote.
    pub accepted: Position,
    /// Highest ballot promised or accepted.
    pub promised: Ballot,
    /// The checkpoint it loaded.
    pub checkpoint: Option<u64>,
    /// Its configuration number.
    pub configuration: u32,
    /// Number of members it knows from its files.
    pub members: usize,
    /// The logs it serves: first and last vote decree (0 when there is none), bytes of records.
    pub logs: Vec<LogRange>,
}

/// One log in a legacy replica's index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogRange {
    /// Decree of the first vote.
    pub min: u64,
    /// Decree of the last vote.
    pub max: u64,
    /// The total size of the records in bytes.
    pub len: u64,
    has_votes: bool,
}

/// What a restart takes from the header of a checkpoint.
#[derive(Clone, Copy, Debug)]
pub struct Loaded {
    /// The position of the next vote.
    pub next: Position,
    /// The size of that vote in a log.
    pub next_len: u64,
    /// The highest ballot promised or accepted.
    pub max_ballot: Ballot,
    /// The configuration number and member count, from version 3 on.
    pub configuration: Option<(u32, usize)>,
}

/// The files and the application of a restart.
pub trait Files {
    /// Why a file ends the start.
    type Error;

    /// Loads a checkpoint. `None` if legacy or the application refuses it.
    fn load(&mut self, number: u64) -> Result<Option<Loaded>, Self::Error>;

    /// Begins with the empty state.
    fn load_empty_state(&mut self);

    /// Gives each record of a log to [`Restart::record`].
    fn replay(&mut self, log: u64, restart: &mut Restart) -> Result<(), Self::Error>;

    /// Continues with this log alone. The next vote of the loaded checkpoint, if there is one, becomes the
    /// accepted vote, and with `logs_vote` the first record.
    fn begin_log(&mut self, log: u64, logs_vote: bool) -> Result<(), Self::Error>;
}

/// The kind of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A promise.
    Prepare,
    /// A vote, with the number of members if it is a reconfiguration.
    Vote(Option<usize>),
    /// The decision of a reconfiguration.
    Decision,
}

impl Kind {
    /// The kind of a vote.
    #[must_use]
    pub fn of_vote(vote: &Vote) -> Kind {
        Kind::Vote(vote.reconfiguration().map(|members| members.nodes.len()))
    }
}

/// A failed assertion or a memory fault.
#[derive(Clone, Debug)]
pub struct Crash {
    /// What legacy has met.
    pub why: String,
    /// The clauses that describe it.
    pub clauses: &'static str,
}

fn assertion_fails<T>(clauses: &'static str, why: std::fmt::Arguments<'_>) -> Result<T, Crash> {
    Err(Crash { why: format!("asserts: {why}"), clauses })
}

/// Why legacy does not start.
#[derive(Debug)]
pub enum Stop<E> {
    /// No log starts at or below this decree, which follows a checkpoint [STOR-61].
    NoLog(u64),
    /// No checkpoint is usable, and the logs start at this decree [STOR-62].
    NoCheckpoint(u64),
    /// The replica has been bootstrapped, but does not know its members [STOR-64].
    NoMembers,
    /// The process ends.
    Dies(Crash),
    /// A file ends the start.
    Files(E),
}

impl<E> From<E> for Stop<E> {
    fn from(error: E) -> Stop<E> {
        Stop::Files(error)
    }
}

/// The numbers of the checkpoints and of the logs that legacy finds among these names, each sorted [STOR-5].
///
/// # Errors
/// A name without a number, which makes the start fail [HARD-57].
pub fn numbers(names: impl IntoIterator<Item = String>) -> Result<(Vec<u64>, Vec<u64>), String> {
    let mut checkpoints = Vec::new();
    let mut logs = Vec::new();
    for name in names {
        match LegacyName::parse(&name) {
            LegacyName::Ignored => {}
            LegacyName::File(FileName::Checkpoint(decree)) => checkpoints.push(decree.0),
            LegacyName::File(FileName::Log(decree)) => logs.push(decree.0),
            LegacyName::Fatal => return Err(name),
        }
    }
    checkpoints.sort_unstable();
    logs.sort_unstable();
    Ok((checkpoints, logs))
}

/// A restart under way.
#[derive(Debug)]
pub struct Restart {
    state: State,
    members_passed: bool,
    /// The member count of an accepted reconfiguration vote that is not decided yet.
    pending_members: Option<usize>,
}

impl Restart {
    /// `members_passed` says whether the caller of the start supplies a member set.
    #[must_use]
    pub fn new(members_passed: bool) -> Restart {
        Restart {
            state: State { configuration: u32::from(members_passed), ..State::default() },
            members_passed,
            pending_members: None,
        }
    }

    /// The state so far.
    #[must_use]
    pub const fn state(&self) -> &State {
        &self.state
    }

    /// Restarts from the files with these [`numbers`].
    ///
    /// # Errors
    /// When legacy would fail to start, or crash.
    pub fn run<F: Files>(
        &mut self,
        checkpoints: &[u64],
        logs: &[u64],
        files: &mut F,
    ) -> Result<(), Stop<F::Error>> {
        let loaded = self.load(checkpoints, logs, files)?;
        // Replay from the log that holds the first decree after the checkpoint.
        let first = logs.iter().rposition(|&log| log <= self.state.executed + 1).unwrap_or(logs.len());
        for &log in &logs[first..] {
            self.state.logs.push(LogRange::default());
            files.replay(log, self)?;
        }

        // Begin a new log if the checkpoint is ahead of all logs, or the directory is new.
        match loaded {
            Some(loaded) if loaded.next.decree > self.state.accepted.decree => {
                self.begin_log(loaded.next, loaded.next_len, files)?
            }
            None if logs.is_empty() => self.begin_log(Position::default(), 0, files)?,
            Some(_) | None => {}
        }

        let State { executed, accepted: Position { decree, ballot }, members, .. } = self.state;
        if executed != 0 && executed != decree.0.wrapping_sub(1) {
            return assertion_fails(
                "[HARD-48]",
                format_args!("executed through {executed}, accepted decree {decree}"),
            )
            .map_err(Stop::Dies);
        }
        if self.state.logs.is_empty() {
            return Err(Stop::Dies(Crash { why: "no log to continue".into(), clauses: "[STOR-59]" }));
        }
        let bootstrapped = ballot.id > 0 || decree.0 > 1;
        let knows_members = self.members_passed || members > 0;
        if bootstrapped && !knows_members {
            return Err(Stop::NoMembers);
        }
        Ok(())
    }

    /// Loads the newest usable checkpoint, or the empty state if there is none.
    fn load<F: Files>(
        &mut self,
        checkpoints: &[u64],
        logs: &[u64],
        files: &mut F,
    ) -> Result<Option<Loaded>, Stop<F::Error>> {
        for &number in checkpoints.iter().rev().filter(|&&number| number <= i64::MAX.cast_unsigned()) {
            // Legacy checks this from the file names, before it opens the checkpoint [STOR-61].
            if logs.first().is_some_and(|&first| first > number + 1) {
                return Err(Stop::NoLog(number + 1));
            }
            let Some(loaded) = files.load(number)? else { continue };
            // Legacy does not compare the decree in the header with the file name [HARD-48].
            self.state.checkpoint = Some(number);
            self.state.executed = number;
            self.state.promised = loaded.max_ballot;
            if let Some(configuration) = loaded.configuration {
                (self.state.configuration, self.state.members) = configuration;
            }
            return Ok(Some(loaded));
        }
        if let Some(&first) = logs.first().filter(|&&first| first != 0) {
            return Err(Stop::NoCheckpoint(first));
        }
        files.load_empty_state();
        Ok(None)
    }

    /// Starts a new log with a vote that is ahead of all logs. A placeholder is not logged.
    fn begin_log<F: Files>(&mut self, next: Position, len: u64, files: &mut F) -> Result<(), F::Error> {
        let decree = next.decree.0;
        let has_votes = next.ballot != Ballot::EMPTY;
        self.state.logs = vec![if has_votes {
            LogRange { min: decree, max: decree, len, has_votes }
        } else {
            LogRange::default()
        }];
        self.state.accepted = next;
        files.begin_log(decree, has_votes)
    }

    /// Replays a record. `bytes` is its size in the log, and `implied` the size that its decoded message
    /// implies. Returns false if it is skipped. If the state's `executed` advances, the caller must execute
    /// the previously accepted vote.
    ///
    /// # Errors
    /// When an assertion of legacy fails.
    pub fn record(
        &mut self,
        kind: Kind,
        position: Position,
        bytes: u64,
        implied: u64,
    ) -> Result<bool, Crash> {
        let Position { decree, ballot } = position;
        if ballot == Ballot::EMPTY {
            return assertion_fails("[HARD-375]", format_args!("a record with the empty ballot"));
        }
        self.index(kind, decree.0, implied)?;
        if implied != bytes {
            return assertion_fails(
                "[HARD-375]",
                format_args!("a record of {bytes} bytes whose message takes {implied}"),
            );
        }
        let State { executed, promised, .. } = self.state;
        if decree.0 <= executed {
            // The state already covers this record. Legacy asserts that the promise covers its ballot too,
            // except for a Prepare at the last executed decree whose ballot id is one higher.
            let is_exempt_prepare =
                kind == Kind::Prepare && decree.0 == executed && promised.id.wrapping_add(1) == ballot.id;
            let exceeds_promise = promised != Ballot::EMPTY && promised < ballot;
            if exceeds_promise && !is_exempt_prepare {
                return assertion_fails(
                    "[HARD-368]",
                    format_args!("the ballot of {position} is above {promised}"),
                );
            }
            // Any promise in the record is lost [HARD-368] [HARD-369].
            return Ok(false);
        }
        match kind {
            Kind::Prepare => self.state.promised = promised.max(ballot),
            Kind::Decision => self.decision(position)?,
            Kind::Vote(reconfigures) => self.vote(position, reconfigures)?,
        }
        Ok(true)
    }

    fn vote(&mut self, position: Position, reconfigures: Option<usize>) -> Result<(), Crash> {
        let accepted = self.state.accepted;
        if accepted.ballot != Ballot::EMPTY || accepted.decree != Decree::ZERO {
            if !position.is_next(&accepted) {
                return assertion_fails(
                    "[HARD-374] [HARD-375]",
                    format_args!("{position} does not follow {accepted}"),
                );
            }
            if position.decree != accepted.decree {
                self.execute()?;
            }
        }
        self.state.accepted = position;
        self.pending_members = reconfigures;
        self.state.promised = self.state.promised.max(position.ballot);
        Ok(())
    }

    fn decision(&mut self, position: Position) -> Result<(), Crash> {
        let accepted = self.state.accepted;
        let is_for_accepted_vote = accepted.decree == position.decree && accepted.ballot >= position.ballot;
        if !is_for_accepted_vote || self.pending_members.is_none() {
            return assertion_fails(
                "[HARD-375]",
                format_args!("a decision {position} without its reconfiguration vote (accepted: {accepted})"),
            );
        }
        self.execute()?;
        // This is a placeholder for the first decree of the configuration.
        self.state.accepted = Position::new(position.decree.next(), Ballot::EMPTY);
        self.pending_members = None;
        self.state.promised = Ballot::new(self.state.promised.id.wrapping_add(1), MemberId::EMPTY);
        Ok(())
    }

    /// Executes the accepted vote.
    fn execute(&mut self) -> Result<(), Crash> {
        let decree = self.state.accepted.decree.0;
        let executed = self.state.executed;
        if decree == executed {
            return Ok(());
        }
        if decree != executed.wrapping_add(1) {
            return assertion_fails(
                "[HARD-36]",
                format_args!("decree {decree} to be executed after {executed}"),
            );
        }
        self.state.executed = decree;
        if let Some(members) = self.pending_members {
            self.state.configuration = self.state.configuration.wrapping_add(1);
            self.state.members = members;
        }
        Ok(())
    }

    /// Adds a record to the index of the current log.
    fn index(&mut self, kind: Kind, decree: u64, len: u64) -> Result<(), Crash> {
        let Some(log) = self.state.logs.last_mut() else { return Ok(()) };
        if let Kind::Vote(_) = kind {
            if !log.has_votes {
                log.min = decree;
            } else if decree != log.max && decree != log.max.wrapping_add(1) {
                return assertion_fails(
                    "[HARD-374] [HARD-375]",
                    format_args!("decree {decree} in the log after {}", log.max),
                );
            }
            log.has_votes = true;
            log.max = decree;
        }
        log.len += len;
        Ok(())
    }
}
