// One life of a machine: the native machine of one Initialize or Replay, its threads, and its end.
using System;
using System.Collections.Generic;
using System.Runtime.CompilerServices;
using System.Runtime.InteropServices;
using System.Threading;

namespace ManagedRSLib.ManagedRSLInterop
{
    /// <summary>
    /// Only the finalizer of its handle destroys the native machine. So no thread frees what another one still calls, and none
    /// does it inside a callback.
    /// </summary>
    internal sealed unsafe class Life
    {
        /// <summary>
        /// Lives that start or run, the oldest first; also their lock. Rooted here, so that a machine without references keeps
        /// running, and one that has ended can be collected.
        /// </summary>
        internal static readonly List<Life> Rooted = new List<Life>();

        // The lives whose callbacks this thread runs, the innermost last.
        [ThreadStatic]
        private static List<Life> entered;

        internal readonly ManagedRSLStateMachine Machine;
        internal readonly MachineHandle Handle;

        private readonly List<Thread> threads = new List<Thread>();
        // The awaited requests of the decree that is being executed, if the state is on disk; also their lock.
        private readonly List<IAwaitedCall> uncommitted = new List<IAwaitedCall>();
        // Held while it starts and while it ends.
        private readonly object gate;
        private volatile Call call;
        private volatile bool hasStarted, mustEnd, hasEnded, isMuted, hasFailed;
        private int unloaders;

        [MethodImpl(MethodImplOptions.NoInlining)]
        internal Life(ManagedRSLStateMachine machine, object gate)
        {
            Machine = machine;
            this.gate = gate;
            // Weak: the list of running lives is what keeps one alive.
            var context = GCHandle.Alloc(this, GCHandleType.WeakTrackResurrection);
            var callbacks = Thunks.Table(machine is IManagedRSLStateOnDisk);
            var status = NativeMethods.rsl_machine_create(&callbacks, GCHandle.ToIntPtr(context), out Handle);
            Handle.Own(context);
            Status.Check(status);
            Domain.Adopt(Handle);
        }

        /// <summary>Whether this thread runs a callback of any machine.</summary>
        internal static bool IsInsideAnyCallback
        {
            get { return entered != null && entered.Count > 0; }
        }

        /// <summary>Whether this thread runs a callback of this life, which therefore cannot wait for its end.</summary>
        internal bool IsInsideCallback
        {
            get { return entered != null && entered.Contains(this); }
        }

        /// <summary>False after Replay, and after an Initialize that failed.</summary>
        internal bool HasStarted
        {
            get { return hasStarted; }
        }

        /// <summary>An unload has completed.</summary>
        internal bool HasEnded
        {
            get { return hasEnded; }
        }

        /// <summary>It runs, and nobody has asked it to end.</summary>
        internal bool IsRunning
        {
            get { return !mustEnd && NativeMethods.rsl_machine_is_running(Handle) != 0; }
        }

        /// <summary>The application gets no more callbacks: one has thrown, or the AppDomain ends.</summary>
        internal bool IsMuted
        {
            get { return isMuted; }
        }

        /// <summary>The application has given it up.</summary>
        internal bool HasFailed
        {
            get { return hasFailed; }
        }

        /// <summary>Gives it up; without effect when it has ended.</summary>
        internal void Fail(string reason)
        {
            hasFailed = true;
            fixed (byte* text = Utf8.Bytes(reason == null ? null : reason.Replace('\0', ' ')))
            {
                NativeMethods.rsl_machine_fail(Handle, text);
            }
        }

        /// <summary>An awaited request is executed. Its caller may look into the store as soon as it has the answer. [NET-48]</summary>
        internal void AnswerAfterCommit(IAwaitedCall request)
        {
            if (!(Machine is IManagedRSLStateOnDisk))
            {
                request.Executed();
                return;
            }
            lock (uncommitted)
            {
                uncommitted.Add(request);
            }
        }

