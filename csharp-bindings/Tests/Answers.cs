// What calls answer: configurations, nodes, figures, checkpoints. The values are legacy's.
using System;
using System.IO;
using System.Linq;
using System.Net;
using System.Text;
using System.Threading;
using ManagedRSLib.ManagedRSLInterop;

namespace ManagedRSLib.Tests
{
    internal static class Answers
    {
        private sealed class Creator : IManagedRSLCheckpointCreator
        {
            public byte[] State;

            public void SaveState(ManagedRSLCheckpointStream writer)
            {
                writer.Write(State, 0, State.Length);
            }
        }

        /// <summary>Writes a checkpoint without a machine; its file.</summary>
        internal static string Offline(string directory, int version, ulong decree, string state, ManagedRSLNode member)
        {
            var creator = new Creator { State = Encoding.ASCII.GetBytes(state) };
            ManagedRSLCheckpointUtility.SaveCheckpoint(directory, (ManagedRSLProtocolVersion)version, decree, 1, Ring.Set(null, member), creator);
            return Path.Combine(directory, decree + ".codex");
        }

        internal static string TextOf(string checkpoint)
        {
            using (var reader = new StreamReader(new ManagedRSLCheckpointStream(checkpoint, true)))
            {
                return reader.ReadToEnd();
            }
        }

        private static ManagedRSLNode Numbered(int id)
        {
            return new ManagedRSLNode { MemberId = id.ToString(), Ip = IPAddress.Loopback, RslPort = (ushort)(10 * id) };
        }

        private static string Fields(ManagedRSLNode node)
        {
            return string.Join(" ", node.MemberId, node.HostName, node.Ip, node.RslLearnPort == 0 ? 0 : node.RslLearnPort - node.RslPort);
        }

        private static ManagedRSLNode FirstMember(Ring ring)
        {
            uint number = 0;
            var set = new ManagedRSLMemberSet();
            Expect.True(ring.GetConfiguration(set, ref number), "GetConfiguration");
            return set.MemberArray[0];
        }

        // [NET-44] During a restore the configuration is that of the decree being executed.
        [Test]
        [SideBySide]
        public static void TheConfigurationDuringARestore()
        {
            using (var ring = new Ring())
            {
                Expect.True(ring.StartEmpty() && ring.Bootstrap(Ring.Set("one", ring.Node), 60) == RSLResponse.RSLSuccess, "Bootstrap");
                ring.AwaitLead();
                ring.Checkpoint();
                ring.Do("a");
                ring.ChangeConfiguration(Ring.Set("two", ring.Node), null);
                ring.Await("Changed", 2);
                Expect.Soon(() => ring.Submit("b") == RSLResponse.RSLSuccess, "a request after the change");
                ring.Await("Execute", 4);
                ring.Do("last");
                foreach (var restore in new Func<bool>[] { ring.StartEmpty, () => ring.Replay(ring.Data, 1000) })
                {
                    ring.UnloadThisOne();
                    var seen = new Seen();
                    ring.On("Changed", name => seen.Add(name, ring.Configuration()));
                    ring.OnRequest = (text, bytes) =>
                    {
                        if (text.Length == 1)
                        {
                            seen.Add(text, ring.Configuration());
                        }
                    };
                    Expect.True(restore(), "the restore");
                    seen.Add(ring.Configuration());
                    seen.Is("a 1/1/one", "Changed 2/1/two", "b 2/1/two", "2/1/two");
                }
            }
        }

        // [NET-6] The primary, and the sender of a message, have their resolved address and learn port; the configuration is as given.
        [Test]
        [SideBySide]
        public static void NodesOfVersion3WithAddresses()
        {
            Nodes(ManagedRSLProtocolVersion.ManagedRSLProtocolVersion_3, IPAddress.Loopback);
        }

        [Test]
        [SideBySide]
        public static void NodesOfVersion6WithoutAddresses()
        {
            Nodes(TestMachine.Newest, IPAddress.Any);
        }

