// Whether the library is initialized: once in a process, whichever AppDomain did it, and any of them may release it.
using System;
using System.Diagnostics;
using System.Threading;

namespace ManagedRSLib.ManagedRSLInterop
{
    /// <summary>Callers exclude each other within their AppDomain.</summary>
    internal static class Claim
    {
        private const string Name = "ManagedRSLib-";

        // Keeps the semaphore in existence while this AppDomain has the claim.
        private static Semaphore held;

        /// <summary>.NET Framework and mono; .NET Core and later have one AppDomain.</summary>
        private static bool HasManyDomains
        {
            get { return typeof(object).Assembly.GetName().Name == "mscorlib"; }
        }

        /// <summary>False when it is taken.</summary>
        internal static bool Take()
        {
            if (!HasManyDomains)
            {
                return SwapSlot(true) == null;
            }
            var semaphore = Open();
            if (!semaphore.WaitOne(0))
            {
                semaphore.Close();
                return false;
            }
            Hold(semaphore);
            return true;
        }

        /// <summary>Without effect when nobody has it.</summary>
        internal static void Release()
        {
            if (!HasManyDomains)
            {
                SwapSlot(null);
                return;
            }
            using (var semaphore = Open())
            {
                try
                {
                    semaphore.Release();
                }
                catch (SemaphoreFullException)
                {
                    // Nobody had it.
                }
            }
            Hold(null);
        }

        /// <summary>
        /// Every copy of this assembly in the process sees the same slot. A named object would be a file below /tmp there, which
        /// may be read-only, or be that of another container where a process has the same number.
        /// </summary>
        private static object SwapSlot(object value)
        {
            var domain = AppDomain.CurrentDomain;
            lock (domain)
            {
                var before = domain.GetData(Name);
                domain.SetData(Name, value);
                return before;
            }
        }

        /// <summary>Named after the process: every AppDomain sees the same one.</summary>
        private static Semaphore Open()
        {
            return new Semaphore(1, 1, Name + Process.GetCurrentProcess().Id);
        }

        private static void Hold(Semaphore semaphore)
        {
            if (held != null)
            {
                held.Close();
            }
            held = semaphore;
        }
    }
}
