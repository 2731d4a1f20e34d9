// The calls of a member, other than the typed writes and streams.

using System.Runtime.CompilerServices;
using System.Runtime.InteropServices;
using Rsl.Interop;
using static Rsl.Interop.Marshalling;

namespace Rsl;

internal abstract partial class Replica
{
    public unsafe MemberProgress Progress
    {
        get
        {
            Native.Progress now = new() { Size = (uint)sizeof(Native.Progress) };
            Errors.Check(WithHandle((handle, _) => Native.rsl_replica_get_progress(handle, ref now), 0));
            return ProgressOf(now);
        }
    }

    /// <summary>The limit for the total size of the commands in one call, in bytes.</summary>
    internal ulong WriteLimit
    {
        get
        {
            ulong bytes = 0;
            Errors.Check(WithHandle((handle, _) => Native.rsl_replica_get_write_limit(handle, out bytes), 0));
            return bytes;
        }
    }

    public unsafe IReadOnlyList<Member> Members =>
        CallAndCollect(new List<Member>(), static (handle, context) => Native.rsl_replica_get_member_details(handle, &OnMember, context));

    public unsafe MemberHealth CheckHealth()
    {
        if (Starting is not null)
        {
            return new(Readiness.Waits, "The member loads its state, or waits for a port that is in use.");
        }
        try
        {
            MemberHealth health = CallAndCollect(
                new MemberHealth[1], static (handle, context) => Native.rsl_replica_get_health(handle, &OnHealth, context))[0];
            // The message of the fault can hold the service's data, and the probes show this text to anybody.
            bool hasJustFailed = Fault is not null && health.Readiness != Readiness.Fails;
            return hasJustFailed ? new(Readiness.Fails, "The member has failed, and its log says why.") : health;
        }
        catch (ReplicatedException error) when (error.Failure == Failure.Stopped)
        {
            return new(Readiness.Fails, "The member does not run.");
        }
    }

    public Task ReadyAsync(CancellationToken cancellationToken = default) =>
        Ask(static (handle, context) => Native.rsl_replica_ready(handle, Call.DoneCallback, context), cancellationToken);

    public unsafe Task<SetLeader?> LeaderChangedAsync(string? known, CancellationToken cancellationToken = default) =>
        Ask<SetLeader?>(
            (handle, context) => Native.rsl_replica_leader_changed(handle, CheckNoNul(known ?? ""), Call.DoneCallback, context),
            static (in outcome) => *outcome.Leader == 0 ? null : new(Text(outcome.Leader), Text(outcome.LeaderAddress)),
            cancellationToken);

    public unsafe Task<MemberProgress> ProgressChangedAsync(MemberProgress known, CancellationToken cancellationToken = default)
    {
        Native.Progress old = new()
        {
            Size = (uint)sizeof(Native.Progress),
            Version = known.SetVersion,
            IsLeader = known.IsLeader ? 1 : 0,
            Applied = known.AppliedDecree,
            Run = known.Loads,
        };
        return Ask(
            (handle, context) => Native.rsl_replica_progress_changed(handle, in old, Call.DoneCallback, context),
            static (in outcome) => ProgressOf(*outcome.Progress),
            cancellationToken);
    }

    public Task SetMembersAsync(IEnumerable<string> members, CancellationToken cancellationToken = default) =>
        Ask(
            (handle, context) => Native.rsl_replica_set_members(handle, CheckNoNul(string.Join(',', members)), Call.DoneCallback, context),
            cancellationToken);

    public Task AddMemberAsync(string id, string address, bool isVoting = true, CancellationToken cancellationToken = default) =>
        Ask(
            (handle, context) => Native.rsl_replica_add_member(handle, CheckNoNul(id), CheckNoNul(address), isVoting ? 1 : 0, Call.DoneCallback, context),
            cancellationToken);

    public Task PromoteMemberAsync(string id, CancellationToken cancellationToken = default) =>
        Ask((handle, context) => Native.rsl_replica_promote_member(handle, CheckNoNul(id), Call.DoneCallback, context), cancellationToken);

    public Task RemoveMemberAsync(string id, CancellationToken cancellationToken = default) =>
        Ask((handle, context) => Native.rsl_replica_remove_member(handle, CheckNoNul(id), Call.DoneCallback, context), cancellationToken);

    public Task CancelMemberChangeAsync(CancellationToken cancellationToken = default) =>
        Ask((handle, context) => Native.rsl_replica_cancel_member_change(handle, Call.DoneCallback, context), cancellationToken);

    public Task TransferLeadershipAsync(string? id = null, CancellationToken cancellationToken = default) =>
        Ask(
            (handle, context) => Native.rsl_replica_transfer_leadership(handle, id is null ? null : CheckNoNul(id), Call.DoneCallback, context),
            cancellationToken);

    public Task FinishUpgradeAsync(TimeSpan? timeout = null, CancellationToken cancellationToken = default)
    {
        uint limit = timeout == Timeout.InfiniteTimeSpan ? uint.MaxValue : uint.CreateSaturating(timeout?.TotalMilliseconds ?? 30_000);
        return Ask((handle, context) => Native.rsl_replica_finish_upgrade(handle, limit, Call.DoneCallback, context), cancellationToken);
    }

    public unsafe Task<string> CheckpointAsync(CancellationToken cancellationToken = default) =>
        Ask(
            static (handle, context) => Native.rsl_replica_checkpoint(handle, Call.DoneCallback, context),
            static (in outcome) => Text(outcome.Text),
            cancellationToken);

    public Task BackupAsync(string file, CancellationToken cancellationToken = default) =>
        Ask((handle, context) => Native.rsl_replica_backup(handle, CheckNoNul(file), Call.DoneCallback, context), cancellationToken);

