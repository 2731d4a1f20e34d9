// Tests of writes, reads, the stream and administration.

namespace Tests;

static class CallTests
{
    /// <summary>Its field that is false keeps a checkpoint's hash from telling two commands apart.</summary>
    sealed record Pay(long Amount, bool IsUrgent = false);

    sealed class Purse : IReplicatedState<Pay, long>
    {
        long sum;

        public long Apply(Pay command) => sum += command.Amount;

        public void Save(Stream into) => into.Write(BitConverter.GetBytes(sum));

        public void Load(Stream from) => sum = new BinaryReader(from).ReadInt64();
    }

    [Test]
    static async Task AUsedNumberNeverGetsTheAnswerOfAnotherCommand()
    {
        await using var set = await TestSet.StartAsync<Purse>(1);
        Equal(5, await set[0].WriteOnceAsync(new(1, 1), new Pay(5)));
        await set[0].CheckpointAsync();
        await set.RestartAsync(0);
        ReplicatedException error = await Fails(Failure.MaybeOtherCommand, async () => await set[0].WriteOnceAsync(new(1, 1), new Pay(900)));
        Equal(Advice.ReadState, error.Advice);
        foreach (Failure failure in new[] { Failure.Outdated, Failure.AnswerLost, Failure.Forgotten, Failure.KeyExpired })
        {
            Equal(Advice.ReadState, new ReplicatedException(failure, isNotExecuted: false, "").Advice);
        }
        Equal(5, await set[0].WriteOnceAsync(new(1, 1), new Pay(5)));
    }

    [Test]
    static async Task ANewDiskHasNoStateToRead()
    {
        await using var set = await TestSet.StartAsync<Bank>(3);
        await set[0].WriteAsync(new Deposit(7));
        await set.StopAsync(0);
        await set.StopAsync(1);
        await set.WipeAsync(2);
        Equal(Advice.Retry, (await Fails(Failure.Stale, () => Task.FromResult(set[2].ReadLocal(bank => bank.Total)))).Advice);
    }

    [Test]
    static async Task EveryMemberWritesAndReads()
    {
        await using var set = await TestSet.StartAsync<Bank>(3);
        int leader = await set.LeaderAsync();
        IReplicated<Bank> follower = set[(leader + 1) % 3], other = set[(leader + 2) % 3];
        Equal(7, await follower.WriteAsync(new Deposit(7)));
        Equal(7, follower.ReadLocal(bank => bank.Total));
        await follower.ReadyAsync();
        Equal(7, follower.ReadRecent(TimeSpan.FromHours(1), bank => bank.Total));
        Equal(Failure.Stale, (await Throws<ReplicatedException>(() => Task.FromResult(follower.ReadRecent(TimeSpan.Zero, bank => bank.Total)))).Failure);
        Equal(7, await other.ReadAsync(bank => bank.Total));

        Equal(5, await follower.WriteOnceAsync(new(9, 2), new Withdraw(2)));
        Equal(5, await other.WriteOnceAsync(new(9, 2), new Withdraw(2)));
        Equal(Advice.Refused, (await Fails(Failure.OtherCommand, async () => await other.WriteOnceAsync(new(9, 2), new Withdraw(1)))).Advice);
        ReplicatedException old = await Fails(Failure.Outdated, async () => await other.WriteOnceAsync(new(9, 1), new Deposit(1)));
        Check(!old.IsNotExecuted);

        WriteOptions atLeader = new() { AtLeader = true };
        ReplicatedException refused = await Fails(Failure.NotLeader, async () => await follower.WriteAsync(new Deposit(1), atLeader));
        Equal(($"{leader}", true), (refused.Leader, refused.IsNotExecuted));
        Contains("a repeat is harmless", refused.Message);
        Equal(6, await set[leader].WriteAsync(new Deposit(1), atLeader));
        Equal($"{leader}", follower.Members.Single(member => member.IsLeader).Id);
        Check(set[leader].Progress is { IsLeader: true, HasEnded: false, AppliedDecree: > 0 } && !follower.Progress.IsLeader);

        await follower.TransferLeadershipAsync($"{(leader + 1) % 3}");
        Check(follower.Progress.IsLeader);
    }

