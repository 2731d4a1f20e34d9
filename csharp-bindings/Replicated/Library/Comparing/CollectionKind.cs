// What a class of collections has beside its items: an order, keys and comparers.

using System.Collections;
using System.Collections.Concurrent;
using System.Collections.Immutable;
using System.Collections.ObjectModel;
using System.Collections.Specialized;
using System.Reflection;
using System.Runtime.CompilerServices;

namespace Rsl.Comparing;

internal sealed class CollectionKind
{
    private const BindingFlags Any = BindingFlags.Instance | BindingFlags.Public | BindingFlags.NonPublic;

    private static readonly ConcurrentDictionary<Type, CollectionKind> All = [];

    /// <summary>Each property that gives a comparer, with the default one.</summary>
    private readonly (PropertyInfo Property, object? Usual)[] comparers;

    /// <summary>The collection behind a read-only view, which has the comparer.</summary>
    private readonly PropertyInfo? viewed;

    /// <summary>The default value of a struct that then has no items, not even none.</summary>
    private readonly object? unset;

    private CollectionKind(Type type)
    {
        Type? generic = type.IsGenericType ? type.GetGenericTypeDefinition() : null;
        Type[] interfaces = [.. type.GetInterfaces().Select(one => one.IsGenericType ? one.GetGenericTypeDefinition() : one)];
        bool IsAny(params Type[] kinds) => interfaces.Intersect(kinds).Any();

        comparers = [.. type.GetProperties(Any).Where(GivesComparer).Select(one => (one, UsualComparer(one.PropertyType)))];
        viewed = generic == typeof(ReadOnlyDictionary<,>) ? type.GetProperty("Dictionary", Any)
            : generic == typeof(ReadOnlySet<>) ? type.GetProperty("Set", Any)
            : null;
        unset = generic == typeof(ImmutableArray<>) || generic == typeof(ArraySegment<>) ? RuntimeHelpers.GetUninitializedObject(type) : null;
        IsMap = IsAny(typeof(IDictionary), typeof(IDictionary<,>), typeof(IReadOnlyDictionary<,>));
        HasKeys = IsMap || IsAny(typeof(ISet<>), typeof(IReadOnlySet<>), typeof(IImmutableSet<>));
        bool sorts = Array.Exists(comparers, one => one.Property.PropertyType.Name == typeof(IComparer<>).Name);
        HasOrder = HasKeys ? sorts || IsAny(typeof(IList<>), typeof(IOrderedDictionary)) : generic != typeof(ConcurrentBag<>);
        IsStack = IsOnlyItems(type) && type.Name.Contains("Stack", StringComparison.Ordinal);
        // The collections of .NET have iterators too, and that of a BlockingCollection takes the items out.
        IsComputed = (!IsOnlyItems(type) || type.IsDefined(typeof(CompilerGeneratedAttribute), inherit: false)) && type != typeof(string)
            && !IsAny(typeof(ICollection), typeof(ICollection<>), typeof(IReadOnlyCollection<>));
    }

    internal bool IsMap { get; }

    /// <summary>Whether it is a map or a set.</summary>
    internal bool HasKeys { get; }

    internal bool HasOrder { get; }

    internal bool IsStack { get; }

    /// <summary>Whether it makes its items while they are read, as a query or an iterator does. That code may have effects.</summary>
    internal bool IsComputed { get; }

    internal static CollectionKind Of(Type type) => All.GetOrAdd(type, static one => new(one));

    /// <summary>Returns the kind of a collection. A read-only view is replaced by what it shows.</summary>
    internal static CollectionKind Of(ref object collection)
    {
        CollectionKind kind = Of(collection.GetType());
        while (kind.viewed is not null)
        {
            collection = kind.viewed.GetValue(collection)!;
            kind = Of(collection.GetType());
        }
        return kind;
    }

    /// <summary>Whether the type is known to have nothing but items and comparers. A NameValueCollection lists only its keys.</summary>
    internal static bool IsOnlyItems(Type type) =>
        type.IsArray || ValueMap.Is(type) || (type.IsGenericType && type.GetGenericTypeDefinition() == typeof(ArraySegment<>))
        || (type.IsAssignableTo(typeof(IEnumerable)) && type.Namespace?.StartsWith("System.Collections", StringComparison.Ordinal) == true
            && !type.IsAssignableTo(typeof(NameObjectCollectionBase)));

    internal bool IsUnset(object collection) => unset?.Equals(collection) == true;

    internal bool UsesOrdinal(object collection) => Array.Exists(comparers, one => StringComparer.Ordinal.Equals(one.Property.GetValue(collection)));

    /// <summary>Returns the comparers other than the default ones, each with its name. Ordinal counts as a default one.</summary>
    internal (string Name, object Comparer)[] OwnComparers(object collection)
    {
        (string, object)[] own = [];
        foreach ((PropertyInfo property, object? usual) in comparers)
        {
            if (property.GetValue(collection) is object comparer && comparer != usual && !StringComparer.Ordinal.Equals(comparer))
            {
                own = [.. own, (property.Name == "ValueComparer" ? "values" : "keys", comparer)];
            }
        }
        return own;
    }

    private static bool GivesComparer(PropertyInfo property) =>
        property.Name is "Comparer" or "KeyComparer" or "ValueComparer" or "EqualityComparer" && IsOnlyItems(property.DeclaringType!);

    private static object? UsualComparer(Type declared) => declared.GenericTypeArguments is [Type compared]
        ? (declared.GetGenericTypeDefinition() == typeof(IComparer<>) ? typeof(Comparer<>) : typeof(EqualityComparer<>))
            .MakeGenericType(compared).GetProperty("Default")!.GetValue(null)
        : null;
}
