// What native code knows of this AppDomain, and what becomes of it when the AppDomain or the process ends.
using System;
using System.IO;
using System.Reflection;
using System.Runtime.InteropServices;
using System.Threading;

namespace ManagedRSLib.ManagedRSLInterop
{
    /// <summary>
    /// The functions that native code gets from an AppDomain die with it. So each serves only the machines and threads of its own
    /// AppDomain, or is taken back in time. [NET-38]
    /// </summary>
    internal static unsafe class Domain
    {
        private const BindingFlags Private = BindingFlags.Instance | BindingFlags.NonPublic;

        /// <summary>For callbacks that run; one of them may wait for the thread that ends the process.</summary>
        private static readonly TimeSpan Patience = TimeSpan.FromSeconds(2);

        // Runs before native code gets a function of this AppDomain.
        static Domain()
        {
            AppDomain.CurrentDomain.DomainUnload += OnUnload;
            if (IsMono)
            {
                // Mono calls the handlers of all AppDomains in the default one, with its static fields: ours brings what it needs.
                var home = AppDomain.CurrentDomain;
                var lives = Life.Rooted;
                EventHandler atExit = null;
                home.ProcessExit += atExit = (sender, arguments) =>
                {
                    try
                    {
                        RunLaterHandlers(home, typeof(AppDomain).GetField("ProcessExit", Private), atExit, arguments);
                    }
                    finally
                    {
                        if (home == AppDomain.CurrentDomain ? !EndBeforeExit() : lives.Count > 0)
                        {
                            exit(Environment.ExitCode);
                        }
                    }
                };
            }
        }

        /// <summary>
        /// Mono ends neither a process nor an AppDomain in which a managed thread is in native code, where the threads of a machine
        /// wait for work. Other runtimes leave such threads behind, or refuse to unload the AppDomain.
        /// </summary>
        private static bool IsMono
        {
            get { return Path.DirectorySeparatorChar == '/' && Type.GetType("Mono.Runtime") != null; }
        }

        /// <summary>What native code calls to notify this AppDomain.</summary>
        internal static IntPtr Notify
        {
            get { return Thunks.NotifyPointer; }
        }

        /// <summary>This AppDomain is asked before the library ends the process for this machine.</summary>
        internal static void Adopt(MachineHandle machine)
        {
            var policy = Thunks.ExitPolicy(machine.Context);
            Status.Check(NativeMethods.rsl_machine_set_exit_policy(machine, &policy));
        }

        /// <summary>Notifications that this thread raises come to this AppDomain, until they are returned. [NET-22]</summary>
        internal static IntPtr TakeNotifications()
        {
            var notify = Notify;
            NativeMethods.rsl_swap_thread_notify(&notify);
            return notify;
        }

        internal static void ReturnNotifications(IntPtr taken)
        {
            NativeMethods.rsl_swap_thread_notify(&taken);
        }

        private static void OnUnload(object sender, EventArgs arguments)
        {
            try
            {
                if (IsMono)
                {
                    RunLaterHandlers(AppDomain.CurrentDomain, typeof(AppDomain).GetField("DomainUnload", Private), OnUnload, arguments);
                }
            }
            finally
            {
                if (IsMono)
                {
                    EndSilently();
                }
                NativeMethods.rsl_remove_notify(Notify);
            }
        }

        /// <summary>False when mono would still wait for a thread.</summary>
        private static bool EndBeforeExit()
        {
            // A callback that ends the process cannot wait for its own end.
            if (Life.IsInsideAnyCallback)
            {
                return false;
            }
            var unload = new Thread(() =>
            {
                EndSilently();
                // Mono also waits for idle threads of the library that have ever called managed code.
                NativeMethods.rsl_shutdown();
            }) { IsBackground = true };
            unload.Start();
            return unload.Join(Patience);
        }

        /// <summary>
        /// The handlers of the service may still use its machines, so ours has to be the last. Mono has no public way to say so:
        /// this calls the later ones now, and takes them out of the list that mono is going through.
        /// </summary>
        private static void RunLaterHandlers(AppDomain sender, FieldInfo theEvent, EventHandler ours, EventArgs arguments)
        {
            var all = theEvent == null ? null : theEvent.GetValue(sender);
            var list = typeof(MulticastDelegate).GetField("delegates", Private);
            var handlers = all == null || list == null ? null : list.GetValue(all) as Delegate[];
            var own = handlers == null ? -1 : Array.IndexOf(handlers, ours);
            for (var index = own + 1; own >= 0 && index < handlers.Length; index++)
            {
                var handler = (EventHandler)handlers[index];
                handlers[index] = (EventHandler)delegate { };
                handler(sender, arguments);
            }
        }

        /// <summary>An end without an unload: as on other runtimes, the application gets no callback for it.</summary>
        private static void EndSilently()
        {
            var lives = Life.Running();
            Array.ForEach(lives, life => life.Mute());
            Array.ForEach(lives, life => life.End());
        }

        [DllImport("libc", ExactSpelling = true)]
        private static extern void exit(int code);
    }
}
