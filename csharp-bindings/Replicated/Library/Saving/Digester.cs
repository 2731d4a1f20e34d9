// The digest of a JsonState [V7-60].
//
// It depends on the saved names and values, and not on the names of types, the numbers of enums, or which objects are shared. Logs hold
// it, so any change of it needs a new scheme.

using System.Globalization;

namespace Rsl.Saving;

internal sealed class Digester : Walk
{
    /// <summary>Release 1.1.0 had scheme 0.</summary>
    internal const uint Scheme = 1;

    /// <summary>Stands for an object from which a cycle can be reached, in the hash of each object that refers to it.</summary>
    private const ulong Endless = 0x5253_4C43_5943_4C45;

    /// <summary>The objects of the shapes that recur. One whose hash is not complete yet is a part of a cycle.</summary>
    private readonly Dictionary<object, ulong> known = new(ReferenceEqualityComparer.Instance);

    /// <summary>The hashes of the endless objects. They count as a set, because no order leads through a cycle.</summary>
    private readonly HashSet<ulong> endless = [];

    private readonly List<Shape> open = [];

    /// <summary>For each field of an enum type: the hash of its value, or null if it differs between objects.</summary>
    private readonly Dictionary<Field, ulong?> enums = [];

    private HashSet<Field> uniform = [];
    private bool hasMetCycle;

    internal static ulong Of(object? data, Shape shape)
    {
        Digester first = new();
        ulong hash = first.Run(data, shape);
        HashSet<Field> uniform = [.. first.enums.Where(one => one.Value is not null).Select(one => one.Key)];
        return uniform.Count == 0 ? hash : new Digester { uniform = uniform }.Run(data, shape);
    }

    internal static ulong Mix(ulong one, ulong other)
    {
        ulong sum = ((ulong.RotateLeft(one, 23) ^ other) + 0x9E37_79B9_7F4A_7C15) * 0xBF58_476D_1CE4_E5B9;
        sum = (sum ^ (sum >> 31)) * 0x94D0_49BB_1331_11EB;
        return sum ^ (sum >> 29);
    }

    internal static ulong HashInteger(long number) => number == 0 ? 0 : Mix(3, (ulong)number);

    internal static ulong HashText(ReadOnlySpan<char> text)
    {
        ulong hash = (ulong)text.Length;
        for (; text.Length >= 4; text = text[4..])
        {
            hash = Mix(hash, text[0] | ((ulong)text[1] << 16) | ((ulong)text[2] << 32) | ((ulong)text[3] << 48));
        }
        foreach (char unit in text)
        {
            hash = Mix(hash, unit);
        }
        return hash;
    }

    /// <summary>
    /// A field of an enum type counts only if it differs between objects. A new such field has the same value in all of them, and its
    /// initial value changes when a later build puts another name first.
    /// </summary>
    internal bool CountsEnum(Field field, ulong hash)
    {
        if (!enums.TryAdd(field, hash) && enums[field] != hash)
        {
            enums[field] = null;
        }
        return !uniform.Contains(field);
    }

    internal ulong Hash(object? value, Shape declared)
    {
        if (value is null || IsTooDeep)
        {
            return 0;
        }
        Shape shape = declared.For(value);
        ulong hash = shape is LeafShape ? shape.Hash(value, this) : NeedsStack ? HashOnNewStack(value, shape) : HashOnce(value, shape);
        return (declared as ObjectShape)?.TagOf(shape) is object tag ? Mix(HashText(Convert.ToString(tag, CultureInfo.InvariantCulture)), hash) : hash;
    }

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
        if (!shape.Recurs && open.Contains(shape))
        {
            shape.Recurs = true;
        }
        (bool isTracked, bool isNew) = (shape.Recurs && !shape.Type.IsValueType, !shape.Recurs);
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
        Enter();
        ulong hash = shape.Hash(value, this);
        Leave();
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
}
