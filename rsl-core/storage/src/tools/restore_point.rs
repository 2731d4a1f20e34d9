//! `rsl restore --logs`: creates a member directory for a new set from a backup and the logs that follow the
//! backup.
//!
//! A tool cannot run the application, so the backup becomes the directory's checkpoint and the later requests
//! go into a new log. That log holds the chosen requests up to the restore point (the *cut*), at their
//! original positions. It ends with a committed change to the new members. This change proves that the last
//! restored decree is chosen, and starts a configuration in which no member has voted yet.

use std::io::{self, Seek as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use super::chosen::{ChosenVotes, read_chosen};
use super::cut::{Cut, Kept, LogsAfter, Timekeeping, Until};
use super::foreign::contradiction;
use super::restore::{BackupError, failed, open_backup, restored_members};
use super::restore_targets::{RestoreTargets, Source};
use super::without_history;
use crate::format::{
    CheckpointHeader, DirectoryRecord, FileName, Identity, Lineage, MAX_SKIPS, Promise, Record, Repairs,
};
use crate::history::{require_equal, wrong_result};
use crate::rewrite::changed_header;
use crate::rewrite::{publish, with_suffix};
use crate::right_to_vote::identity::checksum_of_ids;
use crate::types::{Ballot, CommandPosition, Decree, DirectoryId, MemberId, MemberSet, Node, SetId};
use crate::wire::{Checksum, EncodeError, Header, Vote, VoteContent, checksum};
use crate::{
    CheckpointReader, CheckpointRewrite, Directory, Disk, DiskFile, Listing, OpenMode, RewriteError,
    WriteBack, difference, read_record, read_repairs,
};

/// The number of bytes of the log that are written at a time.
const WRITE_BUFFER_SIZE: usize = 1 << 20;

/// A backup, together with the logs from the backup up to the point to restore. All directories created from
/// one `RestorePoint` get the same history, even if the source logs are still growing.
pub struct RestorePoint {
    /// The backup file. It is kept open, because a newer backup may replace the file at that path.
    backup: Arc<dyn DiskFile>,
    backup_path: PathBuf,
    /// The header of the backup.
    header: CheckpointHeader,
    logs: LogsAfter,
    /// The identity of the set that wrote the logs, if it is known.
    source_set: Option<SetId>,
    cut: Cut,
    /// The commands before the restore point that the old set has skipped.
    repairs: Repairs,
    /// The requests of the first decree after the backup, or `None` if that decree is not restored.
    first_requests: Option<Vec<Bytes>>,
    /// The checksum of the backup's state.
    state_checksum: u64,
    /// The checksum of the restored requests.
    requests_checksum: u64,
}

/// Describes the member of a new set for which a directory is created.
#[derive(Clone, Copy, Debug)]
pub struct NewMember<'a> {
    /// The id of the member. It must be in `members`.
    pub id: MemberId,
    /// All members.
    pub members: &'a MemberSet,
    /// A string that goes into the new set's identity, to distinguish the set from an earlier one with the
    /// same history and member ids.
    pub token: &'a str,
    /// The identity of the member's directory.
    pub directory: DirectoryId,
    /// The time in seconds since 1970.
    pub now: u64,
}

impl RestorePoint {
    /// Finds the position in the logs at which the restore ends. `dir` is a member's data directory, or a
    /// copy of one. No file is modified.
    ///
    /// # Errors
    /// When the backup is damaged, or the logs cannot be replayed from the backup up to `until`.
    pub fn find(
        disk: &Arc<dyn Disk>,
        backup: &Path,
        dir: &Path,
        until: Until,
        timekeeping: Timekeeping,
    ) -> Result<RestorePoint, BackupError> {
        let other_source = None;
        RestorePoint::find_after(disk, backup, dir, other_source, until, timekeeping)
    }

    /// Like [`find`](Self::find), but takes the votes before `cut` from `source`.
    ///
    /// # Errors
    /// When the backup is damaged, or the source lacks a vote between the backup and `cut`.
    pub fn find_in(
        disk: &Arc<dyn Disk>,
        backup: &Path,
        source: Arc<dyn ChosenVotes>,
        cut: CommandPosition,
        timekeeping: Timekeeping,
    ) -> Result<RestorePoint, BackupError> {
        let dir = source.path().to_owned();
        RestorePoint::find_after(disk, backup, &dir, Some(source), Until::Position(cut), timekeeping)
    }

