// How the values of one type are saved, loaded and hashed [V7-60].
//
// The JSON is what System.Text.Json writes for the fields of an object. That serializer cannot run a constructor
// without the right arguments, and cannot keep shared objects beside constructors. So only simple values go through it.

using System.Collections;
using System.Collections.Concurrent;
using System.Reflection;
using System.Runtime.CompilerServices;
using System.Text.Json.Nodes;
using System.Text.Json.Serialization;

namespace Rsl.Saving;

internal abstract class Shape(Type type)
{
    internal const BindingFlags Declared = BindingFlags.Instance | BindingFlags.Public | BindingFlags.NonPublic | BindingFlags.DeclaredOnly;

    private static readonly ConcurrentDictionary<Type, Shape> All = [];

    internal Type Type => type;

    /// <summary>What a checkpoint would lose of such a value, and the remedy.</summary>
    internal virtual string? Flaw => null;

    /// <summary>Whether a program can tell one such object in two places from two equal objects.</summary>
    internal virtual bool HasIdentity => false;

    /// <summary>The declared parts of such a value. An item of a collection has no name.</summary>
    internal virtual IEnumerable<(string? Name, Shape Shape)> Parts => [];

    /// <summary>Whether the type lets a program change a value in place. Its parts do not count.</summary>
    internal virtual bool IsMutable => !Type.IsValueType && Type != typeof(string);

    /// <summary>
    /// Whether a digest has met a large value of this shape, or one nested in another. It then remembers each such value, to stop at cycles
    /// and repeats.
    /// </summary>
    internal bool IsTracked { get; set; }

    internal static Shape Of(Type type) => All.GetOrAdd(type, MakeOrRefuse);

    internal static bool IsOfPlatform(Type type) => !type.IsArray && type.Namespace?.Split('.')[0] == "System";

    /// <summary>The name of a field in the source, or that of its property or parameter.</summary>
    internal static string NameOf(FieldInfo field) => field.Name.Split('<', '>').First(part => part != "");

    /// <summary>All fields that the program has declared, each with its name and the member that has its attributes.</summary>
    internal static IEnumerable<(string Name, FieldInfo Field, MemberInfo Owner)> FieldsOf(Type? type)
    {
        for (; type is not null && !IsOfPlatform(type); type = type.BaseType)
        {
            foreach (FieldInfo field in type.GetFields(Declared))
            {
                MemberInfo owner = OwnerOf(field);
                if (!IsIgnored(field) && !field.FieldType.IsAssignableTo(typeof(Delegate)))
                {
                    yield return (owner.GetCustomAttribute<JsonPropertyNameAttribute>()?.Name ?? NameOf(field), field, owner);
                }
            }
        }
    }

    internal static bool IsIgnored(FieldInfo field) =>
        new[] { OwnerOf(field), field }.Any(one => one.GetCustomAttribute<JsonIgnoreAttribute>()?.Condition == JsonIgnoreCondition.Always);

    /// <summary>The shape of a value in a place of this type.</summary>
    internal virtual Shape For(object value) => value.GetType() == type ? this : Of(value.GetType());

    /// <summary>Whether the JSON alone gives a value of that shape back, in a place of this type.</summary>
    internal virtual bool Implies(Shape actual, Template? template) => actual == this;

    internal abstract void Write(object value, Shape declared, Saver saver);

    /// <summary>Reads a value. The current token is its first one before the call, and its last one afterwards.</summary>
    internal abstract object? Read(Loader loader, Place place);

    /// <summary>It is 0 for a value that is zero or empty.</summary>
    internal abstract ulong Hash(object value, Digester digester);

    private static MemberInfo OwnerOf(FieldInfo field)
    {
        string name = NameOf(field);
        return field.DeclaringType!.GetProperties(Declared).FirstOrDefault(property => property.Name == name) ?? (MemberInfo)field;
    }

    /// <summary>A program must start, whatever reflection makes of its types.</summary>
    private static Shape MakeOrRefuse(Type type)
    {
        try
        {
            return Make(type);
        }
        catch (Exception error) when (error is AmbiguousMatchException or ArgumentException or InvalidOperationException or NotSupportedException)
        {
            return new UnsavableShape(type, $"{error.Message} Use another type, or leave the field out with [JsonIgnore]");
        }
    }

