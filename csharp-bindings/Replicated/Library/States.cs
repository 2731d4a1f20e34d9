// The interfaces that the state of a service implements.

namespace Rsl;

/// <summary>What all states have. A service implements <see cref="IReplicatedState{TCommand, TAnswer}"/>.</summary>
/// <remarks>
/// The library calls a state on its own threads. Methods that only look at it (Save, Snapshot, Digest, Note and reads) may run
/// concurrently, and all others have exclusive access. A state that is <see cref="IDisposable"/> is disposed after its last use.
/// </remarks>
public interface IReplicatedState
{
    /// <summary>Writes the state to a checkpoint. No command is applied meanwhile. After an exception the member tries again later.</summary>
    /// <param name="stream">It is buffered, and valid until this method returns.</param>
    void Save(Stream stream);

    /// <summary>
    /// Reads what was saved: into a state in memory that was just created, or in place of a state on disk, whose notes it leaves alone. The
    /// member also loads each checkpoint that it has saved into a new state in memory, to verify it, and then disposes that state.
    /// </summary>
    /// <param name="stream">It is buffered, and valid until this method returns.</param>
    void Load(Stream stream);

    // The generic interfaces implement these four. That tells the library their type arguments without reflection.
    internal static abstract Binding Bind(object? codecs, Versions? versions, bool enumsByName);

    internal static virtual object? OwnCodecs => null;

    internal static virtual Versions? OwnVersions => null;

    internal static virtual uint OwnDigestChange => 0;
}

/// <summary>
/// A state that is replicated. All members apply the same commands in the same order, so the state and the command alone must decide
/// the result: no clock, no random number, no <see cref="string.GetHashCode()"/>, no culture.
/// </summary>
/// <typeparam name="TCommand">What changes the state. <see cref="Codec.Default"/> says how it becomes bytes.</typeparam>
/// <typeparam name="TAnswer">What a write returns.</typeparam>
public interface IReplicatedState<TCommand, TAnswer> : IReplicatedState
{
    /// <summary>
    /// Applies a command. An exception ends this member, and every other one that throws it too, again at each start. So an invalid
    /// command needs an answer that says so.
    /// </summary>
    TAnswer Apply(TCommand command);

    static Binding IReplicatedState.Bind(object? codecs, Versions? versions, bool enumsByName) =>
        new Binding<TCommand, TAnswer>(codecs, versions, enumsByName);
}

/// <summary>A state that is saved on another thread while commands are applied. It needs no Save of its own.</summary>
public interface ISnapshotState : IReplicatedState
{
    /// <summary>Hands out the present state, for instance an immutable collection. Later commands must not change it.</summary>
    Snapshot Snapshot();

    void IReplicatedState.Save(Stream stream)
    {
        using Snapshot snapshot = Snapshot();
        snapshot.Save(stream);
    }
}

/// <summary>
/// A state on disk. Each batch of commands is one transaction, from <see cref="Begin"/> to <see cref="Commit"/> on one thread, which
/// also stores the notes of the library. An exception ends this member, and the others continue.
/// </summary>
public interface IDiskState : ISnapshotState
{
    /// <summary>Begins the transaction of a batch.</summary>
    void Begin();

    /// <summary>Stores the notes in the transaction, and ends it. It need not be durable, but a crash keeps or loses it as a whole.</summary>
    /// <param name="notes">Each replaces an earlier note with its key. The state may keep the arrays.</param>
    void Commit(IReadOnlyList<KeyValuePair<uint, byte[]>> notes);

    /// <summary>Rolls back the transaction, after an exception in it or in <see cref="Commit"/>.</summary>
    void Rollback();

    /// <summary>Stores the notes, of which there may be none, and makes everything durable.</summary>
    void Sync(IReadOnlyList<KeyValuePair<uint, byte[]>> notes);

    /// <summary>Returns the note with this key, or null if there is none.</summary>
    byte[]? Note(uint key);
}

/// <summary>A state with a clock that all members agree on.</summary>
public interface ITimedState
{
    /// <summary>Tells the time of the commands that follow, of which there may be none. Only an operator can make it go back.</summary>
    void Advance(DateTimeOffset now);

    /// <summary>Returns when <see cref="Advance"/> should be called next at the latest, or null. It is asked after each batch.</summary>
    DateTimeOffset? Alarm();
}

