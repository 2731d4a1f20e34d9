// What this library can do beyond the legacy managed API: switches of the process, and more of a machine.
using System;
using System.Diagnostics.CodeAnalysis;
using System.IO;
using System.Runtime.CompilerServices;
using System.Text;
using ManagedRSLib.ManagedRSLInterop;

namespace ManagedRSLib
{
    /// <summary>Additions to the legacy API. All of them leave legacy behaviour as it is unless they are used.</summary>
    public static unsafe class ManagedRSLExtensions
    {
        /// <summary>
        /// Makes listenOnAllIPs count in the forms of Init without subject names, which listen on all addresses otherwise. To
        /// be set before Init.
        /// </summary>
        public static bool HonorListenOnAllIPs { get; set; }

        /// <summary>
        /// Asked before the library ends the process in an orderly way, with exit code 0: a replica has copied a checkpoint, or
        /// relinquished, and has to be started again. False keeps the process: the machine restarts in place, as with
        /// <see cref="ReloadInPlace"/>. Null = the process ends. Each AppDomain is asked about its own machines.
        /// </summary>
        [AllowNull, MaybeNull]
        public static Func<int, bool> EndingProcess { get; set; }

        /// <summary>
        /// Machines that are initialised from now on go on in place after a copied checkpoint, or when they gave up being
        /// primary, instead of ending the process for a restart: requests are aborted, NotifyStatus(false) if it was primary, no
        /// ShutDown, then LoadState on a thread of the machine, which must replace the whole state. Nobody is asked.
        /// </summary>
        public static bool ReloadInPlace { get; set; }

        /// <summary>
        /// Machines that are initialised from now on answer every message; AcceptMessageFromReplica is not called, which saves
        /// two changes of threads per vote.
        /// </summary>
        public static bool AcceptAllMessages { get; set; }

        /// <summary>
        /// Machines that are initialised from now on write their log over zeroes, which is quicker to sync. Only for sets
        /// without legacy members, which fail on the zeroes that a killed process leaves; after a power failure the machine has
        /// to be started with the same setting.
        /// </summary>
        public static bool ZeroedLog { get; set; }

        /// <summary>
        /// Machines that are initialised from now on start although their log is damaged: they keep what comes before the damage, and
        /// vote only after all other members have answered and they have learned what those have.
        /// </summary>
        public static bool RepairDamage { get; set; }

        /// <summary>
        /// A primary among the machines that are initialised from now on begins to have several votes in flight as soon as all members
        /// know protocol version 7. There is no way back: legacy members and earlier releases then cannot participate or read the
        /// log.
        /// </summary>
        public static bool Pipelining { get; set; }

        /// <summary>
        /// Machines that are initialised from now on run their callbacks on native threads that they share, for processes with
        /// hundreds of machines. Order and exclusion stay, and a callback that blocks delays no other machine. ThreadStatic state
        /// does not work.
        /// </summary>
        public static bool SharedCallbacks { get; set; }

        /// <summary>
        /// MiB per second that machines which are initialised from now on save or copy a checkpoint with at most, so that the
        /// disk is left to the log; 0 = no limit.
        /// </summary>
        public static uint CheckpointRateMB { get; set; }

        /// <summary>
        /// A primary among the machines that are initialised from now on steps down when no majority has answered anything for so
        /// many seconds, or when its log has hung for as long; 0 = the election delay.
        /// </summary>
        public static uint MajorityTimeoutSec { get; set; }

        /// <summary>
        /// Machines that are initialised from now on end the process with 1 when a write to their log takes longer than so many
        /// seconds; 0 = never.
        /// </summary>
        public static uint DiskHangLimitSec { get; set; }

        /// <summary>The metrics of all machines of the process in the text format of Prometheus.</summary>
        public static string GetMetrics()
        {
            for (var buffer = new byte[65536]; ;)
            {
                fixed (byte* bytes = buffer)
                {
                    var length = (int)NativeMethods.rsl_metrics(bytes, (UIntPtr)(uint)buffer.Length);
                    if (length < buffer.Length)
                    {
                        return Encoding.UTF8.GetString(buffer, 0, length);
                    }
                    buffer = new byte[length + 4096];
                }
            }
        }

        /// <summary>
        /// Serves the metrics, /healthz and /readyz over HTTP at an address such as 127.0.0.1:9464, until the next call; null ends
        /// it. Port 0 chooses a free one. There is no authentication.
        /// </summary>
        /// <returns>The port; 0 when it ends.</returns>
        /// <exception cref="InvalidOperationException">The address cannot be used.</exception>
        public static int ServeMetrics([AllowNull] string address)
        {
            ushort port = 0;
            fixed (byte* bytes = Utf8.Bytes(address))
            {
                Status.Check(NativeMethods.rsl_metrics_listen(bytes, &port));
            }
            return port;
        }

