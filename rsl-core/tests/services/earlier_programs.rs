//! Programs that were written against an earlier version compile and run. Add names here when a version
//! offers them; never remove one.

use std::io::Write;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use rsl_core::net::learn::{LearnSource, Segment};
use rsl_core::replica::{
    ByteSize, Config, Cookie, Execution, Grouping, NativeThreads, Replica, Setup, StateMachine, StateReader,
    StopReason,
};
use rsl_core::storage::{Disk as _, OsDisk};
use rsl_core::types::{Ballot, Decree, MemberId, MemberSet, Node, ProtocolVersion};
use rsl_core::wire::{Header, Message};
use test_support::until;

/// Every public path of `e7ed79f`, `c02cfa8` and `0d70864`, and every documented one of `f5f82e9`, generated
/// from their `pub` items and re-exports.
#[expect(unused_imports, reason = "the compiler checks that they exist")]
#[allow(deprecated, reason = "renamed things keep an alias")]
mod names {
    mod top {
        use rsl_core::checksum;
    }
    mod engine {
        use rsl_core::engine::{
            AbortReason, Answer, AppendSeq, Apply, BootstrapResult, BootstrapToken, ChangeToken,
            CheckpointInfo, Claim, Command, ConnectionId, Consensus, Destination, Direction, Effect, Engine,
            FetchId, FetchKind, FetchOutcome, IdentityAlert, Input, LogFileInfo, Origin, Outbox, PeerLink,
            PeerVote, Prng, Question, QuestionId, ReadToken, Recovered, Report, Request, RequestToken, Role,
            SaveOutcome, SaveRequest, SetIdentity, Settings, Status, Step, StopReason, View, Wait, Window,
        };
    }
    mod format {
        use rsl_core::format::{
            BLOCK_ALIGNMENT, BLOCK_CHECKSUM, BLOCK_SIZE, Block, BodyError, BodyLayout, CheckpointHeader,
            DEFUNCT_FILE, FaultReason, FileName, HeaderEncodeError, HeaderError, IDENTITY_FILE, Identity,
            IdentityError, JOURNAL_FILE, JournalBlock, JournalEntry, JournalKey, JournalMark,
            LEGACY_GUARD_FILE, LOCK_FILE, LegacyName, LogEnd, LogFault, LogScanner, OWNER_FILE, PAGE,
            PROGRESS_FILE, PROMISE_FILE, Progress, Promise, PromiseError, ReadAt, Record, RecordError,
            RecordId, RecordStream, Step, StreamError, TEMP_DIRECTORY, Tail, TailRecord, VOUCH_FILE,
            decode_defunct, encode_defunct, is_foreign, read_exact_at, record_head, round_to_page,
        };
    }
    #[cfg(feature = "sim")]
    mod legacy_model {
        use rsl_core::legacy_model::{LegacyModel, NoStart, restore};
    }
    mod metrics {
        use rsl_core::metrics::{Health, Server, health, openmetrics_text, text};
    }
    mod net {
        use rsl_core::net::{BindRetry, NetEvent, NetSettings, NetStats, PacketService, PeerHealth, Waker};
    }
    mod net_lane {
        use rsl_core::net::lane::{Lane, Lanes};
    }
    mod net_learn {
        use rsl_core::net::learn::{
            LearnCanceller, LearnError, LearnServer, LearnSettings, LearnSource, LearnStream, LearnTimeouts,
            Segment, open, open_with, status, status_announced, status_with,
        };
    }
    mod net_tls {
        use rsl_core::net::tls::{CertificateSource, Thumbprint, ThumbprintError, Tls, TlsError};
    }
    mod replica {
        use rsl_core::replica::{
            Absence, BackupError, ByteSize, CertificateSource, ChangeRefused, Check, Config, ConfigBuilder,
            ConfigError, Cookie, CookieSink, Execution, Grouping, LogFileInfo, LogThread, LogWork,
            NativeThreads, OtherMember, PeerHealth, Priority, Refused, ReplayError, Replica, Role,
            SaveAnswer, Setup, Snapshot, Span, StartError, StateMachine, StateReader, Stats, Status,
            StopReason, StoredPosition, ThreadSpawner, ThreadsWithStack, Tls, TlsError, default_resolve,
            end_idle_threads, restore_directory, write_backup,
        };
    }
    mod replicated {
        use rsl_core::replicated::{
            Application, Applied, BackupError, Batch, ChangeError, Codec, DiskApplication, Leader, Member,
            Notes, OnDisk, Position, Progress, ReadError, ReplicaControl, Replicable, Replicated, RequestId,
            Settings, SettingsError, Snapshot, StartFailure, StoreResult, Stream, StreamError, Timed,
            WriteError, restore_backup,
        };
    }
    mod runtime {
        use rsl_core::runtime::{
            LogThread, LogWork, NativeThreads, Priority, Runtime, Sharing, ThreadSpawner, ThreadsWithStack,
            end_idle_threads,
        };
    }
    mod settings {
        use rsl_core::settings::{ALL, ByteSize, Config, ConfigBuilder, ConfigError, Setting, Setup, check};
    }
    #[cfg(feature = "sim")]
    mod sim {
        use rsl_core::sim::{Counts, Outcome, Printer, Profile, Violation, shrink, simulate};
    }
    mod storage {
        use rsl_core::storage::{
            AppendLog, CheckpointError, CheckpointReader, CheckpointRewrite, CheckpointWriter, Conversion,
            ConversionPlan, CopyRequest, DeleteError, DirEntry, DirLock, Directory, DirectoryError, Disk,
            DiskFile, EarlierRuns, FullJournal, IdentityAtStart, IndexedLog, JOURNAL_SIZE, Journal,
            JournaledLogs, LegacyBarrier, Listing, LockError, LogIndex, LogUpdateError, LogWriteError,
            LogWriter, MemDisk, NewCheckpoint, Note, OpenMode, OsDisk, Plan, PlannedStart, Preallocation,
            PublishError, ReadBackError, Replayed, RerunSaveError, Restore, RestoreError, RestoreReason,
            RestoreSettings, RestoreTarget, Restored, Retention, RewriteError, Room, SaveAnswer,
            SaveReplayError, Segment, SpareJournal, Survivor, change_checkpoint, change_set, changed_header,
            copy_checkpoint, cut_log, data_directory, give_members, give_up_damaged_journal,
            journal_path_from, log_end, make_checkpoint, missing_from_logs, offline_replay, plan,
            read_defunct, read_file, read_identity, read_journal_mark, read_promise, recover_from_journal,
            rerun, restore, restore_or_learn, restore_or_repair, save_offline_replay, save_rerun,
            set_damaged_journal_aside, superfluous, update_log, vouch, write_anew,
        };
    }
    mod testing {
        use rsl_core::testing::{Flaw, TestSet};
    }
    mod types {
        use rsl_core::types::{
            Ballot, Configuration, Decree, DirectoryId, Escaped, IdentifierError, Instant, LogLimit,
            MAX_HOST_NAME, MAX_MEMBER_ID, MAX_MEMBER_SET_COOKIE, MemberId, MemberIdError, MemberSet,
            MemberSetError, Node, Position, ProtocolVersion, RareBranch, SetClaim, SetId, SetProposal,
        };
    }
    mod wire {
        use rsl_core::wire::{
            Announcement, Bootstrap, CHECKSUM_FROM, Checksum, CookieLimit, DecodeError, EMPTY_CHECKSUM,
            EncodeError, Header, Join, LaneAddress, Link, LogRange, MAGIC, Message, MessageId, MessageTraits,
            PACKET_HEADER_SIZE, PREFIX_SIZE, PacketDecoder, Prepare, PrepareAccepted, PrimaryCookie,
            RawHeader, StatusResponse, Vote, VoteContent, checksum, combine, decode_member_set,
            encode_member_set, encode_packet, member_set_size, message_checksum, packet_header, packet_limit,
        };
    }
    mod wire_codec {
        use rsl_core::wire::codec::{
            CookieLimit, Reader, decode_member_set, encode_member_set, length_u32, member_set_size,
            put_ballot, put_member_id, put_primary_cookie,
        };
    }
    mod wire_learn {
        use rsl_core::wire::learn::{MAX_REQUEST, MAX_RESPONSE, message_length};
    }
    mod wire_packet {
        use rsl_core::wire::packet::{
            MAX_MESSAGE_MIB, PACKET_HEADER_SIZE, PacketDecoder, encode_packet, packet_header, packet_limit,
        };
    }
}

