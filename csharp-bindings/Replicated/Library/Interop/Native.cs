// The functions and structs of include/rsl_replicated_c.h, which documents them.

using System.Runtime.CompilerServices;
using System.Runtime.InteropServices;

[assembly: DisableRuntimeMarshalling]

namespace Rsl.Interop;

internal static unsafe partial class Native
{
    internal const uint AbiMajor = 1, AbiMinor = 23;
    internal const ulong StatesMayShare = 1, StatesSeparate = 2;
    internal const int Stale = 1, ArgumentError = -1, StateError = -2, ReentrantError = -3, ConfigError = -6, CallbackError = -13;
    internal const uint WriteOnce = 1, WriteAtLeader = 2, WriteKey = 4, WriteRequest = 8;

    private const string Library = "rsl";
    private const StringMarshalling Utf8 = StringMarshalling.Utf8;

    [LibraryImport(Library)]
    internal static partial uint rsl_abi_version();

    [LibraryImport(Library)]
    internal static partial nuint rsl_last_error(byte* buffer, nuint cap);

    [LibraryImport(Library)]
    internal static partial nuint rsl_metrics(byte* buffer, nuint cap);

    [LibraryImport(Library, StringMarshalling = Utf8)]
    internal static partial int rsl_callback_failed(string why);

    [LibraryImport(Library, StringMarshalling = Utf8)]
    internal static partial int rsl_init_directory(string directory);

    [LibraryImport(Library, StringMarshalling = Utf8)]
    internal static partial int rsl_note_unknown_value(string name);

    [LibraryImport(Library)]
    [SuppressGCTransition]
    internal static partial int rsl_command_is_trusted();

    [LibraryImport(Library)]
    [SuppressGCTransition]
    internal static partial int rsl_command_needs_value_check();

    [LibraryImport(Library, StringMarshalling = Utf8)]
    internal static partial int rsl_note_dropped_value(string name);

    [LibraryImport(Library)]
    internal static partial int rsl_output_write(nint output, ReadOnlySpan<byte> bytes, nuint len);

    [LibraryImport(Library)]
    internal static partial int rsl_input_read(nint input, Span<byte> buffer, nuint cap, out nuint count);

    // A setting is two pointers, so an array of alternating names and values is an array of settings.
    [LibraryImport(Library, StringMarshalling = Utf8)]
    internal static partial int rsl_replica_start(in Table application, string[] settings, nuint count, out ReplicaHandle replica);

    [LibraryImport(Library)]
    internal static partial void rsl_replica_free(nint replica);

    [LibraryImport(Library)]
    internal static partial int rsl_replica_get_progress(ReplicaHandle replica, ref Progress progress);

    [LibraryImport(Library)]
    internal static partial int rsl_replica_get_write_limit(ReplicaHandle replica, out ulong bytes);

    [LibraryImport(Library)]
    internal static partial ulong rsl_last_wait();

    [LibraryImport(Library)]
    internal static partial void rsl_cancel_wait(ulong wait);

    [LibraryImport(Library)]
    internal static partial int rsl_replica_get_member_details(ReplicaHandle replica, delegate* unmanaged<nint, MemberDetails*, void> take, nint ctx);

    [LibraryImport(Library)]
    internal static partial int rsl_replica_get_health(ReplicaHandle replica, delegate* unmanaged<nint, int, byte*, void> take, nint ctx);

    [LibraryImport(Library)]
    internal static partial int rsl_replica_write(ReplicaHandle replica, in Write write, nint done, nint ctx);

    [LibraryImport(Library)]
    internal static partial int rsl_replica_write_many(
        ReplicaHandle replica, ReadOnlySpan<Slice> commands, nuint count, uint requiredVersion, nint done, nint ctx);

    [LibraryImport(Library)]
    internal static partial int rsl_replica_subscribe(ReplicaHandle replica, Position* from, uint timeoutMs, nint read, nint done, nint ctx);

    [LibraryImport(Library, StringMarshalling = Utf8)]
    internal static partial int rsl_replica_leader_changed(ReplicaHandle replica, string known, nint done, nint ctx);

    [LibraryImport(Library)]
    internal static partial int rsl_replica_progress_changed(ReplicaHandle replica, in Progress known, nint done, nint ctx);

    [LibraryImport(Library)]
    internal static partial int rsl_get_applying(ref Applying applying);

    [LibraryImport(Library)]
    internal static partial int rsl_replica_read(ReplicaHandle replica, nint read, nint done, nint ctx);

