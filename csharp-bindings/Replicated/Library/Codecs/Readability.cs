// Finds the types of which the serializer can read no value, so that the start can refuse them [V7-60].
//
// An answer of such a type would fail only after its command has been applied.

using System.Reflection;
using System.Text.Json;
using System.Text.Json.Serialization.Metadata;
using Rsl.Records;

namespace Rsl;

internal sealed class Readability
{
    /// <summary>A generic type can contain ever larger ones.</summary>
    private const int MaxNesting = 32;

    private readonly JsonSerializerOptions options;

    /// <summary>Why no value of a type can be read. It is null for the others, and while a type is being examined.</summary>
    private readonly Dictionary<Type, string?> known = [];

    /// <summary>Why a collection can be read only while it is empty.</summary>
    private readonly Dictionary<Type, string?> ofItems = [];

    private readonly List<string> flaws = [];
    private int nesting;

    internal Readability(JsonTypeInfo whole)
    {
        options = whole.Options;
        // A service that could answer only with an empty collection is not meant to.
        Refusal = FlawOf(whole.Type) ?? ofItems.GetValueOrDefault(Contracts.StandIn(whole.Type));
    }

    /// <summary>Why no value can be read, apart from null or an empty collection. It is null if some can.</summary>
    internal string? Refusal { get; }

    /// <summary>The parts that cannot be read. A value without them can, so a service that never uses them is correct.</summary>
    internal IEnumerable<string> Warnings => Refusal is null ? flaws : [];

    private static bool IsInEveryValue(JsonPropertyInfo property) =>
        property.ShouldSerialize is null && Nullable.GetUnderlyingType(property.PropertyType) is null
        && (!property.IsGetNullable || HasTypeParameter(property));

    /// <summary>The serializer takes any type parameter to be nullable.</summary>
    private static bool HasTypeParameter(JsonPropertyInfo property) =>
        property.AttributeProvider is MemberInfo { DeclaringType: { IsGenericType: true } owner } source
        && owner.GetGenericTypeDefinition().GetMemberWithSameMetadataDefinitionAs(source)
            is PropertyInfo { PropertyType.IsGenericParameter: true } or FieldInfo { FieldType.IsGenericParameter: true };

    /// <summary>Whether the serializer gives up at this type, whatever follows the first token. No constructor of an object runs.</summary>
    private static bool IsRefused(JsonTypeInfo contract, ReadOnlySpan<byte> beginning)
    {
        try
        {
            JsonSerializer.Deserialize(beginning, contract);
            return false;
        }
        catch (Exception error) when (error is not OutOfMemoryException)
        {
            return error is NotSupportedException or InvalidOperationException;
        }
    }

    private string? FlawOf(Type type)
    {
        type = Contracts.StandIn(type);
        if (nesting < MaxNesting && known.TryAdd(type, null))
        {
            nesting++;
            known[type] = Examine(type);
            nesting--;
        }
        return known.GetValueOrDefault(type);
    }

    private string? Examine(Type type)
    {
        JsonTypeInfo? contract;
        try
        {
            if (!options.TryGetTypeInfo(type, out contract))
            {
                return null;
            }
        }
        catch (Exception error) when (error is InvalidOperationException or NotSupportedException)
        {
            return Note(type, error.Message);
        }
        if (contract.PolymorphismOptions is not { } variants)
        {
            return ExamineExactly(contract);
        }
        string?[] ofVariants =
        [
            .. variants.DerivedTypes.Where(one => one.TypeDiscriminator is not null && one.DerivedType != type).Select(one => FlawOf(one.DerivedType)),
            .. type.IsAbstract ? Array.Empty<string?>() : [ExamineExactly(contract)],
        ];
        return ofVariants is [] ? ExamineExactly(contract) : ofVariants.Contains(null) ? null : ofVariants[0];
    }

    private string? ExamineExactly(JsonTypeInfo contract)
    {
        Type type = contract.Type;
        switch (contract.Kind)
        {
            case JsonTypeInfoKind.Object when type.IsAbstract && contract.CreateObject is null:
                return Note(type, "It is abstract. List each of its variants with a name, as in [JsonDerivedType(typeof(Variant), \"a name\")].");
            case JsonTypeInfoKind.Object when contract.CreateObject is null && IsRefused(contract, "{"u8):
                return Note(type, "It needs a constructor whose parameters have the names and types of its properties. Give that [JsonConstructor] "
                    + "if it is not the only public one. For a type that you cannot change, write a JsonConverter.");
            case JsonTypeInfoKind.Object:
                return ExamineProperties(contract);
            case JsonTypeInfoKind.Enumerable when contract.CreateObject is null && IsRefused(contract, "[]"u8):
            case JsonTypeInfoKind.Dictionary when contract.CreateObject is null && IsRefused(contract, "{}"u8):
                return Note(type, "Declare it as an array, a List, a HashSet, a Dictionary or an immutable collection, which has the same JSON.");
            case JsonTypeInfoKind.Enumerable or JsonTypeInfoKind.Dictionary:
                ofItems[type] = contract.KeyType is Type key && options.TryGetTypeInfo(key, out JsonTypeInfo? ofKey) && ofKey.Kind != JsonTypeInfoKind.None
                    ? Note(key, "That is so where it is the key of a dictionary. Use a ValueMap, or a list of pairs.")
                    : FlawOf(contract.ElementType!);
                return null;
            default:
                return contract.Converter.GetType().Name.StartsWith("Unsupported", StringComparison.Ordinal)
                    ? Note(type, "Use another type, or write a JsonConverter.")
                    : null;
        }
    }

    /// <summary>The serializer makes no object for a property that it cannot set, and a converter makes its own.</summary>
    private string? ExamineProperties(JsonTypeInfo contract)
    {
        string? first = null;
        foreach (JsonPropertyInfo property in contract.Properties)
        {
            bool isMade = property is { CustomConverter: null, IsExtensionData: false } and ({ Set: not null } or { AssociatedParameter: not null });
            if (isMade && property.Get is not null && FlawOf(property.PropertyType) is string flaw && IsInEveryValue(property))
            {
                first ??= flaw;
            }
        }
        return first;
    }

    private string Note(Type type, string cure)
    {
        flaws.Add($"JSON can read back no value of the type {TypeCheck.NameOf(type)}. {cure}");
        return flaws[^1];
    }
}
