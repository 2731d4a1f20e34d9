// Compares two collections by their comparers and their items, whatever their classes are [V7-60].

using System.Collections;
using System.Runtime.InteropServices;
using Rsl.Saving;

namespace Rsl.Comparing;

internal static class ItemsRule
{
    /// <summary>Returns the rule for collections that have this type's items.</summary>
    internal static Rule For(Type collection) => Rule.Make<Rule>(typeof(ItemsRule<>), [CollectionShape.ItemOf(collection) ?? typeof(object)]);
}

internal sealed class ItemsRule<T> : Rule
{
    /// <summary>How many levels of an item its hash covers. The limit ends a cycle.</summary>
    private const int HashLevels = 6;

    internal override bool IsFlat { get; } = ScalarRules.Includes(typeof(T));

    private static Rule<T> Item => Rule<T>.Declared;

    internal override Difference? CompareObjects(object value, object decoded, Comparison run)
    {
        if (IsPlainList(value) && IsPlainList(decoded))
        {
            return Item.CompareAll(ItemsOf(value), ItemsOf(decoded), run);
        }
        CollectionKind own = CollectionKind.Of(ref value);
        CollectionKind other = CollectionKind.Of(ref decoded);
        run.HasRunDecoded |= other.IsComputed;
        if (own.IsUnset(value) || other.IsUnset(decoded))
        {
            return own.IsUnset(value) && other.IsUnset(decoded) ? null : Difference.OfValue;
        }
        if (!AreSame(own.OwnComparers(value), other.OwnComparers(decoded), run))
        {
            return Difference.OfComparer;
        }
        if (value is Array { Rank: > 1 } grid && decoded is Array read && !LengthsOf(grid).SequenceEqual(LengthsOf(read)))
        {
            return Difference.OfItems;
        }
        if (own.IsComputed)
        {
            return run.Recording is Recording recording
                ? CompareRecorded(recording.RunsOf(value), ItemsOf(decoded), run)
                : CompareComputed(value, ItemsOf(decoded), run);
        }
        if (own.HasOrder && (!own.HasKeys || other.HasOrder))
        {
            Difference? difference = Item.CompareAll(ItemsOf(value), ItemsOf(decoded), run);
            // Ordinal passes for the default comparer only as long as it sorts alike.
            return difference is null ? null
                : own.UsesOrdinal(value) != other.UsesOrdinal(decoded) && !HaveSameHashesInOrder(value, decoded) ? Difference.OfComparer
                : own.IsStack && IsReversed(value, decoded) ? Difference.OfStack
                : difference;
        }
        return CompareWithoutOrder(ItemsOf(value), ItemsOf(decoded), own.IsMap ? Item as IPairRule<T> : null, run);
    }

    internal override int HashObject(object value, int levels)
    {
        CollectionKind kind = CollectionKind.Of(ref value);
        return levels == 0 || kind.IsComputed || kind.IsUnset(value) ? 0 : Item.HashAll(ItemsOf(value), levels);
    }

    private static bool IsPlainList(object collection) => collection is T[] || collection.GetType() == typeof(List<T>);

    private static ReadOnlySpan<T> ItemsOf(object collection) => collection switch
    {
        // Without the explicit type, all arms would become a Span, which throws at an array of a derived type.
        T[] array => new ReadOnlySpan<T>(array),
        List<T> list => CollectionsMarshal.AsSpan(list),
        _ => ((IEnumerable)collection).Cast<T>().ToArray(),
    };

    private static IEnumerable<int> LengthsOf(Array grid) => Enumerable.Range(0, grid.Rank).Select(grid.GetLength);

    /// <summary>This and the next method only choose the message, so hashes are evidence enough.</summary>
    private static bool HaveSameHashesInOrder(object value, object decoded)
    {
        Rule<T> identity = (Item as IPairRule<T>)?.ByKey ?? Item;
        IEnumerable<int> Hashes(object collection) => ((IEnumerable)collection).Cast<T>().Select(item => identity.Hash(item, HashLevels));
        return Hashes(value).SequenceEqual(Hashes(decoded));
    }

    private static bool IsReversed(object stack, object decoded) =>
        ItemsOf(stack) is [T top, _, ..] && ItemsOf(decoded) is [.., T bottom] && Item.Hash(top, HashLevels) == Item.Hash(bottom, HashLevels);

