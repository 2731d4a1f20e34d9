// What a callback may call, of its own machine and of others, and on which thread it runs. The values are legacy's.
using System;
using System.Collections.Generic;
using System.IO;
using System.Linq;
using System.Threading;

namespace ManagedRSLib.Tests
{
    internal static class InsideCallbacks
    {
        // How long something is given to happen that must not.
        private const int Moment = 500;

        [ThreadStatic]
        private static int executedOnThisThread;

        // [NET-44] Queries answer in every callback.
        [Test]
        [SideBySide]
        public static void Queries()
        {
            using (var ring = new Ring())
            {
                var seen = new Seen();
                ring.Once("Load Candidate Primary Recovered Execute Save Saved Read Copied", name => seen.Add(
                    name, ring.IsInStableState(), ring.Primary().MemberId, ring.Configuration(), string.Concat(ring.MemberSetHealth.Select(health => "<" + health.MemberId + ">"))));
                ring.Run().Checkpoint();
                ring.Read();
                ring.Await("Read", 1);
                ring.CopyStateFromReplica(null);
                var leading = "Primary Recovered Execute Save Saved Read Copied".Split(' ').Select(name => name + " True one 1/1/ <one>");
                seen.Is(new[] { "Load False  1/0/ ", "Candidate False  1/1/ <>" }.Concat(leading).ToArray());
            }
        }

        // [NET-44] Requests and reads are taken in every callback of a primary.
        [Test]
        [SideBySide]
        public static void Requests()
        {
            const string Names = "Primary Recovered Execute Save Saved Read Copied";
            using (var ring = new Ring())
            {
                var seen = new Seen();
                ring.Once(Names, name => seen.Add(name, ring.Submit("from " + name), ring.Read()));
                ring.Run().Checkpoint();
                ring.CopyStateFromReplica(null);
                seen.IsInAnyOrder(Names.Split(' ').Select(name => name + " RSLSuccess RSLSuccess").ToArray());
                ring.Await("Execute", 9);
                ring.Await("Read", 7);
            }
        }

        // [NET-44] What is set in LoadState holds, and reads are taken there, from other threads too.
        [Test]
        [SideBySide]
        public static void CallsDuringInitialize()
        {
            using (var ring = new Ring())
            {
                var seen = new Seen();
                var client = new Thread(() => seen.Add(ring.Read()));
                ring.On("Load", name =>
                {
                    ring.AllowSaveState(false);
                    ring.SetVotePayload(77);
                    seen.Add(ring.Read());
                    client.Start();
                });
                ring.Run().Do("save", "a", "b");
                seen.Is("RSLSuccess", "RSLSuccess");
                ring.Await("Read", 2);
                Expect.Same(0, ring.Count("Save"), "checkpoints that were not allowed");
                Expect.Same(77UL, ring.GetReplicaHealth("one").LastVotePayload, "the payload");
                ring.AllowSaveState(true);
                ring.Await("Saved", 1);
            }
        }

        // [NET-37] Members that refuse messages from LoadState on elect nobody.
        [Test]
        [SideBySide]
        public static void MessagesAreRefusedFromLoadStateOn()
        {
            using (var set = new Three())
            {
                foreach (var ring in set.All.Skip(1))
                {
                    ring.Config.UseGlobalAcceptMessagesFlag = true;
                    ring.On("Load", name => ring.SetAcceptMessages(false));
                }
                Array.ForEach(set.All, ring => Expect.True(ring.Start(), "start"));
                set[0].Await("Candidate", 1);
                Thread.Sleep(2 * Moment);
                Expect.Same(0, set[0].Count("Primary"), "elections");
                set[1].SetAcceptMessages(true);
                set[0].AwaitLead();
            }
        }

        // [NET-44] One callback pauses, another one resumes.
        [Test]
        [SideBySide]
        public static void PauseAndResume()
        {
            using (var ring = new Ring().Run())
            {
                ring.Once("Execute", name => ring.Pause());
                ring.Once("Read", name => ring.Resume());
                ring.Do("pause");
                ring.Submit("a");
                Thread.Sleep(Moment);
                Expect.Same(1, ring.Count("Execute"), "executed in the pause");
                ring.Read();
                ring.Await("Execute", 2);
            }
        }

