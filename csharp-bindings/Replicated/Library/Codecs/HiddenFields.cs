// Finds a field of an answer that its JSON need not show [V7-60].
//
// A repeat has only the stored bytes. If JSON writes each field as it is, a second encoding reveals one that is not read back. For any
// other field nothing can tell, so this asks for proof that a field is written, and does not guess whether it is lost.

using System.Buffers.Binary;
using System.Reflection;
using System.Runtime.CompilerServices;
using System.Text.Json.Serialization.Metadata;
using Rsl.Comparing;
using Rsl.Records;
using Rsl.Saving;

namespace Rsl;

internal static class HiddenFields
{
    /// <summary>Returns the name of the first such field, or null. It does not look into what a converter writes.</summary>
    internal static string? FirstOf(JsonTypeInfo whole)
    {
        HashSet<Type> seen = [];
        Queue<Type> parts = new([whole.Type]);
        while (parts.TryDequeue(out Type? type))
        {
            if (!seen.Add(type) || ContractOf(Contracts.StandIn(type), whole) is not { Kind: not JsonTypeInfoKind.None } contract)
            {
                continue;
            }
            foreach (FieldInfo field in ComparedFields.AllOf(contract.Type, out _).Where(one => !ComparedFields.IsLeftOut(one)))
            {
                if (contract.Properties.FirstOrDefault(one => one.Get is not null && Gives(one.AttributeProvider, field)) is JsonPropertyInfo property)
                {
                    if (property.CustomConverter is null)
                    {
                        parts.Enqueue(property.PropertyType);
                    }
                }
                // A collection of .NET outside of System.Collections, such as a Memory, has only its items too.
                else if (contract.Kind == JsonTypeInfoKind.Object || !Shape.IsOfPlatform(field.DeclaringType!))
                {
                    return $"{TypeCheck.NameOf(contract.Type)}.{Shape.NameOf(field)}";
                }
            }
            if (contract.ElementType is Type item)
            {
                parts.Enqueue(item);
            }
            foreach (JsonDerivedType variant in contract.PolymorphismOptions?.DerivedTypes ?? [])
            {
                parts.Enqueue(variant.DerivedType);
            }
        }
        return null;
    }

    /// <summary>Returns null for a type that JSON refuses. No answer with such a part has bytes.</summary>
    private static JsonTypeInfo? ContractOf(Type type, JsonTypeInfo whole)
    {
        try
        {
            return whole.Options.TryGetTypeInfo(type, out JsonTypeInfo? contract) ? contract : null;
        }
        catch (Exception error) when (error is InvalidOperationException or NotSupportedException or ArgumentException)
        {
            return null;
        }
    }

    /// <summary>Whether the member is this field, or a property whose getter only returns it.</summary>
    private static bool Gives(ICustomAttributeProvider? member, FieldInfo field) => member switch
    {
        FieldInfo other => other.HasSameMetadataDefinitionAs(field),
        // An override hides the auto-property of its base, whose field then has no use.
        PropertyInfo { GetMethod: { } getter } property when getter.IsDefined(typeof(CompilerGeneratedAttribute)) => field.Name == $"<{property.Name}>k__BackingField",
        PropertyInfo { GetMethod: { } getter } => Returned(getter)?.HasSameMetadataDefinitionAs(field) == true,
        _ => false,
    };

    /// <summary>The first form is "ldarg.0, ldfld, ret". The second is what a debug build makes of a block with a return.</summary>
    private static FieldInfo? Returned(MethodInfo getter)
    {
        byte[]? token = getter.GetMethodBody()?.GetILAsByteArray() switch
        {
            [0x02, 0x7B, .. { Length: 4 } operand, 0x2A] => operand,
            [0x00, 0x02, 0x7B, .. { Length: 4 } operand, 0x0A, 0x2B, 0x00, 0x06, 0x2A] => operand,
            _ => null,
        };
        return token is null ? null : getter.Module.ResolveField(BinaryPrimitives.ReadInt32LittleEndian(token), getter.DeclaringType!.GenericTypeArguments, null);
    }
}
