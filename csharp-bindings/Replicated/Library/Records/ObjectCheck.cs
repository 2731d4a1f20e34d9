// Names what the types of a RecordState do not show: shared collections, derived classes and comparers.

using Rsl.Saving;

namespace Rsl.Records;

internal static class ObjectCheck
{
    /// <summary>Makes new data. If that is a collection, it gets the comparer of the initial one.</summary>
    internal static Func<object?> Factory<TData>(TData initial)
        where TData : new()
    {
        if (initial is null || Table.Of(typeof(TData)) is null)
        {
            return static () => new TData();
        }
        var shape = (CollectionShape)Shape.Of(typeof(TData));
        object? comparer = shape.ComparerOf(initial);
        return () => shape.New(comparer);
    }

    /// <summary>Compares the data with the new data that a load would fill.</summary>
    internal static List<string> Refusals(Type state, object? data, object? fresh)
    {
        string path = $"{TypeCheck.NameOf(state)}.Data";
        if (fresh is null or ValueType)
        {
            return [];
        }
        if (data?.GetType() != fresh.GetType())
        {
            return [$"{path} is null or of a derived class. Give it an object of its declared type."];
        }
        List<string> refusals = [];
        HashSet<object> seen = new(ReferenceEqualityComparer.Instance);
        void Check(string place, Type type, object? own, object? made)
        {
            if (Table.Of(type) is not null && Flaw((CollectionShape)Shape.Of(type), own, made, seen) is string flaw)
            {
                refusals.Add($"{place} {flaw}.");
            }
        }
        Check(path, fresh.GetType(), data, fresh);
        foreach ((string name, var field, _) in Shape.FieldsOf(fresh.GetType()))
        {
            Check($"{path}.{name}", field.FieldType, field.GetValue(data), field.GetValue(fresh));
        }
        return refusals;
    }

    private static string? Flaw(CollectionShape shape, object? own, object? made, HashSet<object> seen)
    {
        if (own?.GetType() != shape.Type || made?.GetType() != shape.Type || !seen.Add(own) || !seen.Add(made))
        {
            return "is null, shared, or of a derived class. Initialize it with a new collection of its declared type";
        }
        object? comparer = shape.ComparerOf(own);
        if (comparer is ReferenceEqualityComparer || (comparer is not StringComparer && HasFields(comparer?.GetType())))
        {
            return "has a comparer that may depend on more than the items. Use a StringComparer, or a class without fields";
        }
        object? loaded = shape.ComparerOf(made);
        bool isKept = comparer is StringComparer ? comparer.Equals(loaded) : comparer?.GetType() == loaded?.GetType();
        return isKept ? null : "has another comparer than a load would give it. Set the comparer only in its initializer";
    }

    private static bool HasFields(Type? type) =>
        type is not null && (type.GetFields(Shape.Declared).Length > 0 || HasFields(type.BaseType));
}
