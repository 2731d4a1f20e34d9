// A small test runner: every method marked [Test] is a case that passes unless it throws.
using System;
using System.Collections.Generic;
using System.Diagnostics;
using System.IO;
using System.Linq;
using System.Reflection;
using System.Runtime.InteropServices;
using System.Threading;

namespace ManagedRSLib.Tests
{
    [AttributeUsage(AttributeTargets.Method)]
    internal sealed class TestAttribute : Attribute
    {
    }

    /// <summary>The case changes no switch of the process and measures nothing, so it runs beside others of its kind.</summary>
    [AttributeUsage(AttributeTargets.Method)]
    internal sealed class SideBySideAttribute : Attribute
    {
    }

    internal sealed class AssertionException : Exception
    {
        public AssertionException(string message)
            : base(message)
        {
        }
    }

    internal static class Runner
    {
        /// <summary>Longest time of a case; then the whole run fails.</summary>
        private static readonly TimeSpan Patience = TimeSpan.FromSeconds(240);

        /// <summary>Cases that run at once; they mostly wait.</summary>
        private const int Lanes = 8;

        private static int Main(string[] words)
        {
            // See compat-tests/toolchain/stale_frames.c.
            var workaround = Environment.GetEnvironmentVariable("WINE_WORKAROUND");
            if (workaround != null && LoadLibraryW(workaround) == IntPtr.Zero)
            {
                throw new DllNotFoundException(workaround);
            }
            if (words.Length > 0 && words[0] == "child")
            {
                return Children.Run(words.Skip(1).ToArray());
            }
            // Without log files, and on loopback only.
            ManagedRSLStateMachine.Init(null, null, null, null, null, null, null, false, false, true, true);
            var failed = new List<string>();
            var passed = 0;
            var cases = typeof(Runner).Assembly.GetTypes()
                .SelectMany(type => type.GetMethods(BindingFlags.Static | BindingFlags.Public | BindingFlags.NonPublic))
                .Where(method => method.IsDefined(typeof(TestAttribute), false))
                .Where(method => words.Length == 0 || words.Any(word => Name(method).Contains(word)));
            var kinds = cases.ToLookup(test => test.IsDefined(typeof(SideBySideAttribute), false));
            foreach (var sideBySide in new[] { false, true })
            {
                InLanes(sideBySide ? Lanes : 1, kinds[sideBySide], test =>
                {
                    var watch = Stopwatch.StartNew();
                    var why = Run(test);
                    lock (failed)
                    {
                        Console.WriteLine("test {0} ... {1} ({2:0.0} s)", Name(test), why == null ? "ok" : "FAILED", watch.Elapsed.TotalSeconds);
                        if (why == null)
                        {
                            passed++;
                        }
                        else
                        {
                            failed.Add(Name(test));
                            Console.WriteLine(why);
                        }
                    }
                });
            }
            foreach (var name in failed)
            {
                Console.WriteLine("failed: " + name);
            }
            // The words of cargo's runner, then those for people.
            Console.WriteLine("test result: {0}. {1} passed; {2} failed; 0 ignored", failed.Count == 0 ? "ok" : "FAILED", passed, failed.Count);
            Console.WriteLine("{0} passed, {1} failed", passed, failed.Count);
            Console.Out.Flush();
            // A case that hangs must not keep the process.
            Environment.Exit(failed.Count == 0 && passed > 0 ? 0 : 1);
            return 0;
        }

        /// <summary>Does the work for every item, on so many threads.</summary>
        internal static void InLanes<T>(int lanes, IEnumerable<T> items, Action<T> work)
        {
            var all = items.ToArray();
            var taken = -1;
            var threads = Enumerable.Range(0, lanes).Select(lane => new Thread(() =>
            {
                for (int next; (next = Interlocked.Increment(ref taken)) < all.Length;)
                {
                    work(all[next]);
                }
            }) { IsBackground = true }).ToList();
            threads.ForEach(thread => thread.Start());
            threads.ForEach(thread => thread.Join());
        }

        [DllImport("kernel32", CharSet = CharSet.Unicode, ExactSpelling = true)]
        private static extern IntPtr LoadLibraryW(string file);

        private static string Name(MethodInfo test)
        {
            return test.DeclaringType.Name + "." + test.Name;
        }

        private static string Run(MethodInfo test)
        {
            string why = null;
            var thread = new Thread(() =>
            {
                try
                {
                    test.Invoke(null, null);
                }
                catch (TargetInvocationException error)
                {
                    why = error.InnerException.ToString();
                }
            }) { IsBackground = true };
            thread.Start();
            return thread.Join(Patience) ? why : "it does not end";
        }
    }

    /// <summary>What cases say they expect.</summary>
    internal static class Expect
    {
        public static void True(bool condition, string what)
        {
            if (!condition)
            {
                throw new AssertionException(what);
            }
        }

        public static void Same<T>(T expected, T found, string what)
        {
            if (!EqualityComparer<T>.Default.Equals(expected, found))
            {
                throw new AssertionException(what + ": expected " + expected + ", found " + found);
            }
        }

        public static void Bytes(byte[] expected, byte[] found, string what)
        {
            Same(expected == null ? null : BitConverter.ToString(expected), found == null ? null : BitConverter.ToString(found), what);
        }

        /// <summary>The exception, of exactly this type.</summary>
        public static T Throws<T>(Action action, string what) where T : Exception
        {
            try
            {
                action();
            }
            catch (Exception error)
            {
                if (error.GetType() == typeof(T))
                {
                    return (T)error;
                }
                throw new AssertionException(what + " threw " + error);
            }
            throw new AssertionException(what + " threw nothing");
        }

        /// <summary>
        /// .NET Framework 4.0 hides this property. Marshal.GetHRForException would also leave a COM object with the thread, and .NET 10
        /// ends the process when Wine releases that after the thread's end.
        /// </summary>
        public static int HResultOf(Exception error)
        {
            var property = typeof(Exception).GetProperty("HResult", BindingFlags.Instance | BindingFlags.Public | BindingFlags.NonPublic);
            return (int)property.GetValue(error, null);
        }

        /// <summary>Waits until the log stops growing. Without fast fail-over, an idle primary logs a heartbeat at least every 2 s.</summary>
        public static void FastFailover(ManagedRSLStateMachine primary)
        {
            Soon(() =>
            {
                var accepted = primary.GetEngineStatus().AcceptedDecree;
                Thread.Sleep(3000);
                return primary.GetEngineStatus().AcceptedDecree == accepted;
            }, "an idle log, as with fast fail-over");
        }

        /// <summary>Waits for a condition that has to come.</summary>
        public static void Soon(Func<bool> condition, string what)
        {
            True(Within(condition), "waited in vain: " + what);
        }

        /// <summary>As <see cref="Soon"/>, for where nothing may be thrown: whether it has come.</summary>
        public static bool Within(Func<bool> condition)
        {
            for (var watch = Stopwatch.StartNew(); !condition(); Thread.Sleep(5))
            {
                if (watch.Elapsed > TimeSpan.FromSeconds(90))
                {
                    return false;
                }
            }
            return true;
        }
    }
}