        private static void Nodes(ManagedRSLProtocolVersion version, IPAddress address)
        {
            using (var set = new Three())
            {
                var members = set.All.Select(ring => new ManagedRSLNode { MemberId = ring.Node.MemberId, HostName = "localhost", Ip = address, RslPort = ring.Node.RslPort }).ToArray();
                Array.ForEach(set.All, ring => ring.Members = members);
                Array.ForEach(set.All, ring => ring.Version = version);
                string sender = null;
                set[0].Cookie = Encoding.ASCII.GetBytes("epoch");
                set[1].OnAccept = (node, data) => (sender = Fields(node) + " " + Encoding.ASCII.GetString(data ?? new byte[0])) != null;
                set.Run()[0].Do("a");
                set[1].Await("Execute", 1);
                Expect.Same("1 localhost 127.0.0.1 1 epoch", sender, "the sender");
                Expect.Same("1 localhost 127.0.0.1 1", Fields(set[1].Primary()), "the primary");
                Expect.Same("1 localhost " + address + " 0", Fields(FirstMember(set[1])), "the configuration");
            }
        }

        // [NET-6] A node keeps what C# cannot see, so a set that is read, copied and given back loses nothing.
        [Test]
        [SideBySide]
        public static unsafe void NodesKeepTheirOtherFields()
        {
            var native = new rsl_node { app_port = 8000, priority = 5 };
            var node = new ManagedRSLNode();
            node.CopyFromNative(&native);
            Ring.Set(null, node).MemberArray[0].CopyToNative(&native);
            Expect.Same("8000 5", native.app_port + " " + native.priority, "application port and priority");
        }

        // [NET-6] [NET-10] Ids and directories of every form.
        [Test]
        [SideBySide]
        public static void IdsAndDirectories()
        {
            var forms = new[]
            {
                new[] { "18446744073709551615", "a/", "a" }, new[] { "0", "with space", "with space" }, new[] { "node one.a-b", "parent/../b", "b" },
                new[] { new string('7', 63), ".", "" }, new[] { "1", "parent\\data\\", "parent/data" }, new[] { "dc/rack:12", "plain", null }
            };
            var rings = forms.Select(form =>
            {
                var ring = new Ring();
                Directory.CreateDirectory(Path.Combine(ring.Dir, "parent"));
                ring.Node.MemberId = form[0];
                ring.Version = form == forms[0] ? ManagedRSLProtocolVersion.ManagedRSLProtocolVersion_3 : TestMachine.Newest;
                ring.Config.WorkingDir = ring.Dir + "/" + form[1];
                ring.Config.AddMemberIdToWorkingDir = form[2] != null;
                Expect.True(ring.Start(), "start in " + form[1]);
                return ring;
            }).ToArray();
            for (var index = 0; index < forms.Length; index++)
            {
                using (var ring = rings[index])
                {
                    var form = forms[index];
                    ring.AwaitLead();
                    ring.Checkpoint();
                    Expect.Same(form[0], ring.Primary().MemberId, "the primary");
                    var data = form[2] == null ? ring.Config.WorkingDir : Path.Combine(ring.Dir, form[2], form[0]);
                    Expect.True(File.Exists(Path.Combine(data, "0.log")), "no log in " + data);
                    Expect.True(ManagedRSLCheckpointUtility.GetLatestCheckpoint(data.Replace('/', '\\')).EndsWith(ring.SavedAt + ".codex"), "the checkpoint");
                }
            }
            using (var ring = new Ring())
            {
                ring.Config.WorkingDir = Path.Combine(ring.Dir, "missing", "c");
                Expect.True(!ring.Start(), "a directory without its parent");
            }
        }

        // [NET-10] Parameters at the edges of their ranges.
        [Test]
        [SideBySide]
        public static void OddParameters()
        {
            var taken = new Action<ManagedRSLConfigParam>[]
            {
                config => config.HeartBeatIntervalSec = 3600,
                config => { config.NumReaderThreads = 0; config.ElectionRandomize = config.LogLenRandomize = 100; },
                config => config.MaxLogLenMB = config.MaxCheckpoints = config.MaxLogs = config.MaxVotesInLog = config.MaxOutstandingPerReplica = config.MaxCacheLengthMB = 1,
                config => { config.MaxCheckpointIntervalSec = long.MaxValue; config.MaxLogs = config.MaxCheckpoints = config.FastReadSeqThreshold = int.MaxValue; },
                config => { config.VoteMaxOutstandingIntervalSec = 1; config.ElectionDelaySec = 3600; config.MaxMessageSizeMB = 4000; }
            };
            var refused = new Action<ManagedRSLConfigParam>[]
            {
                config => config.MaxLogs = config.MaxCheckpoints = uint.MaxValue, config => config.FastReadSeqThreshold = uint.MaxValue,
                config => config.MaxCheckpointIntervalSec = -1
            };
            foreach (var change in taken.Concat(refused))
            {
                using (var ring = new Ring())
                {
                    change(ring.Config);
                    Expect.Same(taken.Contains(change), ring.Start(), "start " + Array.IndexOf(taken, change) + ", " + Array.IndexOf(refused, change));
                    if (taken.Contains(change))
                    {
                        ring.AwaitLead();
                        ring.Checkpoint();
                    }
                }
            }
        }

