// The native machine that one Initialize or Replay creates, with its threads and its shutdown.
using System;
using System.Collections.Generic;
using System.Runtime.CompilerServices;
using System.Runtime.InteropServices;
using System.Threading;

namespace ManagedRSLib.ManagedRSLInterop
{
    /// <summary>
    /// Only the finalizer of the handle destroys the native machine. So no thread frees it while another one still calls it, and it
    /// is never freed inside a callback.
    /// </summary>
    internal sealed unsafe class NativeMachine
    {
        /// <summary>
        /// The machines that are starting or running, the oldest first. The list keeps them from being collected while the
        /// application has no reference to them. It is also its own lock.
        /// </summary>
        internal static readonly List<NativeMachine> Rooted = new List<NativeMachine>();

        // The machines whose callbacks are running on this thread, the innermost last.
        [ThreadStatic]
        private static List<NativeMachine> callbackStack;

        internal readonly ManagedRSLStateMachine Owner;
        internal readonly MachineHandle Handle;

        private readonly List<Thread> threads = new List<Thread>();
        // The awaited requests that are executed but not yet committed to the state on disk. The list is its own lock.
        private readonly List<IAwaitedCall> uncommitted = new List<IAwaitedCall>();
        // This lock is held while the machine starts and while it ends.
        private readonly object lifecycleLock;
        private volatile NativeCall currentCall;
        private volatile bool hasStarted, isEndRequested, hasEnded, isMuted, hasFailed;
        private int unloadClaimed;

        [MethodImpl(MethodImplOptions.NoInlining)]
        internal NativeMachine(ManagedRSLStateMachine machine, object lifecycleLock)
        {
            Owner = machine;
            this.lifecycleLock = lifecycleLock;
            // The handle is weak, so that a machine can be collected after it has left Rooted.
            var context = GCHandle.Alloc(this, GCHandleType.WeakTrackResurrection);
            var callbacks = Thunks.Table(machine is IManagedRSLStateOnDisk);
            var status = NativeMethods.rsl_machine_create(&callbacks, GCHandle.ToIntPtr(context), out Handle);
            Handle.OwnContext(context);
            Status.Check(status);
            AppDomainHooks.SetExitPolicy(Handle);
        }

        /// <summary>Whether this thread runs a callback of any machine.</summary>
        internal static bool IsInsideAnyCallback
        {
            get { return callbackStack != null && callbackStack.Count > 0; }
        }

        /// <summary>Whether this thread runs a callback of this machine. If so, it cannot wait for the machine to end.</summary>
        internal bool IsInsideCallback
        {
            get { return callbackStack != null && callbackStack.Contains(this); }
        }

        /// <summary>Whether Initialize has succeeded. It stays false after Replay.</summary>
        internal bool HasStarted
        {
            get { return hasStarted; }
        }

        /// <summary>Whether an unload has completed.</summary>
        internal bool HasEnded
        {
            get { return hasEnded; }
        }

        /// <summary>Whether the machine is running and has not been asked to end.</summary>
        internal bool IsRunning
        {
            get { return !isEndRequested && NativeMethods.rsl_machine_is_running(Handle) != 0; }
        }

        /// <summary>Whether callbacks are suppressed, because one of them has thrown or the AppDomain is ending.</summary>
        internal bool IsMuted
        {
            get { return isMuted; }
        }

        /// <summary>Whether <see cref="Fail"/> has been called.</summary>
        internal bool HasFailed
        {
            get { return hasFailed; }
        }

        /// <summary>Fails the machine, unless it has already ended.</summary>
        internal void Fail(string reason)
        {
            hasFailed = true;
            fixed (byte* text = Utf8.Bytes(reason == null ? null : reason.Replace('\0', ' ')))
            {
                NativeMethods.rsl_machine_fail(Handle, text);
            }
        }

        /// <summary>
        /// Answers an awaited request that has been executed. With a state on disk the answer waits for the commit, because the
        /// caller may read the store as soon as it has the answer. [NET-48]
        /// </summary>
        internal void AnswerAfterCommit(IAwaitedCall request)
        {
            if (!(Owner is IManagedRSLStateOnDisk))
            {
                request.Executed();
                return;
            }
            lock (uncommitted)
            {
                uncommitted.Add(request);
            }
        }

        /// <summary>
        /// Completes the requests that wait for a commit. If the commit has not happened, their outcome is unknown, because a
        /// restart executes them again.
        /// </summary>
        internal void EndUncommitted(bool isCommitted)
        {
            lock (uncommitted)
            {
                foreach (var request in uncommitted)
                {
                    if (isCommitted)
                    {
                        request.Executed();
                    }
                    else
                    {
                        request.Aborted(RSLResponse.RSLShuttingDown);
                    }
                }
                uncommitted.Clear();
            }
        }

        /// <summary>Returns a copy of <see cref="Rooted"/>.</summary>
        internal static NativeMachine[] CopyRooted()
        {
            lock (Rooted)
            {
                return Rooted.ToArray();
            }
        }

        /// <summary>Returns the machine that the context of a callback refers to.</summary>
        internal static NativeMachine FromContext(IntPtr context)
        {
            return (NativeMachine)GCHandle.FromIntPtr(context).Target;
        }

        /// <summary>Records that a callback begins on this thread. The caller must call <see cref="LeaveCallback"/> later.</summary>
        internal static NativeMachine EnterCallback(IntPtr context)
        {
            var native = FromContext(context);
            (callbackStack ?? (callbackStack = new List<NativeMachine>())).Add(native);
            return native;
        }

