// The order of the keys of a ValueMap [V7-60].
//
// Answers and later commands can depend on it, so no release may change it. It runs no code of the service, whose CompareTo may depend on
// the culture. Like the digest, it goes by saved names, so a build may rename a type or reorder its fields.

using System.Collections;
using System.Collections.Concurrent;
using System.Globalization;
using Rsl.Saving;

namespace Rsl.Records;

internal static class KeyOrder
{
    private static readonly ConcurrentDictionary<Type, Comparison<object>> OfTypes = [];

    internal static IComparer<T> Of<T>() =>
        typeof(T) == typeof(string) ? (IComparer<T>)StringComparer.Ordinal
        : TypeCheck.IsScalar(typeof(T)) ? Comparer<T>.Default
        : Comparer<T>.Create(static (one, other) => Compare(typeof(T), one, other));

    /// <summary>Throws if the type has no order, so that the first key fails, and not only the second.</summary>
    internal static void Check(Type type) => OfTypes.GetOrAdd(type, Choose);

    private static int Compare(Type declared, object? one, object? other) => one is null || other is null
        ? (one is not null).CompareTo(other is not null)
        : OfTypes.GetOrAdd(declared, Choose)(one, other);

    private static Comparison<object> Choose(Type type)
    {
        if (Nullable.GetUnderlyingType(type) is Type inner)
        {
            return Choose(inner);
        }
        if (type == typeof(string))
        {
            return static (one, other) => string.CompareOrdinal((string)one, (string)other);
        }
        if (TypeCheck.IsScalar(type))
        {
            return static (one, other) => ((IComparable)one).CompareTo(other);
        }
        if (type == typeof(ValueBytes))
        {
            return static (one, other) => ((ValueBytes)one).Span.SequenceCompareTo(((ValueBytes)other).Span);
        }
        if (!TypeCheck.IsValue(type))
        {
            throw new NotSupportedException(
                $"A {TypeCheck.NameOf(type)} cannot be the key of a ValueMap, because it is no value. See docs/SERVICES.md#types-in-net.");
        }
        if (ValueList.ItemOf(type) is not null || ValueMap.Is(type))
        {
            Type item = CollectionShape.ItemOf(type)!;
            return (one, other) => CompareItems(item, (IEnumerable)one, (IEnumerable)other);
        }
        var shape = (ObjectShape)Shape.Of(type);
        Field[] fields = [.. shape.Fields.OrderBy(field => field.Name, StringComparer.Ordinal)];
        return type.IsAbstract ? (one, other) => CompareVariants(shape, one, other) : (one, other) => CompareFields(fields, one, other);
    }

    private static int CompareItems(Type item, IEnumerable some, IEnumerable others)
    {
        object?[] first = [.. some];
        object?[] second = [.. others];
        return first.Zip(second, (one, other) => Compare(item, one, other)).FirstOrDefault(order => order != 0, first.Length.CompareTo(second.Length));
    }

    private static int CompareVariants(ObjectShape declared, object one, object other)
    {
        string? TagOf(object value) => Convert.ToString(declared.TagOf(declared.For(value)), CultureInfo.InvariantCulture);
        return one.GetType() == other.GetType() ? Compare(one.GetType(), one, other) : string.CompareOrdinal(TagOf(one), TagOf(other));
    }

    private static int CompareFields(Field[] fields, object one, object other)
    {
        foreach (Field field in fields)
        {
            if (Compare(field.Info.FieldType, field.Info.GetValue(one), field.Info.GetValue(other)) is not 0 and int order)
            {
                return order;
            }
        }
        return 0;
    }
}
