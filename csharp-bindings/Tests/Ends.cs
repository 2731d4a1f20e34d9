// Ends of the library, of AppDomains and of the process, each in a process of its own.
using System;
using System.IO;
using System.Linq;
using System.Threading;

namespace ManagedRSLib.Tests
{
    internal static class Ends
    {
        /// <summary>Runs a method of <see cref="Child"/> in another process, and compares its exit code and what it says.</summary>
        private static void Says(string method, int code, params string[] expected)
        {
            var printed = Processes.Child("ends " + method, code);
            var said = printed.Split('\n').Where(line => line.StartsWith("> ")).Select(line => line.Substring(2).Trim());
            Expect.Same(string.Join("; ", expected), string.Join("; ", said), printed);
        }

        // [HARD-622] [NET-21] [NET-40] Unload ends a machine that was replayed before, and leaves no thread; it may be called in ShutDown.
        [Test]
        [SideBySide]
        public static void UnloadEndsEverything()
        {
            Says("UnloadAfterReplay", 0, "ShutDown 1", "threads", "ShutDown 1 1", "Init again");
        }

        // [NET-22] [NET-34] Notifications of failed starts, on the caller's thread; their exception reaches the caller.
        [Test]
        [SideBySide]
        public static void FailuresAreNotified()
        {
            Says("Notifications", 0, "Error RSLLib Could not load config", "Error RSLLib version is not compatible with this library",
                "Error RSLLib This method is not supported for versions prior RSLProtocolVersion_3", "caught Could not load config");
        }

        // [NET-23] [HARD-616] [HARD-617] Which calls leave TLS on: null subjects change nothing, and a refused Init only ever sets it.
        [Test]
        [SideBySide]
        public static void TlsFollowsTheCalls()
        {
            Says("ChangeTls", 0, "refused Init with TLS 1", "refused Init without 1", "subjects alone 1", "null subjects 1", "empty subjects 0", "nothing at all 0");
        }

        // [NET-45] Environment.Exit in a callback runs every handler of ProcessExit, and keeps its code.
        [Test]
        [SideBySide]
        public static void ExitInACallback()
        {
            Says("ExitInExecute", 7, "early handler", "late handler");
            Says("ExitInShutDown", 7, "ShutDown", "late handler");
        }

        // [NET-45] A handler of ProcessExit, whenever it was added, can still use a machine and unload it.
        [Test]
        [SideBySide]
        public static void AHandlerUnloadsAtTheExit()
        {
            Says("UnloadAtExit", 5, "Execute ShutDown");
        }

        // [NET-35] Machines that share their callback threads make none of their own, and the process ends beside them.
        [Test]
        [SideBySide]
        public static void CallbackThreadsMayBeShared()
        {
            Says("ShareCallbackThreads", 5, "the thread outlives its machine True");
        }

#if !NETSTANDARD2_0
        // [NET-38] [NET-25] After the youngest AppDomain is gone, each machine is still asked about in its own, and relinquishing ends
        // the process with 0.
        [Test]
        [SideBySide]
        public static void TheExitPolicyOutlivesADomain()
        {
            Says("RelinquishAfterADomain", 0, "asked in the first domain", "ShutDown");
        }

        // [HARD-631] [NET-21] [NET-39] Each AppDomain gets the notifications of its own calls; one that is gone gets none; any can Unload.
        [Test]
        [SideBySide]
        public static void DomainsShareTheLibrary()
        {
            Says("ShareBetweenDomains", 0, "notified in first", "notified in second", "second ShutDown", "Init again", "notified in first");
        }

        // [NET-45] On mono an AppDomain can be unloaded while its machine runs; its own handlers come first.
        [Test]
        [SideBySide]
        public static void ADomainGoesWithItsMachine()
        {
            Says("UnloadARunningDomain", 0, "executed in the handler", "the port is free");
        }

        // [NET-45] Main returns while a machine runs in another AppDomain.
        [Test]
        [SideBySide]
        public static void TheProcessEndsBesideADomain()
        {
            Says("ReturnBesideADomain", 5);
        }
#endif

