//! Restores a directory as legacy does (storage.md sections 3 and 5, transfer.md section 6),
//! without the improvements that the HARD clauses require. `restart.rs` has the rules; this file reads,
//! executes and writes for them.
//!
//! It shares with the product the codecs, the checkpoint reader, the log scanner [STOR-29] and the
//! writers. It ignores the files that only this library writes, such as `promise.dat`.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use crate::restart::{Crash, Files, Kind, Loaded, Restart, State, Stop, numbers};
use rsl_core_protocol::engine::{CheckpointInfo, Recovered};
use rsl_core_protocol::format::{FileName, LogScanner, Record, Step, Tail, round_to_page};
use rsl_core_protocol::types::{Ballot, Configuration, Decree};
use rsl_core_protocol::wire::{Header, Vote, VoteContent};
use rsl_core_storage::{
    CheckpointReader, CheckpointWriter, DirEntry, Directory, DiskFile, IndexedLog, LogIndex, LogWriter,
    NewCheckpoint, OpenMode, PublishError, RestoreError, RestoreReason, RestoreSettings, RestoreTarget,
    Restored, SaveAnswer, read_defunct,
};

/// Why legacy does not start.
#[derive(Debug)]
pub enum NoStart {
    /// The start fails with an error that the application receives.
    Failed(RestoreError),
    /// A failed assertion kills the process. The message names the clause.
    Died(String),
}

impl From<RestoreError> for NoStart {
    fn from(error: RestoreError) -> NoStart {
        NoStart::Failed(error)
    }
}

/// Restores a replica as legacy does [STOR-59].
///
/// # Errors
/// When legacy would fail to start, or crash.
pub fn restore(
    directory: &Directory,
    settings: &RestoreSettings,
    target: &mut dyn RestoreTarget,
) -> Result<Restored, NoStart> {
    let path = directory.path();
    let entries = directory.disk().list(path).map_err(|error| failed(path, error))?;
    let (checkpoints, logs) = numbers(entries.iter().map(|entry| entry.name.clone())).map_err(|name| {
        failed(&path.join(name), RestoreReason::Damaged("a name without a number".to_owned()))
    })?;
    let mut restart = Restart::new(settings.initial_members.is_some());
    let state = Configuration {
        number: restart.state().configuration,
        initial_decree: Decree::ZERO,
        members: settings.initial_members.clone().unwrap_or_default(),
    };
    let mut replica = Replica {
        accepted: empty_vote(directory, settings, Decree::ZERO, state.number)?,
        directory,
        settings,
        target,
        entries,
        logs: logs.iter().copied().map(Decree).collect(),
        voting: state.clone(),
        state,
        next_vote: None,
        checkpoint: None,
        indexed: Vec::new(),
        begun: None,
        saving_refused: false,
    };
    restart.run(&checkpoints, &logs, &mut replica).map_err(|stop| match stop {
        Stop::NoLog(next) => failed(path, RestoreReason::MissingLog(Decree(next))),
        Stop::NoCheckpoint(_) => failed(path, RestoreReason::MissingLog(Decree::ZERO)),
        Stop::NoMembers => failed(path, RestoreReason::NoMembers),
        Stop::Dies(crash) => crashed(crash),
        Stop::Files(no_start) => no_start,
    })?;
    replica.finish(restart.state())
}

struct Replica<'a> {
    directory: &'a Directory,
    settings: &'a RestoreSettings,
    target: &'a mut dyn RestoreTarget,
    entries: Vec<DirEntry>,
    /// `LOGS` in storage.md: the decrees of the logs, ascending.
    logs: Vec<Decree>,
    /// `conf` and `paxosConf`: the configurations of the executed state and of consensus.
    state: Configuration,
    voting: Configuration,
    /// `acc`: the accepted vote.
    accepted: Vote,
    /// `cpVote`: the next vote in the loaded checkpoint's header.
    next_vote: Option<Vote>,
    checkpoint: Option<CheckpointInfo>,
    indexed: Vec<IndexedLog>,
    /// The log that the restart has begun.
    begun: Option<LogWriter>,
    saving_refused: bool,
}

