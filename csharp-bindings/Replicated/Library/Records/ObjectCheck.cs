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

    /// <summary>Names each field beside the data that would still lead to the old data after a load.</summary>
    internal static List<string> Holders(object state, object? data)
    {
        object[] replaced = data is null or ValueType ? []
            : [data, .. Loader.PartsOf(data, Shape.Of(data.GetType())).Where(part => Table.Of(part.GetType()) is not null)];
        bool IsReplaced(object? value) => Array.Exists(replaced, one => one == value);
        // A closure or a view has it in a field.
        bool Holds(object? value) => value is Delegate calls
            ? calls.GetInvocationList().Any(call => Holds(call.Target))
            : value is not null && value != state
                && (IsReplaced(value) || TypeCheck.AllFields(value.GetType()).Any(field => IsReplaced(field.GetValue(value))));
        return [.. TypeCheck.FieldsBeside(state.GetType()).Where(field => Holds(field.GetValue(state))).Select(field =>
            $"{TypeCheck.NameOf(state.GetType())}.{Shape.NameOf(field)} holds on to data that a load replaces. Use a method that reads Data each time.")];
    }

    private static string? Flaw(CollectionShape shape, object? own, object? made, HashSet<object> seen)
    {
        if (own?.GetType() != shape.Type || made?.GetType() != shape.Type || !seen.Add(own) || !seen.Add(made))
        {
            return "is null, shared, or of a derived class. Initialize it with a new collection of its declared type";
        }
        object? comparer = shape.ComparerOf(own);
        if (comparer is ReferenceEqualityComparer || (comparer is not StringComparer && TypeCheck.AllFields(comparer?.GetType()).Any()))
        {
            return "has a comparer that may depend on more than the items. Use a StringComparer, or a class without fields";
        }
        object? loaded = shape.ComparerOf(made);
        bool isKept = comparer is StringComparer ? comparer.Equals(loaded) : comparer?.GetType() == loaded?.GetType();
        return isKept ? null : "has another comparer than a load would give it. Set the comparer only in its initializer";
    }
}