    /// <summary>Two comparers from the same initializer need not be one object.</summary>
    private static bool AreSame((string Name, object Comparer)[] own, (string Name, object Comparer)[] decoded, Comparison run)
    {
        bool areSame = own.Length == decoded.Length;
        for (int at = 0; areSame && at < own.Length; at++)
        {
            areSame = own[at].Name == decoded[at].Name && (own[at].Comparer is StringComparer texts && Shape.IsOfPlatform(texts.GetType())
                ? texts.Equals(decoded[at].Comparer)
                : Rule<object>.Declared.Compare(own[at].Comparer, decoded[at].Comparer, run) is null);
        }
        return areSame;
    }

    private static Difference? CompareRecorded(List<IList>? runs, ReadOnlySpan<T> decoded, Comparison run)
    {
        if (runs is null)
        {
            return Difference.OfUnseenSequence;
        }
        foreach (IList items in runs)
        {
            if (Item.CompareAll(ItemsOf(items), decoded, run) is Difference difference)
            {
                return runs.Count > 1 && difference == Difference.OfItems ? Difference.OfSequence : difference;
            }
        }
        return null;
    }

    /// <summary>The codec has run the sequence already, so it may be empty now, or may throw.</summary>
    private static Difference? CompareComputed(object sequence, ReadOnlySpan<T> decoded, Comparison run)
    {
        T[] again;
        try
        {
            again = [.. ((IEnumerable)sequence).Cast<T>().Take(decoded.Length + 1)];
        }
        catch (Exception error) when (error is not OutOfMemoryException)
        {
            return Difference.OfSequence;
        }
        return again.Length == decoded.Length ? Item.CompareAll(again, decoded, run) : Difference.OfSequence;
    }

    /// <summary>Finds a partner for each item. In a map the key alone chooses it.</summary>
    /// <remarks>No two items are compared twice, because those repeats would multiply in nested collections.</remarks>
    private static Difference? CompareWithoutOrder(ReadOnlySpan<T> items, ReadOnlySpan<T> decoded, IPairRule<T>? pairs, Comparison run)
    {
        if (items.Length != decoded.Length)
        {
            return Difference.OfItems;
        }
        Rule<T> identity = pairs?.ByKey ?? Item;
        // Most codecs keep the order, so the search for partners begins only at the first item that has moved.
        Partners? partners = null;
        for (int at = 0; at < items.Length; at++)
        {
            Difference? inPlace = partners is null ? identity.Compare(items[at], decoded[at], run) : null;
            if (inPlace is not null)
            {
                partners = new(decoded, at, identity);
            }
            int partner = partners?.Take(items[at], excluded: inPlace is null ? -1 : at, run) ?? at;
            if (partner < 0)
            {
                return (inPlace ?? partners!.LastDifference ?? Difference.OfValue).Under($"[{at}]");
            }
            if (pairs?.CompareValues(items[at], decoded[partner], run) is Difference difference)
            {
                return difference;
            }
        }
        return null;
    }

    /// <summary>The decoded items that have no partner yet. A set's own lookup cannot find them, because it may go by reference.</summary>
    private sealed class Partners
    {
        private readonly Dictionary<int, List<(int Index, T Item)>> byHash = [];
        private readonly Rule<T> identity;

        internal Partners(ReadOnlySpan<T> decoded, int first, Rule<T> identity)
        {
            this.identity = identity;
            for (int at = decoded.Length - 1; at >= first; at--)
            {
                (CollectionsMarshal.GetValueRefOrAddDefault(byHash, identity.Hash(decoded[at], HashLevels), out _) ??= []).Add((at, decoded[at]));
            }
        }

        /// <summary>How the last item that was tried differs.</summary>
        internal Difference? LastDifference { get; private set; }

        /// <summary>Removes an item that is the same, and returns its index, or -1 if there is none.</summary>
        internal int Take(T item, int excluded, Comparison run)
        {
            int hash = identity.Hash(item, HashLevels);
            int found = TakeFrom(hash, item, excluded, run);
            // A cache that only one side has filled can change the hash.
            foreach (int otherHash in found < 0 ? byHash.Keys.Where(one => one != hash) : [])
            {
                found = TakeFrom(otherHash, item, excluded, run);
                if (found >= 0)
                {
                    break;
                }
            }
            return found;
        }

        private int TakeFrom(int hash, T item, int excluded, Comparison run)
        {
            if (!byHash.TryGetValue(hash, out List<(int Index, T Item)>? alike))
            {
                return -1;
            }
            for (int at = alike.Count - 1; at >= 0; at--)
            {
                (int index, T candidate) = alike[at];
                if (index == excluded)
                {
                    continue;
                }
                LastDifference = identity.Compare(item, candidate, run);
                if (LastDifference is null)
                {
                    alike.RemoveAt(at);
                    return index;
                }
            }
            return -1;
        }
    }
}
