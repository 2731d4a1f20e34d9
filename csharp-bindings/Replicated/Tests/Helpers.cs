// The same data in each state helper, and the way from one state to another.

namespace Tests;

#pragma warning disable CS0618 // The tests cover the obsolete JsonState.

class Exact<T> : RecordState<T>, IReplicatedState<Ledger.Payment, long>
    where T : new()
{
    public Exact()
    {
    }

    public Exact(T data) => Data = data;

    public long Apply(Ledger.Payment payment) => (Data as Ledger)?.Apply(payment) ?? 0;
}

sealed class Frozen<T> : JsonState<T>, IReplicatedState<Ledger.Payment, long>
    where T : new()
{
    public Frozen()
    {
    }

    public Frozen(T data) => Data = data;

    public long Apply(Ledger.Payment payment) => (Data as Ledger)?.Apply(payment) ?? 0;
}

static class Helpers
{
    /// <summary>Returns a new state that has loaded what this one saves.</summary>
    internal static TState Into<TState>(this IReplicatedState state)
        where TState : IReplicatedState, new()
    {
        using MemoryStream stream = new();
        state.Save(stream);
        stream.Position = 0;
        TState loaded = new();
        loaded.Load(stream);
        return loaded;
    }
}