        /// <summary>
        /// Sets any setting of docs/SETTINGS.md for the later calls of Initialize, such as "election_delay" to "3 s". Initialize
        /// throws an InvalidOperationException when no setting has the name, or the value does not suit it.
        /// </summary>
        public static void SetRSLSetting(this ManagedRSLStateMachine machine, string name, string value)
        {
            if (machine == null || name == null || value == null)
            {
                throw new ArgumentNullException(machine == null ? "machine" : name == null ? "name" : "value");
            }
            machine.KeepSetting(name, value);
        }

        /// <summary>
        /// With true, every log entry of the levels Warning, Error and Alert also goes to NotificationsCallback, with its fields as the
        /// message; log files are written as before. The callback then runs on any thread of the library, which waits for it and for
        /// the garbage collector. It must not call the library. This holds for the process, and may be set at any time.
        /// </summary>
        public static void NotifyWarnings(bool yes)
        {
            NativeLibrary.Load();
            NotifyWarningsLoaded(yes);
        }

        /// <summary>Why the last Initialize or Replay of the machine has returned false; null after one that has returned true.</summary>
        [return: MaybeNull]
        public static string GetRSLStartFailure(this ManagedRSLStateMachine machine)
        {
            if (machine == null)
            {
                throw new ArgumentNullException("machine");
            }
            return machine.StartFailure();
        }

        /// <summary>
        /// As `rsl vouch`: lets a replica vote that waits because its directory is empty or has lost something. It may be running. That
        /// is safe if the member has never voted. Otherwise acknowledged requests are lost if only absent members have them, and those
        /// members must not return with their directories. So call it on an operator's command, never at every start.
        /// </summary>
        /// <param name="directory">Where its logs are: by default the subdirectory of WorkingDir that is named like the member id.</param>
        /// <exception cref="InvalidOperationException">The directory does not wait.</exception>
        /// <exception cref="IOException">It cannot be read or written.</exception>
        public static void Vouch(string directory)
        {
            if (directory == null)
            {
                throw new ArgumentNullException("directory");
            }
            NativeLibrary.Load();
            VouchLoaded(directory);
        }

        /// <summary>Whether the machine is a primary or a secondary in touch with one. Waits for nothing.</summary>
        public static bool IsInStableState(this ManagedRSLStateMachine machine)
        {
            return NativeMethods.rsl_machine_is_stable(Native(machine)) != 0;
        }

        /// <summary>As ReplicateRequest, but alone in its decree.</summary>
        public static RSLResponse ReplicateRequestExclusiveVote(this ManagedRSLStateMachine machine, byte[] request, [AllowNull] object cookie)
        {
            Native(machine);
            if (request == null)
            {
                throw new ArgumentNullException("request");
            }
            return machine.Replicate(request, 0, request.Length, cookie, Abi.RSL_REQ_EXCLUSIVE);
        }

        /// <summary>The state of the machine's consensus, for operators and tests; null when it has ended.</summary>
        [return: MaybeNull]
        public static ManagedRSLEngineStatus GetEngineStatus(this ManagedRSLStateMachine machine)
        {
            var status = new rsl_engine_status { struct_size = (uint)sizeof(rsl_engine_status) };
            var result = NativeMethods.rsl_machine_engine_status(Native(machine), &status);
            return result == Abi.RSL_OK ? new ManagedRSLEngineStatus(&status) : null;
        }

        /// <summary>The logs that a restart or a lagging member needs, oldest first.</summary>
        public static ManagedRSLLogFile[] GetLogFiles(this ManagedRSLStateMachine machine)
        {
            var handle = Native(machine);
            // Files may come between two calls, but not for ever.
            for (var attempt = 0; attempt < 10; attempt++)
            {
                UIntPtr count;
                var files = new rsl_log_file[32 << attempt];
                fixed (rsl_log_file* first = files)
                {
                    var result = NativeMethods.rsl_machine_log_files(handle, first, (UIntPtr)(uint)files.Length, &count);
                    if (result == Abi.RSL_OK)
                    {
                        Array.Resize(ref files, (int)count);
                        return Array.ConvertAll(files, file => new ManagedRSLLogFile(file));
                    }
                    if (result != Abi.RSL_E_BUFFER_TOO_SMALL)
                    {
                        break;
                    }
                }
            }
            return new ManagedRSLLogFile[0];
        }

        /// <summary>The switches of a machine that starts now.</summary>
        internal static uint ConfigFlags
        {
            get
            {
                return (ReloadInPlace ? (uint)Abi.RSL_CFG_RELOAD_IN_PLACE : 0) | (AcceptAllMessages ? (uint)Abi.RSL_CFG_ACCEPT_ALL_MESSAGES : 0) |
                       (ZeroedLog ? (uint)Abi.RSL_CFG_ZEROED_LOG : 0) |
                       (RepairDamage ? (uint)Abi.RSL_CFG_REPAIR_DAMAGE : 0) |
                       (Pipelining ? (uint)Abi.RSL_CFG_PIPELINING : 0) |
                       (SharedCallbacks ? (uint)Abi.RSL_CFG_SHARED_CALLBACKS : 0);
            }
        }

        internal static bool MayEndProcess(int code)
        {
            var ending = EndingProcess;
            return ending == null || ending(code);
        }

