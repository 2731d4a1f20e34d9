// Registers the functions of this AppDomain with native code, and cleans up when the AppDomain or the process ends.
using System;
using System.IO;
using System.Reflection;
using System.Runtime.InteropServices;
using System.Threading;

namespace ManagedRSLib.ManagedRSLInterop
{
    /// <summary>
    /// A function pointer becomes invalid when its AppDomain is unloaded. So each one either serves only the machines and threads
    /// of its own AppDomain, or is unregistered before the unload. [NET-38]
    /// </summary>
    internal static unsafe class AppDomainHooks
    {
        private const BindingFlags Private = BindingFlags.Instance | BindingFlags.NonPublic;

        /// <summary>How long the exit waits for running callbacks. One of them may be waiting for the exiting thread.</summary>
        private static readonly TimeSpan ExitTimeout = TimeSpan.FromSeconds(2);

        // This runs before native code gets any function of this AppDomain.
        static AppDomainHooks()
        {
            AppDomain.CurrentDomain.DomainUnload += OnUnload;
            if (IsMono)
            {
                // Mono runs the handlers of all AppDomains in the default one, where static fields have other values. So this
                // handler captures what it needs.
                var ownDomain = AppDomain.CurrentDomain;
                var machines = NativeMachine.Rooted;
                EventHandler atExit = null;
                ownDomain.ProcessExit += atExit = (sender, arguments) =>
                {
                    try
                    {
                        RunLaterHandlers(ownDomain, typeof(AppDomain).GetField("ProcessExit", Private), atExit, arguments);
                    }
                    finally
                    {
                        if (ownDomain == AppDomain.CurrentDomain ? !EndBeforeExit() : machines.Count > 0)
                        {
                            exit(Environment.ExitCode);
                        }
                    }
                };
            }
        }

        /// <summary>
        /// Mono cannot end a process or an AppDomain while a managed thread is in native code, which is where the threads of a
        /// machine wait for work. Other runtimes abandon such threads, or refuse to unload the AppDomain.
        /// </summary>
        private static bool IsMono
        {
            get { return Path.DirectorySeparatorChar == '/' && Type.GetType("Mono.Runtime") != null; }
        }

        /// <summary>The function pointer through which native code notifies this AppDomain.</summary>
        internal static IntPtr Notify
        {
            get { return Thunks.NotifyPointer; }
        }

        /// <summary>Makes the library ask this AppDomain before it ends the process for this machine.</summary>
        internal static void SetExitPolicy(MachineHandle machine)
        {
            var policy = Thunks.ExitPolicy(machine.Context);
            Status.Check(NativeMethods.rsl_machine_set_exit_policy(machine, &policy));
        }

        /// <summary>
        /// Sends the notifications of this thread to this AppDomain. Returns the previous function, which the caller later passes
        /// to <see cref="RestoreNotifications"/>. [NET-22]
        /// </summary>
        internal static IntPtr RedirectNotifications()
        {
            var notify = Notify;
            NativeMethods.rsl_swap_thread_notify(&notify);
            return notify;
        }

        internal static void RestoreNotifications(IntPtr previousNotify)
        {
            NativeMethods.rsl_swap_thread_notify(&previousNotify);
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

        /// <summary>Ends the machines and the library. Returns false if mono would still wait for a thread.</summary>
        private static bool EndBeforeExit()
        {
            // A callback that ends the process cannot wait for its own end.
            if (NativeMachine.IsInsideAnyCallback)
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
            return unload.Join(ExitTimeout);
        }

        /// <summary>
        /// Makes our handler the last one, because those of the service may still use its machines. Mono has no public way to order
        /// handlers. So this calls the later ones now, and blanks them in the list that mono is iterating.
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

        /// <summary>Ends all machines without calling the application, which gets no callback on other runtimes either.</summary>
        private static void EndSilently()
        {
            var machines = NativeMachine.CopyRooted();
            Array.ForEach(machines, native => native.Mute());
            Array.ForEach(machines, native => native.End());
        }

        [DllImport("libc", ExactSpelling = true)]
        private static extern void exit(int code);
    }
}
