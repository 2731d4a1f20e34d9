// A native call whose callbacks run on the caller's thread, and the exception that one of them has for the caller.
using System;
using System.Threading;

namespace ManagedRSLib.ManagedRSLInterop
{
    /// <summary>No exception may cross native frames, so it waits here until the call has returned. [NET-34]</summary>
    internal sealed class Call
    {
        [ThreadStatic]
        private static Call innermost;

        private readonly Thread thread = Thread.CurrentThread;
        private readonly Call outer = innermost;
        private readonly IntPtr notified = Domain.TakeNotifications();
        private readonly bool isRestore;
        private Exception failure;

        private Call(bool isRestore)
        {
            this.isRestore = isRestore;
        }

        /// <summary>The call that this thread is in; null when there is none.</summary>
        internal static Call Innermost
        {
            get { return innermost; }
        }

        internal bool IsOnThisThread
        {
            get { return thread == Thread.CurrentThread; }
        }

        internal bool HasFailed
        {
            get { return failure != null; }
        }

        /// <summary><see cref="End"/> has to follow.</summary>
        internal static Call Begin(bool isRestore)
        {
            return innermost = new Call(isRestore);
        }

        /// <summary>Keeps the first exception, and ends a restore. Only inside the catch block that caught it.</summary>
        internal void Fail(Exception exception)
        {
            if (exception is ThreadAbortException)
            {
                // The runtime would throw it again at the end of the catch block.
                Thread.ResetAbort();
            }
            failure = failure ?? exception;
            // An unload continues, muted, so that the cookies of its aborts are released.
            if (isRestore)
            {
                NativeMethods.rsl_cancel_call(IntPtr.Zero);
            }
        }

        /// <summary>Throws what was kept.</summary>
        internal void End()
        {
            innermost = outer;
            Domain.ReturnNotifications(notified);
            if (failure is ThreadAbortException)
            {
                thread.Abort();
            }
            if (failure != null)
            {
                Rethrow(failure);
            }
        }

        /// <summary>Throws an exception again without losing where it came from.</summary>
        internal static void Rethrow(Exception exception)
        {
#if NETSTANDARD2_0
            System.Runtime.ExceptionServices.ExceptionDispatchInfo.Capture(exception).Throw();
#else
            // .NET Framework has it from 4.5 on.
            var type = Type.GetType("System.Runtime.ExceptionServices.ExceptionDispatchInfo");
            if (type != null)
            {
                var captured = type.GetMethod("Capture").Invoke(null, new object[] { exception });
                ((Action)Delegate.CreateDelegate(typeof(Action), captured, "Throw"))();
            }
            throw exception;
#endif
        }
    }
}
