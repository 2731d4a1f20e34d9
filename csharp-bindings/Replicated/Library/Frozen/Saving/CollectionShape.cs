// A collection, which is saved as its items. Those of a dictionary are its pairs.

using System.Collections;
using System.Collections.Frozen;
using System.Collections.Immutable;
using System.Reflection;
using System.Text.Json;

namespace Rsl.Saving;

internal sealed class CollectionShape : Shape
{
    private const string Immutable = "System.Collections.Immutable";

    private readonly Type item;
    private readonly bool isMap;
    private readonly bool isSet;
    private readonly bool isStack;
    private readonly PropertyInfo? comparer;
    private readonly object? usualComparer;

    /// <summary>The items of a priority queue.</summary>
    private readonly PropertyInfo? unordered;

    /// <summary>
    /// The method that adds an item, or all items of a priority queue. It is null unless the collection is created empty and then filled.
    /// </summary>
    private readonly MethodInfo? add;

    /// <summary>The static method that creates an immutable collection from its items.</summary>
    private readonly MethodInfo? create;

    internal CollectionShape(Type type, Type item)
        : base(type)
    {
        this.item = item;
        string[] interfaces = [.. type.GetInterfaces().Append(type).Select(one => one.Name)];
        isMap = interfaces.Any(name => name is "IDictionary`2" or "IReadOnlyDictionary`2");
        isSet = interfaces.Any(name => name is "ISet`1" or "IReadOnlySet`1" or "IImmutableSet`1");
        isStack = type.GetMethod("Push", [item]) is not null;
        unordered = type.GetProperty("UnorderedItems");
        comparer = IsOfPlatform(type) ? type.GetProperty("Comparer") ?? type.GetProperty("KeyComparer") : null;
        if (comparer?.PropertyType is { GenericTypeArguments: [Type key] } kind)
        {
            Sorts = kind.GetGenericTypeDefinition() == typeof(IComparer<>);
            usualComparer = (Sorts ? typeof(Comparer<>) : typeof(EqualityComparer<>)).MakeGenericType(key).GetProperty("Default")!.GetValue(null);
        }
        create = type.IsInterface ? null : Factory();
        add = type.IsArray || type.IsAbstract || create is not null || !HasEmptyConstructor() ? null : Adder();
    }

    internal override string? Flaw => CanBuild || Type.IsInterface ? null : "no constructor makes it empty, or no method adds an item. Use a collection of .NET";

    internal override bool HasIdentity => add is not null || Type.IsArray;

    internal override IEnumerable<(string? Name, Shape Shape)> Parts => (isMap ? item.GenericTypeArguments : [item]).Select(one => ((string?)null, Of(one)));

    internal override bool IsMutable => Type.Namespace is not ("System.Collections.Immutable" or "System.Collections.Frozen")
        && !Type.Name.StartsWith("IReadOnly", StringComparison.Ordinal);

    internal bool CanRefill => add is not null;

    private bool Sorts { get; }

    private bool CanBuild => Type.IsArray || add is not null || create is not null;

    private bool HasOrder => !isMap && !isSet && unordered is null && Type.Name != "ConcurrentBag`1";

    private Shape Item => field ??= Of(item);

    /// <summary>Null unless the items are the pairs of a dictionary.</summary>
    private PairHasher? PairHasher => field ??= isMap && item.Name == "KeyValuePair`2" ? PairHasher.For(item) : null;

    private Type Items => typeof(IEnumerable<>).MakeGenericType(item);

    /// <summary>
    /// The shape that a checkpoint names for such a collection. One that cannot be constructed is loaded as the default collection of its
    /// family.
    /// </summary>
    internal Shape Named => CanBuild ? this : Of(UsualType());

    /// <summary>The collection that a load creates for this declared type if the JSON names no other.</summary>
    private CollectionShape Usual => field ??= CanBuild ? this : UsualType() is Type usual && usual.IsAssignableTo(Type) ? (CollectionShape)Of(usual) : this;

    /// <summary>In a field of an interface type, a program cannot tell the collections of one family apart.</summary>
    private object Family => Sorts || Type.Name == "OrderedDictionary`2" || (add is not null && !IsOfPlatform(Type)) ? Type
        : isMap ? nameof(isMap) : isSet ? nameof(isSet)
        : add is null || Type.Name == "List`1" ? (isStack || Type.Name == "ImmutableQueue`1" ? Type : nameof(IList)) : Type;

    internal static Type? ItemOf(Type type) =>
        type.IsArray ? (type.IsSZArray ? type.GetElementType() : null)
        : IsOfPlatform(type) && type.Name == "PriorityQueue`2" ? typeof(ValueTuple<,>).MakeGenericType(type.GenericTypeArguments)
        : type.GetInterfaces().Append(type).FirstOrDefault(one => one.Name == "IEnumerable`1")?.GenericTypeArguments[0];

