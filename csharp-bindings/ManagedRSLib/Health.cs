// What a machine reports about its members and its work.
using System;
using ManagedRSLib.ManagedRSLInterop;

namespace ManagedRSLib
{
    /// <summary>What a primary knows about one member. Times are in UTC, and <see cref="DateTime.MinValue"/> means never.</summary>
    public class ManagedReplicaHealth
    {
        private static readonly DateTime Epoch = new DateTime(1970, 1, 1);

        /// <summary>Creates an entry without information, whose MemberId is null.</summary>
        public ManagedReplicaHealth()
        {
        }

        internal unsafe ManagedReplicaHealth(rsl_health* health)
        {
            MemberId = Utf8.Get(health->member_id, Abi.RSL_MEMBER_ID_SIZE);
            IsConnected = health->connected != 0;
            IsPrimary = health->is_primary != 0;
            NumOutstanding = health->num_outstanding;
            ConsecutiveFailures = (int)Math.Min(health->consecutive_failures, int.MaxValue);
            FailedAt = ConsecutiveFailures == 0 ? DateTime.MinValue : Time(health->failed_at_us);
            LastRequestSentAt = Time(health->last_request_sent_at_us);
            LastRequestVotedAt = Time(health->last_request_voted_at_us);
            LastVotePayload = health->last_vote_payload;
            NeedsResolve = health->needs_resolve != 0;
        }

        /// <summary>The id of the member. It is empty in an entry of MemberSetHealth that holds no information.</summary>
        public string MemberId { get; set; }

        /// <summary>Whether the member is connected, as far as the primary knows.</summary>
        public bool IsConnected { get; set; }

        /// <summary>Whether the member is the primary that has made this report.</summary>
        public bool IsPrimary { get; set; }

        /// <summary>The number of packets for the member that are queued or being sent.</summary>
        public int NumOutstanding { get; set; }

        /// <summary>When the member was marked as failed. It is <see cref="DateTime.MinValue"/> while there are no failures.</summary>
        public DateTime FailedAt { get; set; }

        /// <summary>The number of sends that have failed since the last successful one.</summary>
        public int ConsecutiveFailures { get; set; }

        /// <summary>When the last send has ended, whether or not it has succeeded.</summary>
        public DateTime LastRequestSentAt { get; set; }

        /// <summary>When the member's last answer to a vote has arrived.</summary>
        public DateTime LastRequestVotedAt { get; set; }

        /// <summary>The payload of the member's last answer to a vote.</summary>
        public ulong LastVotePayload { get; set; }

        /// <summary>Whether the member's address still has to be resolved.</summary>
        public bool NeedsResolve { get; set; }

        /// <summary>Converts microseconds since 1970 to a time, rounded down to milliseconds. 0 means never.</summary>
        internal static DateTime Time(long microseconds)
        {
            return microseconds == 0
                ? DateTime.MinValue
                : Epoch.AddTicks(microseconds / 1000 * TimeSpan.TicksPerMillisecond);
        }
    }

    /// <summary>The statistics of a machine for the period since the previous snapshot.</summary>
    public class ManagedRSLStats
    {
        /// <summary>The length of the period.</summary>
        public ulong captureTimeInMicroseconds;
        /// <summary>How far the current sequence number has advanced.</summary>
        public ulong decreesExecuted;
        /// <summary>The number of votes that were read from the log, and of files that were served.</summary>
        public ulong logReads;
        /// <summary>The total size of those reads.</summary>
        public ulong logReadBytes;
        /// <summary>The total duration of those reads.</summary>
        public ulong logReadMicroseconds;
        /// <summary>The duration of the longest read.</summary>
        public uint logReadMaxMicroseconds;
        /// <summary>The number of votes that were appended to the log.</summary>
        public ulong logWrites;
        /// <summary>The total size of those writes.</summary>
        public ulong logWriteBytes;
        /// <summary>The total duration of those writes.</summary>
        public ulong logWriteMicroseconds;
        /// <summary>The duration of the longest write.</summary>
        public uint logWriteMaxMicroseconds;
        /// <summary>The total time from the proposal of each vote until a majority has accepted it.</summary>
        public ulong votingTimeMicroseconds;
        /// <summary>The longest such time for one vote.</summary>
        public uint votingTimeMaxMicroseconds;

        internal static unsafe ManagedRSLStats Of(rsl_stats* stats)
        {
            return new ManagedRSLStats
            {
                captureTimeInMicroseconds = stats->capture_time_us,
                decreesExecuted = stats->decrees_executed,
                logReads = stats->log_reads,
                logReadBytes = stats->log_read_bytes,
                logReadMicroseconds = stats->log_read_us,
                logReadMaxMicroseconds = stats->log_read_max_us,
                logWrites = stats->log_writes,
                logWriteBytes = stats->log_write_bytes,
                logWriteMicroseconds = stats->log_write_us,
                logWriteMaxMicroseconds = stats->log_write_max_us,
                votingTimeMicroseconds = stats->voting_time_us,
                votingTimeMaxMicroseconds = stats->voting_time_max_us
            };
        }
    }
}
