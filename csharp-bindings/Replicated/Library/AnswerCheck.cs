// Tells a caller at this member that its answer has changed on the way through the codec [V7-60].
//
// Only Apply has the real answer, and a caller gets only bytes, which must stay as they are because the members compare them. So a caller
// announces its command here. Apply decodes and compares the answer to such a command, and leaves the result for the caller. Members
// without a caller do nothing, so nothing here may change the state.
//
// A repeat has no real answer to compare. If the type has a field that its JSON need not show, the repeat is therefore refused. Every
// member compares the answers of such a type, because a subscriber may ask for them later.

using System.Buffers;
using Rsl.Comparing;
using Rsl.Saving;

namespace Rsl;

internal sealed class AnswerCheck<TAnswer>(Codec<TAnswer> codec)
{
    private readonly bool isNeeded = !codec.IsExact;
    private readonly IEqualityComparer<TAnswer>? comparer = codec.Comparer;
    private readonly Lock tablesLock = new();

    /// <summary>The commands whose callers wait, by their hashes. An entry ends with its last caller.</summary>
    private readonly Dictionary<int, Ticket> awaited = [];

    /// <summary>Why the bytes with this hash are not the answer that was given.</summary>
    private readonly Recent<string> losses = new();

    private string? lastLoss;
    private volatile int awaitedCount;
    private int subscribers;

    /// <summary>Why an answer that was not compared cannot be trusted. It is null for most types.</summary>
    internal string? RefusalOfRepeats { get; } = codec is { Comparer: null, Contract: { } contract } && HiddenFields.FirstOf(contract) is string hidden
        ? $"A repeat has only the stored JSON of its answer, and that does not show whether {hidden} comes back. If the field is a cache, or "
            + "follows from what JSON restores, give it [NonSerialized], which changes no bytes. Otherwise make it an auto-property, or give it "
            + "[JsonInclude]. If that adds a field, a running set needs an upgrade of the service."
        : null;

    /// <summary>Announces a command before it is written. The caller must pass the result to <see cref="Release"/>.</summary>
    internal Ticket? Await(ReadOnlySpan<byte> command)
    {
        if (!isNeeded)
        {
            return null;
        }
        int hash = HashOf(command);
        lock (tablesLock)
        {
            if (!awaited.TryGetValue(hash, out Ticket? ticket))
            {
                awaited[hash] = ticket = new(hash);
                awaitedCount = awaited.Count;
            }
            ticket.Callers++;
            return ticket;
        }
    }

    internal void Release(Ticket? ticket)
    {
        if (ticket is null)
        {
            return;
        }
        lock (tablesLock)
        {
            if (--ticket.Callers == 0)
            {
                awaited.Remove(ticket.Hash);
                awaitedCount = awaited.Count;
            }
        }
    }

    /// <summary>A subscriber gets every answer, so all are compared until the result is disposed.</summary>
    internal IDisposable AwaitAll()
    {
        Interlocked.Increment(ref subscribers);
        return new Subscriber(this);
    }

    /// <summary>Writes an answer, and compares it with its bytes if somebody may ask this member for it. Only the encoding can throw.</summary>
    internal void Encode(ReadOnlySpan<byte> command, TAnswer answer, ArrayBufferWriter<byte> into)
    {
        Ticket? ticket = awaitedCount > 0 ? Find(HashOf(command)) : null;
        if (ticket is null && RefusalOfRepeats is null && !(isNeeded && Volatile.Read(ref subscribers) > 0))
        {
            codec.Encode(answer, into);
            return;
        }
        Comparison comparison = new(Recording.Encode(codec, answer, into));
        ReadOnlySpan<byte> bytes = into.WrittenSpan;
        try
        {
            TAnswer decoded = codec.Decode(bytes);
            if (comparison.Compare(answer, decoded, comparer) is Difference difference)
            {
                NoteLoss(ticket, bytes, difference.Describe(typeof(TAnswer)));
            }
            else if (ticket is not null)
            {
                Keep(ticket, bytes, decoded, isUsedUp: comparison.HasRunDecoded);
            }
        }
        catch (Exception error) when (error is not OutOfMemoryException)
        {
            NoteLoss(ticket, bytes, error.Message);
        }
    }

