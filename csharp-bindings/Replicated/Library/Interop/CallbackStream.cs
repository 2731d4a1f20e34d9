// The streams that Save and Load get.

using System.Buffers;

namespace Rsl.Interop;

/// <summary>
/// A buffer in front of an rsl_output or rsl_input. The service may keep the stream or give it to another thread, so a lock ensures that no
/// use outlasts the callback.
/// </summary>
internal sealed class CallbackStream : Stream
{
    private readonly Lock bufferLock = new();
    private readonly nint native;
    private readonly bool writes;

    /// <summary>The pooled buffer. It is null after the callback.</summary>
    private byte[]? pooledBuffer = ArrayPool<byte>.Shared.Rent(64 * 1024);
    private int start;
    private int end;

    private CallbackStream(nint native, bool writes) => (this.native, this.writes) = (native, writes);

    public override bool CanRead => !writes && pooledBuffer is not null;

    public override bool CanWrite => writes && pooledBuffer is not null;

    public override bool CanSeek => false;

    public override long Length => throw new NotSupportedException();

    public override long Position { get => throw new NotSupportedException(); set => throw new NotSupportedException(); }

    /// <summary>Lends a stream to the service. Dispose does nothing to it, so a reader or writer around it may close it.</summary>
    internal static void Lend(nint native, bool writes, Action<Stream> use)
    {
        CallbackStream stream = new(native, writes);
        bool isComplete = false;
        try
        {
            use(stream);
            isComplete = true;
        }
        finally
        {
            stream.End(writes && isComplete);
        }
    }

    public override void Write(ReadOnlySpan<byte> buffer)
    {
        lock (bufferLock)
        {
            byte[] bytes = RequireBuffer(toWrite: true);
            if (buffer.Length > bytes.Length - end)
            {
                Drain(bytes);
            }
            if (buffer.Length > bytes.Length)
            {
                Marshalling.Write(native, buffer);
                return;
            }
            buffer.CopyTo(bytes.AsSpan(end));
            end += buffer.Length;
        }
    }

    /// <summary>It fills the buffer unless the state ends, because much code mistakes a short read for the end.</summary>
    public override int Read(Span<byte> buffer)
    {
        lock (bufferLock)
        {
            byte[] bytes = RequireBuffer(toWrite: false);
            int count = CopyBuffered(bytes, buffer);
            Span<byte> rest = buffer[count..];
            if (rest.Length >= bytes.Length)
            {
                return count + ReadNative(rest);
            }
            if (!rest.IsEmpty)
            {
                (start, end) = (0, ReadNative(bytes));
            }
            return count + CopyBuffered(bytes, rest);
        }
    }

    public override void Write(byte[] buffer, int offset, int count)
    {
        ValidateBufferArguments(buffer, offset, count);
        Write(buffer.AsSpan(offset, count));
    }

    public override int Read(byte[] buffer, int offset, int count)
    {
        ValidateBufferArguments(buffer, offset, count);
        return Read(buffer.AsSpan(offset, count));
    }

    public override void WriteByte(byte value) => Write([value]);

    public override int ReadByte()
    {
        byte value = 0;
        return Read(new Span<byte>(ref value)) == 0 ? -1 : value;
    }

    // These complete at once. Those of the base class would need the thread pool while the callback blocks.
    public override ValueTask WriteAsync(ReadOnlyMemory<byte> buffer, CancellationToken cancellationToken = default)
    {
        Write(buffer.Span);
        return default;
    }

    public override Task WriteAsync(byte[] buffer, int offset, int count, CancellationToken cancellationToken)
    {
        Write(buffer, offset, count);
        return Task.CompletedTask;
    }

    public override ValueTask<int> ReadAsync(Memory<byte> buffer, CancellationToken cancellationToken = default) => new(Read(buffer.Span));

    public override Task<int> ReadAsync(byte[] buffer, int offset, int count, CancellationToken cancellationToken) =>
        Task.FromResult(Read(buffer, offset, count));

    public override Task FlushAsync(CancellationToken cancellationToken) => Task.CompletedTask;

    /// <summary>Nobody reads a checkpoint before it is complete, so the buffer is drained only when it is full and at the end.</summary>
    public override void Flush()
    {
    }

    public override long Seek(long offset, SeekOrigin origin) => throw new NotSupportedException();

    public override void SetLength(long value) => throw new NotSupportedException();

    private byte[] RequireBuffer(bool toWrite) =>
        pooledBuffer is null ? throw new ObjectDisposedException(nameof(Stream), "The stream of Save or Load is valid only until that returns.")
        : toWrite != writes ? throw new NotSupportedException("The stream of Save only writes, and that of Load only reads.")
        : pooledBuffer;

    private void Drain(byte[] bytes)
    {
        Marshalling.Write(native, bytes.AsSpan(0, end));
        end = 0;
    }

    private int CopyBuffered(byte[] bytes, Span<byte> into)
    {
        int count = Math.Min(into.Length, end - start);
        bytes.AsSpan(start, count).CopyTo(into);
        start += count;
        return count;
    }

    private int ReadNative(Span<byte> into) =>
        Native.rsl_input_read(native, into, (nuint)into.Length, out nuint count) == 0 ? (int)count : throw new IOException(Errors.Last());

    private void End(bool drains)
    {
        lock (bufferLock)
        {
            byte[] bytes = pooledBuffer!;
            pooledBuffer = null;
            if (drains)
            {
                Drain(bytes);
            }
            ArrayPool<byte>.Shared.Return(bytes);
        }
    }
}
