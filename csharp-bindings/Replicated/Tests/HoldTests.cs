// The version of a set rises only when somebody finishes the upgrade [V7-80] [V7-81].

namespace Tests;

static class HoldTests
{
    /// <summary>The command that needs version 2.</summary>
    const long NewCommand = 100;

    [Test(Slow = true)]
    static async Task AnUpgradeIsHeldUntilItIsFinished()
    {
        using Place one = new("1"), two = new("2"), three = new("3");
        Place[] places = [one, two, three];
        var set = new IReplicated?[3];
        async Task<IReplicated<TState>> Start<TState>(int at)
            where TState : class, IReplicatedState, new()
        {
            await (set[at]?.DisposeAsync() ?? default);
            IReplicated<TState> member = await Replicated.StartAsync<TState>(new()
            {
                Directory = places[at].Path,
                Id = $"{at + 1}",
                Members = $"1@{one.Address},2@{two.Address},3@{three.Address}",
                LoggerFactory = places[at].Log,
            });
            set[at] = member;
            return member;
        }
        async Task<IReplicated<TState>> Restart<TState>(int at)
            where TState : class, IReplicatedState, new()
        {
            IReplicated<TState> member = await Start<TState>(at);
            await Until(() => set.All(each => each!.CheckHealth().Readiness == Readiness.Ready));
            return member;
        }
        bool AllHave(uint version) => set.All(member => member!.Progress.SetVersion == version);
        try
        {
            IReplicated<First>[] founders = await Task.WhenAll(Start<First>(0), Start<First>(1), Start<First>(2));
            Equal(4, await founders[0].WriteAsync(4));
            await Until(() => AllHave(1));

            IReplicated<Second> upgraded = await Restart<Second>(0);
            await Restart<Second>(1);
            await Restart<Second>(2);
            // Without the hold, the version would rise within a second.
            await Task.Delay(3000);
            ReplicatedException early = await Fails(Failure.TooEarly, async () => await upgraded.WriteAsync(NewCommand));
            Contains("waits for `rsl finish-upgrade`", early.Message);
            Check(early.IsNotExecuted);

            IReplicated<First> earlier = await Restart<First>(2);
            Equal(4, await earlier.ReadAsync(sum => sum.Value));
            await Fails(Failure.TooEarly, () => upgraded.FinishUpgradeAsync());
            Check(AllHave(1));

            IReplicated<Second> last = await Restart<Second>(2);
            await last.FinishUpgradeAsync();
            Equal(4 + NewCommand, await last.WriteAsync(NewCommand));
            await Until(() => AllHave(2));
        }
        finally
        {
            await Task.WhenAll(set.OfType<IReplicated>().Select(member => member.DisposeAsync().AsTask()));
        }
    }

    abstract class Build : Sum, IVersionedState
    {
        public static uint RequiredVersion(long command) => command == NewCommand ? 2u : 0u;

        public void UseSetVersion(uint version)
        {
        }
    }

    sealed class First : Build, IVersionedState<First, long>
    {
        public static uint ServiceVersion => 1;
    }

    sealed class Second : Build, IVersionedState<Second, long>
    {
        public static uint ServiceVersion => 2;
    }
}
