// Calls for services whose members all use this library.
using System;
using System.Diagnostics.CodeAnalysis;
using ManagedRSLib.ManagedRSLInterop;

namespace ManagedRSLib
{
    /// <summary>
    /// A machine implements this if it keeps its state on its own disk. Either all members of a set do so, or none. LoadState(null)
    /// then means "continue with what is committed", and only later decrees are executed. SaveState is called only for a member
    /// that needs the whole state, and for a backup. LoadState with a stream replaces the state, and may also be called on the
    /// execution thread of a running machine. It must store GetCheckpointSequenceNumber last. Unless the whole load is one
    /// transaction, it must first store ulong.MaxValue, which means "half loaded".
    /// </summary>
    public interface IManagedRSLStateOnDisk
    {
        /// <summary>
        /// Stores the effects of a decree's requests and the decree's number in one transaction, which need not be durable yet. It
        /// is called after those requests have been executed. If it fails, it must call FailRSLReplica.
        /// </summary>
        void CommitDecree(ulong seqNo);

        /// <summary>
        /// Makes everything that is committed durable, and returns the stored number, or 0 for an empty state. If it fails, it must
        /// call FailRSLReplica. It is called before each LoadState, after the LoadState of a copied state, and when a checkpoint is
        /// due.
        /// </summary>
        ulong MakeDurable();
    }

    /// <summary>
    /// A state on disk that knows its set. The machine stores GetRSLSetId wherever it stores a sequence number, in the same
    /// transaction. Initialize then fails when the state belongs to another set.
    /// </summary>
    public interface IManagedRSLStateOnDiskWithSetId : IManagedRSLStateOnDisk
    {
        /// <summary>
        /// Returns the 16 bytes that are stored with the number, or else null or zeroes. It is called after each MakeDurable.
        /// </summary>
        byte[] GetStoredSetId();
    }

    /// <summary>Calls for services whose members all use this library.</summary>
    public static class ManagedRSLNewService
    {
        /// <summary>
        /// Takes the defaults for new services of docs/SETTINGS.md in the later calls of Initialize. Values of the configuration
        /// that differ from their legacy defaults win, and so does SetRSLSetting. Use it only in sets without legacy members.
        /// The process still ends after a handover or the copy of a checkpoint, unless the service sets "reload_in_place".
        /// The set begins only after `rsl init` or <see cref="ManagedRSLExtensions.InitDirectory"/>.
        /// A ported service calls <see cref="UseRSLFastDefaults"/> instead.
        /// </summary>
        public static void UseRSLNewServiceDefaults(this ManagedRSLStateMachine machine)
        {
            NotNull(machine, "machine").EnableNewServiceDefaults();
        }

        /// <summary>
        /// This is <see cref="UseRSLNewServiceDefaults"/> for a ported service. It takes only the defaults that make writes and
        /// fail-overs faster and change no callback's contract. Use it only in sets without legacy members. A service that builds
        /// leases on the election delay sets "election_delay" with SetRSLSetting, which keeps fast fail-over off.
        /// </summary>
        public static void UseRSLFastDefaults(this ManagedRSLStateMachine machine)
        {
            NotNull(machine, "machine").EnableFastDefaults();
        }

        /// <summary>
        /// Like ReplicateRequest, but works on any member. The request goes to the primary, and waits through elections for up to
        /// <paramref name="timeout"/> milliseconds. It is executed once at most. After RSLSuccess the cookie comes back on this
        /// machine. A request that is aborted with RSLNotForwarded or RSLQueueFull is never executed. After any other abort, its
        /// outcome is unknown.
        /// </summary>
        /// <exception cref="ArgumentNullException">The request is null.</exception>
        public static RSLResponse ForwardRSLRequest(this ManagedRSLStateMachine machine, byte[] request, [AllowNull] object cookie, uint timeout)
        {
            return NotNull(machine, "machine").Replicate(NotNull(request, "request"), 0, request.Length, cookie, 0, timeout);
        }

        /// <summary>
        /// Ends only this machine, because the service cannot continue. The machine logs the reason, aborts its requests, and calls
        /// ShutDown. The process continues. Call it inside the callback that fails, and return as usual. The rest of the decree is
        /// neither executed nor committed, and a restart executes the decree again.
        /// </summary>
        public static void FailRSLReplica(this ManagedRSLStateMachine machine, string reason)
        {
            NotNull(machine, "machine").FailNativeMachine(reason);
        }

        /// <summary>
        /// Returns the 16 bytes of the set's id, which are zeroes until its members have agreed on one. Every callback may call it,
        /// also during Initialize.
        /// </summary>
        /// <exception cref="ApplicationException">The machine is not initialized.</exception>
        public static unsafe byte[] GetRSLSetId(this ManagedRSLStateMachine machine)
        {
            var id = new byte[Abi.RSL_SET_ID_SIZE];
            fixed (byte* bytes = id)
            {
                Status.Check(NativeMethods.rsl_machine_get_set_id(NotNull(machine, "machine").RequireNativeHandle(), bytes));
            }
            return id;
        }

        /// <summary>Returns the last decree in the state of a checkpoint that is being read.</summary>
        /// <exception cref="NotSupportedException">The stream is not a reader.</exception>
        public static ulong GetCheckpointSequenceNumber(this ManagedRSLCheckpointStream reader)
        {
            return NotNull(reader, "reader").SequenceNumber();
        }

        private static T NotNull<T>(T argument, string name) where T : class
        {
            if (argument == null)
            {
                throw new ArgumentNullException(name);
            }
            return argument;
        }
    }
}
