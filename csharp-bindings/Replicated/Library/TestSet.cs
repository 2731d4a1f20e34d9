// A whole set inside one test.

using Rsl.Interop;

namespace Rsl;

/// <summary>Starts members in this process, on loopback and in a temporary directory.</summary>
public static class TestSet
{
    /// <summary>Starts 1 to 254 members, and waits until all vote and one leads.</summary>
    /// <param name="members">The number of members.</param>
    /// <param name="settings">The settings of all members. The set chooses directories, ids and addresses itself.</param>
    public static Task<TestSet<TState>> StartAsync<TState>(int members, ReplicatedSettings? settings = null)
        where TState : class, IReplicatedState, new() => StartAsync(members, static () => new TState(), settings);

    /// <summary>Starts members whose states in memory come from a factory, which must make a new and empty one each time.</summary>
    public static Task<TestSet<TState>> StartAsync<TState>(int members, Func<TState> create, ReplicatedSettings? settings = null)
        where TState : class, IReplicatedState => Start<TState>(Application.InMemory(create, settings), members, settings);

    /// <summary>Starts members with states on disk. The factory opens the one in the directory that it gets, which exists.</summary>
    public static Task<TestSet<TState>> StartOnDiskAsync<TState>(int members, Func<string, TState> open, ReplicatedSettings? settings = null)
        where TState : class, IDiskState => Start<TState>(Application.Of(open, settings), members, settings);

    private static Task<TestSet<TState>> Start<TState>(Application application, int members, ReplicatedSettings? settings) =>
        Threads.Run(() => application.Flaws.Count > 0
            ? throw new ReplicatedException(Failure.Failed, isNotExecuted: true, string.Join(' ', application.Flaws))
            : new TestSet<TState>(new(application, members, settings ?? new()), members));
}

/// <summary>Lets the compiler infer the types of WriteAsync for a <see cref="TestSet{TState}"/>.</summary>
public interface ITestSet<out TState>
{
    internal TestSteps Steps { get; }
}

/// <summary>
/// Members in this process. They are numbered from 0, and those numbers are their ids. A step that fails, or takes more than a minute,
/// throws a <see cref="ReplicatedException"/>. Disposal waits for the steps under way, ends the members and removes their files.
/// </summary>
public sealed class TestSet<TState> : ITestSet<TState>, IAsyncDisposable, IDisposable
{
    private readonly TestSteps steps;
    private readonly Replica<TState>[] members;

    internal TestSet(TestSteps steps, int count)
    {
        this.steps = steps;
        members = new Replica<TState>[count];
        for (int member = 0; member < count; member++)
        {
            members[member] = new(steps.Application, this);
            members[member].JoinTestSet(steps.Member((uint)member));
        }
    }

    /// <summary>The number of members.</summary>
    public int Count => members.Length;

    TestSteps ITestSet<TState>.Steps => steps;

    /// <summary>A member. It stays valid through restarts, and its calls fail while it is stopped. Disposing it does nothing.</summary>
    public IReplicated<TState> this[int member] => members[Index(member)];

    /// <summary>Waits until there is a leader that is not cut off from the majority, and returns its number.</summary>
    public async Task<int> LeaderAsync()
    {
        uint leader = 0;
        await steps.RunAsync(set => Native.rsl_test_set_leader(set, out leader)).ConfigureAwait(false);
        return (int)leader;
    }

    /// <summary>Ends a member without a handover, if it runs.</summary>
    public Task StopAsync(int member) => steps.RunAsync(set => Native.rsl_test_set_stop(set, Index(member)));

    /// <summary>Stops a member, and starts it on its files.</summary>
    public Task RestartAsync(int member) => steps.RunAsync(set => Native.rsl_test_set_restart(set, Index(member)));

    /// <summary>Restarts a member without any of its files.</summary>
    public Task WipeAsync(int member) => steps.RunAsync(set => Native.rsl_test_set_wipe(set, Index(member)));

    /// <summary>Separates these members from all others, in place of an earlier partition. Without members it ends the partition.</summary>
    public Task PartitionAsync(params int[] side)
    {
        uint[] numbers = [.. side.Select(Index)];
        return steps.RunAsync(set => Native.rsl_test_set_partition(set, numbers, (nuint)numbers.Length));
    }

    /// <summary>
    /// Moves the wall clock of all members ahead in one jump, so that leases and idempotency keys expire without a wait. Timeouts and
    /// elections keep the real time. If an alarm becomes due, the task ends when the set has applied the new time. While no majority runs,
    /// it ends at once.
    /// </summary>
    /// <param name="by">It is not negative, and all jumps together are a century at most.</param>
    public Task AdvanceTimeAsync(TimeSpan by)
    {
        ArgumentOutOfRangeException.ThrowIfLessThan(by, TimeSpan.Zero);
        return steps.RunAsync(set => Native.rsl_test_set_advance_time(set, (ulong)(by.Ticks / TimeSpan.TicksPerMicrosecond)));
    }