    /// <summary>Returns the comparer of a collection, or null if that is the default one.</summary>
    internal object? ComparerOf(object value) =>
        comparer?.GetValue(value) is var own && own != usualComparer && (Sorts || own != StringComparer.Ordinal) ? own : null;

    internal object? Empty() => Usual.CanBuild ? Usual.Build([], null) : null;

    internal override bool Implies(Shape actual, Template? template) =>
        Type.IsInterface ? actual is CollectionShape own && own.Family.Equals(Target(template).Family) : actual == this;

    internal override void Write(object value, Shape declared, Saver saver)
    {
        if (declared.Flaw is string flaw)
        {
            throw saver.Refusal(Type, flaw);
        }
        // A field that is declared for objects may hold a list of strings. A load gives it a list of objects.
        CollectionShape saved = declared as CollectionShape ?? this;
        if (saved.isMap && ((ObjectShape)Item).Fields is [Field key, Field mapped]
            && ItemsOf(value).All(one => key.Shape is LeafShape names && names.IsName(key.Info.GetValue(one)!)))
        {
            saver.Json?.WriteStartObject();
            foreach (object? one in ItemsOf(value))
            {
                if (saver.Json is not null)
                {
                    ((LeafShape)key.Shape).WriteName(saver.Json, key.Info.GetValue(one)!);
                }
                saver.Write(mapped.Info.GetValue(one), mapped.Shape);
            }
            saver.Json?.WriteEndObject();
            return;
        }
        // Plain JSON has no list of pairs, and holds a stack in the reverse order.
        if (saved.isMap || (isStack && ItemsOf(value).Skip(1).Any()))
        {
            saver.Extend();
        }
        saver.Json?.WriteStartArray();
        foreach (object? one in ItemsOf(value))
        {
            saver.Write(one, saved.Item);
        }
        saver.Json?.WriteEndArray();
    }

    internal override object? Read(Loader loader, Place place)
    {
        CollectionShape target = Target(place.Template);
        if (!target.CanBuild)
        {
            throw new NotSupportedException($"JsonState cannot load {Type}: {Flaw}.");
        }
        object? order = place.Template?.Comparer is object own && target.comparer?.PropertyType.IsInstanceOfType(own) == true ? own : null;
        if (place is { Id: not 0, Made: Array shared } && target.Type.IsArray)
        {
            loader.Name(place.Id, shared);
            target.ArrayOf(target.ReadItems(loader)).CopyTo(shared, 0);
            return shared;
        }
        if (target.add is null)
        {
            return target.Build(target.ReadItems(loader), order);
        }
        bool isKept = place.Made?.GetType() == target.Type
            && (place.ComparerMark is null || Saver.AreAlike(target.ComparerOf(place.Made), order)) && loader.Reuses(place.Made);
        object value = isKept ? place.Made! : target.New(order);
        loader.Name(place.Id, value);
        int mark = place.ComparerMark ?? loader.OpenReferences;
        List<object?> items = target.ReadItems(loader);
        if (target.HasOrder)
        {
            return target.Fill(value, items);
        }
        // The comparer, or the hash code of a key, may depend on an object that is still being read.
        loader.WhenComplete(mark, () => target.Fill(value, items));
        return value;
    }

    internal void Refill(object target, object loaded) => Fill(target, [.. ItemsOf(loaded)]);

    internal object CopyIfMutable(object value) => add is null ? value : Build([.. ItemsOf(value)], ComparerOf(value));

    internal override ulong Hash(object value, Digester digester)
    {
        // The order shows whether a load has given the collection the same comparer.
        (ulong sum, bool hasOrder) = (0, HasOrder || (Sorts && unordered is null && ComparerOf(value) is object order && !Saver.CanSave(order)));
        if (!hasOrder && PairHasher?.Hash(value, ((ObjectShape)Item).Fields, digester) is ulong ofPairs)
        {
            return ofPairs;
        }
        foreach (object? one in ItemsOf(value))
        {
            sum = hasOrder ? Digester.Mix(sum, digester.Hash(one, Item)) : sum + Digester.Mix(1, digester.Hash(one, Item));
        }
        return sum;
    }

    internal CollectionShape Target(Template? template) =>
        Type.IsInterface && template?.Shape is CollectionShape { add: not null } made && made.item == item ? made : Usual;

    private Type UsualType() => (Type.Name switch
    {
        "IImmutableList`1" => typeof(ImmutableList<>),
        "IImmutableSet`1" => typeof(ImmutableHashSet<>),
        "IImmutableQueue`1" => typeof(ImmutableQueue<>),
        "IImmutableStack`1" => typeof(ImmutableStack<>),
        "IImmutableDictionary`2" => typeof(ImmutableDictionary<,>),
        _ => isMap ? typeof(Dictionary<,>) : isSet ? typeof(HashSet<>) : typeof(List<>),
    }).MakeGenericType(isMap ? item.GenericTypeArguments : [item]);