    fn find_after(
        disk: &Arc<dyn Disk>,
        backup: &Path,
        dir: &Path,
        other_source: Option<Arc<dyn ChosenVotes>>,
        until: Until,
        timekeeping: Timekeeping,
    ) -> Result<RestorePoint, BackupError> {
        let (file, mut reader, state_checksum) = open_backup(&**disk, backup)?;
        reader.rewind().map_err(failed(backup))?;
        // The time is `None` unless the service is a `Replicated`.
        let time = (timekeeping.of_state)(&mut reader);
        let header = reader.header().clone();
        let logs = LogsAfter {
            disk: Arc::clone(disk),
            dir: dir.to_owned(),
            other_source,
            backup: header.executed,
            time,
            timekeeping,
        };
        let source_set = match &logs.other_source {
            Some(source) => Some(source.set()),
            None => {
                let (log_names, record) =
                    examine_source(&**disk, dir, header.executed).map_err(|why| logs.refusal(why))?;
                if let Some(why) = contradiction(&header, &logs, &log_names) {
                    return Err(logs.refusal(format!(
                        "the logs belong to another history than the backup: {why}. Check both paths, or restore the \
                         backup without --logs"
                    )));
                }
                record.and_then(|record| record.identity.claim.settled)
            }
        };

        // This pass only finds the cut and a checksum of the requests. `write_log` reads them again.
        let mut requests_checksum = Checksum::new();
        let mut first_requests = None;
        let mut keep = |kept: Kept<'_>| {
            add_to_checksum(&mut requests_checksum, kept.decree(), kept.requests());
            first_requests.get_or_insert_with(|| kept.requests().map(Bytes::copy_from_slice).collect());
        };
        let cut = logs.walk(until, &mut keep)?;
        let repairs = skipped_commands(&logs, cut.position)?;
        Ok(RestorePoint {
            backup: file,
            backup_path: backup.to_owned(),
            header,
            logs,
            source_set,
            cut,
            repairs,
            first_requests,
            state_checksum,
            requests_checksum: requests_checksum.value(),
        })
    }

    /// Returns the last decree that the backup includes.
    #[must_use]
    pub const fn backup_decree(&self) -> Decree {
        self.header.executed
    }

    /// The position of the first command that is not restored.
    #[must_use]
    pub const fn cut(&self) -> CommandPosition {
        self.cut.position
    }

    /// Returns the votes at the end of the logs that are dropped only because the logs do not prove that they
    /// were chosen. Their requests may still have been acknowledged.
    #[must_use]
    pub fn unproved(&self) -> &[Vote] {
        &self.cut.unproved
    }

    /// Whether the backup has the state of a `Replicated`.
    #[must_use]
    pub const fn is_replicated_service(&self) -> bool {
        self.logs.is_replicated_service()
    }

    /// Returns the identity of the set that wrote the logs, if the source directory records it.
    #[must_use]
    pub const fn source_set(&self) -> Option<SetId> {
        self.source_set
    }

    /// Builds a member set from `nodes` and the configuration cookie that was current at the restore point.
    #[must_use]
    pub fn members(&self, nodes: Vec<Node>) -> MemberSet {
        match self.cut.cookie.clone() {
            Some(cookie) => MemberSet { cookie, ..MemberSet::default() }.succeeded_by(nodes),
            None => restored_members(&self.header, nodes),
        }
    }

    /// Creates the data directory `own`, and returns the identity of the new set.
    ///
    /// No replica starts on the directory until the restore is complete. After an interruption, the call can
    /// be repeated [HARD-70].
    ///
    /// # Errors
    /// When the directory has files already, the members cannot be used, the logs have changed, or the disk
    /// fails.
    pub fn make(&self, own: &Path, member: NewMember<'_>) -> Result<SetId, BackupError> {
        self.make_all(RestoreTargets::reserve(&self.logs.disk, vec![own.to_owned()])?, &[member])
    }

    /// Like [`make`](Self::make), for several directories. `members` has an entry for each, in their order.
    ///
    /// # Errors
    /// Like [`make`](Self::make).
    ///
    /// # Panics
    /// If `members` is empty, or its entries describe different sets.
    pub fn make_all(&self, targets: RestoreTargets, members: &[NewMember<'_>]) -> Result<SetId, BackupError> {
        let member = members[0];
        let set = self.set_id(&member);
        assert!(members.iter().all(|other| self.set_id(other) == set), "one restore makes one set");
        let nodes = members.iter().zip(targets.paths()).map(|(member, own)| {
            let not_a_member = || io::Error::other(format!("{} is not among the members", member.id));
            member.members.get(member.id).ok_or_else(not_a_member).map_err(failed(own))
        });
        let nodes = nodes.collect::<Result<Vec<_>, _>>()?;
        let same_version = None;
        let mut header = changed_header(&self.header, same_version, member.members.clone())?;
        let votes = NewVotes::after(&header);
        // The checkpoint's header must store the first vote of the new log as its next vote.
        let first_vote = match &self.first_requests {
            Some(requests) => votes.with_requests(header.executed.next(), requests.iter().map(|it| &it[..])),
            None => votes.reconfiguration(header.executed.next(), member.members),
        };
        header.next_vote = first_vote.map_err(RewriteError::from)?;
        header.promised = votes.template.ballot;

        let source = Source { backup: &self.backup_path, decree: header.executed, set };
        targets
            .fill(source, |index, own| self.write(own, members[index], nodes[index], header.clone(), &votes))
    }

    /// Writes the files of one member into the directory `own`.
    fn write(
        &self,
        own: &Path,
        member: NewMember<'_>,
        node: &Node,
        header: CheckpointHeader,
        votes: &NewVotes,
    ) -> Result<(), BackupError> {
        let disk = &self.logs.disk;
        let checkpoint = own.join(FileName::Checkpoint(header.executed).to_string());
        let unfinished = with_suffix(&checkpoint, ".tmp");
        // Each step is durable before the next begins. The log is written before the identity file, for
        // replicas that do not know the mark of a restore. They refuse to start with this log until the
        // checkpoint has its final name.
        self.write_checkpoint(header, &unfinished).map_err(failed(&unfinished))?;
        disk.sync_dir(own).map_err(failed(&unfinished))?;
        self.write_log(own, votes, member.members)?;
        let directory = Directory::locked_by_caller(Arc::clone(disk), own)?;
        // This member may already have been restored once, and may have voted after that earlier restore. So
        // it must ask the other members before it votes [HARD-395].
        let all_votes_lost = Promise::all_lost(0);
        directory.keep_return_mark(Some(all_votes_lost)).map_err(failed(own))?;
        directory.write_repairs(&self.repairs).map_err(failed(own))?;

        let set = self.set_id(&member);
        let identity =
            Identity::new(member.directory, node.id, node.ip, node.rsl_port, node.effective_learn_port());
        // Do not record in the identity file that the new set descends from the old set. The replica then
        // refuses any application store that the old set wrote [V7-45].
        let record = Lineage { set, forks: Vec::new() }.record(identity.claiming(identity.claim, member.now));
        directory.write_record(&record).map_err(failed(own))?;
        publish(disk, &unfinished, &checkpoint).map_err(failed(&checkpoint))
    }

    /// Derives the identity of the new set from a checksum. The checksum covers requests rather than votes,
    /// because two members may have logged the same decree under different ballots [V7-45].
    fn set_id(&self, member: &NewMember<'_>) -> SetId {
        let CommandPosition { decree, index } = self.cut();
        let log = [self.requests_checksum, decree.0, index.into()].map(u64::to_le_bytes);
        let skips = self.repairs.encode();
        let bytes =
            [self.header.next_vote.encoded(), log.as_flattened(), &skips, member.token.as_bytes()].concat();
        SetId::derived(self.state_checksum, checksum_of_ids(&bytes, &member.members.nodes))
    }

    fn log_name(&self) -> String {
        FileName::Log(self.header.executed.next()).to_string()
    }

    /// Copies the backup's state into a new checkpoint file with `header`.
    fn write_checkpoint(&self, header: CheckpointHeader, path: &Path) -> io::Result<()> {
        let mut state = CheckpointReader::new(Arc::clone(&self.backup)).map_err(io::Error::other)?;
        let mut file = CheckpointRewrite::create(Arc::clone(&self.logs.disk), header, path)?;
        io::copy(&mut state, &mut file)?;
        file.finish()
    }

    /// Writes the log durably, and verifies it by reading it as a starting replica would.
    fn write_log(&self, new_dir: &Path, votes: &NewVotes, members: &MemberSet) -> Result<(), BackupError> {
        let disk = &self.logs.disk;
        let path = new_dir.join(self.log_name());
        let mut log = NewLog::create(&**disk, &path).map_err(failed(&path))?;

        // `walk` cannot be stopped, so the first write error is kept, and the later decrees are ignored.
        let mut write_result = Ok(());
        let mut last_decree = self.header.executed;
        let mut append = |kept: Kept<'_>| {
            if write_result.is_ok() {
                write_result = log.append_vote(votes.with_requests(kept.decree(), kept.requests()));
                last_decree = kept.decree();
            }
        };
        self.logs.walk(Until::Position(self.cut()), &mut append)?;
        write_result.map_err(failed(&path))?;

        // End the log with the committed change to the new members.
        let change_decree = last_decree.next();
        log.append_vote(votes.reconfiguration(change_decree, members)).map_err(failed(&path))?;
        log.append(&Record::Decision(votes.header(change_decree))).map_err(failed(&path))?;
        log.finish().map_err(failed(&path))?;
        disk.sync_dir(new_dir).map_err(failed(&path))?;
        self.check_log(new_dir, change_decree).map_err(wrong_result).map_err(failed(&path))
    }

    /// Checks that the new log proves all decrees up to `change_decree`, with the expected requests.
    fn check_log(&self, new_dir: &Path, change_decree: Decree) -> io::Result<()> {
        let mut requests_checksum = Checksum::new();
        let end = read_chosen(&self.logs.disk, new_dir, self.header.executed, change_decree, &mut |vote| {
            add_to_checksum(&mut requests_checksum, vote.decree(), vote.request_slices());
        });
        require_equal("the last chosen decree", end.last, change_decree)?;
        require_equal("the checksum of the requests", requests_checksum.value(), self.requests_checksum)
    }
}

