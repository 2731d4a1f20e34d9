// A new service: its defaults, writes at any member, and a state on disk, with and without the id of its set.
using System;
using System.IO;
using System.Linq;
using System.Text;
using System.Threading;
using System.Threading.Tasks;

namespace ManagedRSLib.Tests
{
    internal static class NewService
    {
        /// <summary>Counts requests in a file. "save" asks for a checkpoint.</summary>
        private class Counter : Ring, IManagedRSLStateOnDisk
        {
            public volatile int Committed, Executed, Copies, Sends, Thrown;
            public volatile bool DiskIsFull, IsEndless;
            public volatile Action BeforeCommit;
            private int uncommitted;

            public string Store
            {
                get { return Path.Combine(Dir, "store"); }
            }

            public virtual void CommitDecree(ulong seqNo)
            {
                if (uncommitted != Committed)
                {
                    BeforeCommit?.Invoke();
                }
                File.WriteAllText(Store, seqNo + " " + uncommitted);
                Committed = uncommitted;
            }

            public ulong MakeDurable()
            {
                return Stored(0);
            }

            public override bool LoadState(ManagedRSLCheckpointStream reader)
            {
                if (reader == null)
                {
                    Committed = uncommitted = (int)Stored(1);
                    return true;
                }
                Copies++;
                uncommitted = reader.ReadByte();
                CommitDecree(reader.GetCheckpointSequenceNumber());
                return true;
            }

            public override bool TrySaveState(ManagedRSLCheckpointStream writer)
            {
                Sends++;
                writer.WriteByte((byte)Committed);
                try
                {
                    using (writer)
                    {
                        for (var part = new byte[1 << 16]; IsEndless; Thread.Sleep(5))
                        {
                            writer.Write(part, 0, part.Length);
                        }
                    }
                }
                catch (IOException error)
                {
                    // As a serializer does: it has closed the stream, and throws an exception of its own.
                    Thrown++;
                    throw new FormatException("the state cannot be serialized", error);
                }
                return true;
            }

            public override void ExecuteReplicatedRequest(byte[] request, object cookie, ref bool saveState)
            {
                if (DiskIsFull)
                {
                    this.FailRSLReplica("the disk is full");
                    return;
                }
                saveState = Encoding.ASCII.GetString(request) == "save";
                uncommitted++;
                Executed++;
                (cookie as ManagedRSLReply<int>)?.SetResult(uncommitted);
            }

            public Task<int> Write(string request, int timeout = 30000)
            {
                return this.ForwardAsync<int>(Encoding.ASCII.GetBytes(request), timeout);
            }

            public void PrepareAsFounder()
            {
                this.UseRSLNewServiceDefaults();
                if (Environment.OSVersion.Platform == PlatformID.Win32NT)
                {
                    // Windows does not tell which user calls.
                    this.SetRSLSetting("trust_network", "on");
                }
                ManagedRSLExtensions.InitDirectory(Path.Combine(Dir, Node.MemberId));
            }

            public void Restart()
            {
                Executed = 0;
                using (var config = new ManagedRSLConfigParam { WorkingDir = Dir })
                {
                    Expect.Soon(() => Initialize(config, Members, Node, Version, false), "a start");
                }
            }

            private ulong Stored(int field)
            {
                return File.Exists(Store) ? ulong.Parse(File.ReadAllText(Store).Split(' ')[field]) : 0;
            }
        }

        /// <summary>Also stores the id of its set.</summary>
        private sealed class CounterWithId : Counter, IManagedRSLStateOnDiskWithSetId
        {
            public byte[] AtLoad;

            public string IdFile
            {
                get { return Store + ".id"; }
            }

            public override void CommitDecree(ulong seqNo)
            {
                File.WriteAllBytes(IdFile, this.GetRSLSetId());
                base.CommitDecree(seqNo);
            }

            public byte[] GetStoredSetId()
            {
                return File.Exists(IdFile) ? File.ReadAllBytes(IdFile) : null;
            }

            public override bool LoadState(ManagedRSLCheckpointStream reader)
            {
                AtLoad = this.GetRSLSetId();
                return base.LoadState(reader);
            }

            /// <summary>Founds a set of one, writes until the store is past a decree, and ends. Returns the id of the set.</summary>
            public byte[] RunPast(ulong seqNo)
            {
                PrepareAsFounder();
                Restart();
                Expect.True(AtLoad.SequenceEqual(new byte[16]), "an id before the set is founded");
                Expect.Soon(() => this.GetRSLSetId().Any(part => part != 0), "an id");
                var id = this.GetRSLSetId();
                while (MakeDurable() <= seqNo)
                {
                    var count = Write("write").Result;
                    Expect.Soon(() => Committed == count, "the commit");
                }
                UnloadThisOne();
                return id;
            }

            public bool TryStart()
            {
                using (var config = new ManagedRSLConfigParam { WorkingDir = Dir })
                {
                    return Initialize(config, Members, Node, Version, false);
                }
            }
        }

        // [NET-47] [CABI-51] The log of the second set is longer, so only the id shows that the store is not its own.
        [Test]
        public static void RefusesTheStoreOfAnotherSet()
        {
            using (CounterWithId first = new CounterWithId(), second = new CounterWithId())
            {
                var foreign = first.RunPast(0);
                var own = second.RunPast(first.MakeDurable());
                Expect.True(second.GetStoredSetId().SequenceEqual(own) && !own.SequenceEqual(foreign), "the stored id");
                var state = File.ReadAllText(second.Store);

                File.Copy(first.Store, second.Store, true);
                File.Copy(first.IdFile, second.IdFile, true);
                second.Executed = 0;
                Expect.True(!second.TryStart() && second.Executed == 0, "a start on the store of another set");

                File.WriteAllText(second.Store, state);
                File.WriteAllBytes(second.IdFile, new byte[15]);
                Expect.Throws<InvalidOperationException>(() => second.TryStart(), "an id that is too short");

                File.WriteAllBytes(second.IdFile, own);
                second.AtLoad = null;
                second.Restart();
                Expect.True(second.AtLoad.SequenceEqual(own), "the id during a start");
            }
        }

