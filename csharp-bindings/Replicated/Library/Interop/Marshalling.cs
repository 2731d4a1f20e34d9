// Texts, times and bytes on their way through the C ABI.

using System.Buffers;
using System.Runtime.CompilerServices;
using System.Runtime.InteropServices;
using System.Text;

namespace Rsl.Interop;

internal static unsafe class Marshalling
{
    /// <summary>A thread keeps no larger buffer.</summary>
    private const int LargestKept = 1 << 20;

    [ThreadStatic]
    private static ArrayBufferWriter<byte>? spare;

    internal static string Text(byte* text) => Marshal.PtrToStringUTF8((nint)text) ?? "";

    /// <summary>Takes the text of a function that cuts it to fit and returns its full length.</summary>
    internal static string Text(delegate*<byte*, nuint, nuint> copy, int likelyLength)
    {
        for (byte[] buffer = new byte[likelyLength]; ;)
        {
            fixed (byte* start = buffer)
            {
                int length = checked((int)copy(start, (nuint)buffer.Length));
                if (length < buffer.Length)
                {
                    return Encoding.UTF8.GetString(start, length);
                }
                buffer = new byte[2 * length];
            }
        }
    }

    /// <summary>The library would see only the part before a NUL, and so name another file or member.</summary>
    internal static string Whole(string text, [CallerArgumentExpression(nameof(text))] string? name = null)
    {
        ArgumentNullException.ThrowIfNull(text, name);
        return text.Contains('\0') ? throw new ArgumentException("The text has a NUL character.", name) : text;
    }

    internal static ReadOnlySpan<byte> Bytes(byte* bytes, nuint length) => new(bytes, checked((int)length));

    internal static DateTimeOffset Time(ulong microseconds)
    {
        ulong latest = (ulong)((DateTimeOffset.MaxValue - DateTimeOffset.UnixEpoch).Ticks / TimeSpan.TicksPerMicrosecond);
        return DateTimeOffset.UnixEpoch.AddTicks((long)Math.Min(microseconds, latest) * TimeSpan.TicksPerMicrosecond);
    }

    /// <summary>It rounds up, so that an alarm is due when it comes.</summary>
    internal static ulong Microseconds(DateTimeOffset time) =>
        (ulong)((Math.Max((time - DateTimeOffset.UnixEpoch).Ticks, 0) + TimeSpan.TicksPerMicrosecond - 1) / TimeSpan.TicksPerMicrosecond);

    /// <summary>Takes the buffer away from the thread, because Apply may write a command while its answer has one.</summary>
    internal static ArrayBufferWriter<byte> RentBuffer()
    {
        ArrayBufferWriter<byte> buffer = spare ?? new();
        spare = null;
        return buffer;
    }

    internal static void Return(ArrayBufferWriter<byte> buffer)
    {
        buffer.ResetWrittenCount();
        spare = buffer.Capacity <= LargestKept ? buffer : null;
    }

    internal static void Write(nint output, ReadOnlySpan<byte> bytes)
    {
        if (!bytes.IsEmpty && Native.rsl_output_write(output, bytes, (nuint)bytes.Length) != 0)
        {
            throw new IOException(Errors.Last());
        }
    }

    /// <summary>Keeps an object alive for the library, until <see cref="Free"/>.</summary>
    internal static nint Keep(object target) => GCHandle.ToIntPtr(GCHandle.Alloc(target));

    internal static T Target<T>(nint context) => (T)GCHandle.FromIntPtr(context).Target!;

    internal static void Free(nint context) => GCHandle.FromIntPtr(context).Free();
}
