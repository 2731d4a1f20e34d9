// Compares a value with what a codec has made of its bytes [V7-60].
//
// Each type gets its rule once. Rule chooses it, FieldsRule compares objects, ItemsRule collections, and ScalarRules all
// that is compared as a whole. This file has what one comparison must remember.

using System.Runtime.CompilerServices;
using Rsl.Saving;

namespace Rsl.Comparing;

/// <param name="recording">What the lazy sequences of the value have given to the codec. Without it they are run once more.</param>
internal sealed class Comparison(Recording? recording) : Walk
{
    /// <summary>Most values have fewer objects, and need no table. A cycle exceeds any number.</summary>
    private const int UntrackedObjects = 256;

    /// <summary>The pairs that are the same, or are still being compared. They end a cycle, and spare the repeats of a shared object.</summary>
    private HashSet<Pair>? known;

    /// <summary>The same pairs, oldest first.</summary>
    private Stack<Pair>? knownInOrder;

    /// <summary>For each pair whose caches were filled, the fields that still differed.</summary>
    private Dictionary<Pair, Rule[]>? unsettled;

    private int objects;

    internal Recording? Recording => recording;

    /// <summary>Whether a lazy sequence of the decoded value has run, and may be used up.</summary>
    internal bool HasRunDecoded { get; set; }

    /// <summary>Returns null if the values are the same.</summary>
    internal Difference? Compare<T>(T value, T decoded, IEqualityComparer<T>? ofCodec) =>
        ofCodec is null ? Rule<T>.Declared.Compare(value, decoded, this)
        : ofCodec.Equals(value, decoded) ? null
        : Difference.ByCodec;

    /// <summary>Compares two objects, which may lead back to themselves.</summary>
    internal Difference? Visit(object value, object decoded, Rule rule)
    {
        if (rule.IsFlat)
        {
            return rule.CompareObjects(value, decoded, this);
        }
        int mark = knownInOrder?.Count ?? 0;
        if (++objects > UntrackedObjects && !Remember(new(value, decoded, rule)))
        {
            return null;
        }
        Difference? difference = Enter() > MaxDepth ? Difference.TooDeep(MaxDepth)
            : NeedsStack ? VisitOnNewStack(value, decoded, rule)
            : rule.CompareObjects(value, decoded, this);
        Leave();
        // The later pairs may have passed only because this one was taken to be the same.
        while (difference is not null && knownInOrder?.Count > mark)
        {
            known!.Remove(knownInOrder.Pop());
        }
        return difference;
    }

    /// <summary>Returns null unless the caches of this pair were filled already.</summary>
    internal Rule[]? UnsettledFields(object value, object decoded, Rule rule) => unsettled?.GetValueOrDefault(new(value, decoded, rule));

    internal void NoteUnsettledFields(object value, object decoded, Rule rule, Rule[] fields) => (unsettled ??= [])[new(value, decoded, rule)] = fields;

    private bool Remember(Pair pair)
    {
        bool isNew = (known ??= []).Add(pair);
        if (isNew)
        {
            (knownInOrder ??= []).Push(pair);
        }
        return isNew;
    }

    private Difference? VisitOnNewStack(object value, object decoded, Rule rule)
    {
        Difference? difference = null;
        OnNewStack(() => difference = rule.CompareObjects(value, decoded, this));
        return difference;
    }

    private readonly record struct Pair(object Value, object Decoded, Rule Rule)
    {
        public bool Equals(Pair other) => Value == other.Value && Decoded == other.Decoded && Rule == other.Rule;

        public override int GetHashCode() => HashCode.Combine(RuntimeHelpers.GetHashCode(Value), RuntimeHelpers.GetHashCode(Decoded));
    }
}
