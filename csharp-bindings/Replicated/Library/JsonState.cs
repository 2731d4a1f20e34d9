// A state that gets Save, Load and a digest from System.Text.Json [V7-60].

using System.Collections;
using System.Collections.Concurrent;
using System.Globalization;
using System.Reflection;
using System.Runtime.CompilerServices;
using System.Text.Json;
using System.Text.Json.Serialization;
using System.Text.Json.Serialization.Metadata;

namespace Rsl;

/// <summary>The base class of a state whose data is one value. Its commands and answers have enums by name.</summary>
/// <remarks>
/// All fields are saved, also private ones, unless they or their properties have [JsonIgnore]. The digest is the same in every process
/// and release. It ignores the order of sets and dictionaries, and fields that are zero, empty or null, so a later build can add one.
/// The data must be a tree. If JSON would change it, as it would a Stack or a mutable object in two places, the checkpoint fails.
/// </remarks>
/// <typeparam name="TData">All that the commands change.</typeparam>
public abstract class JsonState<TData> : IDigestState, IHasEnumsByName
    where TData : new()
{
    /// <summary>The data. Only Apply and Advance may change it.</summary>
    public TData Data { get; protected set; } = new();

    /// <inheritdoc cref="IReplicatedState.Save"/>
    public void Save(Stream stream)
    {
        _ = WholeJson.Hash(Data, new HashSet<object>(ReferenceEqualityComparer.Instance));
        JsonSerializer.Serialize(stream, Data, WholeJson.Options);
    }

    /// <inheritdoc cref="IReplicatedState.Load"/>
    public void Load(Stream stream) => Data = JsonSerializer.Deserialize<TData>(stream, WholeJson.Options)!;

    /// <inheritdoc/>
    public ulong Digest() => WholeJson.Hash(Data, null);
}

/// <summary>Any other state writes enums as numbers, because the members of an earlier release read nothing else.</summary>
internal interface IHasEnumsByName;

/// <summary>JSON with all fields of an object, and a hash of those. Logs hold that hash, so it must never change.</summary>
internal static class WholeJson
{
    private const BindingFlags Declared = BindingFlags.Instance | BindingFlags.Public | BindingFlags.NonPublic | BindingFlags.DeclaredOnly;

    internal static readonly JsonSerializerOptions Options = new()
    {
        TypeInfoResolver = new DefaultJsonTypeInfoResolver().WithAddedModifier(KeepAllFields),
        IncludeFields = true,
        MaxDepth = 256,
        NumberHandling = JsonNumberHandling.AllowNamedFloatingPointLiterals,
        Converters = { new JsonStringEnumConverter() },
    };

    private static readonly ConcurrentDictionary<Type, Hasher> Hashers = [];
    private static readonly ConcurrentDictionary<Type, Func<object, object?>> Comparers = [];

    private delegate ulong Hasher(object value, HashSet<object>? seen);

    /// <summary>It is 0 for a value that is zero, empty or null. With `seen`, it refuses a mutable object that occurs twice.</summary>
    internal static ulong Hash(object? value, HashSet<object>? seen)
    {
        RuntimeHelpers.EnsureSufficientExecutionStack();
        return value is null ? 0 : Hashers.GetOrAdd(value.GetType(), HasherOf)(value, seen);
    }

    private static NotSupportedException Refusal(Type type, string why) =>
        new($"JsonState cannot save {type}: {why}. Change the data, leave it out with [JsonIgnore], or write Save and Load yourself.");

    private static bool IsOfPlatform(Type type) => type.Namespace?.Split('.')[0] == "System";

    /// <summary>The fields that hold data, each with its name or that of its property.</summary>
    private static IEnumerable<(string Name, FieldInfo Field)> Fields(Type? type)
    {
        for (; type is not null && !IsOfPlatform(type); type = type.BaseType)
        {
            foreach (FieldInfo field in type.GetFields(Declared).Where(field => !field.FieldType.IsAssignableTo(typeof(Delegate))))
            {
                string name = field.Name.Split('<', '>').First(part => part != "");
                MemberInfo owner = type.GetProperty(name, Declared) ?? (MemberInfo)field;
                if (owner.GetCustomAttribute<JsonIgnoreAttribute>()?.Condition != JsonIgnoreCondition.Always)
                {
                    yield return (owner.GetCustomAttribute<JsonPropertyNameAttribute>()?.Name ?? name, field);
                }
            }
        }
    }

    /// <summary>Only fields are read and written, because a getter may throw and a setter may do more.</summary>
    private static void KeepAllFields(JsonTypeInfo type)
    {
        if (type.Kind != JsonTypeInfoKind.Object || IsOfPlatform(type.Type))
        {
            return;
        }
        JsonPropertyInfo[] declared = [.. type.Properties];
        type.Properties.Clear();
        foreach ((string name, FieldInfo field) in Fields(type.Type))
        {
            JsonPropertyInfo property = declared.FirstOrDefault(property => property.Name == name && property.PropertyType == field.FieldType)
                ?? type.CreateJsonPropertyInfo(field.FieldType, name);
            property.Get = field.GetValue;
            property.Set = (owner, loaded) => field.SetValue(owner, field.FieldType.IsValueType ? loaded : Refilled(field.GetValue(owner), loaded));
            type.Properties.Add(property);
        }
        bool IsField(ParameterInfo parameter) => type.Properties.Any(property =>
            property.PropertyType == parameter.ParameterType && property.Name.Equals(parameter.Name, StringComparison.OrdinalIgnoreCase));
        if (type.CreateObject is null && !type.Type.IsAbstract && !(type.Type.GetConstructors() is [var only] && only.GetParameters().All(IsField)))
        {
            type.CreateObject = () => RuntimeHelpers.GetUninitializedObject(type.Type);
        }
    }

