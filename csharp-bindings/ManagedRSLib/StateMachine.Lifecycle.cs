// Starts and ends a machine. After UnloadThisOne, the same object can be initialized again.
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

        // This lock is held while the machine starts and while it ends.
        private readonly object lifecycleLock = new object();

        // The native machine of the last Initialize or Replay. It is null before the first one, and after Dispose.
        private volatile NativeMachine nativeMachine;

        // The settings from SetRSLSetting for the next Initialize, the oldest first.
        private readonly List<KeyValuePair<string, string>> namedSettings = new List<KeyValuePair<string, string>>();
        private volatile bool isNewService, hasFastDefaults;
        private volatile string startFailure;

        /// <summary>Creates a machine, which does nothing until Initialize or Replay.</summary>
        public ManagedRSLStateMachine()
        {
        }

        /// <summary>Finalizes a machine that is not running. A running machine is never collected.</summary>
        ~ManagedRSLStateMachine()
        {
            Dispose(false);
        }

        /// <summary>
        /// Unloads a running machine like <see cref="UnloadThisOne"/>, but also waits for an unload that another thread has begun.
        /// You may call Initialize again afterwards.
        /// </summary>
        public void Dispose()
        {
            Dispose(true);
            GC.SuppressFinalize(this);
        }

        /// <summary>Does the work of <see cref="Dispose()"/>.</summary>
        protected virtual void Dispose(bool disposing)
        {
            var current = nativeMachine;
            if (!disposing || current == null)
            {
                // The native machine has a finalizer of its own.
                return;
            }
            if (current.IsInsideCallback || !NativeMachine.TryEnter(lifecycleLock))
            {
                // Callbacks can still arrive and call this object, so it keeps its native machine.
                current.End();
                return;
            }
            try
            {
                if (nativeMachine != null)
                {
                    nativeMachine.End();
                }
            }
            finally
            {
                if (nativeMachine != null && nativeMachine.HasEnded)
                {
                    nativeMachine = null;
                }
                Monitor.Exit(lifecycleLock);
            }
        }

        /// <summary>
        /// Starts the machine with an initial member set. It restores the state, opens the ports and joins the set. The call blocks
        /// during the whole restore, whose callbacks run on this thread.
        /// </summary>
        /// <returns>False if the machine cannot start. GetRSLStartFailure and the library's log say why.</returns>
        /// <exception cref="ArgumentNullException">An argument is null.</exception>
        /// <exception cref="Exception">A callback has thrown it on this thread.</exception>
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
        /// Starts the machine. If its directory holds no member set, the machine waits to be bootstrapped. This form needs protocol
        /// version 4 or later.
        /// </summary>
        /// <returns>False if the machine cannot start. GetRSLStartFailure and the library's log say why.</returns>
        /// <exception cref="ArgumentNullException">An argument is null.</exception>
        /// <exception cref="Exception">A callback has thrown it on this thread.</exception>
        public bool Initialize(ManagedRSLConfigParam cfg, ManagedRSLNode selfNode, ManagedRSLProtocolVersion version, bool serializeFastReadsWithReplicates)
        {
            return Start(cfg, null, selfNode, version, serializeFastReadsWithReplicates);
        }

        /// <summary>
        /// Executes the history in a directory up to decree <paramref name="maxSeqNo"/>, as far as the logs show that it was
        /// chosen. It opens no ports, starts no threads and writes nothing. The callbacks run on this thread. Afterwards,
        /// GetCurrentSequenceNumber returns the last executed decree.
        /// </summary>
        /// <returns>False if the files cannot be replayed, or the machine is running.</returns>
        /// <exception cref="ArgumentException">The directory is null or empty.</exception>
        /// <exception cref="Exception">A callback has thrown it on this thread.</exception>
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
        /// Ends the machine. It executes the chosen decrees, aborts the waiting requests, calls ShutDown, ends its threads and
        /// closes its ports. The call waits for all that, except inside a callback of this machine, where it only begins the
        /// shutdown. It does nothing if the machine is not running, or another thread is unloading it. You may call Initialize
        /// again afterwards.
        /// </summary>
        /// <exception cref="ApplicationException">The machine was never initialized, or is disposed.</exception>
        /// <exception cref="Exception">A callback has thrown it on this thread. The machine has still ended.</exception>
        public void UnloadThisOne()
        {
            var current = nativeMachine;
            if (current == null)
            {
                throw new ApplicationException(NotInitialized);
            }
            current.Unload();
        }

        /// <summary>
        /// Returns the native handle. It is valid from the beginning of Initialize or Replay, whatever their result, until an
        /// unload. At other times, this throws.
        /// </summary>
        internal MachineHandle RequireNativeHandle()
        {
            var current = nativeMachine;
            if (current == null || current.HasEnded)
            {
                throw new ApplicationException(NotInitialized);
            }
            return current.Handle;
        }

        internal void StoreNamedSetting(string name, string value)
        {
            lock (namedSettings)
            {
                namedSettings.RemoveAll(setting => setting.Key == name);
                namedSettings.Add(new KeyValuePair<string, string>(name, value));
            }
        }

        internal void EnableNewServiceDefaults()
        {
            isNewService = true;
        }

        internal void EnableFastDefaults()
        {
            hasFastDefaults = true;
        }

        /// <summary>Returns why the last Initialize or Replay has returned false.</summary>
        internal string StartFailure()
        {
            return startFailure;
        }

        internal void FailNativeMachine(string reason)
        {
            var current = nativeMachine;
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
            return StartNativeMachine(false, machine =>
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
            // The constructor of the configuration has already loaded the native library.
            byte[] directory;
            var config = cfg.Copy(out directory);
            config.flags |= ManagedRSLExtensions.ConfigFlags;
            config.checkpoint_rate_mb = ManagedRSLExtensions.CheckpointRateMB;
            config.majority_timeout_sec = ManagedRSLExtensions.MajorityTimeoutSec;
            config.disk_hang_limit_sec = ManagedRSLExtensions.DiskHangLimitSec;
            // This is an array because C# does not allow taking the address of a variable that a lambda captures.
            var self = new rsl_node[1];
            fixed (rsl_node* node = self)
            {
                selfNode.CopyToNative(node);
            }
            return StartNativeMachine(true, machine =>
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
                    ManagedRSLMemberSet.ViewFunction start = view =>
                        NativeMethods.rsl_machine_initialize(machine, c, view, n, (int)version, serialize ? 1 : 0, t, 1);
                    return members == null ? start(null) : members.WithNativeView(start);
                }
            });
        }

        /// <summary>Creates a new native machine and restores its state, unless the previous one is still running.</summary>
        private bool StartNativeMachine(bool keepsRunning, Func<MachineHandle, int> restore)
        {
            var last = nativeMachine;
            if ((last != null && last.IsInsideCallback) || !NativeMachine.TryEnter(lifecycleLock))
            {
                return RefuseStart("a callback cannot start its own machine, or one that starts or ends meanwhile");
            }
            try
            {
                if (nativeMachine != null)
                {
                    if (nativeMachine.IsRunning)
                    {
                        return RefuseStart("the machine runs already");
                    }
                    // An unload that a callback began may still hold the ports.
                    nativeMachine.End();
                    if (!nativeMachine.HasEnded)
                    {
                        return RefuseStart("the machine has not ended yet");
                    }
                }
                var next = nativeMachine = new NativeMachine(this, lifecycleLock);
                startFailure = null;
                return next.Restore(() => RecordStartFailure(restore(next.Handle)), keepsRunning);
            }
            finally
            {
                Monitor.Exit(lifecycleLock);
            }
        }

        private bool RefuseStart(string reason)
        {
            startFailure = reason;
            return false;
        }

        /// <summary>Stores the native error message before another call on this thread replaces it.</summary>
        private int RecordStartFailure(int status)
        {
            startFailure = status == Abi.RSL_OK ? null : Status.LastError();
            return status;
        }
    }
}