    private bool HasEmptyConstructor() => Type.GetConstructor(Declared, []) is not null;

    private MethodInfo? Adder() =>
        Type.GetMethod("EnqueueRange", [Items]) ?? Type.GetMethod("Enqueue", [item]) ?? Type.GetMethod("Push", [item])
        ?? (Type.IsAssignableTo(typeof(ICollection<>).MakeGenericType(item)) ? typeof(ICollection<>).MakeGenericType(item) : Type).GetMethod("Add", [item]);

    private MethodInfo? Factory()
    {
        string name = Type.Name.Split('`')[0];
        (Type? owner, string method) = Type.Namespace == Immutable ? (typeof(ImmutableList).Assembly.GetType($"{Immutable}.{name}"), "CreateRange")
            : Type.Namespace == typeof(FrozenSet).Namespace && Type.IsVisible ? (typeof(FrozenSet).Assembly.GetType($"{Type.Namespace}.{name}"), $"To{name}")
            : ValueList.ItemOf(Type) is not null ? (typeof(ValueList), nameof(ValueList.CreateRange))
            : ValueMap.Is(Type) ? (typeof(ValueMap), nameof(ValueMap.CreateRange))
            : (null, "");
        Type[] wanted = comparer is null ? [Items] : method == "CreateRange" ? [comparer.PropertyType, Items] : [Items, comparer.PropertyType];
        return owner?.GetMethods().Where(one => one.Name == method && one.GetGenericArguments().Length == Type.GenericTypeArguments.Length)
            .Select(one => one.MakeGenericMethod(Type.GenericTypeArguments))
            .FirstOrDefault(one => one.GetParameters().Select(parameter => parameter.ParameterType).SequenceEqual(wanted));
    }

    /// <summary>An ImmutableArray that was never assigned counts as empty.</summary>
    internal IEnumerable<object?> ItemsOf(object value) =>
        Type.IsValueType && Type.GetProperty("IsDefault")?.GetValue(value) is true ? [] : ((IEnumerable)(unordered?.GetValue(value) ?? value)).Cast<object?>();

    internal List<object?> ReadItems(Loader loader)
    {
        (List<object?> items, Tokens tokens) = ([], loader.Tokens);
        if (isMap && tokens.Current == JsonTokenType.StartObject && ((ObjectShape)Item).Fields is [Field key, Field mapped])
        {
            while (tokens.Next() != JsonTokenType.EndObject)
            {
                object pair = Activator.CreateInstance(item)!;
                key.Info.SetValue(pair, (key.Shape as LeafShape ?? throw new JsonException($"The checkpoint has texts as the keys of {Type}.")).ReadName(tokens));
                tokens.Next();
                mapped.Info.SetValue(pair, loader.Checked(loader.Read(mapped.Shape), mapped.Info.FieldType, "a value of a dictionary"));
                items.Add(pair);
            }
            return items;
        }
        tokens.Expect(JsonTokenType.StartArray, Type);
        while (tokens.Next() != JsonTokenType.EndArray)
        {
            items.Add(loader.Checked(loader.Read(Item), item, "an item of a collection"));
        }
        return items;
    }

    internal object New(object? order) => order is null
        ? Activator.CreateInstance(Type, nonPublic: true)!
        : Type.GetConstructor([comparer!.PropertyType])!.Invoke([order]);

    private Array ArrayOf(List<object?> items)
    {
        Array array = Array.CreateInstance(item, items.Count);
        for (int at = 0; at < items.Count; at++)
        {
            array.SetValue(items[isStack ? items.Count - 1 - at : at], at);
        }
        return array;
    }

    internal object Build(List<object?> items, object? order) =>
        add is not null ? Fill(New(order), items)
        : create is null ? ArrayOf(items)
        : create.Invoke(null, [.. create.GetParameters().Select(one => one.ParameterType == Items ? ArrayOf(items) : order)])!;

    internal object Fill(object value, List<object?> items)
    {
        if (ItemsOf(value).Any())
        {
            (add!.DeclaringType!.GetMethod("Clear", []) ?? throw new NotSupportedException($"{Type} has no method Clear.")).Invoke(value, null);
        }
        object?[] argument = [null];
        foreach (object? one in unordered is not null ? [ArrayOf(items)] : isStack ? Enumerable.Reverse(items) : items)
        {
            argument[0] = one;
            add!.Invoke(value, BindingFlags.DoNotWrapExceptions, null, argument, null);
        }
        return value;
    }
}
