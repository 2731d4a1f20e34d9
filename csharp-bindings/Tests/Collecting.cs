// Garbage collections beside a test.
using System;
using System.Diagnostics;
using System.Threading;

namespace ManagedRSLib.Tests
{
    /// <summary>Collects on a thread of its own until it is disposed, so that a failed test does not disturb the next ones.</summary>
    internal sealed class Collecting : IDisposable
    {
        private readonly Thread thread;
        private volatile bool mustStop;

        public Collecting()
        {
            thread = new Thread(() =>
            {
                while (!mustStop)
                {
                    // The garbage overwrites the memory that moved objects have left.
                    for (var count = 0; count < 2000; count++)
                    {
                        GC.KeepAlive(new byte[1000]);
                    }
                    var watch = Stopwatch.StartNew();
                    GC.Collect();
                    // A collection stops all managed threads. They get half of the time, however slow the machine is.
                    Thread.Sleep(watch.Elapsed);
                }
            }) { IsBackground = true };
            thread.Start();
        }

        public void Dispose()
        {
            mustStop = true;
            thread.Join();
        }
    }
}