#[derive(Default)]
struct Counter(AtomicU64);

impl StateMachine for Counter {
    fn load_state(&self, checkpoint: Option<&mut dyn StateReader>) -> bool {
        checkpoint.is_none()
    }

    fn execute(&self, request: &[u8], execution: &mut Execution) {
        assert!(execution.decree().0 > 0);
        self.0.fetch_add(request.len() as u64, Ordering::Relaxed);
    }

    fn try_save_state(&self, writer: &mut dyn Write) -> bool {
        writer.write_all(b"state").is_ok()
    }
}

/// A service with every option of that version, as its only replica.
#[test]
fn an_earlier_service_runs() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node {
        id: "1".parse().unwrap(),
        ip: Ipv4Addr::new(127, 0, 7, 7),
        rsl_port: 23_000,
        learn_port: 23_001,
        app_port: 0,
        host_name: Bytes::new(),
    };
    let members = MemberSet { nodes: vec![node.clone()], cookie: Bytes::new() };
    let setup = Setup::new(Config::builder(directory.path()).build().unwrap(), ProtocolVersion::V6, node)
        .members(members)
        .serialize_fast_reads(false)
        .independent_heartbeat(true)
        .listen_on_all(false)
        .reload_in_place(false)
        .accept_all_messages(true)
        .zeroed_log(false)
        .queue_limit(ByteSize::mib(1))
        .checkpoint_rate(ByteSize::bytes(0))
        .spawner(Arc::new(NativeThreads));
    let counter = Arc::new(Counter::default());
    let replica = Replica::start(setup, Arc::clone(&counter) as _).unwrap();
    until(|| replica.replicate(b"four".to_vec(), Cookie::NONE, Grouping::default()).is_ok());
    until(|| counter.0.load(Ordering::Relaxed) == 4);
    replica.unload();
    assert_eq!(replica.wait(), Some(StopReason::Unloaded));
}

struct OneLog(tempfile::NamedTempFile);

impl LearnSource for OneLog {
    fn status(&self, _: &Header, _: SocketAddrV4) -> Option<Bytes> {
        None
    }

    fn each_of_votes(&self, _: Decree) -> Box<dyn Iterator<Item = Segment> + '_> {
        let file = OsDisk.open_to_send(self.0.path()).unwrap();
        Box::new(std::iter::once(Segment { file, offset: 4, length: 5 }))
    }
}

#[test]
fn an_earlier_source_sends_its_votes() {
    let mut log = tempfile::NamedTempFile::new().unwrap();
    log.write_all(b"the votes").unwrap();
    let header = Header::new(ProtocolVersion::V6, MemberId::EMPTY, Decree(1), 1, Ballot::EMPTY);
    let mut sent = Vec::<u8>::new();
    OneLog(log).answer_fetch(&Message::FetchVotes(header), &mut sent).unwrap();
    assert_eq!(sent, b"votes");
}
