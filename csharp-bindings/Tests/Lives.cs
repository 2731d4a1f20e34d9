// Starts, restarts and ends of one machine, and the exceptions that reach their caller. The values are legacy's.
using System;
using System.IO;
using System.Runtime.CompilerServices;
using System.Threading;

namespace ManagedRSLib.Tests
{
    internal static class Lives
    {
        [MethodImpl(MethodImplOptions.NoInlining)]
        private static void Fail(string where)
        {
            throw new FormatException(where);
        }

        /// <summary>The call throws what the callback threw, with the stack of the callback.</summary>
        private static void Reaches(string callback, Action call)
        {
            var error = Expect.Throws<FormatException>(call, callback);
            Expect.Same(callback, error.Message, "the exception");
            Expect.True(error.StackTrace.Contains("Lives.Fail"), error.StackTrace);
        }

        // [NET-34] [HARD-627] What a callback of the restore throws ends Initialize and Replay there, and reaches their caller.
        [Test]
        [SideBySide]
        public static void ExceptionsEndARestore()
        {
            using (var ring = new Ring().Run())
            {
                ring.Do("a");
                ring.ChangeConfiguration(Ring.Set(null, ring.Node), null);
                ring.Await("Changed", 1);
                Expect.Soon(() => ring.Submit("b") == RSLResponse.RSLSuccess, "a request after the change");
                ring.Await("Execute", 2);
                ring.Do("c");
                ring.UnloadThisOne();
                foreach (var trace in new[] { "Load", "Load Execute", "Load Execute Changed" })
                {
                    var callback = trace.Substring(trace.LastIndexOf(' ') + 1);
                    foreach (var restore in new Action[] { () => ring.Replay(ring.Data, ulong.MaxValue), () => ring.Start() })
                    {
                        ring.Trace();
                        ring.Once(callback, Fail);
                        Reaches(callback, restore);
                        ring.UnloadThisOne();
                        Expect.Same(trace, ring.Trace(), "callbacks");
                    }
                }
                var before = ring.Count("Execute");
                ring.Run();
                Expect.Same(before + 3, ring.Count("Execute"), "requests of the next start");
            }
        }

        // [NET-34] What a callback of an unload throws reaches its caller; the machine has ended all the same.
        [Test]
        [SideBySide]
        public static void ExceptionsReachAnUnload()
        {
            using (var ring = new Ring())
            {
                foreach (var callback in new[] { "Abort", "ShutDown" })
                {
                    ring.Run().Pause();
                    ring.Submit("a");
                    ring.Trace();
                    ring.Once(callback, Fail);
                    Reaches(callback, ring.UnloadThisOne);
                    Expect.Same(callback == "Abort" ? "Abort" : "Abort ShutDown", ring.Trace(), "callbacks");
                }
                ring.Run().Do("b");
            }
        }

#if !NETSTANDARD2_0
        // [NET-34] A thread may be aborted in a long restore.
        [Test]
        [SideBySide]
        public static void AnAbortReachesInitialize()
        {
            using (var ring = new Ring())
            {
                var seen = new Seen();
                ring.Once("Load", name => Thread.CurrentThread.Abort());
                var thread = new Thread(() =>
                {
                    try
                    {
                        ring.Start();
                    }
                    catch (ThreadAbortException)
                    {
                        seen.Add("aborted");
                    }
                    seen.Add("continues");
                });
                thread.Start();
                thread.Join();
                seen.Is("aborted");
                ring.Run();
            }
        }
#endif

        // [NET-27] [HARD-619] [HARD-623] A start that failed, a second unload, a start after Dispose.
        [Test]
        [SideBySide]
        public static void OneObjectHasManyLives()
        {
            using (var ring = new Ring())
            {
                ring.Config.HeartBeatIntervalSec = 0;
                Expect.True(!ring.Start(), "a bad configuration");
                Expect.Same(0UL, ring.GetCurrentSequenceNumber(), "the sequence number after it");
                Expect.Same(RSLResponse.RSLNotPrimary, ring.Submit("a"), "a request after it");
                ring.AllowSaveState(true);
                ring.UnloadThisOne();
                ring.Config.HeartBeatIntervalSec = 1;
                ring.Run().Do("a");
                Expect.True(!ring.Start() && !ring.Replay(ring.Data, 9), "a second life beside the first");
                ring.Do("b");
                ring.UnloadThisOne();
                ring.UnloadThisOne();
                Expect.Same("Load Candidate Primary Recovered Execute Execute ShutDown", ring.Trace(), "the first life");
                ring.Dispose();
                Expect.Throws<ApplicationException>(ring.UnloadThisOne, "an unload after Dispose");
                ring.Run().UnloadThisOne();
                Expect.Same("4 2", ring.Count("Execute") + " " + ring.Count("ShutDown"), "requests and ends of both lives");
                File.Move(Path.Combine(ring.Data, "0.log"), Path.Combine(ring.Data, "0.old"));
            }
        }

        // [NET-40] ShutDown may unload and dispose its machine, and wait for another thread that unloads it.
        [Test]
        [SideBySide]
        public static void AMachineIsEndedAgainInShutDown()
        {
            using (var ring = new Ring().Run())
            {
                var seen = new Seen();
                ring.Once("ShutDown", name =>
                {
                    var other = new Thread(ring.UnloadThisOne) { IsBackground = true };
                    other.Start();
                    seen.Add(other.Join(30000));
                    ring.UnloadThisOne();
                    ring.Dispose();
                });
                ring.UnloadThisOne();
                seen.Is("True");
                ring.Run().Do("a");
            }
        }