impl Files for Replica<'_> {
    type Error = NoStart;

    fn load(&mut self, number: u64) -> Result<Option<Loaded>, NoStart> {
        let decree = Decree(number);
        let path = self.directory.file(FileName::Checkpoint(decree));
        let Ok(mut reader) = CheckpointReader::open(&**self.directory.disk(), &path) else { return Ok(None) };
        let has_state = reader.header().state_saved;
        if !self.target.load(has_state.then_some(&mut reader)) {
            return Ok(None);
        }
        let header = reader.header();
        if let Some(configuration) = &header.configuration {
            self.state = configuration.clone();
            self.voting = configuration.clone();
        }
        self.next_vote = Some(header.next_vote.clone());
        self.checkpoint = Some(CheckpointInfo { decree, size: reader.file_size() });
        Ok(Some(Loaded {
            next: header.next_vote.position(),
            next_len: round_to_page(header.next_vote.encoded().len() as u64),
            max_ballot: header.promised,
            configuration: header
                .configuration
                .as_ref()
                .map(|found| (found.number, found.members.nodes.len())),
        }))
    }

    fn load_empty_state(&mut self) {
        // The answer is ignored [HARD-573].
        self.target.load(None);
    }

    fn replay(&mut self, log: u64, restart: &mut Restart) -> Result<(), NoStart> {
        let (path, file) = self.open(log)?;
        let mut scanner = LogScanner::new(&*file).map_err(|error| failed(&path, error))?;
        let mut indexed = IndexedLog::new(Decree(log), Arc::clone(&file));
        // Legacy does not truncate the bytes after the last record [HARD-32] [HARD-367].
        indexed.end = loop {
            match scanner.step() {
                Ok(Step::Record { offset, record }) => {
                    self.record(&record, restart)?;
                    if let Record::Vote(vote) = &record
                        && !indexed.note(vote.decree(), offset)
                    {
                        return Err(died("the decrees of a log wrap around [HARD-375]"));
                    }
                }
                // Legacy does not take a partial page for a torn tail [HARD-33].
                Ok(Step::End(end)) if matches!(end.tail, Tail::PartialPage { .. }) => {
                    return Err(failed(&path, RestoreReason::PartialPage));
                }
                Ok(Step::End(end)) => break end.offset,
                Err(fault) => return Err(failed(&path, RestoreReason::Damaged(fault.to_string()))),
            }
        };
        self.indexed.push(indexed);
        Ok(())
    }

    fn begin_log(&mut self, log: u64, logs_vote: bool) -> Result<(), NoStart> {
        // Close the replayed logs first, because Windows lets a log have only one writer.
        self.indexed.clear();
        // Legacy writes this log from offset 0, over any existing contents [HARD-371].
        self.indexed = vec![IndexedLog::new(Decree(log), self.open(log)?.1)];
        if let Some(vote) = self.next_vote.take() {
            self.accepted = vote;
        }
        let mut log = self.writer();
        if logs_vote {
            let written = log.append(&Record::Vote(self.accepted.clone()), None).and_then(|()| log.flush());
            written.map_err(|error| died(&format!("the log cannot be written: {error}")))?;
        }
        self.begun = Some(log);
        Ok(())
    }
}

