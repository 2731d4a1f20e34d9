// Tests of what a state can implement: streams, snapshots, a disk, time, versions and digests.

using System.Text.Json;

namespace Tests;

static class StateTests
{
    [Test]
    static async Task StreamsCarryALargeStateAndDieWithTheirCallback()
    {
        List<Stream> kept = [];
        await using var set = await TestSet.StartAsync(1, () => new Blob(kept));
        byte[] bytes = new byte[400_000];
        new Random(1).NextBytes(bytes);
        await set.WriteAsync(bytes);
        Check(File.Exists(await set[0].CheckpointAsync()));
        await set.RestartAsync(0);
        Check(await set[0].ReadAsync(blob => blob.IsLoaded && blob.Bytes.SequenceEqual(bytes)));
        await Throws<ObjectDisposedException>(() => kept[0].WriteAsync(bytes).AsTask());
        await Throws<ObjectDisposedException>(() => Task.FromResult(kept[^1].ReadByte()));
    }

    [Test]
    static async Task CommandsAreAppliedWhileASnapshotIsSaved()
    {
        using SemaphoreSlim saving = new(0), mayGo = new(0);
        int disposed = 0;
        bool holds = false;
        void Hold()
        {
            if (holds)
            {
                saving.Release();
                mayGo.Wait();
            }
        }
        await using var set = await TestSet.StartAsync(1, () => new Snapshots(Hold, () => disposed++));
        await set.WriteAsync(1);
        (holds, disposed) = (true, 0);
        Task checkpoint = set[0].CheckpointAsync();
        await saving.WaitAsync();
        Equal(3, await set[0].WriteAsync(2));
        holds = false;
        mayGo.Release();
        await checkpoint;
        await Until(() => disposed > 0);
        await set.RestartAsync(0);
        Equal((1, 3), await set[0].ReadAsync(state => ((int)state.Loaded, (int)state.Value)));
    }

    [Test(Slow = true)]
    static async Task AStateOnDiskKeepsItsContract()
    {
        await using var set = await TestSet.StartOnDiskAsync(3, directory => new Stored(directory), Log.Quiet());
        await set.ShakeAsync(seed: 1, faults: 1, random => (long)(random % 10), stored => $"{stored.Value}");
        await Throws<ArgumentException>(() => TestSet.StartAsync(1, () => new Stored("")));
    }

    [Test]
    static async Task AStateOnDiskResumesAndRollsBack()
    {
        using Place place = new();
        Stored? store = null;
        ReplicatedSettings settings = place.Alone();
        if (!OperatingSystem.IsLinux())
        {
            // Only Linux also locks a store that the settings do not name.
            settings["Store"] = Path.Join(place.Path, "1.store");
        }
        await using (var first = await Replicated.StartOnDiskAsync(settings, directory => store = new Stored(directory)))
        {
            await first.WriteOnceAsync(new(1, 1), 5);
            using Place other = new();
            ReplicatedSettings sharing = other.Alone();
            sharing["Store"] = store!.Directory;
            var second = () => Replicated.StartOnDiskAsync(sharing, directory => new Stored(directory));
            Contains("the store is in use", (await Fails(Failure.Failed, second)).Message);
            // A store is synced after a batch, about once a second.
            while (new Stored(store!.Directory).Value != 5)
            {
                await Task.Delay(200);
                await first.WriteAsync(0);
            }
        }
        await using var again = await Replicated.StartOnDiskAsync(place.Alone(), directory => store = new Stored(directory));
        Equal(5, await again.WriteOnceAsync(new(1, 1), 5));
        Equal(0, store!.Applied);
        await Throws<ReplicatedException>(async () => await again.WriteAsync(long.MaxValue));
        Check((await Fails(Failure.Failed, () => again.EndedAsync())).InnerException is OverflowException);
        Check(store.IsRolledBack);

        // The handle of the ended member still lives, and does not keep the store locked.
        await using var next = await Replicated.StartOnDiskAsync(place.Alone(), directory => new Stored(directory) { Limit = 100 });
        Equal(5, await next.WriteOnceAsync(new(1, 1), 5));
    }

    [Test]
    static async Task ShakeFindsAStateThatForgets()
    {
        await using var set = await TestSet.StartAsync<Forgetful>(3, Log.Quiet());
        Contains("load", (await Fails(Failure.Failed, () => set.ShakeAsync(1, 0, _ => 1L, state => $"{state.Value}"))).Message);
        Contains("Int64", (await Fails(Failure.Failed, () => set.ShakeAsync(1, 0, _ => "text", state => $"{state.Value}"))).Message);
    }