        // [NET-27] [HARD-622] Replay of nothing, of a history, of no directory, then Initialize, all on one object.
        [Test]
        [SideBySide]
        public static void ReplaysAndAStartFollowEachOther()
        {
            using (Ring first = new Ring().Run(), ring = new Ring())
            {
                first.Do("a", "b", "c", "last");
                first.UnloadThisOne();
                Expect.True(ring.Replay(ring.Dir, 1000), "an empty directory");
                Expect.True(ring.Replay(first.Data, 1000) && ring.Count("Execute") >= 3, "a history");
                Expect.Same(RSLResponse.RSLNotPrimary, ring.Submit("a"), "a request after Replay");
                Expect.True(!ring.Replay(Path.Combine(ring.Dir, "missing"), 1000), "no directory");
                Expect.Same(0UL, ring.GetCurrentSequenceNumber(), "the sequence number after that");
                ring.Run().Do("d");
            }
        }

        // [NET-42] Without a checkpoint, because LoadState takes none or the service has moved it away, the logs are executed again.
        [Test]
        [SideBySide]
        public static void AStartWithoutItsCheckpoint()
        {
            foreach (var isMoved in new[] { false, true })
            {
                using (var ring = new Ring { OnLoad = reader => isMoved })
                {
                    if (isMoved)
                    {
                        ring.On("Saved", name => File.Move(ring.SavedAs, Path.Combine(ring.Dir, "backup")));
                    }
                    ring.Run().Do("a");
                    ring.Checkpoint();
                    ring.On("Saved", name => { });
                    ring.Do("b", "c");
                    ring.UnloadThisOne();
                    Expect.Same(10, ring.Run().Count("Execute"), "requests of both lives");
                }
            }
        }

        // [NET-33] A checkpoint that was declined, or forbidden during the last one, waits for AllowSaveState.
        [Test]
        [SideBySide]
        public static void CheckpointsWaitUntilTheyAreAllowed()
        {
            using (var ring = new Ring())
            {
                ring.OnSave = writer =>
                {
                    if (ring.Count("Save") > 0)
                    {
                        ring.AllowSaveState(false);
                    }
                    writer.WriteByte(1);
                    return ring.Count("Save") > 0;
                };
                ring.Run().Do("save", "a", "save", "b", "c");
                Expect.Same("1 0", ring.Count("Save") + " " + ring.Count("Saved"), "tries and checkpoints after one was declined");
                ring.AllowSaveState(true);
                ring.Await("Saved", 1);
                ring.Do("save", "a", "b");
                Expect.Same("2 1", ring.Count("Save") + " " + ring.Count("Saved"), "tries and checkpoints after they were forbidden");
            }
        }

        // [NET-18] A machine starts from a checkpoint that a tool has written.
        [Test]
        [SideBySide]
        public static void AStartFromAnOfflineCheckpoint()
        {
            using (var ring = new Ring())
            {
                var seen = new Seen();
                Answers.Offline(Directory.CreateDirectory(ring.Data).FullName, 6, 1000, "seed", ring.Node);
                ring.OnLoad = reader =>
                {
                    seen.Add(new StreamReader(reader).ReadToEnd(), ring.GetCurrentSequenceNumber());
                    return true;
                };
                Expect.True(ring.StartEmpty(), "start");
                seen.Is("seed 1000");
                ring.AwaitLead();
                ring.Do("a");
                Expect.True(ring.GetCurrentSequenceNumber() > 1000, "the sequence number");
            }
        }

        // [NET-30] After the last request everything is refused, until the next start.
        [Test]
        [SideBySide]
        public static void TheLastRequest()
        {
            using (var ring = new Ring().Run())
            {
                Expect.Same(RSLResponse.RSLSuccess, ring.ReplicateRequest(new byte[] { 1 }, "last", true), "the last request");
                ring.Await("Execute", 1);
                Expect.Same("RSLShuttingDown RSLShuttingDown RSLShuttingDown True",
                    string.Join(" ", ring.Submit("a"), ring.Read(), ring.CopyStateFromReplica(null), ring.IsInStableState()), "request, read, copy, stable");
                ring.UnloadThisOne();
                ring.Run().Do("b");
            }
        }

        // Two members of three elect one of them at their first start. What a callback does to its request stays its own. [NET-32]
        [Test]
        [SideBySide]
        public static void AMemberComesLate()
        {
            using (var set = new Three())
            {
                var wrong = new Seen();
                Array.ForEach(set.All, ring => ring.OnRequest = (text, bytes) =>
                {
                    if (text != "key=value")
                    {
                        wrong.Add(text);
                    }
                    bytes[3] = 0;
                });
                Expect.True(set[0].Start() && set[1].Start(), "start");
                set[0].AwaitLead();
                set[0].Do("key=value", "key=value", "key=value");
                Expect.True(set[2].Start(), "start");
                Array.ForEach(set.All, ring => ring.Await("Execute", 3));
                wrong.Is();
            }
        }
    }
}
