// A machine whose every callback can be given an action, and is counted: for tests of what a service observes.
using System;
using System.Collections.Generic;
using System.IO;
using System.Linq;
using System.Text;

namespace ManagedRSLib.Tests
{
    /// <summary>
    /// Callbacks are named Load, Candidate, Primary, Secondary, Recovered, Execute, Read, Abort, Save, Saved, Copied, Changed,
    /// AbortChange, Accept and ShutDown. Requests are text; "save" asks for a checkpoint.
    /// </summary>
    internal class Ring : ManagedRSLStateMachine
    {
        public readonly string Dir = TestMachine.NewDirectory();
        public readonly ManagedRSLConfigParam Config;
        public ManagedRSLNode Node;
        public ManagedRSLNode[] Members;
        public ManagedRSLProtocolVersion Version = TestMachine.Newest;
        public Func<ManagedRSLCheckpointStream, bool> OnLoad, OnSave;
        public Action<string, byte[]> OnRequest;
        public Func<ManagedRSLNode, byte[], bool> OnAccept;
        public byte[] Cookie;
        public volatile bool MayLead = true, Leads;
        public volatile string SavedAs, CopiedAs;
        public ulong SavedAt;

        private readonly Dictionary<string, Action> actions = new Dictionary<string, Action>();
        private readonly List<string> begun = new List<string>(), ended = new List<string>();

        public Ring()
            : this(TestMachine.NewNode())
        {
        }

        public Ring(ManagedRSLNode node)
        {
            Node = node;
            Members = new[] { node };
            Config = TestMachine.Config(Dir);
            Config.NumReaderThreads = 1;
        }

        /// <summary>Where its logs are.</summary>
        public string Data
        {
            get { return Path.Combine(Config.WorkingDir, Node.MemberId); }
        }

        /// <summary>Runs the action in every callback of these names.</summary>
        public void On(string names, Action<string> action)
        {
            lock (actions)
            {
                foreach (var name in names.Split(' '))
                {
                    actions[name] = () => action(name);
                }
            }
        }

        /// <summary>Runs the action in the next callback of each of these names.</summary>
        public void Once(string names, Action<string> action)
        {
            On(names, name =>
            {
                On(name, again => { });
                action(name);
            });
        }

        /// <summary>How many callbacks of this name have returned.</summary>
        public int Count(string name)
        {
            return TestMachine.Count(ended, name);
        }

        public void Await(string name, int count)
        {
            Expect.Soon(() => Count(name) >= count, name + " " + count);
        }

        /// <summary>The callbacks that have begun since the last call, without Accept.</summary>
        public string Trace()
        {
            lock (begun)
            {
                var trace = string.Join(" ", begun.Where(name => name != "Accept"));
                begun.Clear();
                return trace;
            }
        }

        public bool Start()
        {
            Leads = false;
            return Initialize(Config, Members, Node, Version, false);
        }

        /// <summary>Starts without members.</summary>
        public bool StartEmpty()
        {
            Leads = false;
            return Initialize(Config, Node, Version, false);
        }

        public Ring Run()
        {
            Expect.True(Start(), "the machine does not start");
            AwaitLead();
            return this;
        }

        public void AwaitLead()
        {
            Expect.Soon(() => Leads, "primary");
        }

        public RSLResponse Submit(string request)
        {
            return ReplicateRequest(Encoding.ASCII.GetBytes(request), request);
        }

        public RSLResponse Read(string request = "read", ulong seen = 0, uint timeout = 0)
        {
            return FastReadRequest(seen, Encoding.ASCII.GetBytes(request), 0, request.Length, request, timeout);
        }

        /// <summary>Executes requests, one after the other.</summary>
        public void Do(params string[] requests)
        {
            foreach (var request in requests)
            {
                var before = Count("Execute");
                Expect.Same(RSLResponse.RSLSuccess, Submit(request), request);
                Await("Execute", before + 1);
            }
        }

        /// <summary>Takes a checkpoint, with two requests.</summary>
        public void Checkpoint()
        {
            var before = Count("Saved");
            Do("save", "next");
            Await("Saved", before + 1);
        }

        /// <summary>Number, members and cookie of the configuration.</summary>
        public string Configuration()
        {
            uint number = 99;
            var set = new ManagedRSLMemberSet();
            return !GetConfiguration(set, ref number) ? "unknown"
                : number + "/" + set.MemberArray.Length + "/" + Encoding.ASCII.GetString(set.ConfigurationCookie ?? new byte[0]);
        }

        public ManagedRSLNode Primary()
        {
            var node = new ManagedRSLNode();
            GetCurrentPrimary(node);
            return node;
        }