impl Replica<'_> {
    fn record(&mut self, record: &Record, restart: &mut Restart) -> Result<(), NoStart> {
        let kind = match record {
            Record::Prepare(_) => Kind::Prepare,
            Record::Vote(vote) => Kind::of_vote(vote),
            Record::Decision(_) => Kind::Decision,
        };
        let State { executed, promised, .. } = *restart.state();
        let len = record.padded_len();
        if !restart.record(kind, record.position(), len, len).map_err(crashed)? {
            return Ok(());
        }
        let after = restart.state();
        let asks_to_save = after.executed != executed && self.execute(after.configuration);
        match record {
            Record::Prepare(_) => {}
            Record::Vote(vote) => {
                if asks_to_save && !self.saving_refused {
                    self.save(vote, promised)?;
                }
                self.accepted = vote.clone();
            }
            Record::Decision(_) => {
                self.voting = self.state.clone();
                self.accepted =
                    empty_vote(self.directory, self.settings, after.accepted.decree, self.voting.number)?;
            }
        }
        Ok(())
    }

    /// Executes the accepted vote, after which the configuration has this number. Returns whether the
    /// application requests a checkpoint.
    fn execute(&mut self, number: u32) -> bool {
        let save = self.target.execute(&self.accepted);
        if let Some(members) = self.accepted.reconfiguration() {
            self.state = Configuration {
                number,
                initial_decree: self.accepted.decree().next(),
                members: Arc::clone(members),
            };
            self.target.reconfigured(&self.state);
        }
        save
    }

    /// Saves a checkpoint that the application requests during the replay [XFER-46].
    fn save(&mut self, next_vote: &Vote, promised: Ballot) -> Result<(), NoStart> {
        match self.try_save(next_vote, promised) {
            Ok(Some(info)) => {
                self.target.saved(&info);
                self.checkpoint = Some(info);
            }
            Ok(None) => self.saving_refused = true,
            Err(error) => return Err(died(&format!("saving a checkpoint failed [HARD-362]: {error}"))),
        }
        Ok(())
    }

    fn try_save(
        &mut self,
        next_vote: &Vote,
        promised: Ballot,
    ) -> Result<Option<CheckpointInfo>, PublishError> {
        let new = NewCheckpoint {
            member: self.settings.member,
            version: self.settings.version,
            executed: self.accepted.decree(),
            next_vote: next_vote.clone(),
            promised,
            configuration: self.state.clone(),
            state_saved: true,
        };
        let mut writer = CheckpointWriter::new(self.directory, new)?;
        match self.target.save(&mut writer) {
            SaveAnswer::Saved => writer.finish().map(Some),
            SaveAnswer::Refused => Ok(None),
            SaveAnswer::Failed => Err(std::io::Error::other("the application failed to save").into()),
        }
    }

    /// Continues the newest of the indexed logs.
    fn writer(&mut self) -> LogWriter {
        let newest = self.indexed.last().cloned().expect("a restart replays or begins a log");
        let index = LogIndex::new(self.directory.path().to_owned(), std::mem::take(&mut self.indexed));
        LogWriter::new(Arc::clone(self.directory.disk()), index, &newest, 0)
    }

    /// Opens a log, or creates it.
    fn open(&self, log: u64) -> Result<(PathBuf, Arc<dyn DiskFile>), NoStart> {
        let path = self.directory.file(FileName::Log(Decree(log)));
        let disk = self.directory.disk();
        let file = match disk.open(&path, OpenMode::Write) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => disk.open(&path, OpenMode::Create),
            result => result,
        }
        .map_err(|error| failed(&path, error))?;
        Ok((path, file))
    }

    fn finish(mut self, state: &State) -> Result<Restored, NoStart> {
        let log = self.begun.take().unwrap_or_else(|| self.writer());
        let path = self.directory.path();
        let defunct = read_defunct(&**self.directory.disk(), path).map_err(|error| failed(path, error))?;
        let logs = log.index().files();
        let recovered = Recovered {
            checkpoint_lag: self.checkpoint_lag(),
            accepted: self.accepted,
            promised: state.promised,
            executed: Decree(state.executed),
            state_configuration: self.state,
            voting_configuration: self.voting,
            checkpoint: self.checkpoint,
            defunct,
            relearn: None,
            logs,
        };
        Ok(Restored { recovered, log, notes: Vec::new(), saving_refused: self.saving_refused })
    }

    /// How much later the newest log was modified than the checkpoint, or than the first replayed log if
    /// there is no checkpoint [STOR-25].
    fn checkpoint_lag(&self) -> Duration {
        let modified = |name: FileName| {
            let name = name.to_string();
            self.entries.iter().find(|entry| entry.name == name).map(|entry| entry.modified)
        };
        let next = self.checkpoint.map_or(Decree(1), |info| info.decree.next());
        let Some(first_replayed) = self.logs.iter().rfind(|log| **log <= next) else { return Duration::ZERO };
        let older = match self.checkpoint {
            Some(info) => modified(FileName::Checkpoint(info.decree)),
            None => modified(FileName::Log(*first_replayed)),
        };
        let newest = self.logs.last().and_then(|log| modified(FileName::Log(*log)));
        newest.zip(older).map_or(Duration::ZERO, |(newest, older)| newest.saturating_sub(older))
    }
}

fn empty_vote(
    directory: &Directory,
    settings: &RestoreSettings,
    decree: Decree,
    configuration: u32,
) -> Result<Vote, NoStart> {
    let header = Header::new(settings.version, settings.member, decree, configuration, Ballot::EMPTY);
    Vote::new(header, &VoteContent::default()).map_err(|error| failed(directory.path(), error))
}

fn failed(path: &Path, reason: impl Into<RestoreReason>) -> NoStart {
    NoStart::Failed(RestoreError { path: path.to_owned(), offset: None, reason: Box::new(reason.into()) })
}

fn died(why: &str) -> NoStart {
    NoStart::Died(format!("legacy crash: {why}"))
}

fn crashed(Crash { why, clauses }: Crash) -> NoStart {
    died(&format!("{why} {clauses}"))
}
