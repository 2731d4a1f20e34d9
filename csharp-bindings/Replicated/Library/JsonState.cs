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
/// </remarks>
/// <typeparam name="TData">All that the commands change.</typeparam>
public abstract class JsonState<TData> : IDigestState, IHasEnumsByName
    where TData : new()
{
    /// <summary>The data. Only Apply and Advance may change it.</summary>
    public TData Data { get; protected set; } = new();

    /// <inheritdoc cref="IReplicatedState.Save"/>
    public void Save(Stream stream) => JsonSerializer.Serialize(stream, Data, WholeJson.Options);

    /// <inheritdoc cref="IReplicatedState.Load"/>
    public void Load(Stream stream) => Data = JsonSerializer.Deserialize<TData>(stream, WholeJson.Options)!;

    /// <inheritdoc/>
    public ulong Digest() => WholeJson.Hash(Data);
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
        NumberHandling = JsonNumberHandling.AllowNamedFloatingPointLiterals,
        Converters = { new JsonStringEnumConverter() },
    };

    private static readonly ConcurrentDictionary<Type, Func<object, ulong>> Hashers = [];

    /// <summary>It is 0 for a value that is zero, empty or null.</summary>
    internal static ulong Hash(object? value)
    {
        RuntimeHelpers.EnsureSufficientExecutionStack();
        return value is null ? 0 : Hashers.GetOrAdd(value.GetType(), HasherOf)(value);
    }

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

    private static void KeepAllFields(JsonTypeInfo type)
    {
        foreach ((string name, FieldInfo field) in Fields(type.Kind == JsonTypeInfoKind.Object ? type.Type : null))
        {
            if (type.Properties.FirstOrDefault(property => property.Name == name) is not JsonPropertyInfo property)
            {
                property = type.CreateJsonPropertyInfo(field.FieldType, name);
                property.Get = field.GetValue;
                type.Properties.Add(property);
            }
            property.Set ??= field.SetValue;
        }
    }

    /// <summary>It reads the fields itself, so that the proof of a checkpoint notices whatever JSON loses.</summary>
    private static Func<object, ulong> HasherOf(Type type)
    {
        JsonTypeInfo info = Options.GetTypeInfo(type);
        object? zero = type.IsValueType ? Activator.CreateInstance(type) : "";
        if (info.Kind == JsonTypeInfoKind.None)
        {
            return value => value.Equals(zero) ? 0
                : HashText(value is string or int or long or decimal ? Convert.ToString(value, CultureInfo.InvariantCulture)! : JsonSerializer.Serialize(value, info));
        }
        if (info.Kind == JsonTypeInfoKind.Object)
        {
            (ulong Name, Func<object, object?> Get)[] parts = IsOfPlatform(type)
                ? [.. info.Properties.Select(property => (HashText(property.Name), property.Get!))]
                : [.. Fields(type).Select(field => (HashText(field.Name), (Func<object, object?>)field.Field.GetValue))];
            // Two kinds of a base class may have the same fields.
            ulong kind = type.BaseType is { } parent && !IsOfPlatform(parent) ? HashText(type.Name) : 0;
            return value => parts.Aggregate(kind, (sum, part) => sum + (Hash(part.Get(value)) is not 0 and var hash ? Mix(part.Name, hash) : 0));
        }
        bool hasOrder = info.Kind == JsonTypeInfoKind.Enumerable && !type.GetInterfaces().Any(one => one.Name is "ISet`1" or "IReadOnlySet`1");
        return value => ((IEnumerable)value).Cast<object?>().Aggregate(0UL, (sum, item) => hasOrder ? Mix(sum, Hash(item)) : sum + Mix(1, Hash(item)));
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