    [Test]
    static async Task AnAlarmComesWithoutACommand()
    {
        await using var set = await TestSet.StartAsync<Lease>(1);
        (_, Position next) = await set[0].FollowAsync(_ => 0);
        DateTimeOffset before = DateTimeOffset.UtcNow, until = await set[0].WriteAsync(TimeSpan.FromMilliseconds(200) + TimeSpan.FromTicks(1));
        Check(until > before && until < DateTimeOffset.UtcNow.AddSeconds(1));
        Applied<TimeSpan> taken = await set[0].StreamAsync(next).FirstAsync(applied => applied.HasCommand);
        Applied<TimeSpan> alarm = await set[0].StreamAsync(taken.Position.Next()).FirstAsync();
        Check(!alarm.HasCommand && alarm.Time >= until);
        Equal((null, taken.Position), set[0].ReadLocal(lease => (lease.Alarm(), lease.Position)));
    }

    [Test]
    static async Task ALeaseOfAnHourEndsWhenTheTestAdvancesTheTime()
    {
        await using var set = await TestSet.StartAsync<Lease>(3);
        DateTimeOffset until = await set[0].WriteAsync(TimeSpan.FromHours(1));
        await set.AdvanceTimeAsync(TimeSpan.FromMinutes(30));
        Equal(until, await set[1].ReadAsync(lease => lease.Alarm()));
        await set.AdvanceTimeAsync(TimeSpan.FromMinutes(30));
        Check(await set[1].ReadAsync(lease => lease.Alarm()) is null);
        Check(await set[2].WriteAsync(TimeSpan.Zero) >= until);
        await Throws<ArgumentOutOfRangeException>(() => set.AdvanceTimeAsync(TimeSpan.FromTicks(-1)));
        Contains("century", (await Throws<ArgumentException>(() => set.AdvanceTimeAsync(TimeSpan.MaxValue))).Message);
    }

    [Test]
    static async Task ACommandWaitsForItsVersion()
    {
        await using var set = await TestSet.StartAsync<Versioned>(1);
        await Until(() => set[0].Progress.SetVersion == 2);
        Equal(2, await set[0].WriteAsync(2));
        Check((await Fails(Failure.TooEarly, async () => await set[0].WriteAsync(3))).IsNotExecuted);
    }

    [Test]
    static async Task AMemberWithAnotherDigestStopsServing()
    {
        await using var set = await TestSet.StartAsync<Digested>(3, Log.Quiet());
        int odd = (await set.LeaderAsync() + 1) % 3;
        await Until(() => set[odd].CheckHealth().Readiness == Readiness.Ready);
        await set[odd].ReadAsync(state => state.Damage = 1);
        for (long end = Environment.TickCount64 + 30_000; !set[odd].CheckHealth().Reason.Contains("state"); await Task.Delay(100))
        {
            await set.WriteAsync(1);
            Check(Environment.TickCount64 < end, $"{set[odd].CheckHealth()} is about its state");
        }
    }

    [Test(Alone = true)]
    static async Task AStreamCopiesBytesOnceForEachReader()
    {
        await using var set = await TestSet.StartAsync(1, () => new Blob([]), Log.Quiet());
        Position next = (await set[0].FollowAsync(_ => 0)).Next;
        byte[] command = [.. Enumerable.Repeat((byte)7, 1 << 20)];
        await set.WriteAsync(command);
        Array.Clear((await set[0].StreamAsync(next).FirstAsync()).Command!);

        long before = GC.GetTotalAllocatedBytes(precise: true);
        Applied<byte[]> again = await set[0].StreamAsync(next).FirstAsync();
        Check(GC.GetTotalAllocatedBytes(precise: true) - before < command.Length * 3 / 2);
        Check(command.SequenceEqual(again.Command!));
    }

    /// <summary>It writes and reads in pieces below, at and above the size of the buffer.</summary>
    sealed class Blob(List<Stream> kept) : IReplicatedState<byte[], ValueTuple>
    {
        public byte[] Bytes { get; private set; } = [];

        public bool IsLoaded { get; private set; }

        public ValueTuple Apply(byte[] command)
        {
            Bytes = command;
            return default;
        }

        public void Save(Stream stream)
        {
            kept.Add(stream);
            new BinaryWriter(stream).Write(Bytes.Length);
            InPieces([1, 65_536, 7, 100_000, 60_000], (start, count) => stream.Write(Bytes, start, count));
        }