    private static Shape Make(Type type)
    {
        if (Nullable.GetUnderlyingType(type) is Type inner)
        {
            return Of(inner) is LeafShape ? new LeafShape(type) : Of(inner);
        }
        if (!type.IsVisible && type.IsAssignableTo(typeof(JsonNode)))
        {
            return Of(typeof(JsonNode));
        }
        if (ValueList.ItemOf(type) is not null || ValueMap.Is(type))
        {
            return new CollectionShape(type, CollectionShape.ItemOf(type)!);
        }
        if (LeafShape.Fits(type))
        {
            return new LeafShape(type);
        }
        if (ViewShape.Fits(type))
        {
            return new ViewShape(type);
        }
        Type platform = type;
        while (!platform.IsArray && !IsOfPlatform(platform) && platform.BaseType is Type parent)
        {
            platform = parent;
        }
        bool hasFields = !type.IsDefined(typeof(CompilerGeneratedAttribute)) && FieldsOf(type).Any();
        bool isCollection = platform.IsAssignableTo(typeof(IEnumerable)) || !hasFields;
        if (isCollection && CollectionShape.ItemOf(type) is Type item)
        {
            return hasFields ? new UnsavableShape(type, "only the items of a collection are saved, and not its fields. Put the collection into a field")
                : IsOfPlatform(type) && !type.IsVisible && type.BaseType is { Namespace: "System.Collections.Frozen" } frozen ? Of(frozen)
                : new CollectionShape(type, item);
        }
        bool isOpaque = type.IsArray || type.IsPointer || (IsOfPlatform(type) && !type.IsInterface && !ObjectShape.IsTuple(type));
        string cure = type.IsAssignableTo(typeof(IComparer)) || type.IsAssignableTo(typeof(IEqualityComparer))
            ? "Make the field static, or replace it with a bool or an enum that chooses the comparer"
            : "Use another type, give the field a [JsonConverter], or leave it out with [JsonIgnore]";
        return isOpaque ? new UnsavableShape(type, $"its contents have no saved form. {cure}") : new ObjectShape(type, platform);
    }
}

/// <summary>What the constructor of an object puts into one of its fields.</summary>
/// <param name="Shape">The shape of that value.</param>
/// <param name="Comparer">Its comparer, if it is a collection with another one than the default.</param>
/// <param name="IsOwn">Each object gets a new value, which a load may therefore change.</param>
internal sealed record Template(Shape Shape, object? Comparer, bool IsOwn);

/// <summary>What is known of a value before it is read.</summary>
/// <param name="Made">The object that is there now, if the load may change it.</param>
/// <param name="Template">What a constructor would put there.</param>
/// <param name="Id">The number by which other places name the value, or 0.</param>
/// <param name="ComparerMark">If the checkpoint names a comparer, the count of open references before that comparer was read.</param>
/// <param name="Instance">See <see cref="ObjectShape.InstanceName"/>.</param>
internal readonly record struct Place(object? Made, Template? Template, int Id = 0, int? ComparerMark = null, string? Instance = null);

/// <summary>A type of which only null can be saved.</summary>
internal sealed class UnsavableShape(Type type, string flaw) : Shape(type)
{
    internal override string Flaw => flaw;

    internal override void Write(object value, Shape declared, Saver saver) => throw saver.Refusal(Type, flaw);

    internal override object Read(Loader loader, Place place) => throw new NotSupportedException($"JsonState cannot load {Type}: {flaw}.");

    internal override ulong Hash(object value, Digester digester) => 0;
}

/// <summary>A read-only wrapper, which is saved as the collection that it wraps.</summary>
internal sealed class ViewShape(Type type) : Shape(type)
{
    private readonly PropertyInfo inner = type.GetProperties(Declared).First(property => property.Name is "Items" or "Dictionary" or "Set");

    internal override IEnumerable<(string? Name, Shape Shape)> Parts => Of(inner.PropertyType).Parts;

    internal override bool IsMutable => false;

    internal static bool Fits(Type type) =>
        type is { Namespace: "System.Collections.ObjectModel", Name: "ReadOnlyCollection`1" or "ReadOnlyDictionary`2" or "ReadOnlySet`1" };

    internal object Inner(object view) => inner.GetValue(view)!;

    internal override void Write(object value, Shape declared, Saver saver) => saver.Write(Inner(value), Of(inner.PropertyType));

    internal override object Read(Loader loader, Place place) => Activator.CreateInstance(Type, [loader.Read(Of(inner.PropertyType))])!;

    internal override ulong Hash(object value, Digester digester) => digester.Hash(Inner(value), Of(inner.PropertyType));
}