        public static ManagedRSLMemberSet Set(string cookie, params ManagedRSLNode[] nodes)
        {
            return new ManagedRSLMemberSet(nodes, cookie == null ? null : Encoding.ASCII.GetBytes(cookie), 0, (cookie ?? "").Length);
        }

        private void Called(string name, Action then = null)
        {
            lock (begun)
            {
                begun.Add(name);
            }
            Action action;
            lock (actions)
            {
                actions.TryGetValue(name, out action);
            }
            action?.Invoke();
            then?.Invoke();
            lock (ended)
            {
                ended.Add(name);
            }
        }

        public override bool LoadState(ManagedRSLCheckpointStream reader)
        {
            Called("Load");
            return OnLoad == null || OnLoad(reader);
        }

        public override void ExecuteReplicatedRequest(byte[] request, object cookie, ref bool saveState)
        {
            var text = Encoding.ASCII.GetString(request);
            saveState = text == "save";
            Called("Execute", () => OnRequest?.Invoke(text, request));
        }

        public override void ExecuteFastReadRequest(byte[] request, object cookie)
        {
            Called("Read", () => OnRequest?.Invoke(Encoding.ASCII.GetString(request), request));
        }

        public override void SaveState(ManagedRSLCheckpointStream writer)
        {
            writer.Write(Encoding.ASCII.GetBytes("state"), 0, 5);
        }

        public override bool TrySaveState(ManagedRSLCheckpointStream writer)
        {
            var saved = false;
            Called("Save", () => saved = OnSave == null ? base.TrySaveState(writer) : OnSave(writer));
            return saved;
        }

        public override void StateSaved(ulong seqNo, string fileName)
        {
            SavedAt = seqNo;
            SavedAs = fileName;
            Called("Saved");
        }

        public override void StateCopied(ulong seqNo, string fileName, object cookie)
        {
            CopiedAs = (seqNo > 0) + " " + File.Exists(fileName) + " " + cookie;
            Called("Copied");
        }

        public override void NotifyStatus(bool isPrimary)
        {
            Leads &= isPrimary;
            Called(isPrimary ? "Primary" : "Secondary");
        }

        public override void NotifyPrimaryRecovered()
        {
            Called("Recovered", () => Leads = true);
        }

        public override bool CanBecomePrimary(ref byte[] data)
        {
            if (!MayLead)
            {
                return false;
            }
            data = Cookie;
            Called("Candidate");
            return true;
        }

        public override bool AcceptMessageFromReplica(ManagedRSLNode node, byte[] data)
        {
            Called("Accept");
            return OnAccept == null || OnAccept(node, data);
        }

        public override void AbortRequest(RSLResponse status, object cookie) { Called("Abort"); }
        public override void NotifyConfigurationChanged(object cookie) { Called("Changed"); }
        public override void AbortChangeConfiguration(RSLResponse status, object cookie) { Called("AbortChange"); }
        public override void ShutDown(RSLResponse status) { Called("ShutDown"); }
    }

    /// <summary>Members 1, 2 and 3 of one set; only the first stands for election.</summary>
    internal sealed class Three : IDisposable
    {
        public readonly Ring[] All = { new Ring(), new Ring { MayLead = false }, new Ring { MayLead = false } };

        public Three()
        {
            for (var index = 0; index < 3; index++)
            {
                All[index].Node.MemberId = (index + 1).ToString();
                All[index].Members = Array.ConvertAll(All, ring => ring.Node);
                // The primary does not step down because the tests beside it keep the processors busy.
                All[index].Config.ElectionDelaySec = 4;
            }
        }

        public Ring this[int index]
        {
            get { return All[index]; }
        }

        public Three Run()
        {
            Array.ForEach(All, ring => Expect.True(ring.Start(), "a member does not start"));
            All[0].AwaitLead();
            return this;
        }

        public void Dispose()
        {
            Array.ForEach(All, ring => ring.Dispose());
        }
    }

    /// <summary>What callbacks have seen, for the test's thread to judge: a failed expectation inside one would end the process.</summary>
    internal sealed class Seen
    {
        private readonly List<string> lines = new List<string>();

        public void Add(params object[] parts)
        {
            lock (lines)
            {
                lines.Add(string.Join(" ", parts));
            }
        }

        /// <summary>Waits for as many lines as are expected, and compares them.</summary>
        public void Is(params string[] expected)
        {
            Expect.Same(string.Join("; ", expected), string.Join("; ", Await(expected.Length)), "seen");
        }

        public void IsInAnyOrder(params string[] expected)
        {
            Expect.Same(string.Join("; ", expected.OrderBy(line => line)), string.Join("; ", Await(expected.Length).OrderBy(line => line)), "seen");
        }

        private string[] Await(int count)
        {
            Expect.Within(() => lines.Count >= count);
            lock (lines)
            {
                return lines.ToArray();
            }
        }
    }
}
