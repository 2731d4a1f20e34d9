// Names each field whose type a RecordState refuses, with the remedy [V7-60].
//
// A value cannot change in place, and is compared by its contents. So no program notices that a load turns one shared value into two
// copies. Only the data itself and its collections change, and ObjectCheck looks at those.

using System.Collections;
using System.Collections.Immutable;
using System.Reflection;
using System.Runtime.CompilerServices;
using System.Text.Json.Serialization;
using Microsoft.Extensions.Logging;
using Rsl.Saving;

namespace Rsl.Records;

internal sealed class TypeCheck
{
    /// <summary>A generic record can contain ever larger ones, without containing itself.</summary>
    private const int MaxNesting = 32;

    private static readonly HashSet<Type> Scalars =
    [
        typeof(bool), typeof(byte), typeof(sbyte), typeof(short), typeof(ushort), typeof(int), typeof(uint),
        typeof(long), typeof(ulong), typeof(Int128), typeof(UInt128), typeof(float), typeof(double),
        typeof(decimal), typeof(char), typeof(string), typeof(Guid), typeof(DateTime), typeof(DateTimeOffset),
        typeof(DateOnly), typeof(TimeOnly), typeof(TimeSpan),
    ];

    private static readonly Type[] Callbacks =
        [typeof(IJsonOnSerializing), typeof(IJsonOnSerialized), typeof(IJsonOnDeserializing), typeof(IJsonOnDeserialized)];

    private readonly List<string> refusals = [];
    private readonly HashSet<Type> seen = [];
    private readonly HashSet<Type> enclosing = [];

    internal static List<string> Refusals(Type state, Type data)
    {
        TypeCheck check = new();
        check.Data($"{NameOf(state)}.Data", data);
        check.TupleNames($"{NameOf(state)}.Data", state);
        foreach ((string name, FieldInfo field, _) in Shape.FieldsOf(state))
        {
            bool isOfHelper = field.DeclaringType!.Assembly == typeof(TypeCheck).Assembly;
            bool isConstant = field.IsInitOnly && IsValue(field.FieldType);
            if (!isOfHelper && !isConstant && !field.FieldType.IsAssignableTo(typeof(ILogger)))
            {
                check.Refuse($"{NameOf(state)}.{name}", "is beside Data, and is not saved. If it holds the version of the set, "
                    + "or depends neither on Data nor on a command, make it a field with [JsonIgnore]. Otherwise move it into Data");
            }
        }
        foreach (FieldInfo field in FieldsBeside(state).Where(one => one.FieldType.IsAssignableTo(typeof(Delegate)) && !Shape.IsIgnored(one)))
        {
            check.Refuse($"{NameOf(state)}.{Shape.NameOf(field)}", "is a delegate, which can hold data that is not saved. Use a method. "
                + "If it only tells other code of a change, make it a field with [JsonIgnore], or an event with [field: JsonIgnore]");
        }
        return check.refusals;
    }

    internal static IEnumerable<FieldInfo> AllFields(Type? type) =>
        type is null ? [] : type.GetFields(Shape.Declared).Concat(AllFields(type.BaseType));

    internal static IEnumerable<FieldInfo> FieldsBeside(Type state) =>
        AllFields(state).Where(field => field.DeclaringType!.Assembly != typeof(TypeCheck).Assembly);

    internal static string NameOf(Type type) => type.Name.Split('`')[0];

    internal static bool IsScalar(Type type) => type.IsEnum || Scalars.Contains(type);

    internal static bool IsValue(Type type)
    {
        TypeCheck check = new();
        check.Value("", type);
        return check.refusals.Count == 0;
    }

    /// <summary>The compiler demands this method of each record class and record struct.</summary>
    private static bool IsRecord(Type type) => type.GetMember("PrintMembers", Shape.Declared).Length > 0;

    /// <summary>A base class may do the comparing, as a ValueObject of a domain model does.</summary>
    private static bool HasOwnEquality(Type type) =>
        new[] { type.GetMethod(nameof(Equals), [typeof(object)]), type.GetMethod(nameof(GetHashCode), []) }
            .All(method => method is { IsVirtual: true } && method.GetBaseDefinition().DeclaringType == typeof(object) && !Shape.IsOfPlatform(method.DeclaringType!));

    private static bool IsEnumerable(Type type) => type.IsAssignableTo(typeof(IEnumerable));

    private void Refuse(string path, string why) => refusals.Add($"{path} {why}.");

    /// <summary>The compiler keeps such names on a field, or on a class whose base type has the tuple.</summary>
    private void TupleNames(string path, MemberInfo member)
    {
        if (member.IsDefined(typeof(TupleElementNamesAttribute), inherit: true))
        {
            Refuse(path, "holds a tuple with names, which are not saved, so another order would swap its values. "
                + "Use a record struct. If checkpoints have the tuple already, only remove its names");
        }
    }

    private void Data(string path, Type type)
    {
        if (Table.Of(type) is not null)
        {
            Items(path, type);
        }
        else if (type.IsValueType || Shape.IsOfPlatform(type) || IsEnumerable(type))
        {
            Value(path, type);
        }
        else
        {
            Fields(path, type, isData: true);
        }
    }