        [MethodImpl(MethodImplOptions.NoInlining)]
        private static void NotifyWarningsLoaded(bool yes)
        {
            NativeMethods.rsl_notify_warnings(yes ? 1 : 0);
        }

        [MethodImpl(MethodImplOptions.NoInlining)]
        private static void VouchLoaded(string directory)
        {
            fixed (byte* path = Utf8.Bytes(directory))
            {
                var status = NativeMethods.rsl_vouch(path);
                if (status == Abi.RSL_E_IO)
                {
                    throw new IOException(Status.LastError());
                }
                Status.Check(status);
            }
        }

        private static MachineHandle Native(ManagedRSLStateMachine machine)
        {
            if (machine == null)
            {
                throw new ArgumentNullException("machine");
            }
            return machine.Native();
        }
    }

    /// <summary>What a machine does in consensus.</summary>
    public enum ManagedRSLRole
    {
        /// <summary>No member of the configuration.</summary>
        Inactive = 0,
        /// <summary>Primary.</summary>
        Primary = 1,
        /// <summary>Follows a primary, or waits for one.</summary>
        Secondary = 2,
        /// <summary>Stands for election.</summary>
        Preparing = 3,
        /// <summary>Has just started.</summary>
        Initializing = 4
    }

    /// <summary>A log file that is served.</summary>
    public sealed class ManagedRSLLogFile
    {
        internal ManagedRSLLogFile(rsl_log_file file)
        {
            First = file.first;
            Last = file.last;
            Length = file.len;
        }

        /// <summary>Its first decree; 0 = it holds no vote.</summary>
        public ulong First { get; private set; }

        /// <summary>Its last decree.</summary>
        public ulong Last { get; private set; }

        /// <summary>Bytes of its records.</summary>
        public ulong Length { get; private set; }
    }

    /// <summary>The state of a machine's consensus at one moment.</summary>
    public sealed unsafe class ManagedRSLEngineStatus
    {
        internal ManagedRSLEngineStatus(rsl_engine_status* status)
        {
            Role = (ManagedRSLRole)status->role;
            Version = status->version;
            IsSaving = status->is_saving != 0;
            Configuration = status->configuration;
            StateConfiguration = status->state_configuration;
            Defunct = status->defunct;
            AcceptedConfiguration = status->accepted_configuration;
            AcceptedDecree = status->accepted_decree;
            AcceptedBallot = status->accepted_ballot;
            PromisedBallot = status->promised_ballot;
            AcceptedMember = Utf8.Get(status->accepted_member, Abi.RSL_MEMBER_ID_SIZE);
            PromisedMember = Utf8.Get(status->promised_member, Abi.RSL_MEMBER_ID_SIZE);
            CurrentPrimary = Utf8.Get(status->current_primary, Abi.RSL_MEMBER_ID_SIZE);
            CheckpointedDecree = status->checkpointed_decree;
            CheckpointSize = status->checkpoint_size;
            SaveCheckpointAt = status->save_checkpoint_at;
            CopyCheckpointAt = status->copy_checkpoint_at;
        }

        /// <summary>What the machine does.</summary>
        public ManagedRSLRole Role { get; private set; }

        /// <summary>The protocol version it speaks now.</summary>
        public int Version { get; private set; }

        /// <summary>A checkpoint is being saved.</summary>
        public bool IsSaving { get; private set; }

        /// <summary>Number of the configuration that votes.</summary>
        public uint Configuration { get; private set; }

        /// <summary>Number of the configuration in the executed state.</summary>
        public uint StateConfiguration { get; private set; }

        /// <summary>Highest defunct configuration number.</summary>
        public uint Defunct { get; private set; }

        /// <summary>Configuration number of the newest accepted vote.</summary>
        public uint AcceptedConfiguration { get; private set; }

        /// <summary>Decree of the newest accepted vote.</summary>
        public ulong AcceptedDecree { get; private set; }

        /// <summary>Number of its ballot.</summary>
        public uint AcceptedBallot { get; private set; }

        /// <summary>Owner of its ballot.</summary>
        public string AcceptedMember { get; private set; }

        /// <summary>Number of the highest ballot promised.</summary>
        public uint PromisedBallot { get; private set; }

        /// <summary>Owner of the highest ballot promised.</summary>
        public string PromisedMember { get; private set; }

        /// <summary>The member named in the newest accepted ballot; empty = unknown.</summary>
        public string CurrentPrimary { get; private set; }

        /// <summary>Decree of the newest checkpoint; 0 = none.</summary>
        public ulong CheckpointedDecree { get; private set; }

        /// <summary>Size of its file.</summary>
        public ulong CheckpointSize { get; private set; }

        /// <summary>A checkpoint is to be saved at this decree; 0 = none.</summary>
        public ulong SaveCheckpointAt { get; private set; }

        /// <summary>A checkpoint is to be copied at this decree; 0 = none.</summary>
        public ulong CopyCheckpointAt { get; private set; }
    }
}