    /// <summary>JSON has no comparers. So a collection that its field's initializer has made with one is kept, and gets the items.</summary>
    private static object? Refilled(object? made, object? loaded)
    {
        Type? items = made is null || !HasOwnComparer(made) ? null : made.GetType().GetInterface("ICollection`1");
        if (items?.IsInstanceOfType(loaded) != true || items.GetProperty("IsReadOnly")!.GetValue(made) is true)
        {
            return loaded;
        }
        MethodInfo add = items.GetMethod("Add")!;
        items.GetMethod("Clear")!.Invoke(made, null);
        foreach (object? item in (IEnumerable)loaded!)
        {
            add.Invoke(made, [item]);
        }
        return made;
    }

    private static bool HasOwnComparer(object collection) => Comparers.GetOrAdd(collection.GetType(), OwnComparerOf)(collection) is not null;

    private static Func<object, object?> OwnComparerOf(Type type)
    {
        if (!type.IsAssignableTo(typeof(IEnumerable))
            || (type.GetProperty("Comparer") ?? type.GetProperty("KeyComparer")) is not { PropertyType.GenericTypeArguments: [Type key] } property)
        {
            return _ => null;
        }
        bool sorts = property.PropertyType.GetGenericTypeDefinition() == typeof(IComparer<>);
        object? usual = (sorts ? typeof(Comparer<>) : typeof(EqualityComparer<>)).MakeGenericType(key).GetProperty("Default")!.GetValue(null);
        return collection => property.GetValue(collection) is var own && own != usual && (sorts || own != StringComparer.Ordinal) ? own : null;
    }

    /// <summary>It reads the fields itself, so that the proof of a checkpoint notices whatever JSON loses.</summary>
    private static Hasher HasherOf(Type type)
    {
        JsonTypeInfo info = Options.GetTypeInfo(type);
        if (info.Kind == JsonTypeInfoKind.None)
        {
            object? zero = type.IsValueType ? Activator.CreateInstance(type) : "";
            // A number or a text in a field of type object comes back as a JsonElement.
            return (value, _) => value.Equals(zero) ? 0
                : HashText(value is string or int or long or decimal ? Convert.ToString(value, CultureInfo.InvariantCulture)! : JsonSerializer.Serialize(value, info))
                    + (value is JsonElement { ValueKind: not JsonValueKind.Object } ? 1UL : 0);
        }
        bool isObject = info.Kind == JsonTypeInfoKind.Object;
        Hasher hasher = isObject ? HasherOfObject(type, info) : HasherOfCollection(type, info);
        bool isMutable = !type.IsValueType
            && (isObject ? Fields(type).Any(field => !field.Field.IsInitOnly) : type.Namespace != "System.Collections.Immutable");
        return !isMutable ? hasher : (value, seen) => seen is null || value is Array { Length: 0 } || seen.Add(value) ? hasher(value, seen)
            : throw Refusal(type, "the same object is in two places, and would be loaded as two objects");
    }

    private static Hasher HasherOfObject(Type type, JsonTypeInfo info)
    {
        if (IsOfPlatform(type) && !type.IsAssignableTo(typeof(ITuple)) && type.Name != "KeyValuePair`2")
        {
            throw Refusal(type, "JSON does not keep its contents");
        }
        (ulong Name, Func<object, object?> Get)[] parts = IsOfPlatform(type)
            ? [.. info.Properties.Select(property => (HashText(property.Name), property.Get!))]
            : [.. Fields(type).Select(field => (HashText(field.Name), (Func<object, object?>)field.Field.GetValue))];
        // Two kinds of a base class may have the same fields.
        ulong kind = type.BaseType is { } parent && !IsOfPlatform(parent) ? HashText(type.Name) : 0;
        return (value, seen) => parts.Aggregate(kind, (sum, part) => sum + (Hash(part.Get(value), seen) is not 0 and var hash ? Mix(part.Name, hash) : 0));
    }

    private static Hasher HasherOfCollection(Type type, JsonTypeInfo info)
    {
        if (!type.IsDefined(typeof(CompilerGeneratedAttribute)) && Fields(type).Any())
        {
            throw Refusal(type, "JSON keeps only the items of a collection, and not its fields");
        }
        bool hasOrder = info.Kind == JsonTypeInfoKind.Enumerable && !type.GetInterfaces().Any(one => one.Name is "ISet`1" or "IReadOnlySet`1");
        return (value, seen) =>
        {
            ulong hash = ((IEnumerable)value).Cast<object?>().Aggregate(0UL, (sum, item) => hasOrder ? Mix(sum, Hash(item, seen)) : sum + Mix(1, Hash(item, seen)));
            return hash != 0 && HasOwnComparer(value) ? Mix(2, hash) : hash;
        };
    }

    private static ulong HashText(string text)
    {
        ulong hash = 1;
        foreach (char unit in text)
        {
            hash = Mix(hash, unit);
        }
        return hash;
    }

    private static ulong Mix(ulong one, ulong other)
    {
        ulong sum = ((ulong.RotateLeft(one, 23) ^ other) + 0x9E37_79B9_7F4A_7C15) * 0xBF58_476D_1CE4_E5B9;
        sum = (sum ^ (sum >> 31)) * 0x94D0_49BB_1331_11EB;
        return sum ^ (sum >> 29);
    }
}
