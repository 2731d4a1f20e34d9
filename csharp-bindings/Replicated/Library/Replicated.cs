// Starts a member without a host, and restores backups.

using System.Text;
using Rsl.Interop;

namespace Rsl;

/// <summary>Starts members. With a host, AddReplicated does that.</summary>
public static class Replicated
{
    /// <summary>The name of the meter that has the instruments of all members.</summary>
    public const string MeterName = "Rsl";

    /// <summary>Restores a state in memory from the directory, and joins the set. It does not wait for other members.</summary>
    /// <param name="settings">They need a Directory, an Id, and Members or an Address.</param>
    /// <param name="cancellationToken">It ends the wait. The member then ends by itself, as soon as it has loaded its state.</param>
    /// <exception cref="ReplicatedException">A setting is wrong, or the member cannot start.</exception>
    public static Task<IReplicated<TState>> StartAsync<TState>(ReplicatedSettings settings, CancellationToken cancellationToken = default)
        where TState : class, IReplicatedState, new() =>
        Start<TState>(Application.InMemory(static () => new TState(), settings, isSeparate: true), settings, cancellationToken);

    /// <summary>Starts a member whose state in memory comes from a factory, which must make a new and empty one each time.</summary>
    /// <exception cref="ReplicatedException">A setting is wrong, or the member cannot start.</exception>
    public static Task<IReplicated<TState>> StartAsync<TState>(
        ReplicatedSettings settings, Func<TState> create, CancellationToken cancellationToken = default)
        where TState : class, IReplicatedState => Start<TState>(Application.InMemory(create, settings), settings, cancellationToken);

    /// <summary>Starts a member with a state on disk. The factory opens the one in the directory that it gets, which exists.</summary>
    /// <exception cref="ReplicatedException">A setting is wrong, or the member cannot start.</exception>
    public static Task<IReplicated<TState>> StartOnDiskAsync<TState>(
        ReplicatedSettings settings, Func<string, TState> open, CancellationToken cancellationToken = default)
        where TState : class, IDiskState => Start<TState>(Application.Of(open, settings), settings, cancellationToken);

    /// <summary>
    /// Like `rsl init`, lets a member begin a new set. A majority of the founders needs that. Call it once, when a set is created,
    /// and never at every start: members that have lost their disks would then begin an empty set.
    /// </summary>
    /// <param name="memberDirectory">The subdirectory Id of the member's Directory. It is created if it is missing.</param>
    /// <exception cref="InvalidOperationException">The directory has a history, or is not a member directory.</exception>
    /// <exception cref="ReplicatedException">The directory cannot be read or written.</exception>
    public static void InitDirectory(string memberDirectory)
    {
        ArgumentNullException.ThrowIfNull(memberDirectory);
        Errors.CheckLibrary();
        int status = Native.rsl_init_directory(Marshalling.CheckNoNul(memberDirectory));
        if (status == Native.StateError)
        {
            throw new InvalidOperationException(Errors.Last());
        }
        Errors.Check(status);
    }

    /// <summary>Makes the directory of a member of a new set from a backup. Every member is made from the same one.</summary>
    /// <param name="backup">The file that BackupAsync has written.</param>
    /// <param name="settings">The settings with which the member will start.</param>
    /// <param name="options">A token for the new set, or logs to restore after the backup.</param>
    /// <returns>With logs, the first position that is left out. It has to be the same for all members.</returns>
    public static Task<Position?> RestoreAsync(string backup, ReplicatedSettings settings, RestoreOptions? options = null)
    {
        ArgumentNullException.ThrowIfNull(backup);
        ArgumentNullException.ThrowIfNull(settings);
        // To the library, 0 means no cut, which would restore what was to be left out.
        if (options?.UntilPosition?.Decree == 0 || options?.UntilTime <= DateTimeOffset.UnixEpoch)
        {
            throw new ArgumentOutOfRangeException(nameof(options), "The cut is before the beginning of every log.");
        }
        return Threads.Run(() => Restore(backup, settings, options ?? new()));
    }

    /// <summary>Returns all metrics of the library for the members in this process, in the text format of Prometheus.</summary>
    public static unsafe string PrometheusMetrics()
    {
        Errors.CheckLibrary();
        return Marshalling.Text(&Native.rsl_metrics, 64 * 1024);
    }

    private static async Task<IReplicated<TState>> Start<TState>(Application application, ReplicatedSettings settings, CancellationToken token)
    {
        ArgumentNullException.ThrowIfNull(settings);
        Replica<TState> replica = new(application);
        await replica.StartAsync(settings, token).ConfigureAwait(false);
        return replica;
    }

    private static unsafe Position? Restore(string backup, ReplicatedSettings settings, RestoreOptions options)
    {
        static byte[]? Utf8(string? text) => text is null ? null : Encoding.UTF8.GetBytes(Marshalling.CheckNoNul(text) + '\0');
        Errors.CheckLibrary();
        (string[] pairs, Position cut) = (settings.Pairs(), default);
        fixed (byte* file = Utf8(backup), token = Utf8(options.Token), logs = Utf8(options.Logs))
        {
            Native.Restore restore = new()
            {
                Size = (uint)sizeof(Native.Restore),
                Backup = file,
                Token = token,
                Logs = logs,
                UntilPosition = options.UntilPosition ?? default,
                UntilTime = options.UntilTime is DateTimeOffset time ? Marshalling.Microseconds(time) : 0,
            };
            int status = Native.rsl_replica_restore(in restore, pairs, (nuint)pairs.Length / 2, ref cut);
            if (status != 0 && cut.Decree != 0)
            {
                throw new ReplicatedException(Failure.Failed, isNotExecuted: false, Errors.Last()) { Cut = cut };
            }
            Errors.Check(status, settings: settings);
        }
        return options.Logs is null ? null : cut;
    }
}
