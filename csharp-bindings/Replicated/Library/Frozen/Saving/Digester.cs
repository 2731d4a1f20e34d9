// The digest of a JsonState [V7-60].
//
// It depends on the saved names and values, and not on the names of types, the numbers of enums, or which objects are shared. Logs hold
// it, so any change of it needs a new scheme.

using System.Globalization;
using System.Runtime.InteropServices;

namespace Rsl.Saving;

internal sealed class Digester : Walk
{
    /// <summary>A log may also hold digests of scheme 0, which are not comparable with these.</summary>
    internal const uint Scheme = 2;

    /// <summary>Stands for an object from which a cycle can be reached, in the hash of each object that refers to it.</summary>
    private const ulong Endless = 0x5253_4C43_5943_4C45;

    /// <summary>An object with more values than this is hashed once, although many others may share it.</summary>
    private const int ManySteps = 64;

    /// <summary>The objects of the tracked shapes. One whose hash is not complete yet is a part of a cycle.</summary>
    private readonly Dictionary<object, ulong> known = new(ReferenceEqualityComparer.Instance);

    /// <summary>
    /// The hashes of the objects from which a cycle can be reached. They count as a set, because a cycle has no defined order.
    /// </summary>
    private readonly HashSet<ulong> endless = [];

    private readonly List<Shape> open = [];

    private Dictionary<ObjectShape, Column[]> columns = [];
    private bool hasMetCycle;
    private long steps;
    private ulong hashOfNull;

    /// <summary>
    /// A field that a later build adds has the same value in all objects of its class. So such a field does not count if the objects differ
    /// in another one. An enum field with one value never counts, because a later build may change its initial value by putting another name first.
    /// </summary>
    internal static ulong Of(object? data, Shape shape)
    {
        Digester first = new();
        (ulong hash, bool leavesOut) = (first.Run(data, shape), false);
        foreach ((ObjectShape owner, Column[] all) in first.columns)
        {
            bool differ = Array.Exists(all, column => column.Differs);
            for (int at = 0; at < all.Length; at++)
            {
                all[at].IsLeftOut = !all[at].Differs && all[at].First != 0 && (differ || owner.Fields[at].Info.FieldType.IsEnum);
                leavesOut |= all[at].IsLeftOut;
            }
        }
        return leavesOut ? new Digester { columns = first.columns }.Run(data, shape) : hash;
    }

    /// <summary>A hash that leaves out no field, and tells null from zero. No log holds it.</summary>
    internal static ulong OfAllValues(object? data, Shape shape) => new Digester { hashOfNull = 1 }.Run(data, shape);

    internal static ulong Mix(ulong one, ulong other)
    {
        ulong sum = ((ulong.RotateLeft(one, 23) ^ other) + 0x9E37_79B9_7F4A_7C15) * 0xBF58_476D_1CE4_E5B9;
        sum = (sum ^ (sum >> 31)) * 0x94D0_49BB_1331_11EB;
        return sum ^ (sum >> 29);
    }

    internal static ulong HashInteger(long number) => number == 0 ? 0 : Mix(3, (ulong)number);

    internal static ulong HashText(ReadOnlySpan<char> text) => text.IsEmpty ? 0 : Finish(Append((1, 2), text), text.Length);

    /// <summary>Hashes bytes as their JSON text, which is Base64.</summary>
    internal static ulong HashBytes(ReadOnlySpan<byte> bytes)
    {
        const int Step = 192;
        Span<char> text = stackalloc char[Step / 3 * 4];
        ((ulong, ulong) lanes, long length) = ((1, 2), 0);
        for (int at = 0; at < bytes.Length; at += Math.Min(Step, bytes.Length - at))
        {
            _ = Convert.TryToBase64Chars(bytes.Slice(at, Math.Min(Step, bytes.Length - at)), text, out int count);
            (lanes, length) = (Append(lanes, text[..count]), length + count);
        }
        return length == 0 ? 0 : Finish(lanes, length);
    }

    internal Column[] ColumnsOf(ObjectShape shape) =>
        columns.TryGetValue(shape, out Column[]? known) ? known : columns[shape] = [.. shape.Fields.Select(_ => new Column())];

