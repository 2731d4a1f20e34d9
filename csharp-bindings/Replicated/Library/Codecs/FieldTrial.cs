// Finds out by trial whether the JSON of a type carries a private field, because reflection does not show what an accessor does.

using System.Reflection;
using System.Runtime.CompilerServices;
using System.Text.Json;
using System.Text.Json.Serialization.Metadata;

namespace Rsl;

internal static class FieldTrial
{
    /// <summary>A type takes those that it can read. No list is empty, because an empty one may look like none.</summary>
    private static readonly string[] Samples =
    [
        "1", "101", "1000000", "true", "false", "\"a\"", "\"1000\"", "\"01:02:03\"", "\"2001-02-03\"", "\"2001-02-03T04:05:06Z\"",
        "\"01020304-0506-0708-090a-0b0c0d0e0f10\"", "[101]", "[\"a\"]",
    ];

    /// <summary>Whether the JSON cannot restore the field that the property sets. In doubt it can.</summary>
    internal static bool IsLost(JsonTypeInfo contract, PropertyInfo property, FieldInfo field)
    {
        // Only a property with a body can stand for the field, and only one that a setter or the constructor reads back.
        JsonPropertyInfo[] carriers = [.. contract.Properties.Where(one => HasBody(one) && Contracts.IsRead(contract, one))];
        try
        {
            return carriers.Length == 0 || IsApart(contract, carriers, property, field);
        }
        catch (Exception error) when (error is not OutOfMemoryException)
        {
            // A correct type may refuse an empty object, or a sample.
            return false;
        }
    }

    private static bool HasBody(JsonPropertyInfo property) =>
        property is { Get: not null, AttributeProvider: PropertyInfo source }
        && !source.GetAccessors(nonPublic: true).All(accessor => accessor.IsDefined(typeof(CompilerGeneratedAttribute)));

    /// <summary>Whether no carrier changes the field, and the property changes the field but no carrier.</summary>
    private static bool IsApart(JsonTypeInfo contract, JsonPropertyInfo[] carriers, PropertyInfo property, FieldInfo field)
    {
        object trial = contract.CreateObject?.Invoke() ?? Unconstructed(contract.Type);
        object? first = field.GetValue(trial);
        bool Changes(PropertyInfo setter, object? sample) => !Equals(first, FieldAfter(setter, sample, trial, field));
        string[] Json() => [.. carriers.Select(one => JsonSerializer.Serialize(one.Get!(trial), one.PropertyType, contract.Options))];

        // A getter may show the field only in some states, so the setters are tried too.
        if (carriers.Select(one => (PropertyInfo)one.AttributeProvider!).Any(setter => SamplesOf(setter).Any(sample => Changes(setter, sample))))
        {
            return false;
        }
        string[] before = Json();
        bool[] areUnseen = [.. SamplesOf(property).Where(sample => Changes(property, sample)).Select(_ => Json().SequenceEqual(before))];
        return areUnseen.Length > 0 && !areUnseen.Contains(false);
    }

    private static object Unconstructed(Type type)
    {
        object empty = RuntimeHelpers.GetUninitializedObject(type);
#pragma warning disable CA1816 // A finalizer that throws on an object without its constructor would end the process.
        GC.SuppressFinalize(empty);
#pragma warning restore CA1816
        return empty;
    }

    private static IEnumerable<object?> SamplesOf(PropertyInfo property) =>
        (Nullable.GetUnderlyingType(property.PropertyType) ?? property.PropertyType) is { IsEnum: true } choice
            ? Enum.GetValues(choice).Cast<object>()
            : Samples.Select(json => ReadOrNull(json, property.PropertyType)).Where(sample => sample is not null);

    private static object? ReadOrNull(string json, Type type)
    {
        try
        {
            return JsonSerializer.Deserialize(json, type);
        }
        catch (Exception error) when (error is not OutOfMemoryException)
        {
            return null;
        }
    }

    private static object? FieldAfter(PropertyInfo property, object? sample, object trial, FieldInfo field)
    {
        try
        {
            property.SetMethod?.Invoke(trial, [sample]);
        }
        catch (TargetInvocationException)
        {
            // The setter may have stored the sample first, or may take the next one.
        }
        return field.GetValue(trial);
    }
}