    /// <summary>Returns the answer that the bytes stand for, or throws if it is known to be another one, or may be one unseen.</summary>
    internal TAnswer Take(Ticket? ticket, ReadOnlySpan<byte> bytes)
    {
        if (isNeeded)
        {
            lock (tablesLock)
            {
                while (ticket is { HasLoss: false } && ticket.Checked.TryDequeue(out (byte[] Bytes, TAnswer Answer) next))
                {
                    if (bytes.SequenceEqual(next.Bytes))
                    {
                        return next.Answer;
                    }
                }
                bool hasPassed = ticket?.Sound?.Find(bytes) == true;
                if ((!hasPassed || ticket!.HasLoss) && losses.Find(bytes) is string why)
                {
                    throw new InvalidDataException(why);
                }
                if (RefusalOfRepeats is not null && ticket is not null && !hasPassed)
                {
                    throw new InvalidDataException(RefusalOfRepeats);
                }
            }
        }
        return codec.DecodeAnswer(bytes);
    }

    private static int HashOf(ReadOnlySpan<byte> command)
    {
        HashCode hash = new();
        hash.AddBytes(command);
        return hash.ToHashCode();
    }

    private Ticket? Find(int hash)
    {
        lock (tablesLock)
        {
            return awaited.GetValueOrDefault(hash);
        }
    }

    /// <summary>The same command may also come from other members, so there can be more answers than callers.</summary>
    private void Keep(Ticket ticket, ReadOnlySpan<byte> bytes, TAnswer decoded, bool isUsedUp)
    {
        byte[] copy = bytes.ToArray();
        lock (tablesLock)
        {
            if (isUsedUp || RefusalOfRepeats is not null)
            {
                (ticket.Sound ??= new()).Add(Digester.HashBytes(bytes), true);
            }
            if (!isUsedUp)
            {
                ticket.Checked.Enqueue((copy, decoded));
            }
            if (ticket.Checked.Count > ticket.Callers)
            {
                ticket.Checked.Dequeue();
            }
        }
    }

    private void NoteLoss(Ticket? ticket, ReadOnlySpan<byte> bytes, string why)
    {
        ulong hash = Digester.HashBytes(bytes);
        lock (tablesLock)
        {
            ticket?.HasLoss = true;
            // Most losses have the same reason, and share its text.
            lastLoss = why == lastLoss ? lastLoss : why;
            losses.Add(hash, lastLoss);
        }
    }

    /// <summary>What is known about the newest answers, by the hashes of their bytes.</summary>
    internal sealed class Recent<T>
    {
        /// <summary>The oldest is forgotten first. Its first caller has long had its result, so that concerns only a repeat.</summary>
        private const int MaxCount = 1 << 16;

        private readonly Dictionary<ulong, T> byHash = [];
        private readonly Queue<ulong> inOrder = [];

        internal T? Find(ReadOnlySpan<byte> bytes) => byHash.Count > 0 ? byHash.GetValueOrDefault(Digester.HashBytes(bytes)) : default;

        internal void Add(ulong hash, T value)
        {
            if (byHash.TryAdd(hash, value))
            {
                inOrder.Enqueue(hash);
            }
            if (byHash.Count > MaxCount)
            {
                byHash.Remove(inOrder.Dequeue());
            }
        }
    }

    private sealed class Subscriber(AnswerCheck<TAnswer> check) : IDisposable
    {
        public void Dispose() => Interlocked.Decrement(ref check.subscribers);
    }

    /// <summary>What the callers of one command share.</summary>
    internal sealed class Ticket(int hash)
    {
        internal int Hash => hash;

        internal int Callers { get; set; }

        /// <summary>The decoded answers that are the same as the real ones. A caller takes its own, and need not decode it again.</summary>
        internal Queue<(byte[] Bytes, TAnswer Answer)> Checked { get; } = new(1);

        /// <summary>The answers that have passed, where a caller must know that. Checked drops some if other members write the same command.</summary>
        internal Recent<bool>? Sound { get; set; }

        /// <summary>A changed answer may have the same bytes as a sound one, so the callers can no longer tell which is theirs.</summary>
        internal bool HasLoss { get; set; }
    }
}