    [LibraryImport(Library)]
    internal static partial int rsl_replica_read_local(ReplicaHandle replica, nint read, nint ctx);

    [LibraryImport(Library)]
    internal static partial int rsl_replica_read_recent(ReplicaHandle replica, uint maxAgeMs, nint read, nint ctx);

    [LibraryImport(Library)]
    internal static partial int rsl_replica_next(ReplicaHandle replica, in Position from, uint timeoutMs, nint done, nint ctx);

    [LibraryImport(Library)]
    internal static partial int rsl_replica_ready(ReplicaHandle replica, nint done, nint ctx);

    [LibraryImport(Library)]
    internal static partial int rsl_replica_ended(ReplicaHandle replica, nint done, nint ctx);

    [LibraryImport(Library, StringMarshalling = Utf8)]
    internal static partial int rsl_replica_set_members(ReplicaHandle replica, string members, nint done, nint ctx);

    [LibraryImport(Library, StringMarshalling = Utf8)]
    internal static partial int rsl_replica_add_member(ReplicaHandle replica, string id, string address, int isVoting, nint done, nint ctx);

    [LibraryImport(Library, StringMarshalling = Utf8)]
    internal static partial int rsl_replica_promote_member(ReplicaHandle replica, string id, nint done, nint ctx);

    [LibraryImport(Library, StringMarshalling = Utf8)]
    internal static partial int rsl_replica_remove_member(ReplicaHandle replica, string id, nint done, nint ctx);

    [LibraryImport(Library)]
    internal static partial int rsl_replica_cancel_member_change(ReplicaHandle replica, nint done, nint ctx);

    [LibraryImport(Library, StringMarshalling = Utf8)]
    internal static partial int rsl_replica_transfer_leadership(ReplicaHandle replica, string? id, nint done, nint ctx);

    [LibraryImport(Library)]
    internal static partial int rsl_replica_finish_upgrade(ReplicaHandle replica, uint timeoutMs, nint done, nint ctx);

    [LibraryImport(Library)]
    internal static partial int rsl_replica_checkpoint(ReplicaHandle replica, nint done, nint ctx);

    [LibraryImport(Library, StringMarshalling = Utf8)]
    internal static partial int rsl_replica_backup(ReplicaHandle replica, string file, nint done, nint ctx);

    [LibraryImport(Library, StringMarshalling = Utf8)]
    internal static partial int rsl_replica_restore(in Restore restore, string[] settings, nuint count, ref Position cut);

    [LibraryImport(Library, StringMarshalling = Utf8)]
    internal static partial int rsl_test_set_start(in Table application, uint members, string[] settings, nuint count, out SetHandle set);

    [LibraryImport(Library)]
    internal static partial void rsl_test_set_free(nint set);

    [LibraryImport(Library)]
    internal static partial int rsl_test_set_member(SetHandle set, uint member, out ReplicaHandle replica);

    [LibraryImport(Library)]
    internal static partial int rsl_test_set_leader(SetHandle set, out uint member);

    [LibraryImport(Library)]
    internal static partial int rsl_test_set_write(SetHandle set, in Write write, nint done, nint ctx);

    [LibraryImport(Library)]
    internal static partial int rsl_test_set_stop(SetHandle set, uint member);

    [LibraryImport(Library)]
    internal static partial int rsl_test_set_restart(SetHandle set, uint member);

    [LibraryImport(Library)]
    internal static partial int rsl_test_set_wipe(SetHandle set, uint member);

    [LibraryImport(Library)]
    internal static partial int rsl_test_set_partition(SetHandle set, ReadOnlySpan<uint> members, nuint count);

    [LibraryImport(Library)]
    internal static partial int rsl_test_set_advance_time(SetHandle set, ulong microseconds);

    [LibraryImport(Library)]
    internal static partial int rsl_test_set_same_state(SetHandle set, nint view, nint ctx);

    [LibraryImport(Library)]
    internal static partial int rsl_test_set_shake(SetHandle set, ulong seed, uint faults, nint draw, nint view, nint ctx);

    [LibraryImport(Library, StringMarshalling = Utf8)]
    internal static partial int rsl_test_set_record_history(SetHandle set, string file, ulong seed, nint draw, nint ctx);

    [LibraryImport(Library, StringMarshalling = Utf8)]
    internal static partial int rsl_test_set_check_history(SetHandle set, string file);