        // [NET-44] A callback may wait for a read, reads for each other and for an execution.
        [Test]
        [SideBySide]
        public static void CallbacksWaitForCallbacks()
        {
            using (var ring = new Ring())
            {
                var seen = new Seen();
                ring.Config.NumReaderThreads = 4;
                ring.Once("Candidate Primary Execute Save", name =>
                {
                    var before = ring.Count("Read");
                    ring.Read();
                    seen.Add(name, Expect.Within(() => ring.Count("Read") > before));
                });
                ring.Run().Checkpoint();
                seen.Is("Candidate True", "Primary True", "Execute True", "Save True");
                seen = new Seen();
                var inside = 0;
                ring.On("Read", name =>
                {
                    if (Interlocked.Increment(ref inside) == 4)
                    {
                        ring.Submit("a");
                    }
                    seen.Add(Expect.Within(() => ring.Count("Execute") == 3));
                });
                for (var reads = 1; reads <= 4; reads++)
                {
                    ring.Read();
                    Expect.Soon(() => inside == reads, "reads at once");
                }
                seen.Is("True", "True", "True", "True");
            }
        }

        // [NET-44] StateSaved makes a backup and checks it with the utilities and with another machine.
        [Test]
        [SideBySide]
        public static void ABackupIsChecked()
        {
            using (var ring = new Ring())
            {
                var seen = new Seen();
                ring.Once("Save", name => new Ring(ring.Node).Dispose());
                ring.Once("Saved", name =>
                {
                    var members = new ManagedRSLMemberSet();
                    seen.Add(Answers.TextOf(ring.SavedAs), ManagedRSLCheckpointUtility.GetReplicaSet(ring.SavedAs, members), members.MemberArray.Length);
                    seen.Add(Path.GetFileName(ManagedRSLCheckpointUtility.GetLatestCheckpoint(ring.Data)) == Path.GetFileName(ring.SavedAs));
                    using (var check = new Ring(ring.Node))
                    {
                        File.Copy(ring.SavedAs, Path.Combine(check.Dir, Path.GetFileName(ring.SavedAs)));
                        seen.Add(check.Replay(check.Dir, ring.SavedAt), check.Trace());
                    }
                    seen.Add(Answers.TextOf(Answers.Offline(ring.Dir, 6, 9, "offline", ring.Node)));
                });
                ring.Run().Checkpoint();
                seen.Is("state True 1", "True", "True Load", "offline");
            }
        }

        // [NET-44] A callback starts and bootstraps other machines, and unloads and disposes them; each call has ended when it returns.
        [Test]
        [SideBySide]
        public static void OneMachineManagesOthers()
        {
            using (Ring master = new Ring().Run(), started = new Ring(), unloaded = new Ring().Run(), disposed = new Ring().Run())
            {
                var seen = new Seen();
                master.Once("Execute", name =>
                {
                    seen.Add(started.StartEmpty(), started.Bootstrap(Ring.Set(null, started.Node), 60));
                    unloaded.UnloadThisOne();
                    seen.Add(unloaded.Count("ShutDown"), unloaded.Replay(unloaded.Data, ulong.MaxValue), unloaded.Start());
                    disposed.Dispose();
                    seen.Add(disposed.Count("ShutDown"));
                });
                master.Do("manage");
                seen.Is("True RSLSuccess", "1 True True", "1");
                started.AwaitLead();
                unloaded.AwaitLead();
            }
        }

        // [NET-40] Callbacks of two machines dispose each other's machine at once; both calls return.
        [Test]
        [SideBySide]
        public static void TwoMachinesDisposeEachOther()
        {
            var rings = new[] { new Ring().Run(), new Ring().Run() };
            var both = new Barrier(2);
            foreach (var ring in rings)
            {
                ring.On("ShutDown", name => ring.GetCurrentSequenceNumber());
                ring.Once("Execute", name =>
                {
                    both.SignalAndWait();
                    rings.Single(other => other != ring).Dispose();
                });
                ring.Submit("a");
            }
            Array.ForEach(rings, ring => ring.Await("ShutDown", 1));
            Array.ForEach(rings, ring => ring.Dispose());
        }