    public Task<object?> WriteUntypedAsync(object command, WriteOptions options, CancellationToken cancellationToken = default) =>
        Application.Binding.WriteAsync(this, command, options, cancellationToken);

    public IAsyncEnumerable<Applied<object>> StreamUntypedAsync(Position from, CancellationToken cancellationToken = default) =>
        Application.Binding.StreamAsync(this, from, cancellationToken);

    public IAsyncEnumerable<Update<T, object, object>> SubscribeUntypedAsync<T>(
        Func<object, T> read, Position? from, CancellationToken cancellationToken = default) =>
        Application.Binding.SubscribeAsync(this, read, from, cancellationToken);

    internal Task<T> Ask<T>(Func<ReplicaHandle, nint, int> begin, Result<T> result, CancellationToken token) =>
        Begin(new Call<T>(Application, result), begin, token);

    internal Task<T> Begin<T>(Call<T> call, Func<ReplicaHandle, nint, int> begin, CancellationToken token) =>
        Starting is Task start ? BeginAfter(start, call, begin, token) : BeginNow(call, begin, token);

    private protected Task<T> Read<T>(IReader reader, Result<T> result, CancellationToken token) =>
        Begin(
            new ReadCall<T>(Application, reader, result),
            static (handle, context) => Native.rsl_replica_read(handle, Call.ReadCallback, Call.DoneCallback, context),
            token);

    /// <summary>Makes a read that blocks. Without an age, the state may be of any age.</summary>
    private protected unsafe void RunReader(IReader reader, uint? maxAgeMs)
    {
        // The garbage collector updates this variable and never moves it, so the read needs no GCHandle.
        nint context = (nint)Unsafe.AsPointer(ref reader);
        try
        {
            int status = maxAgeMs is uint age
                ? Native.rsl_replica_read_recent(Handle, age, Call.BlockingReadCallback, context)
                : Native.rsl_replica_read_local(Handle, Call.BlockingReadCallback, context);
            Errors.Check(status, Application);
        }
        catch (ObjectDisposedException error)
        {
            throw Translate(error);
        }
        GC.KeepAlive(reader);
    }

    /// <summary>Makes a call whose callbacks fill an object before it returns.</summary>
    private T CallAndCollect<T>(T target, Func<ReplicaHandle, nint, int> call)
        where T : class
    {
        nint context = AllocContext(target);
        try
        {
            Errors.Check(WithHandle(call, context), Application);
            return target;
        }
        finally
        {
            Free(context);
        }
    }

    private static MemberProgress ProgressOf(Native.Progress now) => new(now.IsLeader != 0, now.HasEnded != 0, now.Applied, now.Version, now.Run);

    [UnmanagedCallersOnly]
    private static unsafe void OnMember(nint context, Native.MemberDetails* member) =>
        Target<List<Member>>(context).Add(new(Text(member->Id), Text(member->ClientAddress), member->IsVoting != 0, member->IsLeader != 0)
        {
            IsWitness = member->IsWitness != 0,
        });

    [UnmanagedCallersOnly]
    private static unsafe void OnHealth(nint context, int health, byte* why) =>
        Target<MemberHealth[]>(context)[0] = new((Readiness)health, Text(why));

    private Task<bool> Ask(Func<ReplicaHandle, nint, int> begin, CancellationToken token) => Ask(begin, static (in _) => true, token);

    private async Task<T> BeginAfter<T>(Task start, Call<T> call, Func<ReplicaHandle, nint, int> begin, CancellationToken token)
    {
        await start.WaitAsync(token).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        return await BeginNow(call, begin, token).ConfigureAwait(false);
    }

    private Task<T> BeginNow<T>(Call<T> call, Func<ReplicaHandle, nint, int> begin, CancellationToken token) =>
        call.Start(context => WithHandle(begin, context), token);

    /// <summary>The context is an argument, so that a read needs no closure for it.</summary>
    private int WithHandle(Func<ReplicaHandle, nint, int> call, nint context)
    {
        try
        {
            return call(Handle, context);
        }
        catch (ObjectDisposedException error)
        {
            throw Translate(error);
        }
    }
}

/// <param name="application">What the native replica calls.</param>
/// <param name="owner">The test set, which must not be finalized while one of its members is in use.</param>
internal sealed class Replica<TState>(Application application, object? owner = null) : Replica(application), IReplicated<TState>
{
    internal object? Owner { get; } = owner;

    public Task<T> ReadAsync<T>(Func<TState, T> read, CancellationToken cancellationToken = default)
    {
        Reader<TState, T> reader = ReaderOf(read);
        return Read(reader, (in _) => reader.Take(), cancellationToken);
    }

    public Task<(T Value, Position Next)> FollowAsync<T>(Func<TState, T> read, CancellationToken cancellationToken = default)
    {
        Reader<TState, T> reader = ReaderOf(read);
        return Read(reader, (in outcome) => (reader.Take(), outcome.Position), cancellationToken);
    }

    public T ReadRecent<T>(TimeSpan maxAge, Func<TState, T> read)
    {
        ArgumentOutOfRangeException.ThrowIfLessThan(maxAge, TimeSpan.Zero);
        return ReadHere(ReaderOf(read), (uint)Math.Min(maxAge.TotalMilliseconds, uint.MaxValue));
    }

    public T ReadLocal<T>(Func<TState, T> read) => ReadHere(ReaderOf(read), maxAgeMs: null);

    private static Reader<TState, T> ReaderOf<T>(Func<TState, T> read) => new(read ?? throw new ArgumentNullException(nameof(read)));

    private T ReadHere<T>(Reader<TState, T> reader, uint? maxAgeMs)
    {
        RunReader(reader, maxAgeMs);
        return reader.Take();
    }
}