        public void Load(Stream stream)
        {
            kept.Add(stream);
            Bytes = new byte[new BinaryReader(stream).ReadInt32()];
            InPieces([3, 150_000, 65_535, 2], (start, count) => Equal(count, stream.Read(Bytes, start, count)));
            IsLoaded = stream.ReadByte() == -1 && Bytes.Length > 0;
        }

        void InPieces(int[] sizes, Action<int, int> piece)
        {
            for (int start = 0, turn = 0; start < Bytes.Length; start += sizes[turn++ % sizes.Length])
            {
                piece(start, Math.Min(sizes[turn % sizes.Length], Bytes.Length - start));
            }
        }
    }

    sealed class Snapshots(Action onSave, Action onDispose) : IReplicatedState<long, long>, ISnapshotState
    {
        public long Value { get; private set; }

        public long Loaded { get; private set; }

        public long Apply(long command) => Value += command;

        public void Load(Stream stream) => Loaded = Value = new BinaryReader(stream).ReadInt64();

        public Snapshot Snapshot()
        {
            long value = Value;
            void Save(Stream stream)
            {
                // The library also saves an empty state, to see that the states share nothing.
                if (value != 0)
                {
                    onSave();
                }
                new BinaryWriter(stream).Write(value);
            }
            return new(Save, new Sum { OnDispose = onDispose });
        }
    }

    sealed class Stored : IReplicatedState<long, long>, IDiskState
    {
        readonly Dictionary<uint, byte[]> notes = [];
        long before;

        public Stored(string directory)
        {
            Directory = directory;
            if (File.Exists($"{directory}/sum"))
            {
                (Value, notes) = JsonSerializer.Deserialize<Tuple<long, Dictionary<uint, byte[]>>>(File.ReadAllBytes($"{directory}/sum"))!;
            }
        }

        public string Directory { get; }

        public long Value { get; private set; }

        public long Applied { get; private set; }

        public bool IsRolledBack { get; private set; }

        public long Limit { get; init; } = long.MaxValue;

        public void Begin() => before = Value;

        public long Apply(long command)
        {
            command = Math.Min(command, Limit);
            Applied += command;
            return Value = checked(Value + command);
        }

        public void Rollback() => (Value, IsRolledBack) = (before, true);

        public void Commit(IReadOnlyList<KeyValuePair<uint, byte[]>> notes)
        {
            foreach ((uint key, byte[] value) in notes)
            {
                this.notes[key] = value;
            }
        }

        public void Sync(IReadOnlyList<KeyValuePair<uint, byte[]>> notes)
        {
            Commit(notes);
            File.WriteAllBytes($"{Directory}/new", JsonSerializer.SerializeToUtf8Bytes(Tuple.Create(Value, this.notes)));
            File.Move($"{Directory}/new", $"{Directory}/sum", overwrite: true);
        }

        public byte[]? Note(uint key) => notes.GetValueOrDefault(key);

        public Snapshot Snapshot()
        {
            long value = Value;
            return new(stream => new BinaryWriter(stream).Write(value));
        }

        public void Load(Stream stream) => Value = new BinaryReader(stream).ReadInt64();
    }

    sealed class Forgetful : Sum, IReplicatedState<long, long>
    {
        void IReplicatedState.Load(Stream stream) => new BinaryReader(stream).ReadInt64();
    }

    sealed class Lease : IReplicatedState<TimeSpan, DateTimeOffset>, ITimedState, IPositionedState
    {
        DateTimeOffset now;
        DateTimeOffset? until;

        public Position Position { get; private set; }

        public void UsePosition(Position position) => Position = position;

        public void Advance(DateTimeOffset now) => (this.now, until) = (now, until > now ? until : null);

        public DateTimeOffset? Alarm() => until;

        public DateTimeOffset Apply(TimeSpan command) => (until = now + command).Value;

        public void Save(Stream stream) => JsonSerializer.Serialize(stream, until);

        public void Load(Stream stream) => until = JsonSerializer.Deserialize<DateTimeOffset?>(stream);
    }

    /// <summary>A command is the version that it needs, and its answer that of the set.</summary>
    sealed class Versioned : IReplicatedState<long, long>, IVersionedState<Versioned, long>
    {
        uint version;

        public static uint ServiceVersion => 2;

        public static uint RequiredVersion(long command) => (uint)command;

        public void UseSetVersion(uint version) => this.version = version;

        public long Apply(long command) => version;

        public void Save(Stream stream) => stream.WriteByte(0);

        public void Load(Stream stream) => stream.ReadByte();
    }

    sealed class Digested : Sum, IDigestState
    {
        public ulong Damage { get; set; }

        public ulong Digest() => (ulong)Value + Damage;
    }
}
