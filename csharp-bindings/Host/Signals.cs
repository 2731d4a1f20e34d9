// SIGINT and SIGTERM, as far as the runtime lets a program handle them.
using System;
using System.Threading;

namespace RSLHost
{
    internal static class Signals
    {
        private const string MonoPosix = ", Mono.Posix, Version=4.0.0.0, Culture=neutral, PublicKeyToken=0738eb9f132ed756";
        private const string Interop = ", System.Runtime.InteropServices";

        private static readonly ManualResetEvent Stop = new ManualResetEvent(false);

        /// <summary>Keeps the registration from being collected, which would end it.</summary>
        internal static object Registration { get; private set; }

        /// <summary>
        /// Returns what to wait on for a request to stop. The host is built for .NET Framework 4.0 and .NET Standard 2.0, which
        /// know no SIGTERM, so it looks for what .NET 6 or Mono offer. Elsewhere that signal ends the process at once.
        /// </summary>
        internal static WaitHandle Install()
        {
            Console.CancelKeyPress += (sender, press) =>
            {
                press.Cancel = true;
                Stop.Set();
            };
            var registration = Type.GetType("System.Runtime.InteropServices.PosixSignalRegistration" + Interop);
            if (registration != null)
            {
                var create = registration.GetMethod("Create");
                Action<object> handler = context =>
                {
                    context.GetType().GetProperty("Cancel").SetValue(context, true, null);
                    Stop.Set();
                };
                Registration = create.Invoke(null, new[] { Enum.Parse(create.GetParameters()[0].ParameterType, "SIGTERM"), handler });
            }
            else if (Environment.OSVersion.Platform == PlatformID.Unix && Type.GetType("Mono.Runtime") != null
                && Type.GetType("Mono.Unix.UnixSignal" + MonoPosix) is Type signal)
            {
                // Mono raises CancelKeyPress only in a terminal.
                foreach (var name in new[] { "SIGINT", "SIGTERM" })
                {
                    var number = Enum.Parse(Type.GetType("Mono.Unix.Native.Signum" + MonoPosix), name);
                    var arrival = (WaitHandle)Activator.CreateInstance(signal, number);
                    new Thread(() =>
                    {
                        arrival.WaitOne();
                        Stop.Set();
                        GC.KeepAlive(arrival);
                    }) { IsBackground = true }.Start();
                }
            }
            return Stop;
        }
    }
}
