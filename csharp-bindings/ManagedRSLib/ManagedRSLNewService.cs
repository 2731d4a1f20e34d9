// Calls for services whose members all use this library.
using System;
using System.Diagnostics.CodeAnalysis;
using ManagedRSLib.ManagedRSLInterop;

namespace ManagedRSLib
{
    /// <summary>
    /// Implemented by a machine that keeps its state on its own disk; all members of a set must be of one kind. LoadState(null)
    /// then means "continue with what is committed", and only later decrees are executed. SaveState is called only for a member
    /// that needs the whole state, and for a backup. LoadState with a stream replaces the state, also on the thread that executes
    /// while the machine runs: store GetCheckpointSequenceNumber last, and ulong.MaxValue ("half loaded") first unless all is one transaction.
    /// </summary>
    public interface IManagedRSLStateOnDisk
    {
        /// <summary>
        /// The requests of a decree are executed: stores their effects and this number in one transaction, which need not be
        /// durable yet. If it cannot, it calls FailRSLReplica.
        /// </summary>
        void CommitDecree(ulong seqNo);

        /// <summary>
        /// Makes all that is committed durable, and returns its number; 0 for an empty state. If it cannot, it calls
        /// FailRSLReplica. Called before each LoadState, after that of a copied state, and when a checkpoint is due.
        /// </summary>
        ulong MakeDurable();
    }

    /// <summary>
    /// A state on disk that knows its set: the machine stores GetRSLSetId wherever it stores a sequence number, in the same
    /// transaction. Initialize then fails when the state belongs to another set.
    /// </summary>
    public interface IManagedRSLStateOnDiskWithSetId : IManagedRSLStateOnDisk
    {
        /// <summary>The 16 bytes that are stored with the number; null or zeroes if there are none. Called after each MakeDurable.</summary>
        byte[] GetStoredSetId();
    }

    /// <summary>Calls for services whose members all use this library.</summary>
    public static class ManagedRSLNewService
    {
        /// <summary>
        /// Takes the defaults for new services of docs/SETTINGS.md in the later calls of Initialize. Values of the configuration that
        /// differ from their legacy defaults win, and so does SetRSLSetting. Only for sets without legacy members.
        /// LoadState is then called again on this object, and must replace its whole state, also with null. Initialize warns of that
        /// until the service sets "reload_in_place". A ported service calls <see cref="UseRSLFastDefaults"/> instead.
        /// </summary>
        public static void UseRSLNewServiceDefaults(this ManagedRSLStateMachine machine)
        {
            Given(machine, "machine").KeepNewServiceDefaults();
        }

        /// <summary>
        /// For a ported service: as <see cref="UseRSLNewServiceDefaults"/>, but takes only the defaults that make writes and fail-overs
        /// faster and change no callback's contract. Only for sets without legacy members. A service that builds leases on the
        /// election delay sets "election_delay" with SetRSLSetting, which keeps fast fail-over off.
        /// </summary>
        public static void UseRSLFastDefaults(this ManagedRSLStateMachine machine)
        {
            Given(machine, "machine").KeepFastDefaults();
        }

        /// <summary>
        /// As ReplicateRequest, on any member: the request goes to the primary, and waits through elections for up to
        /// <paramref name="timeout"/> milliseconds. It is executed once at most. After RSLSuccess the cookie comes back on this machine.
        /// Aborted with RSLNotForwarded or RSLQueueFull it is never executed; otherwise its outcome is unknown.
        /// </summary>
        /// <exception cref="ArgumentNullException">The request is null.</exception>
        public static RSLResponse ForwardRSLRequest(this ManagedRSLStateMachine machine, byte[] request, [AllowNull] object cookie, uint timeout)
        {
            return Given(machine, "machine").Replicate(Given(request, "request"), 0, request.Length, cookie, 0, timeout);
        }

        /// <summary>
        /// Ends this machine alone, because the service cannot continue: it logs the reason, aborts, and calls ShutDown. The process
        /// continues. Call it inside the callback that fails, and return as usual. The rest of the decree is neither executed nor
        /// committed; a restart executes the decree again.
        /// </summary>
        public static void FailRSLReplica(this ManagedRSLStateMachine machine, string reason)
        {
            Given(machine, "machine").FailLife(reason);
        }

        /// <summary>
        /// The 16 bytes of the id of the set; zeroes until its members have agreed on one. Every callback may call it, also during
        /// Initialize.
        /// </summary>
        /// <exception cref="ApplicationException">The machine is not initialized.</exception>
        public static unsafe byte[] GetRSLSetId(this ManagedRSLStateMachine machine)
        {
            var id = new byte[Abi.RSL_SET_ID_SIZE];
            fixed (byte* bytes = id)
            {
                Status.Check(NativeMethods.rsl_machine_get_set_id(Given(machine, "machine").Native(), bytes));
            }
            return id;
        }

        /// <summary>The last decree in the state of a checkpoint that is being read.</summary>
        /// <exception cref="NotSupportedException">The stream is no reader.</exception>
        public static ulong GetCheckpointSequenceNumber(this ManagedRSLCheckpointStream reader)
        {
            return Given(reader, "reader").Sequence();
        }

        private static T Given<T>(T argument, string name) where T : class
        {
            if (argument == null)
            {
                throw new ArgumentNullException(name);
            }
            return argument;
        }
    }
}
