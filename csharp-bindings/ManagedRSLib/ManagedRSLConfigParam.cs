// The configuration of a machine.
using System;
using System.Runtime.CompilerServices;
using ManagedRSLib.ManagedRSLInterop;

namespace ManagedRSLib
{
    /// <summary>
    /// The configuration of a machine, with the defaults and ranges of the legacy library. Initialize checks the ranges, and
    /// returns false if a value is outside its range. This class is not thread-safe.
    /// </summary>
    public unsafe class ManagedRSLConfigParam : IDisposable
    {
        private const int MaxWorkingDirBytes = 260;

        private rsl_config values;
        private string workingDir = "";
        private bool disposed;

        /// <summary>Creates a configuration with the library's defaults.</summary>
        /// <exception cref="DllNotFoundException">The native library is not there, or is another version.</exception>
        public ManagedRSLConfigParam()
        {
            NativeLibrary.Load();
            values = Defaults();
        }

        /// <summary>Releases nothing, because a configuration has only managed memory.</summary>
        ~ManagedRSLConfigParam()
        {
            Dispose(false);
        }

        /// <summary>The working directory. Its parent must exist.</summary>
        /// <exception cref="ArgumentNullException">The value is null.</exception>
        /// <exception cref="ArgumentException">
        /// The value has more than 260 bytes in UTF-8. The part that fits has been stored.
        /// </exception>
        public string WorkingDir
        {
            get
            {
                ThrowIfDisposed();
                return workingDir;
            }
            set
            {
                ThrowIfDisposed();
                Utf8.Set(ref workingDir, value, MaxWorkingDirBytes + 1, "WorkingDir");
            }
        }

        /// <summary>How long a member starts no election after it has accepted another member's ballot. Seconds, 1..3600.</summary>
        public long NewLeaderGracePeriodSec
        {
            get { return Values.new_leader_grace_period_sec; }
            set { MutableValues().new_leader_grace_period_sec = value; }
        }

        /// <summary>The longest pause between the decrees of an idle primary. Seconds, 1..3600.</summary>
        public long HeartBeatIntervalSec
        {
            get { return Values.heart_beat_interval_sec; }
            set { MutableValues().heart_beat_interval_sec = value; }
        }

        /// <summary>How long a secondary waits without word from a primary before it starts an election. Seconds, 1..3600.</summary>
        public long ElectionDelaySec
        {
            get { return Values.election_delay_sec; }
            set { MutableValues().election_delay_sec = value; }
        }

        /// <summary>The upper limit for the random part of the election delay. Seconds, 0..2^31-1.</summary>
        public long MaxElectionRandomizeSec
        {
            get { return Values.max_election_randomize_sec; }
            set { MutableValues().max_election_randomize_sec = value; }
        }

        /// <summary>How often an initializing member asks the others for their status. Seconds, 1..3600.</summary>
        public long InitializeRetryIntervalSec
        {
            get { return Values.initialize_retry_interval_sec; }
            set { MutableValues().initialize_retry_interval_sec = value; }
        }

        /// <summary>How often a candidate resends a Prepare to disconnected members. Seconds, 1..3600.</summary>
        public long PrepareRetryIntervalSec
        {
            get { return Values.prepare_retry_interval_sec; }
            set { MutableValues().prepare_retry_interval_sec = value; }
        }

        /// <summary>How often the primary resends a vote to disconnected members. Seconds, 1..3600.</summary>
        public long VoteRetryIntervalSec
        {
            get { return Values.vote_retry_interval_sec; }
            set { MutableValues().vote_retry_interval_sec = value; }
        }

        /// <summary>The primary steps down if no majority has accepted a vote within this time. Seconds, 1..3600.</summary>
        public long VoteMaxOutstandingIntervalSec
        {
            get { return Values.vote_max_outstanding_interval_sec; }
            set { MutableValues().vote_max_outstanding_interval_sec = value; }
        }

        /// <summary>How often the primary looks for a checkpoint to copy. Seconds, 1..3600.</summary>
        public long CPQueryRetryIntervalSec
        {
            get { return Values.cp_query_retry_interval_sec; }
            set { MutableValues().cp_query_retry_interval_sec = value; }
        }

