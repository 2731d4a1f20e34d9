// Turns the statuses and outcomes of the C ABI into exceptions.

using System.Runtime.InteropServices;

namespace Rsl.Interop;

internal static unsafe class Errors
{
    internal static string Last() => Marshalling.Text(&Native.rsl_last_error, 1024);

    /// <summary>Throws for an error status. Call it on the thread that got the status, because the error message is thread-local.</summary>
    internal static void Check(int status, Application? application = null, ReplicatedSettings? settings = null)
    {
        if (status == 0)
        {
            return;
        }
        string why = Last();
        throw status switch
        {
            Native.Stale => new ReplicatedException(Failure.Stale, isNotExecuted: true, why),
            Native.ArgumentError => new ArgumentException(why),
            Native.ReentrantError => new InvalidOperationException(why),
            Native.StateError => Stopped(),
            Native.ConfigError => new ReplicatedException(Failure.WrongSetting, isNotExecuted: true, settings?.AsWritten(why) ?? why),
            _ => new ReplicatedException(Failure.Failed, isNotExecuted: false, why, application?.CauseOf(why)),
        };
    }

    internal static ReplicatedException Stopped() => OfWrite(Failure.Stopped, isNotExecuted: true, "The member does not run.");

    internal static ReplicatedException OfWrite(Failure failure, bool isNotExecuted, string why, Exception? cause = null) =>
        new(failure, isNotExecuted, WithAdvice(why, isNotExecuted), cause);

    internal static ReplicatedException Of(in Native.Outcome outcome, bool isWrite, Application? application = null)
    {
        (string why, bool isNotExecuted) = (Marshalling.Text(outcome.Text), outcome.IsNotExecuted != 0);
        why += (Failure)outcome.Code == Failure.Stopped ? application?.EndHint : "";
        return new((Failure)outcome.Code, isNotExecuted, isWrite ? WithAdvice(why, isNotExecuted) : why, application?.CauseOf(why))
        {
            Leader = *outcome.Leader == 0 ? null : Marshalling.Text(outcome.Leader),
            LeaderAddress = *outcome.LeaderAddress == 0 ? null : Marshalling.Text(outcome.LeaderAddress),
            ForgottenUpTo = outcome.Number,
            Oldest = outcome.Position,
        };
    }

    /// <summary>Checks the native library before any other call, so that a missing or old library gets a clear message.</summary>
    internal static void CheckLibrary()
    {
        uint version;
        try
        {
            version = Native.rsl_abi_version();
        }
        catch (Exception error) when (error is DllNotFoundException or BadImageFormatException or EntryPointNotFoundException)
        {
            throw new PlatformNotSupportedException(
                $"The native library of Rsl.Replicated cannot be loaded on {RuntimeInformation.RuntimeIdentifier}. "
                + "The package is for Linux with glibc and for Windows, each on x64 and arm64. "
                + "Elsewhere, build the library and name it in the property RslNativeLibrary of the project.",
                error);
        }
        if (version >> 16 != Native.AbiMajor || (version & 0xFFFF) < Native.AbiMinor)
        {
            throw new PlatformNotSupportedException(
                $"The native library has the ABI {version >> 16}.{version & 0xFFFF}, and Rsl.Replicated needs {Native.AbiMajor}.{Native.AbiMinor}.");
        }
    }

    private static string WithAdvice(string why, bool isNotExecuted) =>
        why.TrimEnd('.') + (isNotExecuted ? ". Nothing was executed, so a repeat is harmless." : ". The command may have been executed.");
}
