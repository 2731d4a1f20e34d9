// What a service can ask of its member.

namespace Rsl;

/// <summary>One member of a set. Any thread may use it. It runs until it is disposed, also if nothing refers to it.</summary>
/// <remarks>
/// Disposal lets the writes under way finish, hands over the leadership, and completes every call. Inside a method of the state or a
/// read it returns at once, and all of that follows. Later calls throw <see cref="ObjectDisposedException"/>. A token ends the wait
/// for a call, but not the call. Calls fail with <see cref="ReplicatedException"/>.
/// <para>
/// A test can implement this interface. Each call has a body that throws, so a double needs only those that its test uses. The writes and
/// streams of <see cref="ReplicatedExtensions"/> reach it through the calls with Untyped in their names.
/// </para>
/// </remarks>
public interface IReplicated : IAsyncDisposable, IDisposable
{
    /// <summary>The role and the progress of this member.</summary>
    MemberProgress Progress => throw new NotSupportedException();

    /// <summary>The members of the set, as far as this one knows.</summary>
    IReadOnlyList<Member> Members => throw new NotSupportedException();

    /// <summary>Returns whether this member is ready, is waiting or has failed. It blocks for a second at most.</summary>
    MemberHealth CheckHealth() => throw new NotSupportedException();

    /// <summary>Waits until the set works and this member is up to date. A sole voter also waits until it leads, for at most read_timeout.</summary>
    Task ReadyAsync(CancellationToken cancellationToken = default) => throw new NotSupportedException();

    /// <summary>Waits until this member has ended.</summary>
    /// <exception cref="ReplicatedException">
    /// It has ended by itself. If the state has thrown an exception, that is the inner exception.
    /// </exception>
    Task EndedAsync(CancellationToken cancellationToken = default) => throw new NotSupportedException();

    /// <summary>Waits until this member knows of another leader than the one with this id. Null means that there is an election.</summary>
    Task<SetLeader?> LeaderChangedAsync(string? known, CancellationToken cancellationToken = default) => throw new NotSupportedException();

    /// <summary>Returns <see cref="Progress"/> as soon as that differs from the known one, or this member has ended.</summary>
    Task<MemberProgress> ProgressChangedAsync(MemberProgress known, CancellationToken cancellationToken = default) =>
        throw new NotSupportedException();

    /// <summary>
    /// Makes these the members, and waits until they are. Each is ID@HOST:PORT. New members were started with the setting Address, and
    /// vote only when they are up to date. Call it at any member. The set continues by itself after a fail-over.
    /// </summary>
    Task SetMembersAsync(IEnumerable<string> members, CancellationToken cancellationToken = default) => throw new NotSupportedException();

    /// <summary>
    /// Adds a member that was started with the setting Address, and waits until it is up to date. If a call ends early, another one resumes
    /// its work. Here and in every list, the address of a witness is HOST:PORT/#witness.
    /// </summary>
    Task AddMemberAsync(string id, string address, bool isVoting = true, CancellationToken cancellationToken = default) =>
        throw new NotSupportedException();

    /// <summary>Gives a member its vote, as soon as it is up to date.</summary>
    Task PromoteMemberAsync(string id, CancellationToken cancellationToken = default) => throw new NotSupportedException();

    /// <summary>Removes a member. A leader hands over first.</summary>
    Task RemoveMemberAsync(string id, CancellationToken cancellationToken = default) => throw new NotSupportedException();

    /// <summary>
    /// Ends an unfinished change of the members, and waits until the set has the members from before it. It fails if there is none.
    /// </summary>
    Task CancelMemberChangeAsync(CancellationToken cancellationToken = default) => throw new NotSupportedException();

    /// <summary>
    /// Without an id, gives up the leadership if this member has it and another one can take over. With an id, hands it to that member;
    /// call it on the leader or on that member.
    /// </summary>
    Task TransferLeadershipAsync(string? id = null, CancellationToken cancellationToken = default) => throw new NotSupportedException();