/// Returns the decrees that name the logs in `dir`, and the contents of the directory's identity file. Fails
/// if the logs cannot be replayed on top of a backup taken at decree `backup`.
fn examine_source(
    disk: &dyn Disk,
    dir: &Path,
    backup: Decree,
) -> Result<(Vec<Decree>, Option<DirectoryRecord>), String> {
    let names = Listing::read(disk, dir).map_err(|error| error.to_string())?.logs;
    if let Some(why) = without_history(disk, dir).or_else(|| difference(disk, dir)) {
        return Err(why);
    }
    let oldest = *names.first().ok_or("the directory holds no log")?;
    if oldest > backup.next() {
        return Err(format!(
            "the logs do not reach back to the backup: they begin with decree {oldest}, and it has the state after decree {backup}. \
             Use a later backup or the directory of another member, or restore the backup without --logs"
        ));
    }
    let record =
        read_record(disk, dir).map_err(|error| format!("its identity file cannot be read: {error}"))?;
    Ok((names, record))
}

/// Collects the commands between the backup and `cut` that the old set has skipped.
fn skipped_commands(logs: &LogsAfter, cut: CommandPosition) -> Result<Repairs, BackupError> {
    if let Some(source) = &logs.other_source {
        let skips =
            if logs.is_replicated_service() { source.skips(logs.backup, cut) } else { Ok(Vec::new()) };
        let skips = skips.map_err(|why| logs.refusal(why))?;
        if let Some(first_too_many) = skips.get(MAX_SKIPS) {
            let why = format!(
                "the set has skipped more than {MAX_SKIPS} commands after the backup. The last cut that works is"
            );
            return Err(logs.offer(&why, *first_too_many));
        }
        let mut repairs = Repairs::default();
        repairs.add_skips(&skips);
        return Ok(repairs);
    }
    let mut repairs = read_repairs(&*logs.disk, &logs.dir).map_err(failed(&logs.dir))?;
    // Only a `Replicated` service logs which commands it skips.
    if logs.is_replicated_service() {
        // A copy may lack the file that lists the skipped commands, so search the logs too. Read them to
        // their end, because the entry that skips a command may come after the restore point.
        read_chosen(&logs.disk, &logs.dir, logs.backup, Decree(u64::MAX), &mut |vote| {
            repairs.add_skips(&(logs.timekeeping.skips)(vote));
        });
    }
    let mut repairs = repairs.before(cut);
    // Leave out the commands up to the backup's decree. That part of the list may differ between members, and
    // the list goes into the identity of the new set.
    repairs.skips.retain(|skip| skip.decree > logs.backup);
    Ok(repairs)
}

