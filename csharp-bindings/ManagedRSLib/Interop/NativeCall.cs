// A native call whose callbacks run on the caller's thread.
using System;
using System.Threading;

namespace ManagedRSLib.ManagedRSLInterop
{
    /// <summary>
    /// Holds the exception of a callback until the native call has returned, because no exception may cross native frames. [NET-34]
    /// </summary>
    internal sealed class NativeCall
    {
        [ThreadStatic]
        private static NativeCall innermost;

        private readonly Thread thread = Thread.CurrentThread;
        private readonly NativeCall outer = innermost;
        private readonly IntPtr previousNotify = AppDomainHooks.RedirectNotifications();
        private readonly bool isRestore;
        private Exception failure;

        private NativeCall(bool isRestore)
        {
            this.isRestore = isRestore;
        }

        /// <summary>The innermost call on this thread, or null if there is none.</summary>
        internal static NativeCall Innermost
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

        /// <summary>Begins a call on this thread. The caller must call <see cref="End"/> later.</summary>
        internal static NativeCall Begin(bool isRestore)
        {
            return innermost = new NativeCall(isRestore);
        }

        /// <summary>
        /// Stores the first exception, and cancels a restore. Call it only inside the catch block that has caught the exception.
        /// </summary>
        internal void Fail(Exception exception)
        {
            if (exception is ThreadAbortException)
            {
                // The runtime would throw it again at the end of the catch block.
                Thread.ResetAbort();
            }
            failure = failure ?? exception;
            // An unload continues with its callbacks suppressed, so that the cookies of its aborted requests are released.
            if (isRestore)
            {
                NativeMethods.rsl_cancel_call(IntPtr.Zero);
            }
        }

        /// <summary>Ends the call, and throws the stored exception if there is one.</summary>
        internal void End()
        {
            innermost = outer;
            AppDomainHooks.RestoreNotifications(previousNotify);
            if (failure is ThreadAbortException)
            {
                thread.Abort();
            }
            if (failure != null)
            {
                Rethrow(failure);
            }
        }

        /// <summary>Rethrows an exception with its original stack trace.</summary>
        internal static void Rethrow(Exception exception)
        {
#if NETSTANDARD2_0
            System.Runtime.ExceptionServices.ExceptionDispatchInfo.Capture(exception).Throw();
#else
            // This type exists only in .NET Framework 4.5 and later.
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
