// The methods that submit requests to a machine, or control it.
using System;
using System.Diagnostics.CodeAnalysis;
using ManagedRSLib.ManagedRSLInterop;

namespace ManagedRSLib
{
    public abstract unsafe partial class ManagedRSLStateMachine
    {
        /// <summary>
        /// Adopts an initial member set, sends it to the members, and waits for the first primary. The timeout is in seconds, and a
        /// negative one never expires. After a timeout, the set remains adopted.
        /// </summary>
        public RSLResponse Bootstrap(ManagedRSLMemberSet gc_memberSet, int timeout)
        {
            if (gc_memberSet == null)
            {
                throw new ArgumentNullException("gc_memberSet");
            }
            var machine = RequireNativeHandle();
            return Response(gc_memberSet.WithNativeView(view => NativeMethods.rsl_machine_bootstrap(machine, view, unchecked((uint)timeout))));
        }

        /// <summary>
        /// Submits a copy of the request, and does not wait for its execution. After RSLSuccess, exactly one call of
        /// ExecuteReplicatedRequest or AbortRequest gets the cookie. After any other result, no callback gets it.
        /// </summary>
        /// <exception cref="ArgumentNullException">The request is null.</exception>
        public RSLResponse ReplicateRequest(byte[] gc_request, [AllowNull] object gc_cookie)
        {
            return Replicate(gc_request, 0, LengthOf(gc_request), gc_cookie, 0);
        }

        /// <summary>
        /// Submits a request. If <paramref name="isLastRequest"/> is true, the request gets a decree of its own, and the machine
        /// accepts no further request.
        /// </summary>
        public RSLResponse ReplicateRequest(byte[] gc_request, [AllowNull] object gc_cookie, bool isLastRequest)
        {
            var flags = isLastRequest ? Abi.RSL_REQ_EXCLUSIVE | Abi.RSL_REQ_LAST : 0;
            return Replicate(gc_request, 0, LengthOf(gc_request), gc_cookie, (uint)flags);
        }

        /// <summary>Like the overload for a whole array, but submits only the given range.</summary>
        /// <exception cref="ArgumentException">The range is outside the array.</exception>
        public RSLResponse ReplicateRequest(byte[] gc_request, int offset, int count, [AllowNull] object gc_cookie)
        {
            return Replicate(gc_request, offset, count, gc_cookie, 0);
        }

        /// <summary>
        /// Submits a copy of a read that needs the state of decree <paramref name="maxSeenSeqNo"/> or later. The read is refused if
        /// it would have to wait for that state. After RSLSuccess, exactly one call of ExecuteFastReadRequest or AbortRequest gets
        /// the cookie.
        /// </summary>
        /// <exception cref="ArgumentNullException">The request is null.</exception>
        public RSLResponse FastReadRequest(ulong maxSeenSeqNo, byte[] gc_request, [AllowNull] object gc_cookie)
        {
            return FastReadRequest(maxSeenSeqNo, gc_request, 0, LengthOf(gc_request), gc_cookie, 0);
        }

        /// <summary>Like the overload for a whole array, but submits only the given range.</summary>
        /// <exception cref="ArgumentException">The range is outside the array.</exception>
        public RSLResponse FastReadRequest(ulong maxSeenSeqNo, byte[] gc_request, int offset, int count, [AllowNull] object gc_cookie)
        {
            return FastReadRequest(maxSeenSeqNo, gc_request, offset, count, gc_cookie, 0);
        }

