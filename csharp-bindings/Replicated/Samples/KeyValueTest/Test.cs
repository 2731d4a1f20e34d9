// Tests the store of the key-value service on three members. An exception fails the test.

using Rsl;

static class Test
{
    static async Task Main()
    {
        await using var set = await TestSet.StartAsync<Store>(3);
        Check(!await set.WriteAsync(new Change("colour", "red")), "a new key did not exist");

        int leader = await set.LeaderAsync();
        await set[leader].CheckpointAsync();
        await set.StopAsync(leader);
        Check(await set.WriteAsync(new Change("colour", "blue")), "a key survives the loss of the leader");
        await set.WriteAsync(new Change("size", "9"));
        Check(await set.WriteAsync(new Change("size", null)), "a key can be removed");

        await set.RestartAsync(leader);
        Check(await set[leader].ReadAsync(store => store.Get("colour")) == "blue", "the old leader catches up");
        await set.SameStateAsync(store => $"{store.Get("colour")} {store.Get("size")}");
        Console.WriteLine("ok");
    }

    static void Check(bool holds, string what)
    {
        if (!holds)
        {
            throw new InvalidOperationException($"It is not true that {what}.");
        }
    }
}
