// The life of a machine: created with Initialize, ended with UnloadThisOne, possibly more than once.
using System;
using System.Collections.Generic;
using System.Runtime.CompilerServices;
using System.Threading;
using ManagedRSLib.ManagedRSLInterop;

namespace ManagedRSLib
{
    public abstract unsafe partial class ManagedRSLStateMachine
    {
        private const string NotInitialized = "Initialize must be called first";

        // Held while the machine starts and while it ends.
        private readonly object lifeGate = new object();

        // That of the last Initialize or Replay; null before the first, and after Dispose.
        private volatile Life life;

        // Names and values for the next Initialize, oldest first.
        private readonly List<KeyValuePair<string, string>> namedSettings = new List<KeyValuePair<string, string>>();
        private volatile bool isNewService, hasFastDefaults;
        private volatile string startFailure;

        /// <summary>A machine that does nothing yet.</summary>
        public ManagedRSLStateMachine()
        {
        }

        /// <summary>Releases a machine that does not run; one that runs is never collected.</summary>
        ~ManagedRSLStateMachine()
        {
            Dispose(false);
        }

        /// <summary>
        /// Unloads the machine if it runs, as <see cref="UnloadThisOne"/> does, and waits also for an unload by another thread.
        /// Initialize may follow.
        /// </summary>
        public void Dispose()
        {
            Dispose(true);
            GC.SuppressFinalize(this);
        }

        /// <summary>As <see cref="Dispose()"/>.</summary>
        protected virtual void Dispose(bool disposing)
        {
            var current = life;
            if (!disposing || current == null)
            {
                // The native machine has a finalizer of its own.
                return;
            }
            if (current.IsInsideCallback || !Life.Pass(lifeGate))
            {
                // The callbacks that still come may call the machine.
                current.End();
                return;
            }
            try
            {
                if (life != null)
                {
                    life.End();
                }
            }
            finally
            {
                if (life != null && life.HasEnded)
                {
                    life = null;
                }
                Monitor.Exit(lifeGate);
            }
        }

        /// <summary>
        /// Starts the machine with a first member set: restores its state, listens, joins the set. Blocks for the whole restore,
        /// whose callbacks run on this thread.
        /// </summary>
        /// <returns>False when it cannot start; GetRSLStartFailure and the library's log say why.</returns>
        /// <exception cref="ArgumentNullException">An argument is null.</exception>
        /// <exception cref="Exception">What a callback threw on this thread.</exception>
        public bool Initialize(ManagedRSLConfigParam cfg, ManagedRSLNode[] nodes, ManagedRSLNode selfNode, ManagedRSLProtocolVersion version, bool serializeFastReadsWithReplicates)
        {
            if (nodes == null)
            {
                throw new ArgumentNullException(cfg == null ? "cfg" : "nodes");
            }
            using (var members = new ManagedRSLMemberSet(nodes, null, 0, 0))
            {
                return Start(cfg, members, selfNode, version, serializeFastReadsWithReplicates);
            }
        }

        /// <summary>
        /// Starts the machine; in a directory that knows no member set it waits to be bootstrapped. Version 4 or later.
        /// </summary>
        /// <returns>False when it cannot start; GetRSLStartFailure and the library's log say why.</returns>
        /// <exception cref="ArgumentNullException">An argument is null.</exception>
        /// <exception cref="Exception">What a callback threw on this thread.</exception>
        public bool Initialize(ManagedRSLConfigParam cfg, ManagedRSLNode selfNode, ManagedRSLProtocolVersion version, bool serializeFastReadsWithReplicates)
        {
            return Start(cfg, null, selfNode, version, serializeFastReadsWithReplicates);
        }

        /// <summary>
        /// Executes the history in a directory up to decree <paramref name="maxSeqNo"/>, as far as its logs prove it: without
        /// ports, threads or writing. Callbacks run on this thread; GetCurrentSequenceNumber says where it ended.
        /// </summary>
        /// <returns>False when the files do not allow it, or the machine runs.</returns>
        /// <exception cref="ArgumentException">The directory is null or empty.</exception>
        /// <exception cref="Exception">What a callback threw on this thread.</exception>
        public bool Replay(string directory, ulong maxSeqNo)
        {
            if (string.IsNullOrEmpty(directory))
            {
                throw new ArgumentException("A directory is needed", "directory");
            }
            NativeLibrary.Load();
            return ReplayLoaded(directory, maxSeqNo);
        }

        /// <summary>
        /// Ends the machine: chosen decrees finish, what waits is aborted, ShutDown is called, threads end and ports close.
        /// Waits for all that, except inside a callback of this machine, where it only begins. Without effect when the machine
        /// does not run, or another thread unloads it. Initialize may follow.
        /// </summary>
        /// <exception cref="ApplicationException">It was never initialised, or is disposed.</exception>
        /// <exception cref="Exception">What a callback threw on this thread; the machine has ended all the same.</exception>
        public void UnloadThisOne()
        {
            var current = life;
            if (current == null)
            {
                throw new ApplicationException(NotInitialized);
            }
            current.Unload();
        }

