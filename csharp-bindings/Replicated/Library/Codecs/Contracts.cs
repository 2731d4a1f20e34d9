// Finds the types that the serializer reads as parts of a value.

using System.Text.Json.Serialization;
using System.Text.Json.Serialization.Metadata;

namespace Rsl;

internal static class Contracts
{
    /// <summary>Gives the contract of a type and of each of its parts once. What a converter reads is no part.</summary>
    /// <param name="whole">The contract of the type.</param>
    /// <param name="isPart">Chooses the properties of each contract that count as its parts.</param>
    internal static IEnumerable<JsonTypeInfo> Within(JsonTypeInfo whole, Func<JsonTypeInfo, JsonPropertyInfo, bool> isPart)
    {
        HashSet<Type> seen = [];
        IEnumerable<JsonTypeInfo> Visit(Type type) =>
            !seen.Add(type) ? []
            : (Nullable.GetUnderlyingType(type) ?? ValueList.ItemOf(type)) is Type inner ? Visit(inner)
            : whole.Options.TryGetTypeInfo(type, out JsonTypeInfo? contract) ? PartsOf(contract, isPart).SelectMany(Visit).Prepend(contract)
            : [];
        return Visit(whole.Type);
    }

    internal static bool IsRead(JsonTypeInfo contract, JsonPropertyInfo property) =>
        property.Set is not null || property.AssociatedParameter is not null
        || (property.ObjectCreationHandling ?? contract.PreferredPropertyObjectCreationHandling ?? contract.Options.PreferredObjectCreationHandling)
            == JsonObjectCreationHandling.Populate;

    private static IEnumerable<Type> PartsOf(JsonTypeInfo contract, Func<JsonTypeInfo, JsonPropertyInfo, bool> isPart) =>
    [
        .. contract.ElementType is Type item ? [item] : Type.EmptyTypes,
        .. contract.PolymorphismOptions?.DerivedTypes.Select(variant => variant.DerivedType) ?? [],
        .. contract.Properties.Where(one => one.CustomConverter is null && isPart(contract, one)).Select(one => one.PropertyType),
    ];
}
