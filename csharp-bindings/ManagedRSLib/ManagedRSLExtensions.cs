// The additions to the legacy managed API, which are process-wide switches and further methods of a machine.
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
        /// Makes the overloads of Init without subject names obey listenOnAllIPs. Otherwise they listen on all addresses. Set it
        /// before Init.
        /// </summary>
        public static bool HonorListenOnAllIPs { get; set; }

        /// <summary>
        /// The library calls this before it ends the process with exit code 0, which it does when a replica has copied a checkpoint
        /// or stepped down and needs a restart. If it returns false, the process continues and the machine restarts in place, as
        /// with <see cref="ReloadInPlace"/>. If it is null, the process ends. Each AppDomain is asked about its own machines.
        /// </summary>
        [AllowNull, MaybeNull]
        public static Func<int, bool> EndingProcess { get; set; }

        /// <summary>
        /// Machines that are initialised from now on restart in place after they have copied a checkpoint or stepped down, and do
        /// not end the process. Such a machine aborts its requests, and calls NotifyStatus(false) if it was the primary. It then
        /// calls LoadState on one of its threads, which must replace the whole state. Neither ShutDown nor
        /// <see cref="EndingProcess"/> is called.
        /// </summary>
        public static bool ReloadInPlace { get; set; }

        /// <summary>
        /// Machines that are initialised from now on answer every message without calling AcceptMessageFromReplica, which saves two
        /// thread switches per vote.
        /// </summary>
        public static bool AcceptAllMessages { get; set; }

        /// <summary>
        /// Machines that are initialised from now on write their log over zeroes, which is quicker to sync. Use it only in sets
        /// without legacy members, because the legacy library fails on the zeroes that a killed process leaves. After a power
        /// failure, the machine must be started with the same setting.
        /// </summary>
        public static bool ZeroedLog { get; set; }

        /// <summary>
        /// Machines that are initialised from now on start although their log is damaged. They keep what comes before the damage,
        /// and vote only after all other members have answered and they have learned what those have.
        /// </summary>
        public static bool RepairDamage { get; set; }

        /// <summary>
        /// A primary among the machines that are initialised from now on begins to have several votes in flight as soon as all members
        /// know protocol version 7. There is no way back: legacy members then cannot participate or read the
        /// log.
        /// </summary>
        public static bool Pipelining { get; set; }

        /// <summary>
        /// Machines that are initialised from now on run their callbacks on native threads that they share, for processes with
        /// hundreds of machines. The callbacks keep their order and their mutual exclusion, and a callback that blocks delays no
        /// other machine. ThreadStatic state does not work.
        /// </summary>
        public static bool SharedCallbacks { get; set; }

        /// <summary>
        /// The highest rate, in MiB per second, at which machines that are initialised from now on save or copy a checkpoint. It
        /// leaves disk bandwidth for the log. 0 means no limit.
        /// </summary>
        public static uint CheckpointRateMB { get; set; }

        /// <summary>
        /// A primary among the machines that are initialised from now on steps down when no majority has answered anything for this
        /// many seconds, or when its log has hung for as long. 0 means the election delay.
        /// </summary>
        public static uint MajorityTimeoutSec { get; set; }

        /// <summary>
        /// Machines that are initialised from now on end the process with exit code 1 when a write to their log takes longer than
        /// this many seconds. 0 means never.
        /// </summary>
        public static uint DiskHangLimitSec { get; set; }

        /// <summary>Returns the metrics of all machines of the process in the text format of Prometheus.</summary>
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
        /// Serves the metrics, /healthz and /readyz over HTTP at an address such as 127.0.0.1:9464, until the next call. Null stops
        /// the server, and port 0 chooses a free port. There is no authentication.
        /// </summary>
        /// <returns>The port, or 0 if the call has stopped the server.</returns>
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
            machine.StoreNamedSetting(name, value);
        }

        /// <summary>
        /// With true, every log entry of the levels Warning, Error and Alert also goes to NotificationsCallback, with its fields as
        /// the message. Log files are written as before. The callback then runs on any thread of the library, which waits for it
        /// and for the garbage collector. It must not call the library. This holds for the process, and may be set at any time.
        /// </summary>
        public static void NotifyWarnings(bool yes)
        {
            NativeLibrary.Load();
            NotifyWarningsLoaded(yes);
        }

        /// <summary>
        /// Returns why the last Initialize or Replay of the machine has returned false, or null if that call has succeeded.
        /// </summary>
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
        /// Like `rsl init`, lets a member begin a new set. A majority of a new service's founders needs that. The member may
        /// be running. Call it once, when a set is created, and never at every start: members that have lost their disks would then
        /// begin an empty set.
        /// </summary>
        /// <param name="directory">
        /// The member directory, which is created if it is missing. By default, that is the subdirectory of WorkingDir that is named
        /// after the member id.
        /// </param>
        /// <exception cref="InvalidOperationException">The directory has a history, or is not a member directory.</exception>
        /// <exception cref="IOException">The directory cannot be read or written.</exception>
        public static void InitDirectory(string directory)
        {
            if (directory == null)
            {
                throw new ArgumentNullException("directory");
            }
            NativeLibrary.Load();
            InitDirectoryLoaded(directory);
        }

        /// <summary>
        /// Like `rsl vouch`, allows a replica to vote although its directory is empty or has lost data. The replica may be running.
        /// The call is safe if the member has never voted. Otherwise acknowledged requests are lost if only absent members have
        /// them, and those members must not return with their directories. So call it on an operator's command, never at every
        /// start.
        /// </summary>
        /// <param name="directory">
        /// The directory of the replica's logs. By default, that is the subdirectory of WorkingDir that is named after the member
        /// id.
        /// </param>
        /// <exception cref="InvalidOperationException">The replica of that directory is not waiting for permission to vote.</exception>
        /// <exception cref="IOException">The directory cannot be read or written.</exception>
        public static void Vouch(string directory)
        {
            if (directory == null)
            {
                throw new ArgumentNullException("directory");
            }
            NativeLibrary.Load();
            VouchLoaded(directory);
        }

        /// <summary>
        /// Returns whether the machine is the primary, or a secondary that is in contact with one. It does not block.
        /// </summary>
        public static bool IsInStableState(this ManagedRSLStateMachine machine)
        {
            return NativeMethods.rsl_machine_is_stable(HandleOf(machine)) != 0;
        }

        /// <summary>Like ReplicateRequest, but the request gets a decree of its own.</summary>
        public static RSLResponse ReplicateRequestExclusiveVote(this ManagedRSLStateMachine machine, byte[] request, [AllowNull] object cookie)
        {
            HandleOf(machine);
            if (request == null)
            {
                throw new ArgumentNullException("request");
            }
            return machine.Replicate(request, 0, request.Length, cookie, Abi.RSL_REQ_EXCLUSIVE);
        }

        /// <summary>
        /// Returns the state of the consensus engine, for operators and tests. Returns null if the machine has ended.
        /// </summary>
        [return: MaybeNull]
        public static ManagedRSLEngineStatus GetEngineStatus(this ManagedRSLStateMachine machine)
        {
            var status = new rsl_engine_status { struct_size = (uint)sizeof(rsl_engine_status) };
            var result = NativeMethods.rsl_machine_engine_status(HandleOf(machine), &status);
            return result == Abi.RSL_OK ? new ManagedRSLEngineStatus(&status) : null;
        }

        /// <summary>Returns the log files that a restart or a lagging member needs, the oldest first.</summary>
        public static ManagedRSLLogFile[] GetLogFiles(this ManagedRSLStateMachine machine)
        {
            var handle = HandleOf(machine);
            // New files may appear between two calls, so the buffer doubles with each attempt.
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

        /// <summary>The configuration flags that the switches above give to a machine that starts now.</summary>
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
        private static void InitDirectoryLoaded(string directory)
        {
            fixed (byte* path = Utf8.Bytes(directory))
            {
                CheckDirectoryStatus(NativeMethods.rsl_init_directory(path));
            }
        }

        [MethodImpl(MethodImplOptions.NoInlining)]
        private static void VouchLoaded(string directory)
        {
            fixed (byte* path = Utf8.Bytes(directory))
            {
                CheckDirectoryStatus(NativeMethods.rsl_vouch(path));
            }
        }

        private static void CheckDirectoryStatus(int status)
        {
            if (status == Abi.RSL_E_IO)
            {
                throw new IOException(Status.LastError());
            }
            Status.Check(status);
        }

        private static MachineHandle HandleOf(ManagedRSLStateMachine machine)
        {
            if (machine == null)
            {
                throw new ArgumentNullException("machine");
            }
            return machine.RequireNativeHandle();
        }
    }

    /// <summary>The role of a machine in the consensus protocol.</summary>
    public enum ManagedRSLRole
    {
        /// <summary>The machine is not a member of the configuration.</summary>
        Inactive = 0,
        /// <summary>The machine is the primary.</summary>
        Primary = 1,
        /// <summary>The machine follows a primary, or waits for one.</summary>
        Secondary = 2,
        /// <summary>The machine is a candidate in an election.</summary>
        Preparing = 3,
        /// <summary>The machine has just started, or is catching up with the other members.</summary>
        Initializing = 4
    }

    /// <summary>A log file that the machine serves to other members.</summary>
    public sealed class ManagedRSLLogFile
    {
        internal ManagedRSLLogFile(rsl_log_file file)
        {
            First = file.first;
            Last = file.last;
            Length = file.len;
        }

        /// <summary>The first decree in the file, or 0 if the file holds no vote.</summary>
        public ulong First { get; private set; }

        /// <summary>The last decree in the file.</summary>
        public ulong Last { get; private set; }

        /// <summary>The size of the file's records in bytes.</summary>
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

        /// <summary>The role of the machine.</summary>
        public ManagedRSLRole Role { get; private set; }

        /// <summary>The protocol version that the machine uses now.</summary>
        public int Version { get; private set; }

        /// <summary>Whether a checkpoint is being saved.</summary>
        public bool IsSaving { get; private set; }

        /// <summary>The number of the configuration that votes.</summary>
        public uint Configuration { get; private set; }

        /// <summary>The number of the configuration in the executed state.</summary>
        public uint StateConfiguration { get; private set; }

        /// <summary>The highest configuration number that is defunct.</summary>
        public uint Defunct { get; private set; }

        /// <summary>The configuration number of the newest accepted vote.</summary>
        public uint AcceptedConfiguration { get; private set; }

        /// <summary>The decree of the newest accepted vote.</summary>
        public ulong AcceptedDecree { get; private set; }

        /// <summary>The ballot number of the newest accepted vote.</summary>
        public uint AcceptedBallot { get; private set; }

        /// <summary>The member that owns the ballot of the newest accepted vote.</summary>
        public string AcceptedMember { get; private set; }

        /// <summary>The number of the highest promised ballot.</summary>
        public uint PromisedBallot { get; private set; }

        /// <summary>The member that owns the highest promised ballot.</summary>
        public string PromisedMember { get; private set; }

        /// <summary>The member named in the newest accepted ballot. It is empty if that is unknown.</summary>
        public string CurrentPrimary { get; private set; }

        /// <summary>The decree of the newest checkpoint, or 0 if there is none.</summary>
        public ulong CheckpointedDecree { get; private set; }

        /// <summary>The file size of the newest checkpoint.</summary>
        public ulong CheckpointSize { get; private set; }

        /// <summary>The decree at which a checkpoint will be saved, or 0 if none is planned.</summary>
        public ulong SaveCheckpointAt { get; private set; }

        /// <summary>The decree at which a checkpoint will be copied, or 0 if none is planned.</summary>
        public ulong CopyCheckpointAt { get; private set; }
    }
}