        /// <summary>
        /// Submits the given range as a read, which waits up to <paramref name="timeout"/> milliseconds for the state that it
        /// needs.
        /// </summary>
        /// <exception cref="ArgumentException">The range is outside the array.</exception>
        public RSLResponse FastReadRequest(ulong maxSeenSeqNo, byte[] gc_request, int offset, int count, [AllowNull] object gc_cookie, uint timeout)
        {
            CheckRange(gc_request, offset, count);
            var machine = RequireNativeHandle();
            if (count == 0)
            {
                return RSLResponse.RSLInvalidParameter;
            }
            var cookie = Cookie.Register(gc_cookie);
            var status = Abi.RSL_E_ARGUMENT;
            try
            {
                fixed (byte* bytes = gc_request)
                {
                    status = NativeMethods.rsl_machine_fast_read(machine, maxSeenSeqNo, bytes + offset, (UIntPtr)(uint)count, cookie, timeout);
                }
            }
            finally
            {
                ReleaseUnlessAccepted(status, cookie);
            }
            return Response(status);
        }

        /// <summary>Submits a read that sees every request that was answered before this call.</summary>
        internal RSLResponse ConsistentRead(object call, uint timeout)
        {
            var machine = RequireNativeHandle();
            var cookie = Cookie.Register(call);
            var status = Abi.RSL_E_ARGUMENT;
            try
            {
                // The cookie holds the function that reads. The request is a placeholder.
                byte request = 0;
                status = NativeMethods.rsl_machine_consistent_read(machine, &request, (UIntPtr)1u, cookie, timeout);
            }
            finally
            {
                ReleaseUnlessAccepted(status, cookie);
            }
            return Response(status);
        }

        /// <summary>
        /// Proposes another member set, and does not wait. After RSLSuccess, exactly one call of NotifyConfigurationChanged or
        /// AbortChangeConfiguration on this machine gets the cookie.
        /// </summary>
        /// <exception cref="ArgumentNullException">The set is null.</exception>
        public RSLResponse ChangeConfiguration(ManagedRSLMemberSet gc_memberSet, [AllowNull] object gc_cookie)
        {
            if (gc_memberSet == null)
            {
                throw new ArgumentNullException("gc_memberSet");
            }
            var machine = RequireNativeHandle();
            var cookie = Cookie.Register(gc_cookie);
            var status = Abi.RSL_E_ARGUMENT;
            try
            {
                status = gc_memberSet.WithNativeView(view => NativeMethods.rsl_machine_change_configuration(machine, view, cookie));
            }
            finally
            {
                ReleaseUnlessAccepted(status, cookie);
            }
            return ProposalResponse(status);
        }

        /// <summary>
        /// Starts to copy a checkpoint from another member, and does not wait. After RSLSuccess, exactly one call of StateCopied
        /// gets the cookie.
        /// </summary>
        public RSLResponse CopyStateFromReplica([AllowNull] object gc_cookie)
        {
            var machine = RequireNativeHandle();
            var cookie = Cookie.Register(gc_cookie);
            var status = Abi.RSL_E_ARGUMENT;
            try
            {
                status = NativeMethods.rsl_machine_copy_state(machine, cookie);
            }
            finally
            {
                ReleaseUnlessAccepted(status, cookie);
            }
            return Response(status);
        }

        /// <summary>Sets the election delay in seconds. It applies from the next election deadline on.</summary>
        public void ChangeElectionDelay(uint delayInSecs)
        {
            CheckResult(NativeMethods.rsl_machine_change_election_delay(RequireNativeHandle(), delayInSecs));
        }

        /// <summary>Suspends or allows saving checkpoints. A restart resets this choice.</summary>
        public void AllowSaveState(bool yes)
        {
            CheckResult(NativeMethods.rsl_machine_allow_save_state(RequireNativeHandle(), yes ? 1 : 0));
        }

        /// <summary>Sets the payload that this machine sends with its later answers to votes.</summary>
        public void SetVotePayload(ulong payload)
        {
            CheckResult(NativeMethods.rsl_machine_set_vote_payload(RequireNativeHandle(), payload));
        }

        /// <summary>Sets whether this machine answers messages. It applies only with UseGlobalAcceptMessagesFlag.</summary>
        public void SetAcceptMessages(bool acceptMessages)
        {
            CheckResult(NativeMethods.rsl_machine_set_accept_messages(RequireNativeHandle(), acceptMessages ? 1 : 0));
        }