fn add_to_checksum<'a>(sum: &mut Checksum, decree: Decree, requests: impl Iterator<Item = &'a [u8]>) {
    for request in requests {
        sum.update([decree.0, checksum(request)].map(u64::to_le_bytes).as_flattened());
    }
}

/// The header template for the votes of a restored log. The votes carry no links to their predecessors and
/// share one ballot, so each vote proves that the previous vote was chosen [STOR-60].
struct NewVotes {
    template: Header,
}

impl NewVotes {
    fn after(checkpoint: &CheckpointHeader) -> NewVotes {
        let configuration = checkpoint.configuration.as_ref().expect("a changed header has members");
        // The ballot belongs to the member with the lowest id, and not to the first one, because the order of
        // the members may differ between the machines.
        let ids = configuration.members.nodes.iter().map(|node| node.id);
        let owner = ids.min_by(|one, other| one.as_bytes().cmp(other.as_bytes())).unwrap_or(MemberId::EMPTY);
        // Add 2 so that the ballot is never 1. A starting replica takes ballot 1 as a sign that an operator
        // created the checkpoint [V7-48].
        let ballot = Ballot::new(checkpoint.next_vote.ballot().id.saturating_add(2), owner);
        NewVotes {
            template: Header::new(checkpoint.version, owner, Decree::ZERO, configuration.number, ballot),
        }
    }

