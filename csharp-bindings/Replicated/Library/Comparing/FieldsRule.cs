// Compares two objects of one type field by field, private ones too [V7-60].

using System.Collections;
using System.Reflection;
using System.Runtime.CompilerServices;
using Rsl.Saving;

namespace Rsl.Comparing;

internal sealed class FieldsRule<T> : Rule<T>
    where T : notnull
{
    /// <summary>A getter may fill the cache of a part. Each owner that tries compares again, so only those this near to a difference do.</summary>
    private const int MaxStepsToCache = 8;

    private readonly FieldRule<T>[] fields;

    /// <summary>The rule for the items of a collection of the service, if its fields do not show them all.</summary>
    private readonly Rule? items;

    public FieldsRule()
    {
        List<FieldInfo> all = ComparedFields.AllOf(typeof(T), out bool derivesFromCollection);
        bool isCollection = typeof(T).IsAssignableTo(typeof(IEnumerable)) && !CollectionKind.Of(typeof(T)).IsComputed;
        bool IsStorage(FieldInfo field) => isCollection && field.FieldType.IsSZArray && field.FieldType.GetElementType() == CollectionShape.ItemOf(typeof(T));

        List<FieldInfo> compared = all.FindAll(field => !ComparedFields.IsLeftOut(field));
        fields = [.. compared.Select(field => FieldRule<T>.For(field, IsStorage(field), MayBeCache(field)))];
        if (derivesFromCollection || (isCollection && (compared.Count < all.Count || all.Exists(IsStorage))))
        {
            items = ItemsRule.For(typeof(T));
        }
        IsFlat = items is null && compared.TrueForAll(field => ScalarRules.Includes(Nullable.GetUnderlyingType(field.FieldType) ?? field.FieldType));
    }

    internal override bool IsFlat { get; }

    private MethodInfo[][] CacheFillers => field ??= Caches.FillersOf(typeof(T));

    internal override Difference? Compare(T value, T decoded, Comparison run)
    {
        for (int at = 0; at < fields.Length; at++)
        {
            if (fields[at].Compare(value, decoded, run) is Difference difference)
            {
                return CompareWithCaches(value, decoded, at, difference, run) ?? items?.CompareObjects(value, decoded, run);
            }
        }
        return items?.CompareObjects(value, decoded, run);
    }

    internal override int Hash(T value, int levels)
    {
        int hash = 0;
        foreach (FieldRule<T> one in levels > 0 ? fields : [])
        {
            hash = HashCode.Combine(hash, one.Hash(value, levels - 1));
        }
        return hash + (items?.HashObject(value, levels) ?? 0);
    }

    /// <summary>Such a field stays out of the hash, which is needed before the caches are filled.</summary>
    private static bool MayBeCache(FieldInfo field) =>
        field is { IsPrivate: true, IsInitOnly: false } && ComparedFields.PropertyOf(field) is not { CanWrite: true }
        && !field.Name.EndsWith(">P", StringComparison.Ordinal);

    /// <summary>
    /// The caller or the codec may have filled lazy caches of the value. This fills those of the decoded object, and compares only the
    /// fields that have differed, because it may also fill a cache that the value has not. It never runs code of the value, which may be a
    /// part of the state.
    /// </summary>
    private Difference? CompareWithCaches(T value, T decoded, int first, Difference difference, Comparison run)
    {
        if (difference.Depth > MaxStepsToCache || CacheFillers is [])
        {
            return difference;
        }
        object filled = decoded;
        // An owner compares again after it has filled its own caches. A second attempt here would multiply with each level.
        if (run.UnsettledFields(value, filled, this) is Rule[] unsettled)
        {
            return unsettled.Select(one => one.CompareObjects(value, filled, run)).FirstOrDefault(found => found is not null);
        }
        List<(FieldRule<T> Field, Difference? Difference)> Differing(IEnumerable<FieldRule<T>> some) =>
            [.. some.Select(one => (one, one.Compare(value, (T)filled, run))).Where(result => result.Item2 is not null)];

        List<(FieldRule<T> Field, Difference? Difference)> differing = [(fields[first], difference), .. Differing(fields.Skip(first + 1))];
        foreach (MethodInfo[] fillers in CacheFillers)
        {
            if (differing.Count > 0 && differing.TrueForAll(one => one.Difference!.Depth <= MaxStepsToCache))
            {
                Caches.Fill(filled, fillers);
                differing = Differing(differing.Select(one => one.Field));
            }
        }
        if (!typeof(T).IsValueType)
        {
            run.NoteUnsettledFields(value, filled, this, [.. differing.Select(one => one.Field)]);
        }
        return differing.Select(one => one.Difference).MaxBy(one => one!.Depth);
    }
}
