// Finds the types that the serializer reads as parts of a value.

using System.Text.Json.Serialization;
using System.Text.Json.Serialization.Metadata;

namespace Rsl;

internal static class Contracts
{
    /// <summary>Gives the contract of a type and of each of its parts once. What a converter reads is no part.</summary>
    internal static IEnumerable<JsonTypeInfo> Within(JsonTypeInfo whole)
    {
        HashSet<Type> seen = [];
        IEnumerable<JsonTypeInfo> Visit(Type type) =>
            seen.Add(type) && whole.Options.TryGetTypeInfo(StandIn(type), out JsonTypeInfo? contract)
                ? PartsOf(contract).SelectMany(Visit).Prepend(contract)
                : [];
        return Visit(whole.Type).Distinct();
    }

    /// <summary>Returns the type whose contract shows the JSON of this one. They differ where a converter hides the parts.</summary>
    internal static Type StandIn(Type type) =>
        Nullable.GetUnderlyingType(type) is Type inner ? StandIn(inner)
        : ValueList.ItemOf(type) is Type item ? item.MakeArrayType()
        : ValueMap.Is(type) ? ValueMapConverter.StandIn(type)
        : type;

    private static bool IsRead(JsonTypeInfo contract, JsonPropertyInfo property) =>
        property.Set is not null || property.AssociatedParameter is not null
        || (property.ObjectCreationHandling ?? contract.PreferredPropertyObjectCreationHandling ?? contract.Options.PreferredObjectCreationHandling)
            == JsonObjectCreationHandling.Populate;

    private static IEnumerable<Type> PartsOf(JsonTypeInfo contract) =>
    [
        .. contract.ElementType is Type item ? [item] : Type.EmptyTypes,
        .. contract.PolymorphismOptions?.DerivedTypes.Select(variant => variant.DerivedType) ?? [],
        .. contract.Properties.Where(one => one.CustomConverter is null && IsRead(contract, one)).Select(one => one.PropertyType),
    ];
}