    const fn header(&self, decree: Decree) -> Header {
        Header { decree, ..self.template }
    }

    fn with_requests<'a>(
        &self,
        decree: Decree,
        requests: impl Iterator<Item = &'a [u8]> + Clone,
    ) -> Result<Vote, EncodeError> {
        Vote::of_requests(self.header(decree), requests)
    }

    fn reconfiguration(&self, decree: Decree, members: &MemberSet) -> Result<Vote, EncodeError> {
        let reconfiguration = Some(Arc::new(members.clone()));
        Vote::new(self.header(decree), &VoteContent { reconfiguration, ..VoteContent::default() })
    }
}

/// A log file that is written from its beginning.
struct NewLog {
    file: Arc<dyn DiskFile>,
    write_back: WriteBack,
    written: u64,
    buffer: Vec<u8>,
}

impl NewLog {
    fn create(disk: &dyn Disk, path: &Path) -> io::Result<NewLog> {
        let file = disk.open(path, OpenMode::Create)?;
        Ok(NewLog { file, write_back: WriteBack::default(), written: 0, buffer: Vec::new() })
    }

    fn append_vote(&mut self, vote: Result<Vote, EncodeError>) -> io::Result<()> {
        self.append(&Record::Vote(vote.map_err(io::Error::other)?))
    }

    fn append(&mut self, record: &Record) -> io::Result<()> {
        record.append_to(&mut self.buffer).map_err(io::Error::other)?;
        if self.buffer.len() < WRITE_BUFFER_SIZE { Ok(()) } else { self.flush() }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.write_back.write_at(&*self.file, self.written, &self.buffer)?;
        self.written += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }

    fn finish(mut self) -> io::Result<()> {
        self.flush()?;
        self.file.sync()
    }
}
