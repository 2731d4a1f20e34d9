// Requests and reads that can be awaited.
using System;
using System.Diagnostics.CodeAnalysis;
using System.Threading;
using System.Threading.Tasks;

namespace ManagedRSLib
{
    /// <summary>An awaited call has failed.</summary>
    public sealed class ManagedRSLCallException : Exception
    {
        internal ManagedRSLCallException(RSLResponse response, bool mayBeExecuted)
            : base(mayBeExecuted ? "The outcome is unknown: " + response : "Nothing was executed: " + response)
        {
            Response = response;
            MayBeExecuted = mayBeExecuted;
        }

        /// <summary>The reason for the failure.</summary>
        public RSLResponse Response { get; private set; }

        /// <summary>Whether the request may have been executed, or may still be, although the caller gets no answer.</summary>
        public bool MayBeExecuted { get; private set; }
    }

    /// <summary>
    /// The cookie of an awaited call. The bindings complete its task themselves, and do not call the service's abort callback.
    /// </summary>
    internal interface IAwaitedCall
    {
        /// <summary>Reports that a request has been executed and committed, or that a read must run now.</summary>
        void Executed();

        void Aborted(RSLResponse why);
    }

    /// <summary>
    /// The cookie of an awaited request. ExecuteReplicatedRequest gets it on the machine where the request was submitted, and sets
    /// the result. A service that expects another type sets none. The call then returns null if its type can be null. Otherwise
    /// ForwardAsync fails, and ReplicateAsync logs a warning once and returns the default value.
    /// </summary>
    public sealed class ManagedRSLReply<T> : IAwaitedCall
    {
        private readonly TaskCompletionSource<T> source = new TaskCompletionSource<T>();
        private static int hasWarned;
        private readonly bool needsResult;
        private T result;
        private bool hasResult;

        internal ManagedRSLReply(bool needsResult)
        {
            this.needsResult = needsResult;
        }

        internal TaskCompletionSource<T> Source
        {
            get { return source; }
        }

        /// <summary>
        /// Sets the result. The caller gets it after ExecuteReplicatedRequest has returned, or with a state on disk after
        /// CommitDecree.
        /// </summary>
        public void SetResult([AllowNull] T value)
        {
            result = value;
            hasResult = true;
        }

        // The task completes on the thread pool, so that the caller's continuation cannot block the machine.
        void IAwaitedCall.Executed()
        {
            // A caller can recognize null as a missing answer, but would take 0 or false for a real one.
            if (!hasResult && result != null)
            {
                var text = "The request was executed, but ExecuteReplicatedRequest has set no result in its cookie, a ManagedRSLReply<" + typeof(T) + ">";
                if (needsResult)
                {
                    ThreadPool.QueueUserWorkItem(state => source.TrySetException(new InvalidOperationException(text)));
                    return;
                }
                if (Interlocked.Exchange(ref hasWarned, 1) == 0)
                {
                    ManagedRSLStateMachine.LogWarning(text);
                }
            }
            ThreadPool.QueueUserWorkItem(state => source.TrySetResult(result));
        }

        void IAwaitedCall.Aborted(RSLResponse why)
        {
            var mayBeExecuted = why != RSLResponse.RSLNotForwarded && why != RSLResponse.RSLQueueFull;
            ThreadPool.QueueUserWorkItem(state => source.TrySetException(new ManagedRSLCallException(why, mayBeExecuted)));
        }
    }

    /// <summary>A read that runs on a reader thread of the machine.</summary>
    internal sealed class AwaitedRead<T> : IAwaitedCall
    {
        internal readonly TaskCompletionSource<T> Source = new TaskCompletionSource<T>();
        private readonly Func<T> read;

        internal AwaitedRead(Func<T> read)
        {
            this.read = read;
        }

        void IAwaitedCall.Executed()
        {
            try
            {
                var result = read();
                ThreadPool.QueueUserWorkItem(state => Source.TrySetResult(result));
            }
            catch (Exception exception)
            {
                // The function belongs to the caller, so its exception fails only the caller's task.
                ThreadPool.QueueUserWorkItem(state => Source.TrySetException(exception));
            }
        }

        void IAwaitedCall.Aborted(RSLResponse why)
        {
            ThreadPool.QueueUserWorkItem(state => Source.TrySetException(new ManagedRSLCallException(why, false)));
        }
    }

    /// <summary>Requests and reads that can be awaited.</summary>
    public static class ManagedRSLCalls
    {
        // Only the machine knows whether a primary has taken a request. After the timeout, it gets this much longer to report that.
        private const long GraceMilliseconds = 250;