        /// <summary>
        /// Asks this machine to start one election. If a checkpoint or the execution of chosen decrees prevents that, it keeps
        /// trying for up to one election delay.
        /// </summary>
        public virtual void AttemptPromotion()
        {
            CheckResult(NativeMethods.rsl_machine_attempt_promotion(RequireNativeHandle()));
        }

        /// <summary>
        /// Steps down as primary. Once a majority has accepted, the machine shuts down and the process ends with code 0, unless
        /// <see cref="ManagedRSLExtensions.EndingProcess"/> says otherwise.
        /// </summary>
        public virtual void RelinquishPrimaryStatus()
        {
            CheckResult(NativeMethods.rsl_machine_relinquish_primary(RequireNativeHandle()));
        }

        /// <summary>Makes the machine stop handling messages and timers, and waits until it has. This is meant for tests.</summary>
        public void Pause()
        {
            CheckResult(NativeMethods.rsl_machine_pause(RequireNativeHandle()));
        }

        /// <summary>Ends a pause.</summary>
        public void Resume()
        {
            CheckResult(NativeMethods.rsl_machine_resume(RequireNativeHandle()));
        }

        /// <summary>Submits a request. If there is a timeout, the request is forwarded to the primary.</summary>
        internal RSLResponse Replicate(byte[] request, int offset, int count, object cookie, uint flags, uint? timeout = null)
        {
            CheckRange(request, offset, count);
            var machine = RequireNativeHandle();
            if (count == 0)
            {
                return RSLResponse.RSLInvalidParameter;
            }
            var cookieHandle = Cookie.Register(cookie);
            var status = Abi.RSL_E_ARGUMENT;
            try
            {
                fixed (byte* bytes = request)
                {
                    status = timeout.HasValue
                        ? NativeMethods.rsl_machine_forward(machine, bytes + offset, (UIntPtr)(uint)count, cookieHandle, timeout.Value)
                        : NativeMethods.rsl_machine_replicate(machine, bytes + offset, (UIntPtr)(uint)count, cookieHandle, flags);
                }
            }
            finally
            {
                ReleaseUnlessAccepted(status, cookieHandle);
            }
            return timeout.HasValue ? Response(status) : ProposalResponse(status);
        }

        private static void ReleaseUnlessAccepted(int status, IntPtr cookie)
        {
            if (status != Abi.RSL_OK)
            {
                Cookie.Release(cookie);
            }
        }

        /// <summary>
        /// Converts a result to a response. It throws if the machine was unloaded meanwhile, and returns RSLShuttingDown if the
        /// machine has ended by itself.
        /// </summary>
        private RSLResponse Response(int status)
        {
            if (status == Abi.RSL_E_STATE)
            {
                RequireNativeHandle();
            }
            return Status.Response(status);
        }

        /// <summary>
        /// Like <see cref="Response"/>, but returns RSLNotPrimary after Replay or a failed start, because such a machine is not
        /// shutting down.
        /// </summary>
        private RSLResponse ProposalResponse(int status)
        {
            var response = Response(status);
            var current = nativeMachine;
            return response == RSLResponse.RSLShuttingDown && current != null && !current.HasStarted ? RSLResponse.RSLNotPrimary : response;
        }

        /// <summary>
        /// Checks the result of a call that has no response. It throws for an error or an unloaded machine, but ignores that a
        /// machine has ended by itself.
        /// </summary>
        private void CheckResult(int status)
        {
            if (status == Abi.RSL_E_STATE)
            {
                RequireNativeHandle();
                return;
            }
            Status.Check(status);
        }

        private static int LengthOf(byte[] request)
        {
            if (request == null)
            {
                throw new ArgumentNullException("request");
            }
            return request.Length;
        }

        private static void CheckRange(byte[] request, int offset, int count)
        {
            LengthOf(request);
            if (offset < 0 || count < 0 || offset > request.Length - count)
            {
                throw new ArgumentException("The range is outside the request");
            }
        }
    }
}