        /// <summary>The native machine, from the start of Initialize or Replay, whatever their result, until an unload.</summary>
        internal MachineHandle Native()
        {
            var current = life;
            if (current == null || current.HasEnded)
            {
                throw new ApplicationException(NotInitialized);
            }
            return current.Handle;
        }

        internal void KeepSetting(string name, string value)
        {
            lock (namedSettings)
            {
                namedSettings.RemoveAll(setting => setting.Key == name);
                namedSettings.Add(new KeyValuePair<string, string>(name, value));
            }
        }

        internal void KeepNewServiceDefaults()
        {
            isNewService = true;
        }

        internal void KeepFastDefaults()
        {
            hasFastDefaults = true;
        }

        /// <summary>Why the last Initialize or Replay has returned false.</summary>
        internal string StartFailure()
        {
            return startFailure;
        }

        internal void FailLife(string reason)
        {
            var current = life;
            if (current == null)
            {
                throw new ApplicationException(NotInitialized);
            }
            current.Fail(reason);
        }

        private void ApplySettings(MachineHandle machine)
        {
            if (isNewService)
            {
                Status.Check(NativeMethods.rsl_machine_use_new_service_defaults(machine));
            }
            if (hasFastDefaults)
            {
                Status.Check(NativeMethods.rsl_machine_use_fast_defaults(machine));
            }
            if (this is IManagedRSLStateOnDisk)
            {
                Status.Check(NativeMethods.rsl_machine_set_state_on_disk_with_id(machine, Thunks.MakeDurablePointer, machine.Context));
            }
            lock (namedSettings)
            {
                foreach (var setting in namedSettings)
                {
                    fixed (byte* name = Utf8.Bytes(setting.Key))
                    fixed (byte* value = Utf8.Bytes(setting.Value))
                    {
                        Status.Check(NativeMethods.rsl_machine_set(machine, name, value));
                    }
                }
            }
        }

        [MethodImpl(MethodImplOptions.NoInlining)]
        private bool ReplayLoaded(string directory, ulong maxSeqNo)
        {
            return Begin(false, machine =>
            {
                fixed (byte* path = Utf8.Bytes(directory))
                {
                    return NativeMethods.rsl_machine_replay(machine, path, maxSeqNo);
                }
            });
        }

        private bool Start(ManagedRSLConfigParam cfg, ManagedRSLMemberSet members, ManagedRSLNode selfNode, ManagedRSLProtocolVersion version, bool serialize)
        {
            if (cfg == null || selfNode == null)
            {
                throw new ArgumentNullException(cfg == null ? "cfg" : "selfNode");
            }
            // A configuration exists, so the library is loaded.
            byte[] directory;
            var config = cfg.Copy(out directory);
            config.flags |= ManagedRSLExtensions.ConfigFlags;
            config.checkpoint_rate_mb = ManagedRSLExtensions.CheckpointRateMB;
            config.majority_timeout_sec = ManagedRSLExtensions.MajorityTimeoutSec;
            config.disk_hang_limit_sec = ManagedRSLExtensions.DiskHangLimitSec;
            // An array, because a lambda cannot take the address of a variable that it shares.
            var self = new rsl_node[1];
            fixed (rsl_node* node = self)
            {
                selfNode.Fill(node);
            }
            return Begin(true, machine =>
            {
                ApplySettings(machine);
                fixed (byte* path = directory)
                fixed (rsl_node* node = self)
                {
                    var settings = config;
                    settings.working_dir = (IntPtr)path;
                    var spawn = Thunks.Spawn(machine);
                    rsl_config* c = &settings;
                    rsl_node* n = node;
                    rsl_spawn* t = &spawn;
                    ManagedRSLMemberSet.WithView start = view =>
                        NativeMethods.rsl_machine_initialize(machine, c, view, n, (int)version, serialize ? 1 : 0, t, 1);
                    return members == null ? start(null) : members.Lend(start);
                }
            });
        }

        /// <summary>Begins a new life, unless the last one still runs.</summary>
        private bool Begin(bool keepsRunning, Func<MachineHandle, int> restore)
        {
            var last = life;
            if ((last != null && last.IsInsideCallback) || !Life.Pass(lifeGate))
            {
                return Refuse("a callback cannot start its own machine, or one that starts or ends meanwhile");
            }
            try
            {
                if (life != null)
                {
                    if (life.IsRunning)
                    {
                        return Refuse("the machine runs already");
                    }
                    // An unload that a callback began may still hold the ports.
                    life.End();
                    if (!life.HasEnded)
                    {
                        return Refuse("the machine has not ended yet");
                    }
                }
                var next = life = new Life(this, lifeGate);
                startFailure = null;
                return next.Restore(() => NoteFailure(restore(next.Handle)), keepsRunning);
            }
            finally
            {
                Monitor.Exit(lifeGate);
            }
        }

        private bool Refuse(string reason)
        {
            startFailure = reason;
            return false;
        }

        /// <summary>Keeps the native text before another call on this thread replaces it.</summary>
        private int NoteFailure(int status)
        {
            startFailure = status == Abi.RSL_OK ? null : Status.LastError();
            return status;
        }
    }
}