    [Test]
    static async Task AMemberThatIsCutOffFailsInTime()
    {
        ReplicatedSettings settings = Log.Quiet();
        settings["ReadTimeout"] = "1 s";
        await using var set = await TestSet.StartAsync<Sum>(3, settings);
        int leader = await set.LeaderAsync();
        await set.PartitionAsync(leader);
        ReplicatedException error = await Throws<ReplicatedException>(
            () => set[leader].WriteAsync(1, new WriteOptions { Timeout = TimeSpan.FromMilliseconds(200) }).AsTask()
                .WaitAsync(TimeSpan.FromSeconds(10)));
        Equal(error.Failure != Failure.Unknown, error.IsNotExecuted);
        await Fails(Failure.TimedOut, () => set[leader].ReadAsync(sum => sum.Value));
        await set.WriteAsync(10);
        await set.PartitionAsync();
        await set[leader].ReadyAsync();
        Check(set[leader].ReadLocal(sum => sum.Value) >= 10);
    }

    [Test]
    static async Task ATestSetWipesAndComparesMembers()
    {
        await using var set = await TestSet.StartAsync<Sum>(3, Log.Quiet());
        await set.WriteAsync(10);
        int leader = await set.LeaderAsync();
        await set.StopAsync(leader);
        Check((await Fails(Failure.Stopped, async () => await set[leader].WriteAsync(1))).IsNotExecuted);
        await set.WipeAsync(leader);
        await set[leader].ReadyAsync();
        Equal(10, set[leader].ReadLocal(sum => sum.Value));
        await set.SameStateAsync(sum => $"{sum.Value}");
        await Fails(Failure.Failed, () => set.SameStateAsync(_ => $"{Guid.NewGuid()}"));
        Check((await Fails(Failure.Failed, () => set.SameStateAsync(_ => throw new FormatException()))).InnerException is FormatException);
        await Throws<ArgumentOutOfRangeException>(() => set.StopAsync(3));
    }

    [Test]
    static async Task ACancelledWriteDoesNotClaimThatNothingHappened()
    {
        using ManualResetEventSlim entered = new(), mayGo = new();
        await using var set = await TestSet.StartAsync(1, () => new Sum { OnApply = _ => { entered.Set(); mayGo.Wait(); } });
        using CancellationTokenSource cancel = new();
        Task<long> write = set[0].WriteAsync(5, cancel.Token).AsTask();
        bool hasRead = false;
        await Until(() => entered.IsSet);
        cancel.Cancel();
        WriteCanceledException late = await Throws<WriteCanceledException>(() => write);
        WriteCanceledException early = await Throws<WriteCanceledException>(async () => await set[0].WriteAsync(100, cancel.Token));
        await Throws<OperationCanceledException>(() => set[0].ReadAsync(_ => hasRead = true, cancel.Token));
        // The object of the cancelled write must not serve this one, which would get the answer 5.
        ValueTask<long> next = set[0].WriteAsync(1);
        mayGo.Set();
        Equal((6, false, true, true, false), ((int)await next, late.IsNotExecuted, early.IsNotExecuted, write.IsCanceled, hasRead));
    }

    [Test]
    static async Task ACancelledWaitLeavesTheLibrary()
    {
        await using var set = await TestSet.StartAsync<Sum>(1);
        string leader = $"{await set.LeaderAsync()}";
        WeakReference GiveUp(Func<CancellationToken, Task> wait)
        {
            using CancellationTokenSource cancel = new();
            Task task = wait(cancel.Token);
            cancel.Cancel();
            Check(task.IsCanceled);
            return new(task);
        }
        WeakReference[] tasks = [GiveUp(token => set[0].LeaderChangedAsync(leader, token)), GiveUp(set[0].EndedAsync)];
        await Until(() =>
        {
            GC.Collect();
            return !tasks.Any(task => task.IsAlive);
        });
    }

    [Test]
    static async Task EndlessCommandsAreRefusedAtTheLimit()
    {
        ReplicatedSettings settings = Log.Quiet();
        (settings["QueueLimit"], settings["MaxMessageSize"]) = ("1 MiB", "1 MiB");
        await using var set = await TestSet.StartAsync<Sum>(1, settings);
        Contains("queue_limit", (await Fails(Failure.Invalid, () => set[0].WriteManyAsync(Enumerable.InfiniteSequence(1L, 1L)))).Message);
        Equal(1, await set.WriteAsync(1));
    }