        // [NET-29] [NET-12] Sequence numbers of reads, their order, the statistics, a request above the limit.
        [Test]
        [SideBySide]
        public static void NumbersOfRequests()
        {
            using (var ring = new Ring())
            {
                ring.Config.FastReadSeqThreshold = 1000;
                ring.Config.HeartBeatIntervalSec = 3600;
                ring.Config.MaxMessageSizeMB = 1;
                ring.Run().Do("a");
                Expect.Same(1UL, ring.GetCurrentSequenceNumber(), "the number of the first request");
                Expect.Same("RSLFastReadStale RSLFastReadStale", ring.Read("ahead", 2) + " " + ring.Read("far ahead", 1002, 100), "reads of the future");
                ring.Read("expires", 1001, 100);
                ring.Read("waits", 2, uint.MaxValue);
                ring.Read("now", 1);
                ring.Await("Read", 1);
                ring.Do("b");
                ring.Await("Read", 2);
                ring.Await("Abort", 1);

                var seen = new Seen();
                var numbers = Enumerable.Range(0, 500).Select(number => number.ToString()).ToArray();
                ring.OnRequest = (text, bytes) => seen.Add(text);
                Array.ForEach(numbers, number => ring.Read(number));
                seen.Is(numbers);

                ring.GetStatisticsSnapshot();
                ring.Do(Enumerable.Repeat(new string('x', 600), 5).ToArray());
                Expect.Soon(() => !ring.IsAnyRequestPendingExecution(), "the end of the execution");
                var stats = ring.GetStatisticsSnapshot();
                Expect.Same("5 5 5120 0", string.Join(" ", stats.decreesExecuted, stats.logWrites, stats.logWriteBytes, stats.logReads), "decrees, writes, bytes, reads");
                Expect.Same(ring.GetCurrentSequenceNumber(), ring.GetHighestPassedSequenceNumber(), "the highest passed");
                Expect.Same(RSLResponse.RSLInvalidParameter, ring.ReplicateRequest(new byte[2 << 20], null), "a request above the limit");
            }
        }

        // [NET-26] [NET-31] Health, a copy of the state, and a change that removes members.
        [Test]
        [SideBySide]
        public static void ASetAnswers()
        {
            using (var set = new Three().Run())
            {
                Array.ForEach(set.All, ring => ring.SetVotePayload(10 + ulong.Parse(ring.Node.MemberId)));
                set[0].Checkpoint();
                Array.ForEach(set.All, ring => ring.Await("Saved", 1));
                Expect.Soon(() => set[0].MemberSetHealth.All(health => health.LastVotePayload > 10), "payloads");
                Expect.Same("2 False True 12 0 True, 3 False True 13 0 True, 1 True True 11 0 True", string.Join(", ", set[0].MemberSetHealth.Select(health => string.Join(" ",
                    health.MemberId, health.IsPrimary, health.IsConnected, health.LastVotePayload, health.ConsecutiveFailures, health.LastRequestVotedAt.Year > 2000))), "health");
                Expect.True(set[1].MemberSetHealth.Select(health => health.MemberId).SequenceEqual(new[] { "", "", "" }), "health on a secondary");
                Expect.Same(null, new ManagedReplicaHealth().MemberId, "the id of a new entry");

                Expect.Same(RSLResponse.RSLSuccess, set[1].CopyStateFromReplica("cookie"), "a copy");
                set[1].Await("Copied", 1);
                Expect.Same("True True cookie", set[1].CopiedAs, "decree, file and cookie of the copy");

                var alone = Ring.Set(null, set[0].Node);
                Expect.Same(RSLResponse.RSLNotPrimary, set[1].ChangeConfiguration(alone, null), "a change on a secondary");
                Expect.Same(RSLResponse.RSLSuccess, set[0].ChangeConfiguration(alone, "change"), "a change on the primary");
                set[1].Await("Changed", 1);
                set[0].AwaitLead();
                Expect.Soon(() => !set[1].IsInStableState(), "the removed member is not stable");
                Expect.Same("2/1/ RSLSuccess", set[1].Configuration() + " " + set[1].Read(), "the removed member's configuration, and a read");
            }
        }

