// The enumerations of the managed API. Values are the legacy ones and never change.
namespace ManagedRSLib
{
    /// <summary>The result of a request or of another call to a machine.</summary>
    public enum RSLResponse
    {
        /// <summary>The call has succeeded. If it has a cookie, exactly one callback gets that.</summary>
        RSLSuccess = 0,
        /// <summary>This replica has not yet executed the decree that the fast read needs.</summary>
        RSLFastReadStale = 1,
        /// <summary>This replica is not the primary. If a request is aborted with this result, its outcome is unknown.</summary>
        RSLNotPrimary = 2,
        /// <summary>The replica takes no more requests, is shutting down, or has ended.</summary>
        RSLShuttingDown = 3,
        /// <summary>A primary of an earlier bootstrap has been seen.</summary>
        RSLAlreadyBootstrapped = 4,
        /// <summary>No primary was elected before the timeout of the bootstrap.</summary>
        RSLBootstrapFailed = 5,
        /// <summary>An argument is invalid.</summary>
        RSLInvalidParameter = 6,
        /// <summary>The queue of requests is full, so try again later. The legacy library has no such result.</summary>
        RSLQueueFull = 100,
        /// <summary>A forwarded request has reached no primary, and is never executed. The legacy library has no such result.</summary>
        RSLNotForwarded = 101
    }

    /// <summary>The protocol versions that a replica can start with.</summary>
    public enum ManagedRSLProtocolVersion
    {
        /// <summary>Version 1.</summary>
        ManagedRSLProtocolVersion_1 = 1,
        /// <summary>Version 2.</summary>
        ManagedRSLProtocolVersion_2 = 2,
        /// <summary>Version 3.</summary>
        ManagedRSLProtocolVersion_3 = 3,
        /// <summary>Version 4.</summary>
        ManagedRSLProtocolVersion_4 = 4,
        /// <summary>Version 5.</summary>
        ManagedRSLProtocolVersion_5 = 5,
        /// <summary>Version 6.</summary>
        ManagedRSLProtocolVersion_6 = 6
    }

    /// <summary>How serious a notification is.</summary>
    public enum NotificationLevel
    {
        /// <summary>A detail for developers.</summary>
        Debug = 0,
        /// <summary>Normal operation.</summary>
        Info = 1,
        /// <summary>A change worth knowing.</summary>
        Status = 2,
        /// <summary>Something unexpected has happened.</summary>
        Warning = 3,
        /// <summary>Something failed.</summary>
        Error = 4,
        /// <summary>An assertion has failed, and the process ends.</summary>
        Assert = 5,
        /// <summary>An operator has to act.</summary>
        Alert = 6
    }

    /// <summary>The part of the library that a notification comes from.</summary>
    public enum NotificationLogID
    {
        /// <summary>Logging itself.</summary>
        Logging = 0,
        /// <summary>Common code.</summary>
        Common = 1,
        /// <summary>The network.</summary>
        NetLib = 2,
        /// <summary>The library.</summary>
        RSLLib = 3,
        /// <summary>A damaged packet.</summary>
        NetlibCorruptPacket = 4
    }
}