    [Test]
    static async Task AnswersReachTheirOwnWritesWhileOthersAreCancelled()
    {
        await using var set = await TestSet.StartAsync(1, () => new Function<long, long>(number => number));
        await Task.WhenAll(Enumerable.Range(0, 32).Select(writer => Task.Run(async () =>
        {
            for (long number = writer * 1000; number < (writer * 1000) + 60; number++)
            {
                using CancellationTokenSource cancel = new(number % 2 == 0 ? (int)(number % 5) : -1);
                try
                {
                    Equal(number, await set[0].WriteAsync(number, cancel.Token));
                }
                catch (WriteCanceledException error) when (error.CancellationToken == cancel.Token && number % 2 == 0)
                {
                    // Only its own token may end a write.
                }
            }
        })));
    }

    [Test]
    static async Task ContinuationsRunOnTheThreadPool()
    {
        await using var set = await TestSet.StartAsync<Sum>(1);
        Check(Thread.CurrentThread.IsThreadPoolThread);
        for (int round = 0; round < 20; round++)
        {
            await set[0].WriteAsync(1);
            Check(Thread.CurrentThread.IsThreadPoolThread);
            await set[0].ReadAsync(sum => sum.Value);
            Check(Thread.CurrentThread.IsThreadPoolThread);
        }
        await Throws<FormatException>(() => set[0].ReadAsync<int>(_ => throw new FormatException()));
        await Throws<FormatException>(() => Task.FromResult(set[0].ReadLocal<int>(_ => throw new FormatException())));
        await Throws<InvalidOperationException>(() => set[0].ReadAsync(_ => set[0].ReadLocal(sum => sum.Value)));
        Equal(21, await set[0].WriteAsync(1));
    }

    /// <summary>The count includes the 128 bytes of the array that Apply gets.</summary>
    [Test(Alone = true)]
    static async Task AWriteAllocatesAtMost200Bytes()
    {
        using Place place = new();
        await using var member = await Replicated.StartAsync(place.Alone(), () => new Function<byte[], long>(bytes => bytes.Length));
        using CancellationTokenSource never = new();
        byte[] command = new byte[100];
        async Task Write(int count)
        {
            for (int written = 0; written < count; written++)
            {
                await member.WriteAsync(command, never.Token);
            }
        }
        foreach ((int writers, int each) in new[] { (1, 100), (256, 20) })
        {
            // The least of three rounds leaves out what happens only once, such as the start of a thread.
            long bytes = long.MaxValue;
            for (int round = 0; round < 3; round++)
            {
                long before = GC.GetTotalAllocatedBytes(precise: true);
                await Task.WhenAll(Enumerable.Range(0, writers).Select(_ => Write(each)));
                bytes = Math.Min(bytes, (GC.GetTotalAllocatedBytes(precise: true) - before) / (writers * each));
            }
            Console.WriteLine($"With {writers} in flight, a write of 100 bytes allocates {bytes} bytes.");
            Check(bytes <= 200);
        }
    }

    [Test]
    static async Task AStreamContinuesAReadAtAnyMember()
    {
        ReplicatedSettings settings = Log.Quiet();
        settings["StreamMemory"] = "4096";
        await using var set = await TestSet.StartAsync<Bank>(3, settings);
        await set.WriteAsync(new Deposit(10));
        (long total, Position next) = await set[0].FollowAsync(bank => bank.Total);
        await set.WriteAsync(new Deposit(2));
        await set.WriteAsync(new Withdraw(3));
        Applied<Command> first = await set[0].StreamAsync(next).FirstAsync();
        Applied<Command> second = await set[1].StreamAsync(Position.Parse($"{first.Position.Next()}")).FirstAsync();
        Equal<(long, Command?, Command?)>((10, new Deposit(2), new Withdraw(3)), (total, first.Command, second.Command));

        using CancellationTokenSource soon = new(50);
        await Throws<OperationCanceledException>(async () => await set[0].StreamAsync(second.Position.Next(), soon.Token).FirstAsync());
        await Task.WhenAll(Enumerable.Range(0, 300).Select(_ => set[0].WriteAsync(new Deposit(1)).AsTask()));
        await set[0].WriteAsync(new Deposit(1));
        Check((await Fails(Failure.FellBehind, async () => await set[0].StreamAsync(next).FirstAsync())).Oldest > next);

        Task<Applied<Command>> waiting = set[0].StreamAsync((await set[0].FollowAsync(_ => 0)).Next).FirstAsync().AsTask();
        await set.StopAsync(0);
        await Fails(Failure.Stopped, () => waiting);
    }

