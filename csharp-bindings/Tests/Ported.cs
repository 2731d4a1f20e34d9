// A ported service with the additions: fast defaults, warnings, the reason of a failed start, and vouching.
using System;
using System.Collections.Generic;
using System.IO;
using System.Linq;

namespace ManagedRSLib.Tests
{
    internal static class Ported
    {
        // [NET-49] [CABI-54] With the defaults for new services nobody would be asked about a message.
        [Test]
        public static void FastDefaultsKeepTheCallbacks()
        {
            using (Ring first = new Ring(), second = new Ring(), third = new Ring())
            {
                var members = new[] { first, second, third };
                for (var i = 0; i < members.Length; i++)
                {
                    members[i].Node.MemberId = "m" + i;
                }
                foreach (var member in members)
                {
                    member.UseRSLFastDefaults();
                    using (var config = new ManagedRSLConfigParam { WorkingDir = member.Dir })
                    {
                        Expect.True(member.Initialize(config, Array.ConvertAll(members, each => each.Node), member.Node, member.Version, false), "a start");
                    }
                }
                Expect.Soon(() => members.Any(member => member.Leads), "a primary");
                var primary = members.First(member => member.Leads);
                var others = members.Where(member => member != primary).ToArray();
                primary.Do("write");
                Array.ForEach(others, member => member.Await("Execute", 1));
                Expect.True(others.Any(member => member.Count("Accept") > 0), "no secondary was asked");

                Expect.FastFailover(primary);
                primary.UnloadThisOne();
                Expect.Soon(() => others.Any(member => member.Leads), "a new primary");
            }
        }

        // [NET-49] [CABI-56] This process writes no log.
        [Test]
        public static void WarningsAndTheReasonOfAFailedStartArrive()
        {
            var notes = new List<string>();
            ManagedRSLStateMachine.NotificationsCallback = (level, area, title, message) =>
            {
                lock (notes)
                {
                    notes.Add(level + " " + message);
                }
            };
            try
            {
                using (var ring = new Ring())
                {
                    ring.Config.MaxLogs = 0;
                    Expect.True(!ring.Start(), "a start without logs");
                    var reason = ring.GetRSLStartFailure();
                    Expect.True(reason.Contains("m_maxLogs"), "the reason: " + reason);
                    Expect.Same("Error ", string.Join("|", notes), "the notifications of legacy");

                    ManagedRSLExtensions.NotifyWarnings(true);
                    ring.Start();
                    Expect.True(notes.Any(note => note.StartsWith("Error") && note.Contains("m_maxLogs")), string.Join("|", notes));
                    ManagedRSLExtensions.NotifyWarnings(false);

                    ring.Config.MaxLogs = 10;
                    ring.Members = new[] { ring.Node, ring.Node };
                    Expect.True(!ring.Start() && ring.GetRSLStartFailure() != reason, "the reason for members: " + ring.GetRSLStartFailure());

                    ring.Members = new[] { ring.Node };
                    Expect.Same(null, ring.Run().GetRSLStartFailure(), "the reason after a start");
                    Expect.True(!ring.Start() && ring.GetRSLStartFailure().Contains("runs already"), "a second start");
                }
            }
            finally
            {
                ManagedRSLExtensions.NotifyWarnings(false);
                ManagedRSLStateMachine.NotificationsCallback = null;
            }
        }

        // [NET-49] [V7-69]
        [Test]
        public static void OnlyADirectoryWithoutAHistoryIsMarked()
        {
            using (var ring = new Ring())
            {
                ring.Run().Do("write");
                Expect.Throws<InvalidOperationException>(() => ManagedRSLExtensions.InitDirectory(ring.Data), "a history");
                var fresh = Path.Combine(ring.Dir, "fresh");
                ManagedRSLExtensions.InitDirectory(fresh);
                Expect.True(File.Exists(Path.Combine(fresh, "founder")), "the mark");
            }
        }

        // [NET-49] [CABI-57]
        [Test]
        public static void OnlyADirectoryThatWaitsIsVouchedFor()
        {
            using (Ring sound = new Ring(), empty = new Ring())
            {
                sound.Run().Do("write");
                Expect.Throws<InvalidOperationException>(() => ManagedRSLExtensions.Vouch(sound.Data), "a sound directory");
                Expect.Throws<IOException>(() => ManagedRSLExtensions.Vouch(Path.Combine(sound.Dir, "none")), "no directory");
                var absent = TestMachine.NewNode();
                absent.MemberId = "absent";
                empty.Members = new[] { empty.Node, absent };
                Expect.True(empty.Start(), "a start");
                ManagedRSLExtensions.Vouch(empty.Data);
            }
        }
    }
}