        // [NET-40] The first machine is being disposed. Its callback unloads the second one, whose callback unloads the first.
        [Test]
        [SideBySide]
        public static void TwoMachinesUnloadEachOtherBesideDispose()
        {
            var rings = new[] { new Ring().Run(), new Ring().Run() };
            var inside = new Barrier(3);
            foreach (var ring in rings)
            {
                ring.Once("Execute", name =>
                {
                    inside.SignalAndWait();
                    SpinWait.SpinUntil(() => rings[0].ReplicateRequest(new byte[] { 1 }, null) != RSLResponse.RSLSuccess);
                    rings.Single(other => other != ring).UnloadThisOne();
                });
                ring.Submit("a");
            }
            inside.SignalAndWait();
            rings[0].Dispose();
            Array.ForEach(rings, ring => ring.Await("ShutDown", 1));
            rings[1].Dispose();
        }

        // [HARD-621] A callback calls machines while another thread disposes them, and the collector releases them.
        [Test]
        [SideBySide]
        public static void DisposeBesideACallbackOfAnother()
        {
            using (var master = new Ring().Run())
            {
                var others = new[] { new Ring() };
                var failures = new Seen();
                master.Once("Execute", name =>
                {
                    for (Ring other; (other = others[0]) != null; Thread.MemoryBarrier())
                    {
                        try
                        {
                            other.Bootstrap(Ring.Set(null, other.Node, master.Members[0]), 1);
                            other.GetStatisticsSnapshot();
                        }
                        catch (ApplicationException)
                        {
                            // Not started yet, or disposed already.
                        }
                        catch (Exception error)
                        {
                            failures.Add(error);
                        }
                    }
                });
                master.Submit("call");
                try
                {
                    for (var round = 0; round < 8; round++)
                    {
                        using (var other = new Ring())
                        {
                            // Half of a set, so that Bootstrap stays in the library.
                            other.Node.MemberId = "other";
                            Expect.True(other.StartEmpty(), "start");
                            others[0] = other;
                            other.Await("Changed", 1);
                        }
                    }
                }
                finally
                {
                    others[0] = null;
                }
                master.Await("Execute", 1);
                GC.Collect();
                GC.WaitForPendingFinalizers();
                master.Do("after");
                failures.Is();
            }
        }

        // [NET-35] Each machine has threads of its own, with room on their stacks: one for the election, one for the execution,
        // readers, one for each copy.
        [Test]
        [SideBySide]
        public static void EachMachineHasItsThreads()
        {
            var all = new List<Thread> { Thread.CurrentThread };
            var rings = new[] { new Ring(), new Ring(), new Ring() };
            const string Names = "Load Candidate Primary Recovered Execute Save Saved Changed Read Copied ShutDown";
            foreach (var ring in rings)
            {
                var threads = Names.Split(' ').ToDictionary(name => name, name => new HashSet<Thread>());
                var executed = 0;
                ring.On(Names, name =>
                {
                    UseStack();
                    lock (threads)
                    {
                        threads[name].Add(Thread.CurrentThread);
                    }
                });
                ring.OnRequest = (text, bytes) => executed = text == "read" ? executed : ++executedOnThisThread;
                ring.Run().Checkpoint();
                ring.Read();
                ring.CopyStateFromReplica(null);
                ring.Do(Enumerable.Repeat("a", 20).ToArray());
                ring.Read();
                ring.ChangeConfiguration(Ring.Set(null, ring.Node), null);
                ring.Await("Changed", 1);
                ring.Await("Copied", 1);
                ring.Await("Read", 2);
                Expect.Same(22, executed, "requests that the thread has counted");
                var first = all.Count - 1;
                Func<Thread, char> letter = thread =>
                {
                    if (!all.Contains(thread))
                    {
                        all.Add(thread);
                    }
                    return thread == all[0] ? 'A' : (char)('A' + all.IndexOf(thread) - first);
                };
                lock (threads)
                {
                    Expect.Same("A B B C C C C C D E ", string.Join(" ", Names.Split(' ').Select(name => string.Concat(threads[name].Select(letter)))), "threads of " + Names);
                }
            }
            Array.ForEach(rings, ring => ring.Dispose());
            Expect.True(!all.Skip(1).Any(thread => thread.IsAlive), "a thread is left");
        }