    /// <summary>Waits until all running members that are not cut off are up to date, and throws unless their states look the same.</summary>
    /// <param name="view">Returns a text that shows all of a state, in a fixed order.</param>
    public Task SameStateAsync(Func<TState, string> view) => steps.SameStateAsync(Untyped(view));

    /// <summary>
    /// Checks each clause of the contract of a state, and then runs the set through random faults. The exception names the first broken
    /// clause. It needs three members, whose calls fail meanwhile. A state in memory with a constructor without parameters also applies
    /// the commands in a second process, which has other hash codes and does not reach the program's Main.
    /// </summary>
    /// <param name="seed">It decides the commands and the faults.</param>
    /// <param name="faults">The number of faults.</param>
    /// <param name="command">Makes a command from a random number. Use few keys, so that commands affect each other.</param>
    /// <param name="view">Returns a text that shows all of a state, in a fixed order.</param>
    public Task ShakeAsync<TCommand>(ulong seed, int faults, Func<ulong, TCommand> command, Func<TState, string> view)
    {
        ArgumentOutOfRangeException.ThrowIfNegative(faults);
        ArgumentNullException.ThrowIfNull(command);
        return ShakeTwiceAsync(seed, (uint)faults, random => command(random), Untyped(view));
    }

    /// <summary>
    /// Writes a file for <see cref="CheckHistoryAsync"/>, to be kept with the tests: about 70 commands after the present state, with
    /// their answers, digests and some checkpoints.
    /// </summary>
    public Task RecordHistoryAsync<TCommand>(string file, ulong seed, Func<ulong, TCommand> command)
    {
        ArgumentNullException.ThrowIfNull(file);
        ArgumentNullException.ThrowIfNull(command);
        return steps.RecordHistoryAsync(file, seed, random => command(random));
    }

    /// <summary>
    /// Throws unless this build loads the checkpoints and replays the commands of such a file with the same digests. Without a digest it
    /// compares the answers.
    /// </summary>
    public Task CheckHistoryAsync(string file)
    {
        ArgumentNullException.ThrowIfNull(file);
        return steps.RunAsync(set => Native.rsl_test_set_check_history(set, file));
    }

    /// <summary>
    /// Writes a file for <see cref="CheckHistoryWithAsync"/>, which tests an upgrade. The history begins with an
    /// empty state in a set that has <paramref name="setVersion"/>, and leaves out the commands that need a
    /// higher version. It also holds the texts of <paramref name="view"/>, which shows what the state means.
    /// </summary>
    public Task RecordHistoryWithAsync<TCommand>(string file, uint setVersion, ulong seed, Func<ulong, TCommand> command, Func<TState, string> view)
    {
        ArgumentNullException.ThrowIfNull(file);
        ArgumentNullException.ThrowIfNull(command);
        return steps.RecordHistoryWithAsync(file, setVersion, seed, random => command(random), Untyped(view));
    }

    /// <summary>Like <see cref="CheckHistoryAsync"/>, but first checks that the view gives the recorded texts.</summary>
    public Task CheckHistoryWithAsync(string file, Func<TState, string> view)
    {
        ArgumentNullException.ThrowIfNull(file);
        return steps.CheckHistoryWithAsync(file, Untyped(view));
    }

    /// <inheritdoc/>
    public void Dispose() => DisposeAsync().AsTask().GetAwaiter().GetResult();

    /// <inheritdoc/>
    public ValueTask DisposeAsync()
    {
        Task ended = Task.WhenAll([.. members.Select(member => member.Close()), steps.Close()]);
        // A callback must not wait for the disposal, because the disposal waits for the callback.
        return Threads.IsInCallback ? default : new(ended);
    }

    private static Func<object, string> Untyped(Func<TState, string> view)
    {
        ArgumentNullException.ThrowIfNull(view);
        return state => view((TState)state);
    }

    private async Task ShakeTwiceAsync(ulong seed, uint faults, Func<ulong, object?> command, Func<object, string> view)
    {
        List<byte[]> drawn = [];
        byte[]? saved = typeof(TState).IsAssignableTo(typeof(IDiskState))
            ? null
            : await members[await LeaderAsync().ConfigureAwait(false)].ReadAsync(Saved).ConfigureAwait(false);
        await steps.ShakeAsync(seed, faults, command, view, drawn).ConfigureAwait(false);
        if (saved is not null)
        {
            await Task.Run(() => SecondProcess.Compare(steps.Application, saved, drawn)).ConfigureAwait(false);
        }
    }

    /// <summary>Saves a state. A failure is ignored here, because the checks of the contract report it.</summary>
    private static byte[] Saved(TState state)
    {
        using MemoryStream stream = new();
        try
        {
            ((IReplicatedState)state!).Save(stream);
        }
        catch (Exception error) when (error is not OutOfMemoryException)
        {
            return [];
        }
        return stream.ToArray();
    }

    private uint Index(int member)
    {
        ArgumentOutOfRangeException.ThrowIfNegative(member);
        ArgumentOutOfRangeException.ThrowIfGreaterThanOrEqual(member, Count);
        return (uint)member;
    }
}
