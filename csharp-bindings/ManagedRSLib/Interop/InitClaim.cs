// Records for the whole process that Init has been called. Any AppDomain may acquire the claim, and any may release it.
using System;
using System.Diagnostics;
using System.Threading;

namespace ManagedRSLib.ManagedRSLInterop
{
    /// <summary>The callers within one AppDomain must hold a common lock.</summary>
    internal static class InitClaim
    {
        private const string Name = "ManagedRSLib-";

        // This reference keeps the named semaphore alive while this AppDomain has the claim.
        private static Semaphore heldSemaphore;

        /// <summary>True on .NET Framework and mono. .NET Core and later have only one AppDomain.</summary>
        private static bool HasManyDomains
        {
            get { return typeof(object).Assembly.GetName().Name == "mscorlib"; }
        }

        /// <summary>Acquires the claim. Returns false if it is already held.</summary>
        internal static bool TryAcquire()
        {
            if (!HasManyDomains)
            {
                return SwapSlot(true) == null;
            }
            var semaphore = OpenSemaphore();
            if (!semaphore.WaitOne(0))
            {
                semaphore.Close();
                return false;
            }
            Hold(semaphore);
            return true;
        }

        /// <summary>Releases the claim, if it is held.</summary>
        internal static void Release()
        {
            if (!HasManyDomains)
            {
                SwapSlot(null);
                return;
            }
            using (var semaphore = OpenSemaphore())
            {
                try
                {
                    semaphore.Release();
                }
                catch (SemaphoreFullException)
                {
                    // The claim was not held.
                }
            }
            Hold(null);
        }

        /// <summary>
        /// Swaps the value in a data slot of the AppDomain, which all copies of this assembly in the process share. On .NET Core a
        /// named object would be a file below /tmp. That directory may be read-only, or be shared with another container that has
        /// the same process id.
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

        /// <summary>Opens the semaphore. Its name contains the process id, so all AppDomains of the process share it.</summary>
        private static Semaphore OpenSemaphore()
        {
            return new Semaphore(1, 1, Name + Process.GetCurrentProcess().Id);
        }

        private static void Hold(Semaphore semaphore)
        {
            if (heldSemaphore != null)
            {
                heldSemaphore.Close();
            }
            heldSemaphore = semaphore;
        }
    }
}