        /// <summary>The time between checkpoints, in seconds. With 0, only the size of the log makes one due.</summary>
        public long MaxCheckpointIntervalSec
        {
            get { return Values.max_checkpoint_interval_sec; }
            set { MutableValues().max_checkpoint_interval_sec = value; }
        }

        /// <summary>How often Join messages to a new configuration are repeated. Seconds, 1..3600.</summary>
        public long JoinMessagesIntervalSec
        {
            get { return Values.join_messages_interval_sec; }
            set { MutableValues().join_messages_interval_sec = value; }
        }

        /// <summary>The log length at which a new log file and a checkpoint are due. MiB, 1..102400.</summary>
        public long MaxLogLenMB
        {
            get { return Values.max_log_len_mb; }
            set { MutableValues().max_log_len_mb = value; }
        }

        /// <summary>A packet must be written within this time. Seconds, 1..3600.</summary>
        public uint SendTimeoutSec
        {
            get { return Values.send_timeout_sec; }
            set { MutableValues().send_timeout_sec = value; }
        }

        /// <summary>How often the primary resends a vote to connected members. Seconds, 1..3600.</summary>
        public uint ReceiveTimeoutSec
        {
            get { return Values.receive_timeout_sec; }
            set { MutableValues().receive_timeout_sec = value; }
        }

        /// <summary>The size of the cache for votes that arrive while a member catches up. MiB, 1..1024.</summary>
        public uint MaxCacheLengthMB
        {
            get { return Values.max_cache_length_mb; }
            set { MutableValues().max_cache_length_mb = value; }
        }

        /// <summary>Initialize checks the range of this value, which has no other effect. 1..2^31-1.</summary>
        public uint MaxVotesInLog
        {
            get { return Values.max_votes_in_log; }
            set { MutableValues().max_votes_in_log = value; }
        }

        /// <summary>How many packets may wait for one member before broadcasts skip that member. 1..2^31-1.</summary>
        public uint MaxOutstandingPerReplica
        {
            get { return Values.max_outstanding_per_replica; }
            set { MutableValues().max_outstanding_per_replica = value; }
        }

        /// <summary>The number of checkpoint files that are kept. 1..2^31-1.</summary>
        public uint MaxCheckpoints
        {
            get { return Values.max_checkpoints; }
            set { MutableValues().max_checkpoints = value; }
        }

        /// <summary>The number of log files that are kept. 1..2^31-1.</summary>
        public uint MaxLogs
        {
            get { return Values.max_logs; }
            set { MutableValues().max_logs = value; }
        }

        /// <summary>How much the log length is randomized. Percent, 0..100.</summary>
        public uint LogLenRandomize
        {
            get { return Values.log_len_randomize; }
            set { MutableValues().log_len_randomize = value; }
        }

        /// <summary>How much the election delay is randomized. Percent, 0..100.</summary>
        public uint ElectionRandomize
        {
            get { return Values.election_randomize; }
            set { MutableValues().election_randomize = value; }
        }

        /// <summary>How many decrees ahead of the executed one a fast read may wait for.</summary>
        public uint FastReadSeqThreshold
        {
            get { return Values.fast_read_seq_threshold; }
            set { MutableValues().fast_read_seq_threshold = value; }
        }

        /// <summary>
        /// How many MiB of chosen votes stay in memory until they are executed. With 0, <see cref="MaxCacheLengthMB"/> applies.
        /// </summary>
        public uint InMemoryExecutionQueueSizeMB
        {
            get { return Values.in_memory_execution_queue_size_mb; }
            set { MutableValues().in_memory_execution_queue_size_mb = value; }
        }

        /// <summary>The number of threads for fast reads. 0 means one for each logical processor. 0..100.</summary>
        public uint NumReaderThreads
        {
            get { return Values.num_reader_threads; }
            set { MutableValues().num_reader_threads = value; }
        }

        /// <summary>The size of the largest packet, which must be the same on every member. MiB, 1..2^31-1.</summary>
        public uint MaxMessageSizeMB
        {
            get { return Values.max_message_size_mb; }
            set { MutableValues().max_message_size_mb = value; }
        }