/// <summary>A state that is compared with those of the other members. One that contradicts a digest in the log stops serving.</summary>
public interface IDigestState
{
    /// <summary>
    /// Returns a hash of all that the commands have made of the state. Every process and later build must compute the same one, which
    /// <see cref="HashCode"/> and <see cref="string.GetHashCode()"/> do not. After an exception this digest is left out.
    /// </summary>
    ulong Digest();
}

/// <summary>A state that wants to know the place of each command in the history.</summary>
public interface IPositionedState
{
    /// <summary>Tells the position of the command that is applied next.</summary>
    void UsePosition(Position position);
}

/// <summary>A state whose commands change from build to build, and which is upgraded one member after the other.</summary>
public interface IVersionedState : IReplicatedState
{
    /// <summary>
    /// Tells the version of the set, after a load and before each batch. An old command must keep its old meaning until this is the
    /// version of the change.
    /// </summary>
    /// <remarks>
    /// The version is no part of the state, because members learn it at different moments. In a <see cref="RecordState{TData}"/>, keep
    /// it in a field with [JsonIgnore], and not in Data.
    /// </remarks>
    void UseSetVersion(uint version);
}

/// <inheritdoc cref="IVersionedState"/>
/// <typeparam name="TSelf">The class that implements this interface.</typeparam>
/// <typeparam name="TCommand">Its commands.</typeparam>
public interface IVersionedState<TSelf, TCommand> : IVersionedState
    where TSelf : IVersionedState<TSelf, TCommand>
{
    /// <summary>
    /// The version of this build, which is read at the start. When all members have a higher one than the set,
    /// <see cref="IReplicated.FinishUpgradeAsync"/> or `rsl finish-upgrade` raises that of the set.
    /// </summary>
    static abstract uint ServiceVersion { get; }

    /// <summary>Returns the version that a command needs. Until the set has it, a write fails with <see cref="Failure.TooEarly"/>.</summary>
    static abstract uint RequiredVersion(TCommand command);

    static Versions? IReplicatedState.OwnVersions => new(TSelf.ServiceVersion, new Func<TCommand, uint>(TSelf.RequiredVersion));
}

/// <summary>A versioned state whose digest has changed on purpose, for instance because it has lost a field.</summary>
/// <remarks>
/// The build ignores the digests of lower versions. No digest then checks how it reads the commands of those versions. So it stops at
/// a command in JSON that has a value without a field, unless that value is zero, false, empty or null, or a
/// <see cref="RemovedFieldsAttribute"/> lists it.
/// </remarks>
/// <typeparam name="TSelf">The class that implements this interface.</typeparam>
/// <typeparam name="TCommand">Its commands.</typeparam>
public interface IChangedDigestState<TSelf, TCommand> : IVersionedState<TSelf, TCommand>
    where TSelf : IChangedDigestState<TSelf, TCommand>
{
    /// <summary>The version that has last changed the digest. Later builds keep this number, until one changes the digest again.</summary>
    static abstract uint DigestChangedInServiceVersion { get; }

    static uint IReplicatedState.OwnDigestChange => TSelf.DigestChangedInServiceVersion;
}

/// <summary>A state that chooses how its commands and answers become bytes.</summary>
/// <typeparam name="TSelf">The class that implements this interface.</typeparam>
/// <typeparam name="TCommand">What changes the state.</typeparam>
/// <typeparam name="TAnswer">What a write returns.</typeparam>
public interface IStateWithCodecs<TSelf, TCommand, TAnswer> : IReplicatedState<TCommand, TAnswer>
    where TSelf : IStateWithCodecs<TSelf, TCommand, TAnswer>
{
    /// <summary>The format of the commands. It is read at the start.</summary>
    static abstract Codec<TCommand> CommandCodec { get; }

    /// <summary>The format of the answers. It is read at the start.</summary>
    static abstract Codec<TAnswer> AnswerCodec { get; }

    static object? IReplicatedState.OwnCodecs => (TSelf.CommandCodec, TSelf.AnswerCodec);
}

/// <summary>A state as it was at one moment.</summary>
/// <param name="save">Writes what Load reads. It runs once at most, on another thread.</param>
/// <param name="resource">What the snapshot holds, such as a read transaction. It is disposed also if nothing is saved.</param>
public sealed class Snapshot(Action<Stream> save, IDisposable? resource = null) : IDisposable
{
    /// <summary>Writes the state.</summary>
    public void Save(Stream stream) => save(stream);

    /// <summary>Disposes the resource.</summary>
    public void Dispose() => resource?.Dispose();
}
