// Converts strings, times and bytes for the C ABI.

using System.Buffers;
using System.Runtime.CompilerServices;
using System.Runtime.InteropServices;
using System.Text;

namespace Rsl.Interop;

internal static unsafe class Marshalling
{
    /// <summary>The capacity of the largest buffer that a thread keeps for reuse.</summary>
    private const int MaxSpareCapacity = 1 << 20;

    [ThreadStatic]
    private static ArrayBufferWriter<byte>? spare;

    internal static string Text(byte* text) => Marshal.PtrToStringUTF8((nint)text) ?? "";

    /// <summary>Gets a string from a native function that truncates it to the buffer and returns its full length.</summary>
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

    /// <summary>Refuses a string with a NUL. The library would see only the part before it, which may name another file or member.</summary>
    internal static string CheckNoNul(string text, [CallerArgumentExpression(nameof(text))] string? name = null)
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

    /// <summary>Converts a time to microseconds since 1970. It rounds up, so that an alarm never fires early.</summary>
    internal static ulong Microseconds(DateTimeOffset time) =>
        (ulong)((Math.Max((time - DateTimeOffset.UnixEpoch).Ticks, 0) + TimeSpan.TicksPerMicrosecond - 1) / TimeSpan.TicksPerMicrosecond);

    /// <summary>
    /// Returns a buffer for the caller's exclusive use. The thread's spare one is taken out of its slot, because Apply may write a command
    /// while the buffer for its answer is in use.
    /// </summary>
    internal static ArrayBufferWriter<byte> RentBuffer()
    {
        ArrayBufferWriter<byte> buffer = spare ?? new();
        spare = null;
        return buffer;
    }

    internal static void Return(ArrayBufferWriter<byte> buffer)
    {
        buffer.ResetWrittenCount();
        spare = buffer.Capacity <= MaxSpareCapacity ? buffer : null;
    }

    internal static void Write(nint output, ReadOnlySpan<byte> bytes)
    {
        if (!bytes.IsEmpty && Native.rsl_output_write(output, bytes, (nuint)bytes.Length) != 0)
        {
            throw new IOException(Errors.Last());
        }
    }

    /// <summary>Keeps an object alive for the library, until <see cref="Free"/>.</summary>
    internal static nint AllocContext(object target) => GCHandle.ToIntPtr(GCHandle.Alloc(target));

    internal static T Target<T>(nint context) => (T)GCHandle.FromIntPtr(context).Target!;

    internal static void Free(nint context) => GCHandle.FromIntPtr(context).Free();
}
