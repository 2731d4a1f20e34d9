// The callbacks that an application implements. Only their comments say which arguments may be null. An attribute would cause a
// warning in every override whose parameter is not nullable.
namespace ManagedRSLib
{
    /// <summary>Writes a state into a checkpoint.</summary>
    public interface IManagedRSLCheckpointCreator
    {
        /// <summary>Writes the state. The stream is valid during the call only.</summary>
        void SaveState(ManagedRSLCheckpointStream gc_writer);
    }

    public abstract unsafe partial class ManagedRSLStateMachine
    {
        /// <summary>
        /// Loads a checkpoint, or starts with an empty state if the stream is null. During Initialize it runs on the caller's
        /// thread, and that caller gets its exceptions. Return false if the checkpoint is unusable, and the library tries the next
        /// older one.
        /// </summary>
        public abstract bool LoadState(ManagedRSLCheckpointStream gc_reader);

        /// <summary>
        /// Executes a request. Requests are executed one at a time, and the application may keep the array. The cookie is null
        /// except on the machine where the request was submitted. Set <paramref name="saveState"/> to ask for a checkpoint.
        /// </summary>
        public abstract void ExecuteReplicatedRequest(byte[] gc_request, object gc_cookie, ref bool saveState);

        /// <summary>Answers a fast read.</summary>
        public abstract void ExecuteFastReadRequest(byte[] gc_request, object gc_cookie);

        /// <summary>
        /// Reports that a request will not be executed with its cookie. A replicated request may still be executed without it.
        /// </summary>
        public abstract void AbortRequest(RSLResponse status, object gc_cookie);

        /// <summary>Writes the state. No replicated request is executed meanwhile. The stream is valid only during the call.</summary>
        public abstract void SaveState(ManagedRSLCheckpointStream gc_writer);

        /// <summary>
        /// Writes the state, or returns false to decline. After false, the machine saves no checkpoint until AllowSaveState.
        /// </summary>
        public virtual bool TrySaveState(ManagedRSLCheckpointStream gc_writer)
        {
            SaveState(gc_writer);
            return true;
        }

        /// <summary>Reports that this machine has become the primary, or is no longer the primary.</summary>
        public abstract void NotifyStatus(bool isPrimary);

        /// <summary>Reports a new configuration. The cookie is null except on the machine where the change was requested.</summary>
        public abstract void NotifyConfigurationChanged(object gc_cookie);

        /// <summary>
        /// Reports that NotifyConfigurationChanged will not be called with the cookie of a change that was requested here.
        /// </summary>
        public abstract void AbortChangeConfiguration(RSLResponse status, object gc_cookie);

        /// <summary>Reports that this primary has executed all decrees that were chosen under earlier primaries.</summary>
        public abstract void NotifyPrimaryRecovered();

        /// <summary>Returns whether this machine may start an election. <paramref name="data"/> becomes its primary cookie.</summary>
        public abstract bool CanBecomePrimary(ref byte[] data);

        /// <summary>
        /// Returns whether to answer a vote or a Prepare from this member. The data is the sender's primary cookie, or null.
        /// </summary>
        public abstract bool AcceptMessageFromReplica(ManagedRSLNode node, byte[] data);

        /// <summary>Reports that the machine has ended, or is about to end. This is the last callback.</summary>
        public abstract void ShutDown(RSLResponse status);

        /// <summary>Reports that the file holds a durable checkpoint of the state after decree <paramref name="seqNo"/>.</summary>
        public abstract void StateSaved(ulong seqNo, string fileName);

        /// <summary>
        /// Reports that a checkpoint was copied from another replica. If a requested copy has failed, the number is 0 and the name
        /// is empty.
        /// </summary>
        public abstract void StateCopied(ulong seqNo, string fileName, object gc_cookie);
    }
}