        /// <summary>What the other processes do.</summary>
        internal static class Child
        {
            /// <summary>A key and a certificate for CN=member, made for this test; it protects nothing.</summary>
            private const string SelfSigned = @"-----BEGIN PRIVATE KEY-----
MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQgkUCVpWH6G83Mdiqq
8zSgTvXBdhtSSIDWXhMDJxO8fVehRANCAAR42VAMFP2ma0B7RwM+G0neIO1M9sA0
sEVHKqjMl7AaTj1yRjJdrcWSgnOKl1AZJUvJU9WoJ/c/Jk0tm8yD20R3
-----END PRIVATE KEY-----
-----BEGIN CERTIFICATE-----
MIIBQjCB6KADAgECAgEBMAoGCCqGSM49BAMCMBExDzANBgNVBAMMBm1lbWJlcjAg
Fw0yMDAxMDEwMDAwMDBaGA8yMTIwMDEwMTAwMDAwMFowETEPMA0GA1UEAwwGbWVt
YmVyMFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEeNlQDBT9pmtAe0cDPhtJ3iDt
TPbANLBFRyqozJewGk49ckYyXa3FkoJzipdQGSVLyVPVqCf3PyZNLZvMg9tEd6Mv
MC0wDAYDVR0TBAUwAwEB/zAdBgNVHQ4EFgQUIVO4HKZ77wAHia9pElJ17/7gCpsw
CgYIKoZIzj0EAwIDSQAwRgIhAKb6WQeuIWkemWqk6LbFjEyHEOjMjZawc9XPMV6I
RgzKAiEAhLoeie5dP/n9VddcIKDXq47q+49huI/essx1AV8kz6M=
-----END CERTIFICATE-----
";

            public static int Run(string method)
            {
                return (int)typeof(Child).GetMethod(method).Invoke(null, null);
            }

            private static void Say(params object[] parts)
            {
                Console.WriteLine("> " + string.Join(" ", parts));
                Console.Out.Flush();
            }

            private static void Init()
            {
                ManagedRSLStateMachine.Init(null, null, null, null, null, null, null, false, false, true, true);
            }

            private static int WaitForTheEnd()
            {
                Thread.Sleep(90000);
                return 99;
            }

            /// <summary>The names of the library's threads; none where the system does not list them.</summary>
            private static string Threads()
            {
                var tasks = Path.DirectorySeparatorChar == '/' ? Directory.GetDirectories("/proc/self/task") : new string[0];
                return string.Concat(tasks.Select(task =>
                {
                    try
                    {
                        return File.ReadAllText(task + "/comm").Trim();
                    }
                    catch (IOException)
                    {
                        return "ended meanwhile";
                    }
                }).Where(name => name.StartsWith("rsl")).Select(name => " [" + name + "]"));
            }

            public static int UnloadAfterReplay()
            {
                Init();
                Ring ring = new Ring(), other = new Ring(), replayed = new Ring();
                Expect.True(ring.Replay(ring.Dir, 5) && replayed.Replay(ring.Dir, 5), "Replay");
                ring.Run().Do("a");
                other.Run();
                ManagedRSLStateMachine.Unload();
                Say("ShutDown", ring.Count("ShutDown"));
                Expect.Within(() => Threads() == "");
                Say("threads" + Threads());
                Init();
                ring.Run().Once("ShutDown", name => ManagedRSLStateMachine.Unload());
                other.Run();
                ring.UnloadThisOne();
                Say("ShutDown", ring.Count("ShutDown") - 1, other.Count("ShutDown") - 1);
                Init();
                Say("Init again");
                return 0;
            }

            public static int Notifications()
            {
                ManagedRSLStateMachine.NotificationsCallback = (level, log, title, message) => Say(level, log, title);
                Init();
                var bad = new Ring();
                bad.Config.SendTimeoutSec = 0;
                Expect.True(!bad.Start() && !new Ring { Members = new ManagedRSLNode[0] }.Start(), "a start");
                Expect.True(!new Ring { Version = ManagedRSLProtocolVersion.ManagedRSLProtocolVersion_3 }.StartEmpty(), "a start");
                ManagedRSLStateMachine.NotificationsCallback = (level, log, title, message) => { throw new FormatException(title); };
                Say("caught", Expect.Throws<FormatException>(() => bad.Start(), "the notification").Message);
                return 0;
            }