        // [NET-48]
        [Test]
        public static void AnAwaitedWriteTellsTheTruth()
        {
            using (var only = new Counter())
            {
                only.PrepareAsFounder();
                only.Restart();
                Expect.Same(1, only.Write("write", Timeout.Infinite).Result, "the answer without a timeout");
                Expect.Throws<ArgumentOutOfRangeException>(() => only.Write("write", -2), "a negative timeout");

                var request = new byte[1];
                var cancelled = new CancellationToken(true);
                Expect.True(only.ForwardAsync<int>(request, 1000, cancelled).IsCanceled, "ForwardAsync is not cancelled");
                Expect.True(only.ReplicateAsync<int>(request, cancelled).IsCanceled, "ReplicateAsync is not cancelled");
                only.BeforeCommit = () => Thread.Sleep(300);
                Expect.Same(2, only.Write("write").Result, "the answer after cancelled calls");
                Expect.Same(2, only.Committed, "the store when the answer is there");
                only.BeforeCommit = null;

                var other = Expect.Throws<AggregateException>(only.ForwardAsync<long>(request).Wait, "an answer of another type");
                Expect.True(other.InnerException is InvalidOperationException, "it fails with " + other.InnerException);
                Expect.Same(null, only.ForwardAsync<object>(request).Result, "a request without an answer");
                Expect.Same(0L, only.ReplicateAsync<long>(request).Result, "ReplicateAsync without an answer");
                Expect.Same(5, only.ReadAsync(() => only.Committed, Timeout.Infinite).Result, "the executed requests");

                only.BeforeCommit = () => only.FailRSLReplica("the commit fails");
                Expect.True(Refusal(only.Write("write", Timeout.Infinite)).MayBeExecuted, "a write whose commit fails");
            }
        }

        // [NET-46] [NET-47] Writes at a secondary, a fail-over, a restart, a wiped store, and a disk that fails.
        [Test]
        public static void WritesAnywhereAndKeepsItsStateOnDisk()
        {
            var members = new[] { new Counter(), new Counter(), new Counter() };
            for (var i = 0; i < members.Length; i++)
            {
                members[i].Node.MemberId = "m" + i;
                members[i].Members = Array.ConvertAll(members, member => member.Node);
                members[i].PrepareAsFounder();
            }
            try
            {
                Run(members);
            }
            finally
            {
                Array.ForEach(members, member => member.Dispose());
            }
        }

        private static void Run(Counter[] members)
        {
            Action<int> agree = count => Expect.Soon(() => members.All(member => member.Committed == count), "all at " + count);
            members[0].Restart();
            var refusal = Refusal(members[0].Write("write", 50));
            Expect.True(refusal.Response == RSLResponse.RSLNotForwarded && !refusal.MayBeExecuted, "without a majority: " + refusal.Message);
            members[1].Restart();
            members[2].Restart();

            Expect.Soon(() => members.Any(member => member.Leads), "a primary");
            var first = members.First(member => member.Leads);
            var others = members.Where(member => member != first).ToArray();
            Expect.Same(1, others[0].Write("save").Result, "the answer at a secondary");
            Array.ForEach(members, member => member.Await("Saved", 1));
            Expect.Same(2, others[1].Write("write").Result, "the answer at the other one");
            agree(2);

            Expect.FastFailover(first);
            first.UnloadThisOne();
            Expect.Soon(() => others.Any(member => member.Leads), "a new primary");
            Expect.Same(3, others[0].Write("write").Result, "the answer after the fail-over");

            first.Restart();
            agree(3);
            Expect.Same("1, 0", first.Executed + ", " + first.Copies, "requests and copies after a restart");

            first.UnloadThisOne();
            File.Delete(first.Store);
            first.Restart();
            agree(3);
            Expect.Same("0, 1", first.Executed + ", " + first.Copies, "requests and copies after a wipe");

            // The member refuses writes until the copy has ended, and a read waits for that.
            Expect.Same(3, first.ReadAsync(() => first.Committed).Result, "a read after the copy");
            first.DiskIsFull = true;
            Expect.True(Refusal(first.Write("write")).MayBeExecuted, "the others execute what fails here");
            first.Await("ShutDown", 3);
            first.DiskIsFull = false;
            first.Restart();
            agree(4);
            Expect.Same("1, 1", first.Executed + ", " + first.Copies, "requests and copies after a failure");

            // [CABI-53] The receiver of a state goes away. The sender throws, and continues to serve.
            first.UnloadThisOne();
            File.Delete(first.Store);
            var sent = others.Sum(member => member.Sends);
            Array.ForEach(others, member => member.IsEndless = true);
            first.Restart();
            Expect.Soon(() => others.Sum(member => member.Sends) > sent, "a sender");
            first.UnloadThisOne();
            Expect.Soon(() => others.Any(member => member.Thrown > 0), "the exception of the sender");
            Expect.Same(5, others[0].Write("write").Result, "the answer after a copy that broke off");
        }

        private static ManagedRSLCallException Refusal(Task call)
        {
            return (ManagedRSLCallException)Expect.Throws<AggregateException>(call.Wait, "the call").InnerException;
        }
    }
}