        /// <summary>Ends the requests that wait for a commit. Without one their outcome is unknown: a restart executes them again.</summary>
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

        /// <summary>A copy of <see cref="Rooted"/>.</summary>
        internal static Life[] Running()
        {
            lock (Rooted)
            {
                return Rooted.ToArray();
            }
        }

        /// <summary>The life that the context of a callback names.</summary>
        internal static Life Of(IntPtr context)
        {
            return (Life)GCHandle.FromIntPtr(context).Target;
        }

        /// <summary>A callback begins on this thread; <see cref="Leave"/> follows.</summary>
        internal static Life Enter(IntPtr context)
        {
            var life = Of(context);
            (entered ?? (entered = new List<Life>())).Add(life);
            return life;
        }

        internal static void Leave()
        {
            var lives = entered;
            lives.RemoveAt(lives.Count - 1);
        }

        /// <summary>
        /// Restores the state on this thread, under the gate. Throws what a callback threw meanwhile. [NET-34]
        /// </summary>
        /// <param name="restore">The native call.</param>
        /// <param name="keepsRunning">Initialize, not Replay.</param>
        internal bool Restore(Func<int> restore, bool keepsRunning)
        {
            lock (Rooted)
            {
                Rooted.Add(this);
            }
            var current = call = Call.Begin(true);
            try
            {
                var restored = restore() == Abi.RSL_OK;
                hasStarted = restored && keepsRunning;
                isMuted |= current.HasFailed;
                if (mustEnd || (hasStarted && isMuted))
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
                call = null;
                current.End();
            }
        }

        /// <summary>As <see cref="End"/>, but as in legacy only the first of several threads waits. [NET-40]</summary>
        internal void Unload()
        {
            if (IsInsideCallback || Interlocked.Exchange(ref unloaders, 1) == 0)
            {
                End();
            }
        }

        /// <summary>
        /// Ends it and waits; inside its own callback it only begins. Throws what a callback threw on this thread. [NET-34]
        /// </summary>
        internal void End()
        {
            if (IsInsideCallback || !Pass(gate))
            {
                // Native code knows whether it can wait.
                mustEnd = true;
                NativeMethods.rsl_machine_unload(Handle);
                return;
            }
            var outer = call;
            var current = call = Call.Begin(false);
            try
            {
                EndAndWait();
            }
            finally
            {
                call = outer;
                Monitor.Exit(gate);
                current.End();
            }
        }

        /// <summary>Takes a gate. A callback does not wait for it, because the thread that has it may wait for this callback.</summary>
        internal static bool Pass(object gate)
        {
            return Monitor.TryEnter(gate, IsInsideAnyCallback ? 0 : Timeout.Infinite);
        }

        internal void Mute()
        {
            isMuted = true;
        }

        /// <summary>ShutDown was its last callback, or it never ran.</summary>
        internal void Unroot()
        {
            lock (Rooted)
            {
                Rooted.Remove(this);
            }
        }

        /// <summary>Keeps what a callback threw, if this thread is in a call of this life that can throw it.</summary>
        internal bool KeepForCaller(Exception exception)
        {
            var current = call;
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
                // Whatever the application does on this thread, a notification too, is inside a callback.
                entered = new List<Life> { this };
                var notified = Domain.TakeNotifications();
                body(argument);
                Domain.ReturnNotifications(notified);
                entered = null;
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
            mustEnd = true;
            Status.Check(NativeMethods.rsl_machine_unload(Handle));
            if (NativeMethods.rsl_machine_is_running(Handle) != 0)
            {
                // It has only begun, because a callback of this machine waits for the end of the caller's. A later unload waits.
                unloaders = 0;
                return;
            }
            hasEnded = true;
            EndUncommitted(false);
            Unroot();
            // Native code waits for its part of the threads; this is for the managed rest of them. [HARD-630]
            Thread[] made;
            lock (threads)
            {
                made = threads.ToArray();
            }
            Array.ForEach(made, thread => thread.Join());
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