            public static unsafe int ChangeTls()
            {
                const string Thumbprint = "410763813265bde72656fc14e61a0418a2994583";
                var file = Path.Combine(TestMachine.NewDirectory(), "member.pem");
                File.WriteAllText(file, SelfSigned);
                Init();
                fixed (byte* source = ManagedRSLInterop.Utf8.Bytes("file:" + file))
                {
                    ManagedRSLInterop.Status.Check(ManagedRSLInterop.NativeMethods.rsl_tls_set_certificate_source(source));
                }
                Action<string> after = call => Say(call, ManagedRSLInterop.NativeMethods.rsl_tls_is_enabled());
                Expect.Throws<InvalidOperationException>(() => ManagedRSLStateMachine.Init(null, Thumbprint, null, false, false, false), "a second Init");
                after("refused Init with TLS");
                Expect.Throws<InvalidOperationException>(Init, "a second Init");
                after("refused Init without");
                ManagedRSLStateMachine.ReplaceThumbprintsAndSubjects(null, null, "member", Thumbprint, null, null, true, false, false);
                after("subjects alone");
                ManagedRSLStateMachine.ReplaceSubjects(null, null, null, null, true);
                after("null subjects");
                ManagedRSLStateMachine.ReplaceSubjects("", null, "", null, true);
                after("empty subjects");
                ManagedRSLStateMachine.ReplaceSubjects("member", Thumbprint, null, null, true);
                ManagedRSLStateMachine.ReplaceThumbprintsAndSubjects(null, null, null, null, null, null, true, false, false);
                after("nothing at all");
                return 0;
            }

            public static int ExitInExecute()
            {
                AppDomain.CurrentDomain.ProcessExit += (sender, arguments) => Say("early handler");
                var ring = new Ring().Run();
                AppDomain.CurrentDomain.ProcessExit += (sender, arguments) => Say("late handler");
                ring.On("Execute", name => Environment.Exit(7));
                ring.Submit("a");
                return WaitForTheEnd();
            }

            public static int ExitInShutDown()
            {
                var ring = new Ring().Run();
                AppDomain.CurrentDomain.ProcessExit += (sender, arguments) => Say("late handler");
                ring.On("ShutDown", name =>
                {
                    Say(name);
                    Environment.Exit(7);
                });
                ManagedRSLStateMachine.Unload();
                return 99;
            }

            public static int UnloadAtExit()
            {
                var ring = new Ring();
                // An earlier handler removes ring.Dir, and a replica that loses its files takes a checkpoint.
                var kept = ring.Config.WorkingDir = ring.Dir + "-kept";
                ring.Run().Trace();
                AppDomain.CurrentDomain.ProcessExit += (sender, arguments) =>
                {
                    ring.Do("the last words");
                    ring.UnloadThisOne();
                    System.IO.Directory.Delete(kept, true);
                    Say(ring.Trace());
                };
                return 5;
            }

            public static int ShareCallbackThreads()
            {
                Ring ring = new Ring(), wrong = new Ring();
                wrong.SetRSLSetting("shared_callbacks", "sometimes");
                Expect.Throws<InvalidOperationException>(() => wrong.Start(), "a wrong setting");
                ring.SetRSLSetting("SharedCallbacks", "on");
                ring.Run();
                ManagedRSLExtensions.SharedCallbacks = true;
                var other = new Ring().Run();
                Thread executing = null;
                ring.On("Execute", name => executing = Thread.CurrentThread);
                ring.Do("a");
                ring.Dispose();
                Say("the thread outlives its machine", executing.IsAlive);
                other.Do("b");
                return 5;
            }

#if !NETSTANDARD2_0
            /// <summary>A machine in another AppDomain.</summary>
            private sealed class Remote : MarshalByRefObject
            {
                private Ring ring;

                public static Remote In(AppDomain domain)
                {
                    return (Remote)domain.CreateInstanceAndUnwrap(typeof(Remote).Assembly.FullName, typeof(Remote).FullName);
                }