    [LibraryImport(Library, StringMarshalling = Utf8)]
    internal static partial int rsl_test_set_record_history_with(SetHandle set, string file, uint set_version, ulong seed, nint draw, nint view, nint ctx);

    [LibraryImport(Library, StringMarshalling = Utf8)]
    internal static partial int rsl_test_set_check_history_with(SetHandle set, string file, nint view, nint ctx);

    [StructLayout(LayoutKind.Sequential)]
    internal struct Command
    {
        internal byte* Bytes;
        internal nuint Length;
        internal Position Position;
        internal ulong Time;
    }

    [StructLayout(LayoutKind.Sequential)]
    internal struct Slice
    {
        internal byte* Bytes;
        internal nuint Length;
    }

    [StructLayout(LayoutKind.Sequential)]
    internal struct Applying
    {
        internal uint Size;
        internal uint Version;
        internal Position Position;
        internal ulong Time;
    }

    [StructLayout(LayoutKind.Sequential)]
    internal struct Note
    {
        internal uint Key;
        internal byte* Bytes;
        internal nuint Length;
    }

    /// <summary>This is rsl_application.</summary>
    [StructLayout(LayoutKind.Sequential)]
    internal struct Table
    {
        internal uint Size;
        internal uint Version;
        internal nint Context;
        internal delegate* unmanaged<nint, void> Release;
        internal delegate* unmanaged<nint, int, byte*, void> Log;
        internal int LogLevel;
        internal delegate* unmanaged<nint, byte*, nint*, int> Create;
        internal delegate* unmanaged<nint, void> Destroy;
        internal delegate* unmanaged<nint, Command*, nint, int> Apply;
        internal delegate* unmanaged<nint, nint, int> Save;
        internal delegate* unmanaged<nint, nint, int> Load;
        internal delegate* unmanaged<nint, nint*, int> Snapshot;
        internal delegate* unmanaged<nint, nint, int> SaveSnapshot;
        internal delegate* unmanaged<nint, void> DestroySnapshot;
        internal delegate* unmanaged<nint, uint, int> UseVersion;
        internal delegate* unmanaged<nint, ulong, int> Advance;
        internal delegate* unmanaged<nint, ulong*, int> Alarm;
        internal delegate* unmanaged<nint, ulong*, int> Digest;
        internal delegate* unmanaged<nint, int> Begin;
        internal delegate* unmanaged<nint, Note*, nuint, int> Commit;
        internal delegate* unmanaged<nint, void> Rollback;
        internal delegate* unmanaged<nint, Note*, nuint, int> Sync;
        internal delegate* unmanaged<nint, uint, nint, int> Note;
        internal ulong States;
        internal uint DigestScheme;
        internal uint HasUnorderedCommands;
        internal ulong DigestChangedInServiceVersion;
    }

    [StructLayout(LayoutKind.Sequential)]
    internal struct Progress
    {
        internal uint Size;
        internal uint Version;
        internal int IsLeader;
        internal int HasEnded;
        internal ulong Applied;
        internal ulong Run;
    }

    [StructLayout(LayoutKind.Sequential)]
    internal struct MemberDetails
    {
        internal uint Size;
        internal int IsWitness;
        internal byte* Id;
        internal byte* ClientAddress;
        internal int IsVoting;
        internal int IsLeader;
    }

    [StructLayout(LayoutKind.Sequential)]
    internal struct Write
    {
        internal uint Size;
        internal uint Flags;
        internal byte* Bytes;
        internal nuint Length;
        internal ulong Client;
        internal ulong Number;
        internal uint TimeoutMs;
        internal uint RequiredVersion;
        internal Slice Key;
        internal ulong RetentionMs;
        internal Slice Request;
    }

    [StructLayout(LayoutKind.Sequential)]
    internal struct Outcome
    {
        internal int Code;
        internal int IsNotExecuted;
        internal byte* Text;
        internal byte* Answer;
        internal nuint AnswerLength;
        internal Command* Commands;
        internal nuint CommandCount;
        internal Position Position;
        internal ulong Number;
        internal byte* Leader;
        internal byte* LeaderAddress;
        internal Slice* Answers;
        internal nuint AnswerCount;
        internal Progress* Progress;
        internal Position* NextPositions;
    }

    [StructLayout(LayoutKind.Sequential)]
    internal struct Restore
    {
        internal uint Size;
        internal byte* Backup;
        internal byte* Token;
        internal byte* Logs;
        internal Position UntilPosition;
        internal ulong UntilTime;
    }
}