    private void Items(string path, Type type)
    {
        foreach (Type item in type.IsArray ? [type.GetElementType()!] : type.GenericTypeArguments)
        {
            Value(path, item);
        }
    }

    private void Value(string path, Type type)
    {
        if (IsScalar(type) || type == typeof(ValueBytes))
        {
            return;
        }
        bool isTuple = type.IsValueType && ObjectShape.IsTuple(type);
        if (isTuple || Nullable.GetUnderlyingType(type) is not null || ValueList.ItemOf(type) is not null || ValueMap.Is(type))
        {
            Items(path, type);
        }
        else if (type == typeof(byte[]) || type == typeof(Memory<byte>) || type == typeof(ReadOnlyMemory<byte>))
        {
            Refuse(path, "holds bytes that can be shared and changed. Use ValueBytes");
        }
        else if (IsEnumerable(type))
        {
            string why = type.Namespace == typeof(ImmutableList).Namespace ? ", because its equality and its order can differ between members" : "";
            Refuse(path, $"holds the collection {NameOf(type)}, which is no value{why}. Use a ValueList, a ValueMap or ValueBytes, "
                + "or a get-only List, HashSet or Dictionary in the data itself");
            Items(path, type);
        }
        else if (Shape.IsOfPlatform(type) || type.IsInterface || type.IsPointer)
        {
            Refuse(path, $"holds the type {NameOf(type)}, which is no value. Use a number, a string, an enum or a record");
        }
        else if (enclosing.Contains(type) || enclosing.Count > MaxNesting)
        {
            Refuse(path, $"lets {NameOf(type)} contain itself. Keep such records in a dictionary, and refer to them by key");
        }
        else
        {
            Record(path, type);
        }
    }

    private void Record(string path, Type type)
    {
        if (!type.IsAbstract && (!type.IsSealed || !(IsRecord(type) || HasOwnEquality(type)) || Comparing.SpanRules.IsBuffer(type)))
        {
            Refuse(path, $"holds the type {NameOf(type)}. Make that a sealed record, a record struct, an enum, "
                + "or a sealed immutable class that overrides Equals and GetHashCode");
        }
        if (!seen.Add(type))
        {
            return;
        }
        enclosing.Add(type);
        if (type.IsAbstract)
        {
            Variants(path, type);
        }
        else
        {
            Fields(path, type, isData: false);
        }
        enclosing.Remove(type);
    }

    private void Variants(string path, Type type)
    {
        Type[] named = [.. RecordJson.VariantsOf(type).Select(variant => variant.DerivedType)];
        Type[] all = [.. type.Assembly.GetTypes().Where(one => !one.IsAbstract && one.IsSubclassOf(type)).Union(named)];
        if (all.Length == 0 || type.IsDefined(typeof(JsonConverterAttribute)))
        {
            Refuse(path, $"holds the abstract type {NameOf(type)}. Give that [JsonDerivedType], and no converter");
        }
        foreach (Type variant in all)
        {
            if (!named.Contains(variant))
            {
                Refuse(path, $"can hold a variant without a name. Give {NameOf(type)} the attribute "
                    + $"[JsonDerivedType(typeof({NameOf(variant)}), \"a name\")]");
            }
            Value(path, variant);
        }
    }

    private void Fields(string path, Type type, bool isData)
    {
        if (type.IsDefined(typeof(JsonConverterAttribute)) || Array.Exists(Callbacks, type.IsAssignableTo))
        {
            Refuse(path, $"holds the type {NameOf(type)}, which has a converter or a callback for JSON. Remove that");
        }
        Dictionary<FieldInfo, MemberInfo> saved = Shape.FieldsOf(type).ToDictionary(one => one.Field, one => one.Owner);
        TupleNames(path, type);
        foreach (FieldInfo field in AllFields(type))
        {
            Field($"{path}.{Shape.NameOf(field)}", field, saved.GetValueOrDefault(field), isData);
        }
    }

    /// <summary>The member has the attributes of the field. It is null if the field is not saved.</summary>
    private void Field(string path, FieldInfo field, MemberInfo? member, bool isOfData)
    {
        TupleNames(path, field);
        if (member is null)
        {
            Refuse(path, "is not saved, so a load would reset it. Save it as a value, or compute it where it is used");
        }
        else if (member.IsDefined(typeof(JsonConverterAttribute)) || member.IsDefined(typeof(JsonExtensionDataAttribute)))
        {
            Refuse(path, "has [JsonConverter] or [JsonExtensionData]. Remove that attribute");
        }
        else if (isOfData && Table.Of(field.FieldType) is not null)
        {
            if (!field.IsInitOnly)
            {
                Refuse(path, "is a collection that can be replaced. Make it get-only or readonly");
            }
            Items(path, field.FieldType);
        }
        else
        {
            // An assignment copies a struct, so two places never share its changes.
            if (!isOfData && !field.IsInitOnly && !field.DeclaringType!.IsValueType)
            {
                Refuse(path, field.Name.EndsWith(">P", StringComparison.Ordinal)
                    ? "can change in place, like every parameter of a primary constructor. Let it only initialize a readonly field"
                    : "can change in place. Make it init-only or readonly, and replace its object to change it, as `with` does");
            }
            Value(path, field.FieldType);
        }
    }
}
