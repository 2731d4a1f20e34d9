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
        /// <summary>The callback that executes it has ended, or is this.</summary>
        void Executed();

        void Aborted(RSLResponse why);
    }

    /// <summary>
    /// The cookie of a request that somebody awaits: ExecuteReplicatedRequest gets it on the machine where ReplicateAsync was
    /// called, and sets the result. Without a result the call ends with the default of its type.
    /// </summary>
    public sealed class ManagedRSLReply<T> : IAwaitedCall
    {
        private readonly TaskCompletionSource<T> source = new TaskCompletionSource<T>();
        private T result;

        internal ManagedRSLReply()
        {
        }

        internal TaskCompletionSource<T> Source
        {
            get { return source; }
        }

        /// <summary>What the caller gets when ExecuteReplicatedRequest has returned.</summary>
        public void SetResult([AllowNull] T value)
        {
            result = value;
        }

        // On a thread of the pool: what the caller does next must not hold up the machine.
        void IAwaitedCall.Executed()
        {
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
        /// sets the result; AbortRequest is not called for it. Cancelling ends the wait, not the request.
        /// </summary>
        /// <exception cref="ArgumentNullException">The request is null.</exception>
        public static Task<T> ReplicateAsync<T>(this ManagedRSLStateMachine machine, byte[] request, CancellationToken cancellation = default(CancellationToken))
        {
            if (machine == null)
            {
                throw new ArgumentNullException("machine");
            }
            var reply = new ManagedRSLReply<T>();
            var response = machine.ReplicateRequest(request, reply);
            return Awaited(reply.Source, response, cancellation);
        }

        /// <summary>As <see cref="ReplicateAsync{T}"/>, on any member: see <see cref="ManagedRSLNewService.ForwardRSLRequest"/>.</summary>
        /// <exception cref="ArgumentNullException">The request is null.</exception>
        public static Task<T> ForwardAsync<T>(this ManagedRSLStateMachine machine, byte[] request, int timeoutMilliseconds = 30000, CancellationToken cancellation = default(CancellationToken))
        {
            if (timeoutMilliseconds < 0)
            {
                throw new ArgumentOutOfRangeException("timeoutMilliseconds");
            }
            var reply = new ManagedRSLReply<T>();
            var task = Awaited(reply.Source, machine.ForwardRSLRequest(request, reply, (uint)timeoutMilliseconds), cancellation);
            return Limited(task, reply, RSLResponse.RSLNotPrimary, timeoutMilliseconds);
        }

        /// <summary>
        /// Reads the state of this machine, primary or not, after it has executed everything that was answered before this call.
        /// The function runs on a reader thread, beside the execution of requests. Nothing is written to the log.
        /// </summary>
        /// <exception cref="ArgumentNullException">The function is null.</exception>
        public static Task<T> ReadAsync<T>(this ManagedRSLStateMachine machine, Func<T> read, int timeoutMilliseconds = 30000, CancellationToken cancellation = default(CancellationToken))
        {
            if (machine == null || read == null)
            {
                throw new ArgumentNullException(machine == null ? "machine" : "read");
            }
            if (timeoutMilliseconds < 0)
            {
                throw new ArgumentOutOfRangeException("timeoutMilliseconds");
            }
            var call = new AwaitedRead<T>(read);
            var response = machine.ConsistentRead(call, (uint)timeoutMilliseconds);
            return Limited(Awaited(call.Source, response, cancellation), call, RSLResponse.RSLFastReadStale, timeoutMilliseconds);
        }

        // The machine ends a call in a callback, which waits while the service executes slowly or loads its state.
        private static Task<T> Limited<T>(Task<T> task, IAwaitedCall call, RSLResponse late, int timeoutMilliseconds)
        {
            if (!task.IsCompleted)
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