        /// <summary>
        /// Replicates a request. ExecuteReplicatedRequest gets a <see cref="ManagedRSLReply{T}"/> as its cookie on this machine and
        /// sets the result; AbortRequest is not called for it. With a state on disk the call ends after CommitDecree. With a token
        /// that is already cancelled, nothing is written. A later cancellation ends the wait, but not the request.
        /// </summary>
        /// <exception cref="ArgumentNullException">The request is null.</exception>
        public static Task<T> ReplicateAsync<T>(this ManagedRSLStateMachine machine, byte[] request, CancellationToken cancellation = default(CancellationToken))
        {
            CheckRequest(machine, request);
            var reply = new ManagedRSLReply<T>(false);
            if (cancellation.IsCancellationRequested)
            {
                return CancelledTask(reply.Source);
            }
            return TaskFor(reply.Source, machine.ReplicateRequest(request, reply), cancellation);
        }

        /// <summary>
        /// Like <see cref="ReplicateAsync{T}"/>, but works on any member, as <see cref="ManagedRSLNewService.ForwardRSLRequest"/>
        /// does. The timeout may be Timeout.Infinite. If the type cannot be null and the service sets no result of it, the task
        /// fails with an InvalidOperationException although the request was executed.
        /// </summary>
        /// <exception cref="ArgumentNullException">The request is null.</exception>
        public static Task<T> ForwardAsync<T>(this ManagedRSLStateMachine machine, byte[] request, int timeoutMilliseconds = 30000, CancellationToken cancellation = default(CancellationToken))
        {
            var timeout = NativeTimeout(timeoutMilliseconds);
            CheckRequest(machine, request);
            var reply = new ManagedRSLReply<T>(true);
            if (cancellation.IsCancellationRequested)
            {
                return CancelledTask(reply.Source);
            }
            var task = TaskFor(reply.Source, machine.ForwardRSLRequest(request, reply, timeout), cancellation);
            return WithTimeout(task, reply, RSLResponse.RSLNotPrimary, timeoutMilliseconds);
        }

        /// <summary>
        /// Reads the state of this machine, primary or not, after it has executed everything that was answered before this call.
        /// The function runs on a reader thread, concurrently with the execution of requests. Nothing is written to the log. The
        /// timeout may be Timeout.Infinite.
        /// </summary>
        /// <exception cref="ArgumentNullException">The function is null.</exception>
        public static Task<T> ReadAsync<T>(this ManagedRSLStateMachine machine, Func<T> read, int timeoutMilliseconds = 30000, CancellationToken cancellation = default(CancellationToken))
        {
            if (machine == null || read == null)
            {
                throw new ArgumentNullException(machine == null ? "machine" : "read");
            }
            var timeout = NativeTimeout(timeoutMilliseconds);
            var call = new AwaitedRead<T>(read);
            if (cancellation.IsCancellationRequested)
            {
                return CancelledTask(call.Source);
            }
            var response = machine.ConsistentRead(call, timeout);
            return WithTimeout(TaskFor(call.Source, response, cancellation), call, RSLResponse.RSLFastReadStale, timeoutMilliseconds);
        }

        private static void CheckRequest(ManagedRSLStateMachine machine, byte[] request)
        {
            if (machine == null || request == null)
            {
                throw new ArgumentNullException(machine == null ? "machine" : "request");
            }
        }

        // Timeout.Infinite becomes the longest time that the machine takes, which is 49 days.
        private static uint NativeTimeout(int timeoutMilliseconds)
        {
            if (timeoutMilliseconds < Timeout.Infinite)
            {
                throw new ArgumentOutOfRangeException("timeoutMilliseconds");
            }
            return timeoutMilliseconds == Timeout.Infinite ? uint.MaxValue : (uint)timeoutMilliseconds;
        }

        private static Task<T> CancelledTask<T>(TaskCompletionSource<T> source)
        {
            source.SetCanceled();
            return source.Task;
        }

        // Enforces the timeout with a timer. The machine reports it in a callback, which is delayed while the service executes
        // slowly or loads its state.
        private static Task<T> WithTimeout<T>(Task<T> task, IAwaitedCall call, RSLResponse onTimeout, int timeoutMilliseconds)
        {
            if (!task.IsCompleted && timeoutMilliseconds != Timeout.Infinite)
            {
                var timer = new Timer(state => ((IAwaitedCall)state).Aborted(onTimeout), call, timeoutMilliseconds + GraceMilliseconds, Timeout.Infinite);
                task.ContinueWith(ended => timer.Dispose(), TaskContinuationOptions.ExecuteSynchronously);
            }
            return task;
        }

        private static Task<T> TaskFor<T>(TaskCompletionSource<T> source, RSLResponse response, CancellationToken cancellation)
        {
            if (response != RSLResponse.RSLSuccess)
            {
                source.TrySetException(new ManagedRSLCallException(response, false));
            }
            else if (cancellation.CanBeCanceled)
            {
                var registration = cancellation.Register(() => source.TrySetCanceled());
                source.Task.ContinueWith(task => registration.Dispose(), TaskContinuationOptions.ExecuteSynchronously);
            }
            return source.Task;
        }
    }
}