        // [NET-24] An election delay of a day is taken.
        [Test]
        [SideBySide]
        public static void ALongElectionDelay()
        {
            using (var set = new Three())
            {
                set[1].Config.ElectionDelaySec = 1;
                set.Run()[1].ChangeElectionDelay(86400);
                // Each vote sets the time of the next election.
                set[0].Do("a", "b", "c");
                set[1].Await("Execute", 3);
                set[1].MayLead = true;
                set[0].UnloadThisOne();
                Thread.Sleep(3000);
                Expect.Same(0, set[1].Count("Candidate"), "candidacies");
            }
        }

        // [NET-13] [NET-15] One Read gives a whole state of less than a block; the end can be sought also where a block ends.
        [Test]
        [SideBySide]
        public static void StatesOfEverySize()
        {
            var directory = TestMachine.NewDirectory();
            foreach (var version in new[] { 1, 3, 4, 6 })
            {
                foreach (var size in version == 3 || version == 6 ? new[] { 0, 1, 70000, 4000000, 4194296 } : new[] { 1 })
                {
                    using (var reader = new ManagedRSLCheckpointStream(Offline(directory, version, (ulong)(10 * size + version), new string('s', size), Numbered(1)), true))
                    {
                        var what = "version " + version + ", size " + size;
                        Expect.Same(size, reader.Length, what);
                        Expect.True(reader.Read(new byte[size + 1], 0, size + 1) >= Math.Min(size, 4000000), what);
                        reader.Position = 0;
                        Expect.Same(size, reader.Seek(0, SeekOrigin.End), what);
                        Expect.Same(0, reader.Read(new byte[1], 0, 1), what);
                    }
                }
            }
        }

        // [NET-16] [NET-18] A checkpoint gets another state, other members and another version.
        [Test]
        [SideBySide]
        public static void ACheckpointIsRewritten()
        {
            var directory = TestMachine.NewDirectory();
            foreach (var version in new[] { 2, 3, 6 })
            {
                var file = Path.Combine(directory, "new" + version + ".codex");
                using (var old = new ManagedRSLCheckpointStream(Offline(directory, version, (ulong)version, "old", Numbered(1)), true))
                using (var writer = new StreamWriter(new ManagedRSLCheckpointStream(file, false, old)))
                {
                    writer.Write("a longer state");
                }
                ManagedRSLMemberSet members = Ring.Set("abc", Numbered(1), Numbered(2), Numbered(3)), found = new ManagedRSLMemberSet();
                Expect.Same((version > 2) + " True True 3 a longer state", string.Join(" ",
                    ManagedRSLCheckpointUtility.ChangeReplicaSet(file, members), ManagedRSLCheckpointUtility.MigrateToVersion4(file, members),
                    ManagedRSLCheckpointUtility.GetReplicaSet(file, found), found.MemberArray.Length, TextOf(file)), "version " + version);
            }
        }

        // [NET-17] The stream of a callback works on another thread, and knows its length and file afterwards.
        [Test]
        [SideBySide]
        public static void StreamsOnOtherThreads()
        {
            using (var ring = new Ring())
            {
                var seen = new Seen();
                ManagedRSLCheckpointStream kept = null;
                Func<Action<ManagedRSLCheckpointStream>, Func<ManagedRSLCheckpointStream, bool>> onWorker = work => stream =>
                {
                    var worker = new Thread(() => work(kept = stream));
                    worker.Start();
                    worker.Join();
                    return true;
                };
                ring.OnSave = onWorker(writer => writer.Write(Encoding.ASCII.GetBytes("from a worker"), 0, 13));
                ring.On("Saved", name => seen.Add(kept.Length, kept.Position));
                ring.Run().Checkpoint();
                ring.UnloadThisOne();
                ring.OnLoad = onWorker(reader => seen.Add(new StreamReader(reader).ReadToEnd()));
                Expect.True(ring.Start(), "start");
                seen.Add(kept.Length, kept.Position, kept.FileName == ring.SavedAs);
                seen.Is("13 13", "from a worker", "13 13 True");
            }
        }
    }
}
