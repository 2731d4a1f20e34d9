// Requests and reads that can be awaited.
using System;
using System.Diagnostics.CodeAnalysis;
using System.Threading;
using System.Threading.Tasks;

namespace ManagedRSLib
{
    /// <summary>A call that was awaited has no result.</summary>
    public sealed class ManagedRSLCallException : Exception
    {
        internal ManagedRSLCallException(RSLResponse response, bool mayBeExecuted)
            : base(mayBeExecuted ? "The outcome is unknown: " + response : "Nothing was executed: " + response)
        {
            Response = response;
            MayBeExecuted = mayBeExecuted;
        }

        /// <summary>Why.</summary>
        public RSLResponse Response { get; private set; }

        /// <summary>The request may have been executed, or may still be, without its answer.</summary>
        public bool MayBeExecuted { get; private set; }
    }

    /// <summary>A call that ends without callbacks of the service.</summary>
    internal interface IAwaitedCall
    {
        /// <summary>A request is executed and committed; a read is to be executed now.</summary>
        void Executed();

        void Aborted(RSLResponse why);
    }

    /// <summary>
    /// The cookie of a request that somebody awaits: ExecuteReplicatedRequest gets it on the machine where ReplicateAsync was
    /// called, and sets the result. The service sets none if it expects another type. Without a result, a call whose type can be null
    /// ends with null. With another type ForwardAsync fails, and ReplicateAsync logs a warning once and ends with the default.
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

        /// <summary>What the caller gets when ExecuteReplicatedRequest has returned, and with a state on disk CommitDecree too.</summary>
        public void SetResult([AllowNull] T value)
        {
            result = value;
            hasResult = true;
        }

        // On a thread of the pool: what the caller does next must not hold up the machine.
        void IAwaitedCall.Executed()
        {
            // Null says that there is no answer, but 0 and false pass for one.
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
                // The caller's function: the caller gets its exception.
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
        // Only the machine can tell that no primary has taken a request. After the timeout it gets this long to say so.
        private const long VerdictMilliseconds = 250;

        /// <summary>
        /// Replicates a request. ExecuteReplicatedRequest gets a <see cref="ManagedRSLReply{T}"/> as its cookie on this machine and
        /// sets the result; AbortRequest is not called for it. With a state on disk the call ends after CommitDecree. With a token that is
        /// cancelled already nothing is written; cancelling later ends the wait, not the request.
        /// </summary>
        /// <exception cref="ArgumentNullException">The request is null.</exception>
        public static Task<T> ReplicateAsync<T>(this ManagedRSLStateMachine machine, byte[] request, CancellationToken cancellation = default(CancellationToken))
        {
            CheckRequest(machine, request);
            var reply = new ManagedRSLReply<T>(false);
            if (cancellation.IsCancellationRequested)
            {
                return Cancelled(reply.Source);
            }
            return Awaited(reply.Source, machine.ReplicateRequest(request, reply), cancellation);
        }

        /// <summary>
        /// As <see cref="ReplicateAsync{T}"/>, on any member: see <see cref="ManagedRSLNewService.ForwardRSLRequest"/>. The timeout may be
        /// Timeout.Infinite. If the type cannot be null and the service sets no result of it, the task fails with an
        /// InvalidOperationException although the request was executed.
        /// </summary>
        /// <exception cref="ArgumentNullException">The request is null.</exception>
        public static Task<T> ForwardAsync<T>(this ManagedRSLStateMachine machine, byte[] request, int timeoutMilliseconds = 30000, CancellationToken cancellation = default(CancellationToken))
        {
            var timeout = NativeTimeout(timeoutMilliseconds);
            CheckRequest(machine, request);
            var reply = new ManagedRSLReply<T>(true);
            if (cancellation.IsCancellationRequested)
            {
                return Cancelled(reply.Source);
            }
            var task = Awaited(reply.Source, machine.ForwardRSLRequest(request, reply, timeout), cancellation);
            return Limited(task, reply, RSLResponse.RSLNotPrimary, timeoutMilliseconds);
        }

        /// <summary>
        /// Reads the state of this machine, primary or not, after it has executed everything that was answered before this call.
        /// The function runs on a reader thread, beside the execution of requests. Nothing is written to the log. The timeout may
        /// be Timeout.Infinite.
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
                return Cancelled(call.Source);
            }
            var response = machine.ConsistentRead(call, timeout);
            return Limited(Awaited(call.Source, response, cancellation), call, RSLResponse.RSLFastReadStale, timeoutMilliseconds);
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

        private static Task<T> Cancelled<T>(TaskCompletionSource<T> source)
        {
            source.SetCanceled();
            return source.Task;
        }

        // The machine ends a call in a callback, which waits while the service executes slowly or loads its state.
        private static Task<T> Limited<T>(Task<T> task, IAwaitedCall call, RSLResponse late, int timeoutMilliseconds)
        {
            if (!task.IsCompleted && timeoutMilliseconds != Timeout.Infinite)
            {
                var timer = new Timer(state => ((IAwaitedCall)state).Aborted(late), call, timeoutMilliseconds + VerdictMilliseconds, Timeout.Infinite);
                task.ContinueWith(ended => timer.Dispose(), TaskContinuationOptions.ExecuteSynchronously);
            }
            return task;
        }

        private static Task<T> Awaited<T>(TaskCompletionSource<T> source, RSLResponse response, CancellationToken cancellation)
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