    [Test]
    static async Task MembersAreAddedPromotedAndRemoved()
    {
        using Place one = new(), two = new(founder: null);
        await using var first = await Replicated.StartAsync<Sum>(one.Alone());
        await first.WriteAsync(4);
        await using var second = await Replicated.StartAsync<Sum>(
            new() { Directory = two.Path, Id = "2", Address = two.Address, LoggerFactory = two.Log });
        await first.AddMemberAsync("2", two.Address, isVoting: false);
        Check(first.Members.Single(member => member.Id == "2") is { IsVoting: false });
        await first.PromoteMemberAsync("2");
        Check(first.Members.All(member => member.IsVoting));
        Equal(5, await second.WriteAsync(1));
        await first.RemoveMemberAsync("2");
        Equal("1", first.Members.Single().Id);
        await first.SetMembersAsync([$"1@{one.Address}", $"2@{two.Address}"]);
        Equal(2, first.Members.Count(member => member.IsVoting));
        await Fails(Failure.Failed, () => first.RemoveMemberAsync("7"));
        await Fails(Failure.Failed, () => first.CancelMemberChangeAsync());
        await Throws<ArgumentException>(() => first.AddMemberAsync("3", "no port"));
        await Throws<ArgumentException>(() => first.RemoveMemberAsync("2\0x"));
    }

    [Test]
    static async Task AWitnessIsNamedInItsAddress()
    {
        using Place one = new(), two = new(founder: "2"), three = new(founder: null);
        Task<IReplicated<Sum>> Start(Place place, string id, string priority) => Replicated.StartAsync<Sum>(new()
        {
            Directory = place.Path,
            Id = id,
            Members = $"1@{one.Address},2@{two.Address},3@{three.Address}/#witness",
            LoggerFactory = place.Log,
            ["WaitForAllFounders"] = "off",
            ["LeadPriority"] = priority,
            ["Compress"] = "on",
        });
        await using var first = await Start(one, "1", "0");
        await using var second = await Start(two, "2", "2");
        Equal(4, await first.WriteAsync(4));
        Equal("3", first.Members.Single(member => member is { IsWitness: true, IsVoting: true }).Id);
        await Throws<ArgumentException>(() => first.AddMemberAsync("4", "127.0.0.1:4000/#Witness"));
    }

    [Test]
    static async Task ABackupIsRestoredAloneOrUpToACommand()
    {
        using Place old = new(), plain = new(founder: null), cut = new(founder: null), end = new(founder: null);
        string backup = Path.Combine(old.Path, "sum.backup");
        Position wrong;
        await using (var sum = await Replicated.StartAsync<Sum>(old.Alone()))
        {
            await sum.WriteAsync(1);
            await sum.BackupAsync(backup);
            await sum.WriteAsync(10);
            (_, Position next) = await sum.FollowAsync(_ => 0);
            await sum.WriteAsync(100);
            wrong = (await sum.StreamAsync(next).FirstAsync()).Position;
        }
        string logs = Path.GetDirectoryName(Directory.EnumerateFiles(old.Path, "*.log", SearchOption.AllDirectories).First())!;
        await Throws<InvalidOperationException>(() => Task.Run(() => Replicated.InitDirectory(logs)));
        Replicated.InitDirectory(Path.Combine(old.Path, "2"));
        Check(File.Exists(Path.Combine(old.Path, "2", "founder")));
        Equal(null, await Replicated.RestoreAsync(backup, plain.Alone(), new() { Token = "again" }));
        Equal(wrong, await Replicated.RestoreAsync(backup, cut.Alone(), new() { Logs = logs, UntilPosition = wrong }));
        Equal(null, (await Fails(Failure.Failed, () => Replicated.RestoreAsync(backup + ".missing", cut.Alone()))).Cut);
        RestoreOptions tooLate = new() { Logs = logs, UntilPosition = new(wrong.Decree + 1000, 0) };
        Position offered = (await Fails(Failure.Failed, () => Replicated.RestoreAsync(backup, end.Alone(), tooLate))).Cut!.Value;
        Equal(offered, await Replicated.RestoreAsync(backup, end.Alone(), tooLate with { UntilPosition = offered }));
        foreach ((Place place, long expected) in new[] { (plain, 1), (cut, 11) })
        {
            await using var sum = await Replicated.StartAsync<Sum>(place.Alone());
            await sum.ReadyAsync();
            Equal(expected, await sum.ReadAsync(state => state.Value));
        }
    }
}