        /// <summary>
        /// A checkpoint of more than this many GiB raises an alert, and 0 turns that off. The legacy managed API lacks this
        /// property.
        /// </summary>
        public uint MaxCheckpointSizeGB
        {
            get { return Values.max_checkpoint_size_gb; }
            set { MutableValues().max_checkpoint_size_gb = value; }
        }

        /// <summary>
        /// Free space for fewer than this many checkpoints raises an alert, and 0 turns that off. The legacy managed API lacks this
        /// property.
        /// </summary>
        public uint MinCheckpointSpaceFileCount
        {
            get { return Values.min_checkpoint_space_file_count; }
            set { MutableValues().min_checkpoint_space_file_count = value; }
        }

        /// <summary>
        /// A packet of more than this many MiB raises an alert, and 0 turns that off. The legacy managed API lacks this property.
        /// </summary>
        public uint MaxMessageAlertSizeMB
        {
            get { return Values.max_message_alert_size_mb; }
            set { MutableValues().max_message_alert_size_mb = value; }
        }

        /// <summary>Whether a member may start an election while chosen decrees are waiting for execution.</summary>
        public bool AllowPrimaryPromotionWhileCatchingUp
        {
            get { return HasFlag(Abi.RSL_CFG_PROMOTE_WHILE_CATCHING_UP); }
            set { SetFlag(Abi.RSL_CFG_PROMOTE_WHILE_CATCHING_UP, value); }
        }

        /// <summary>
        /// Whether the flag of SetAcceptMessages decides if messages are answered. AcceptMessageFromReplica is then not called.
        /// </summary>
        public bool UseGlobalAcceptMessagesFlag
        {
            get { return HasFlag(Abi.RSL_CFG_GLOBAL_ACCEPT_FLAG); }
            set { SetFlag(Abi.RSL_CFG_GLOBAL_ACCEPT_FLAG, value); }
        }

        /// <summary>
        /// Whether the data is kept in a subdirectory of WorkingDir that is named after the member id. The legacy managed API lacks
        /// this property.
        /// </summary>
        public bool AddMemberIdToWorkingDir
        {
            get { return HasFlag(Abi.RSL_CFG_MEMBER_ID_IN_WORKING_DIR); }
            set { SetFlag(Abi.RSL_CFG_MEMBER_ID_IN_WORKING_DIR, value); }
        }

        /// <summary>
        /// This has no effect, because the library uses no overlapped reads. The legacy managed API lacks this property.
        /// </summary>
        public bool CancelDiskIo
        {
            get { return HasFlag(Abi.RSL_CFG_CANCEL_DISK_IO); }
            set { SetFlag(Abi.RSL_CFG_CANCEL_DISK_IO, value); }
        }

        private rsl_config Values
        {
            get
            {
                ThrowIfDisposed();
                return values;
            }
        }

        /// <summary>Disposes the configuration. Its properties then throw <see cref="ObjectDisposedException"/>.</summary>
        public void Dispose()
        {
            Dispose(true);
            GC.SuppressFinalize(this);
        }

        /// <summary>Does the work of <see cref="Dispose()"/>.</summary>
        protected virtual void Dispose(bool disposing)
        {
            disposed = true;
        }

        /// <summary>Returns a copy for a native call. The directory is returned separately, because the caller has to pin it.</summary>
        internal rsl_config Copy(out byte[] directory)
        {
            directory = Utf8.Bytes(WorkingDir);
            return values;
        }

        [MethodImpl(MethodImplOptions.NoInlining)]
        private static rsl_config Defaults()
        {
            var defaults = new rsl_config { struct_size = (uint)sizeof(rsl_config) };
            Status.Check(NativeMethods.rsl_config_defaults(&defaults));
            return defaults;
        }

        private ref rsl_config MutableValues()
        {
            ThrowIfDisposed();
            return ref values;
        }

        private bool HasFlag(uint flag)
        {
            return (Values.flags & flag) != 0;
        }

        private void SetFlag(uint flag, bool on)
        {
            ThrowIfDisposed();
            values.flags = on ? values.flags | flag : values.flags & ~flag;
        }

        private void ThrowIfDisposed()
        {
            if (disposed)
            {
                throw new ObjectDisposedException("ManagedRSLConfigParam");
            }
        }
    }
}