    /// <summary>
    /// Like `rsl finish-upgrade`, raises the version of the set to that of this build. Call it at any member,
    /// when all run the new build. No earlier build starts afterwards. It fails with
    /// <see cref="Failure.TooEarly"/> if a member has an earlier build or a lower max_set_version, and with
    /// <see cref="Failure.Unknown"/> after the timeout, by default 30 s.
    /// </summary>
    Task FinishUpgradeAsync(TimeSpan? timeout = null, CancellationToken cancellationToken = default) => throw new NotSupportedException();

    /// <summary>Takes a checkpoint, and returns its file. Only the leader can do this.</summary>
    Task<string> CheckpointAsync(CancellationToken cancellationToken = default) => throw new NotSupportedException();

    /// <summary>
    /// Writes a backup, which replaces an earlier one only when it is complete and durable. For a state in memory only the leader can
    /// do this.
    /// </summary>
    Task BackupAsync(string file, CancellationToken cancellationToken = default) => throw new NotSupportedException();

    /// <summary>
    /// Writes a command without the compiler's check of its type, and returns the answer. A test double gets every write through this call,
    /// and WriteManyAsync as one call for each command. Its answer null stands for the default value.
    /// </summary>
    Task<object?> WriteUntypedAsync(object command, WriteOptions options, CancellationToken cancellationToken = default) =>
        throw new NotSupportedException("This IReplicated takes no writes. Implement WriteUntypedAsync.");

    /// <summary>Does what StreamAsync does, with commands of the type object. A test double gets that call through this one.</summary>
    IAsyncEnumerable<Applied<object>> StreamUntypedAsync(Position from, CancellationToken cancellationToken = default) =>
        throw new NotSupportedException("This IReplicated has no stream. Implement StreamUntypedAsync.");

    /// <summary>Does what SubscribeAsync does, with values of the type object. A test double gets that call through this one.</summary>
    IAsyncEnumerable<Update<T, object, object>> SubscribeUntypedAsync<T>(
        Func<object, T> read, Position? from, CancellationToken cancellationToken = default) =>
        throw new NotSupportedException("This IReplicated has no subscriptions. Implement SubscribeUntypedAsync.");
}

/// <summary>One member of a set, with its state. <see cref="ReplicatedExtensions"/> has the writes and the stream.</summary>
/// <remarks>
/// The function of a read has the state only while it runs, and no command is applied meanwhile. It must not change the state, wait
/// for another call, or return a part that later commands change. What it throws goes to the caller.
/// </remarks>
public interface IReplicated<out TState> : IReplicated
{
    /// <summary>Reads a state that contains every write that was answered before this call, at any member.</summary>
    Task<T> ReadAsync<T>(Func<TState, T> read, CancellationToken cancellationToken = default) => throw new NotSupportedException();

    /// <summary>
    /// Reads a state that contains every write that was answered longer ago than the given age. The call asks nobody, runs on this thread, and
    /// blocks while a batch is applied. The first call with an age below two seconds may fail at a healthy member.
    /// </summary>
    /// <exception cref="ReplicatedException">This member has no state, or has not been current within that age.</exception>
    T ReadRecent<T>(TimeSpan maxAge, Func<TState, T> read) => throw new NotSupportedException();

    /// <summary>Like <see cref="ReadRecent"/>, with a state of any age.</summary>
    /// <exception cref="ReplicatedException">
    /// <see cref="Failure.Stale"/>: this member's state is missing, as on a new disk, half applied, or known to differ from that of the set.
    /// </exception>
    T ReadLocal<T>(Func<TState, T> read) => throw new NotSupportedException();

    /// <summary>Reads like <see cref="ReadAsync"/>, and also returns the position from which StreamAsync continues that state.</summary>
    Task<(T Value, Position Next)> FollowAsync<T>(Func<TState, T> read, CancellationToken cancellationToken = default) =>
        throw new NotSupportedException();
}