                /// <summary>Starts the last member of a set whose ids are 1, 2, ...</summary>
                public void Start(params ushort[] ports)
                {
                    var members = ports.Select((port, index) => new ManagedRSLNode { MemberId = (index + 1).ToString(), Ip = System.Net.IPAddress.Loopback, RslPort = port }).ToArray();
                    ring = new Ring(members.Last()) { Members = members, MayLead = ports.Length == 1 };
                    ManagedRSLExtensions.EndingProcess = code => throw new AssertionException("asked in the wrong domain");
                    Expect.True(ring.Start(), "start");
                }

                public void Stop() { ring.Dispose(); }
                public void Init() { Child.Init(); }
                public void FailToStart() { Child.FailToStart("second"); }
                public void SayShutDown() { ring.On("ShutDown", name => Say("second", name)); }

                public void ExecuteAtUnload()
                {
                    ring.AwaitLead();
                    AppDomain.CurrentDomain.DomainUnload += (sender, arguments) =>
                    {
                        ring.Do("the last words");
                        Say("executed in the handler");
                    };
                }
            }

            private static AppDomain NewDomain()
            {
                return AppDomain.CreateDomain("second", null, AppDomain.CurrentDomain.SetupInformation);
            }

            private static void FailToStart(string domain)
            {
                ManagedRSLStateMachine.NotificationsCallback = (level, log, title, message) => Say("notified in", domain);
                var ring = new Ring();
                ring.Config.MaxLogs = 0;
                Expect.True(!ring.Start(), "a bad configuration");
            }

            public static int RelinquishAfterADomain()
            {
                Init();
                ManagedRSLExtensions.EndingProcess = code =>
                {
                    Say("asked in the first domain");
                    return true;
                };
                var set = new Three();
                Expect.True(set[0].Start() && set[1].Start(), "start");
                var domain = NewDomain();
                var remote = Remote.In(domain);
                remote.Start(set.All.Select(ring => ring.Node.RslPort).ToArray());
                set[0].AwaitLead();
                set[0].Do("a");
                set[1].Await("Execute", 1);
                remote.Stop();
                AppDomain.Unload(domain);
                GC.Collect();
                set[0].On("ShutDown", name => Say(name));
                set[0].RelinquishPrimaryStatus();
                return WaitForTheEnd();
            }

            public static int ShareBetweenDomains()
            {
                var domain = NewDomain();
                var remote = Remote.In(domain);
                remote.Init();
                FailToStart("first");
                remote.FailToStart();
                remote.Start(TestMachine.NewNode().RslPort);
                remote.SayShutDown();
                ManagedRSLStateMachine.Unload();
                remote.Init();
                Say("Init again");
                AppDomain.Unload(domain);
                GC.Collect();
                // Outside Initialize it would go to the domain that called Init.
                ManagedRSLStateMachine.NotificationsCallback = null;
                Expect.True(Refused() != 0, "a start through the C ABI");
                FailToStart("first");
                return 0;
            }

            private static unsafe int Refused()
            {
                byte[] directory;
                var config = new ManagedRSLConfigParam { MaxLogs = 0, WorkingDir = "unused" }.Copy(out directory);
                ManagedRSLInterop.rsl_node self;
                TestMachine.NewNode().CopyToNative(&self);
                fixed (byte* path = directory)
                {
                    config.working_dir = (IntPtr)path;
                    var nativeMachine = new ManagedRSLInterop.NativeMachine(new Ring(), new object());
                    return ManagedRSLInterop.NativeMethods.rsl_machine_initialize(nativeMachine.Handle, &config, null, &self, 6, 0, null, 1);
                }
            }

            public static int ReturnBesideADomain()
            {
                var remote = Remote.In(NewDomain());
                remote.Start(TestMachine.NewNode().RslPort);
                remote.SayShutDown();
                return 5;
            }

            public static int UnloadARunningDomain()
            {
                var ring = new Ring();
                var domain = NewDomain();
                var remote = Remote.In(domain);
                remote.Start(ring.Node.RslPort);
                remote.ExecuteAtUnload();
                AppDomain.Unload(domain);
                ring.Run().Do("a");
                Say("the port is free");
                return 0;
            }
#endif
        }
    }
}