    /// <summary>The same as <see cref="Hash"/>. The usual types of keys and values are neither boxed nor looked up.</summary>
    internal ulong HashTyped<T>(T value, Shape declared)
    {
        steps++;
        return value switch
        {
            int number when typeof(T) == typeof(int) => HashInteger(number),
            long number when typeof(T) == typeof(long) => HashInteger(number),
            string text when declared.Type == typeof(string) => HashText(text),
            _ => Hash(value, declared),
        };
    }

    internal ulong Hash(object? value, Shape declared)
    {
        if (value is null || IsTooDeep)
        {
            return hashOfNull;
        }
        steps++;
        Shape shape = declared.For(value);
        ulong hash = shape is LeafShape ? shape.Hash(value, this) : NeedsStack ? HashOnNewStack(value, shape) : HashOnce(value, shape);
        return (declared as ObjectShape)?.TagOf(shape) is object tag ? Mix(HashText(Convert.ToString(tag, CultureInfo.InvariantCulture)), hash) : hash;
    }

    /// <summary>Two lanes take turns, so that their multiplications overlap. Only the last part of a text may have a length that 8 does not divide.</summary>
    private static (ulong, ulong) Append((ulong, ulong) lanes, ReadOnlySpan<char> text)
    {
        static ulong Step(ulong lane, ulong word) => ((ulong.RotateLeft(lane, 29) ^ word) + 1) * 0x94D0_49BB_1331_11EB;
        (ulong even, ulong odd) = lanes;
        // All supported processors are little-endian.
        ReadOnlySpan<ulong> words = MemoryMarshal.Cast<char, ulong>(text);
        for (int at = 1; at < words.Length; at += 2)
        {
            (even, odd) = (Step(even, words[at - 1]), Step(odd, words[at]));
        }
        foreach (char unit in text[(text.Length & ~7)..])
        {
            (even, odd) = (odd, Step(even, unit));
        }
        return (even, odd);
    }

    private static ulong Finish((ulong Even, ulong Odd) lanes, long length) => Mix(Mix((ulong)length, lanes.Even), lanes.Odd);

    private ulong Run(object? data, Shape shape)
    {
        ulong hash = endless.Aggregate(Hash(data, shape), (sum, one) => sum + Mix(1, one));
        return IsTooDeep ? throw new NotSupportedException($"JsonState cannot compute a digest of {shape.Type}: {TooDeep}.") : hash;
    }

    private ulong HashOnNewStack(object value, Shape shape)
    {
        ulong hash = 0;
        OnNewStack(() => hash = HashOnce(value, shape));
        return hash;
    }

    /// <summary>The result is the same with and without the table of known objects, which only ends the walk.</summary>
    private ulong HashOnce(object value, Shape shape)
    {
        if (!shape.IsTracked && open.Contains(shape))
        {
            shape.IsTracked = true;
        }
        (bool isTracked, bool isNew) = (shape.IsTracked && !shape.Type.IsValueType, !shape.IsTracked);
        if (isTracked && !known.TryAdd(value, Endless))
        {
            hasMetCycle |= known[value] == Endless;
            return known[value];
        }
        if (isNew)
        {
            open.Add(shape);
        }
        (bool outer, hasMetCycle) = (hasMetCycle, false);
        long before = steps;
        Enter();
        ulong hash = shape.Hash(value, this);
        Leave();
        if (steps - before > ManySteps)
        {
            shape.IsTracked = true;
        }
        if (isNew)
        {
            open.RemoveAt(open.Count - 1);
        }
        if (hasMetCycle && !shape.Type.IsValueType && shape is not ViewShape)
        {
            endless.Add(hash);
            hash = Endless;
        }
        hasMetCycle |= outer;
        return isTracked ? known[value] = hash : hash;
    }

    /// <summary>One field in all objects of a class.</summary>
    internal sealed class Column
    {
        internal ulong? First { get; private set; }

        internal bool Differs { get; private set; }

        internal bool IsLeftOut { get; set; }

        internal bool Counts(ulong hash)
        {
            Differs |= (First ??= hash) != hash;
            return !IsLeftOut;
        }
    }
}