        internal static void LeaveCallback()
        {
            var machines = callbackStack;
            machines.RemoveAt(machines.Count - 1);
        }

        /// <summary>
        /// Restores the state on this thread, and rethrows any exception of a callback. The caller holds the lifecycle lock.
        /// [NET-34]
        /// </summary>
        /// <param name="restore">The native call.</param>
        /// <param name="keepsRunning">True for Initialize, and false for Replay.</param>
        internal bool Restore(Func<int> restore, bool keepsRunning)
        {
            lock (Rooted)
            {
                Rooted.Add(this);
            }
            var current = currentCall = NativeCall.Begin(true);
            try
            {
                var restored = restore() == Abi.RSL_OK;
                hasStarted = restored && keepsRunning;
                isMuted |= current.HasFailed;
                if (isEndRequested || (hasStarted && isMuted))
                {
                    End();
                }
                return restored;
            }
            finally
            {
                if (!hasStarted)
                {
                    Unroot();
                }
                currentCall = null;
                current.End();
            }
        }

        /// <summary>Calls <see cref="End"/>. As in the legacy library, only the first of several threads waits. [NET-40]</summary>
        internal void Unload()
        {
            if (IsInsideCallback || Interlocked.Exchange(ref unloadClaimed, 1) == 0)
            {
                End();
            }
        }

        /// <summary>
        /// Ends the machine and waits for that. Inside one of the machine's own callbacks, it only begins the shutdown. It rethrows
        /// any exception of a callback on this thread. [NET-34]
        /// </summary>
        internal void End()
        {
            if (IsInsideCallback || !TryEnter(lifecycleLock))
            {
                // The native library decides whether this thread can wait without a deadlock.
                isEndRequested = true;
                NativeMethods.rsl_machine_unload(Handle);
                return;
            }
            var outer = currentCall;
            var current = currentCall = NativeCall.Begin(false);
            try
            {
                EndAndWait();
            }
            finally
            {
                currentCall = outer;
                Monitor.Exit(lifecycleLock);
                current.End();
            }
        }

        /// <summary>
        /// Takes a lifecycle lock, and returns whether it has. Inside a callback it does not wait, because the thread that holds
        /// the lock may be waiting for that callback.
        /// </summary>
        internal static bool TryEnter(object lifecycleLock)
        {
            return Monitor.TryEnter(lifecycleLock, IsInsideAnyCallback ? 0 : Timeout.Infinite);
        }

        internal void Mute()
        {
            isMuted = true;
        }

        /// <summary>Lets the machine be collected, because it has had its last callback or has never run.</summary>
        internal void Unroot()
        {
            lock (Rooted)
            {
                Rooted.Remove(this);
            }
        }

        /// <summary>
        /// Stores the exception of a callback for the caller of Initialize, Replay or an unload. Returns false if this thread is
        /// not inside such a call of this machine.
        /// </summary>
        internal bool TryStoreForCaller(Exception exception)
        {
            var current = currentCall;
            if (current == null || !current.IsOnThisThread)
            {
                return false;
            }
            current.Fail(exception);
            isMuted = true;
            return true;
        }

        /// <summary>Runs a native thread body on a managed thread of this AppDomain. [NET-35]</summary>
        internal bool Spawn(IntPtr start, int priority, IntPtr argument)
        {
#if NETSTANDARD2_0
            var body = Marshal.GetDelegateForFunctionPointer<rsl_thread_main>(start);
#else
            var body = (rsl_thread_main)Marshal.GetDelegateForFunctionPointer(start, typeof(rsl_thread_main));
#endif
            var thread = new Thread(() =>
            {
                // All application code on this thread counts as a callback, and so does a notification.
                callbackStack = new List<NativeMachine> { this };
                var previousNotify = AppDomainHooks.RedirectNotifications();
                body(argument);
                AppDomainHooks.RestoreNotifications(previousNotify);
                callbackStack = null;
            })
            {
                IsBackground = true,
                Priority = PriorityOf(priority)
            };
            lock (threads)
            {
                try
                {
                    thread.Start();
                }
                catch (Exception)
                {
                    return false;
                }
                threads.RemoveAll(other => !other.IsAlive);
                threads.Add(thread);
                return true;
            }
        }

        private void EndAndWait()
        {
            isEndRequested = true;
            Status.Check(NativeMethods.rsl_machine_unload(Handle));
            if (NativeMethods.rsl_machine_is_running(Handle) != 0)
            {
                // The shutdown has only begun, because a callback of this machine is waiting for the caller's machine to end. A
                // later unload will wait for it.
                unloadClaimed = 0;
                return;
            }
            hasEnded = true;
            EndUncommitted(false);
            Unroot();
            // The unload has waited for the native part of each thread. This waits for the managed part. [HARD-630]
            Thread[] spawned;
            lock (threads)
            {
                spawned = threads.ToArray();
            }
            Array.ForEach(spawned, thread => thread.Join());
        }

        private static ThreadPriority PriorityOf(int priority)
        {
            switch (priority)
            {
                case 1:
                    return ThreadPriority.BelowNormal;
                case 2:
                    return ThreadPriority.AboveNormal;
                case 3:
                    return ThreadPriority.Highest;
                case 4:
                    return ThreadPriority.Lowest;
                default:
                    return ThreadPriority.Normal;
            }
        }
    }
}