        private static unsafe void UseStack()
        {
            const int Size = 700000;
            var bytes = stackalloc byte[Size];
            bytes[0] = bytes[Size - 1] = 1;
        }

        // [NET-35] Aborts and ShutDown run on the thread that unloads, which may hold a lock that they take.
        [Test]
        [SideBySide]
        public static void UnloadCallsBackOnItsThread()
        {
            using (var ring = new Ring().Run())
            {
                var seen = new Seen();
                var unloading = Thread.CurrentThread;
                ring.On("Abort AbortChange ShutDown", name => seen.Add(name, Thread.CurrentThread == unloading));
                ring.Pause();
                ring.Submit("a");
                ring.ChangeConfiguration(Ring.Set(null, ring.Node), null);
                ring.UnloadThisOne();
                seen.Is("Abort True", "AbortChange True", "ShutDown True");
            }
        }

        // [NET-35] When Bootstrap returns, the callbacks of the first election have come, and a request is taken.
        [Test]
        [SideBySide]
        public static void TheOrderOfBootstrap()
        {
            using (var ring = new Ring())
            {
                Expect.True(ring.StartEmpty(), "start");
                Expect.Same(RSLResponse.RSLNotPrimary, ring.Submit("a"), "a request before");
                Expect.Same(RSLResponse.RSLSuccess, ring.Read(), "a read before");
                ring.Await("Read", 1);
                ring.Trace();
                // Timeout.Infinite.
                Expect.Same(RSLResponse.RSLSuccess, ring.Bootstrap(Ring.Set(null, ring.Node), -1), "Bootstrap");
                Expect.Same("Saved Changed Candidate Primary Recovered", ring.Trace(), "callbacks");
                Expect.Same(RSLResponse.RSLSuccess, ring.Submit("a"), "a request at once");
                Expect.Same(RSLResponse.RSLAlreadyBootstrapped, ring.Bootstrap(Ring.Set(null, ring.Node), 20), "again");
            }
        }

        // [NET-35] A promotion: the callbacks of both, and no AcceptMessageFromReplica during NotifyStatus.
        [Test]
        [SideBySide]
        public static void APromotion()
        {
            using (var set = new Three().Run())
            {
                var seen = new Seen();
                set[0].Once("Secondary", name =>
                {
                    var before = set[0].Count("Accept");
                    // The new primary sends a heartbeat every second.
                    Thread.Sleep(3 * Moment);
                    seen.Add(set[0].Count("Accept") - before);
                });
                set[0].Do("a");
                set[1].Await("Execute", 1);
                Array.ForEach(set.All, ring => ring.Trace());
                set[0].MayLead = false;
                set[1].MayLead = true;
                set[1].AttemptPromotion();
                set[1].AwaitLead();
                seen.Is("0");
                Expect.Same("Secondary", set[0].Trace(), "the old primary");
                // A promotion that loses its first election asks the application again [HARD-332].
                var trace = System.Text.RegularExpressions.Regex.Replace(set[1].Trace(), "^(Candidate )+", "Candidate ");
                Expect.Same("Candidate Primary Recovered", trace, "the new primary");
            }
        }

        // [NET-36] Callbacks that take longer than the election delay, and members that refuse votes as long, cost no leadership.
        [Test]
        [SideBySide]
        public static void SlowCallbacksKeepThePrimary()
        {
            using (var set = new Three().Run())
            {
                var watch = System.Diagnostics.Stopwatch.StartNew();
                set[0].Once("Execute", name => Thread.Sleep(5000));
                set[0].Submit("slow");
                set[1].Await("Execute", 1);
                set[1].OnAccept = set[2].OnAccept = (node, data) => watch.ElapsedMilliseconds > 6000;
                set[0].Submit("refused at first");
                set[0].Await("Execute", 2);
                Expect.Same(0, set[0].Count("Abort") + set[0].Count("Secondary"), "aborts and demotions");
            }
        }
    }
}
