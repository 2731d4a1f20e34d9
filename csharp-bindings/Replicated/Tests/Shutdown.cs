// Asks another process to stop in order: with SIGTERM, or on Windows with Ctrl-C.

using System.Diagnostics;
using System.Runtime.InteropServices;

namespace Tests;

static class Shutdown
{
    internal const string CtrlCArgument = "--send-ctrl-c";

    const uint CtrlCEvent = 0;

    /// <summary>On Windows the process needs a console of its own, as from <see cref="ProcessStartInfo.CreateNoWindow"/>.</summary>
    internal static async Task Request(Process process)
    {
        using Process sender = OperatingSystem.IsWindows()
            ? Process.Start(Environment.ProcessPath!, [typeof(Shutdown).Assembly.Location, CtrlCArgument, $"{process.Id}"])
            : Process.Start("sh", ["-c", $"kill -TERM {process.Id}"]);
        await sender.WaitForExitAsync();
        Equal(0, sender.ExitCode);
    }

    /// <summary>Runs in a process of its own, because the sender has to share the receiver's console. Returns the error of Windows, or 0.</summary>
    internal static int SendCtrlC(uint process)
    {
        FreeConsole();
        if (!AttachConsole(process))
        {
            return Marshal.GetLastPInvokeError();
        }
        // The event reaches every process of the console. Without a handler, this call makes the sender ignore it.
        SetConsoleCtrlHandler(handler: 0, add: true);
        return GenerateConsoleCtrlEvent(CtrlCEvent, group: 0) ? 0 : Marshal.GetLastPInvokeError();
    }

    [DllImport("kernel32")]
    static extern bool FreeConsole();

    [DllImport("kernel32", SetLastError = true)]
    static extern bool AttachConsole(uint process);

    [DllImport("kernel32")]
    static extern bool SetConsoleCtrlHandler(nint handler, bool add);

    [DllImport("kernel32", SetLastError = true)]
    static extern bool GenerateConsoleCtrlEvent(uint kind, uint group);
}
