// Reads what Saver has written, and the plain JSON of System.Text.Json, which old checkpoints hold [V7-60].

using System.Globalization;
using System.Text;
using System.Text.Json;

namespace Rsl.Saving;

internal sealed class Loader : Walk
{
    private readonly Dictionary<int, object> named = [];
    private readonly HashSet<int> unfinished = [];
    private readonly HashSet<object> reused = new(ReferenceEqualityComparer.Instance);
    private readonly Dictionary<string, Type> kinds = [];

    /// <summary>The JSON of fields that this build does not have, if another place may name an object in it.</summary>
    private readonly List<byte[]> skipped = [];

    /// <summary>The unfinished objects that a part of them refers to, and what waits until they are finished.</summary>
    private readonly HashSet<int> inCycles = [];
    private readonly List<Action> waiting = [];

    private readonly object[] own;
    private readonly Action<string> onUnknown;
    private readonly HashSet<(Type Owner, string Name)> unknown = [];

    private Loader(Tokens tokens, object[] own, Action<string> onUnknown)
    {
        Tokens = tokens;
        this.own = own;
        this.onUnknown = onUnknown;
        IsExtended = Tokens.SkipIfThere(Saver.Magic);
        TellsInstances = IsExtended || Tokens.SkipIfThere(Saver.InstanceMark);
    }

    /// <summary>Counts the references to unfinished objects.</summary>
    internal int OpenReferences { get; private set; }

    internal Tokens Tokens { get; private set; }

    /// <summary>Sets the fields of an object that the checkpoint lacks. It is null for a JsonState.</summary>
    internal Action<ObjectShape, object, Field[]>? FillMissing { get; private init; }

    internal bool IsExtended { get; }

    /// <summary>Whether the save has ensured that no other object can be mistaken for a static instance.</summary>
    internal bool TellsInstances { get; }

    internal bool IsAtWrapper => IsExtended && Tokens.Current == JsonTokenType.StartObject && Tokens.ContinuesWith("\"<"u8);

    /// <param name="tokens">The checkpoint.</param>
    /// <param name="shape">The shape of the data.</param>
    /// <param name="made">The data that the factory has made.</param>
    /// <param name="own">See <see cref="PartsOf"/>.</param>
    /// <param name="onUnknown">Gets each saved name that has no field and is not listed as removed.</param>
    /// <param name="fillMissing">See <see cref="FillMissing"/>.</param>
    internal static object? Load(
        Tokens tokens, Shape shape, object? made, object[] own, Action<string> onUnknown, Action<ObjectShape, object, Field[]>? fillMissing = null)
    {
        Loader loader = new(tokens, own, onUnknown) { FillMissing = fillMissing };
        loader.Tokens.Next();
        Template? template = made is not null && shape.For(made) is CollectionShape items ? new(items, items.ComparerOf(made), IsOwn: true) : null;
        object? data = loader.Read(shape, new(template is null || loader.Owns(made!) ? made : null, template));
        loader.Tokens.ExpectEnd();
        return data;
    }

    /// <summary>New data, and the objects in its fields. A load may change those, unless all objects of the class share them.</summary>
    internal static object[] PartsOf(object? data, Shape shape) => data is null ? []
        : [data, .. (shape as ObjectShape)?.Fields.Select(one => one.Info.GetValue(data)).OfType<object>() ?? []];

    /// <summary>Reflection would turn null into an empty struct, which has the same digest.</summary>
    internal object? Checked(object? value, Type declared, string place)
    {
        bool losesNull = value is null && declared.IsValueType && Nullable.GetUnderlyingType(declared) is null;
        // A JsonState takes null for such a struct, because its checkpoints may hold that.
        return losesNull && (FillMissing is not null || ValueList.ItemOf(declared) is not null || ValueMap.Is(declared))
            ? throw new JsonException($"The checkpoint has null for {place}. Make that {Records.TypeCheck.NameOf(declared)} nullable.")
            : value;
    }

    internal bool Owns(object made) => Array.Exists(own, one => one == made);

    /// <summary>Whether a load may go into an object that a constructor has made. It may have put that object into two fields.</summary>
    internal bool Reuses(object made) => reused.Add(made);

    /// <summary>Makes an object known before its parts are read, because they may refer to it.</summary>
    internal void Name(int id, object value)
    {
        if (id != 0)
        {
            named[id] = value;
        }
    }

    /// <summary>
    /// Runs an action as soon as every object that was read after the mark has its fields. The mark is an earlier value of
    /// <see cref="OpenReferences"/>.
    /// </summary>
    internal void WhenComplete(int mark, Action action)
    {
        if (mark == OpenReferences || inCycles.Count == 0)
        {
            action();
            return;
        }
        waiting.Add(action);
    }

    /// <summary>Skips a field that the type does not have. The current token is its name.</summary>
    internal void SkipField(Type owner)
    {
        string name = Tokens.Text();
        if (unknown.Add((owner, name)) && !RemovedFieldsAttribute.Of(owner).Contains(name))
        {
            onUnknown($"{owner.Name}.{name}");
        }
        Tokens.Next();
        ReadOnlySpan<byte> json = Tokens.WholeValue();
        if (json.IndexOf("{\"<id>\":"u8) >= 0)
        {
            skipped.Add([.. json]);
        }
    }

    internal object? Read(Shape shape, Place place = default)
    {
        if (NeedsStack)
        {
            return ReadOnNewStack(shape, place);
        }
        if (Enter() > MaxDepth + 1)
        {
            throw new JsonException($"The checkpoint is nested more than {MaxDepth} levels deep.");
        }
        object? value = IsAtWrapper ? ReadWrapped(shape, place)
            : Tokens.Current == JsonTokenType.Null && shape is not LeafShape ? null
            : shape.Read(this, place);
        Leave();
        return value;
    }

    private static object ComparerOf(string name) => name.Split(':') switch
    {
        [nameof(ReferenceEqualityComparer)] => ReferenceEqualityComparer.Instance,
        [string culture, string options] => CompareInfo.GetCompareInfo(culture).GetStringComparer(Enum.Parse<CompareOptions>(options)),
        _ => StringComparer.FromComparison(Enum.Parse<StringComparison>(name)),
    };

    private object? ReadOnNewStack(Shape shape, Place place)
    {
        object? value = null;
        OnNewStack(() => value = Read(shape, place));
        return value;
    }

    private object? ReadWrapped(Shape shape, Place place)
    {
        object? value = null;
        while (Tokens.Next() == JsonTokenType.PropertyName)
        {
            string name = Tokens.Text();
            Tokens.Next();
            switch (name)
            {
                case "<ref>":
                    value = Named(int.Parse(Tokens.Bytes, CultureInfo.InvariantCulture), shape);
                    break;
                case "<id>":
                    place = place with { Id = int.Parse(Tokens.Bytes, CultureInfo.InvariantCulture) };
                    unfinished.Add(place.Id);
                    break;
                case "<kind>":
                    shape = Shape.Of(Kind(Tokens.Text(), shape));
                    break;
                case "<length>" when shape.Type.IsArray:
                    place = place with { Made = Array.CreateInstance(shape.Type.GetElementType()!, int.Parse(Tokens.Bytes, CultureInfo.InvariantCulture)) };
                    break;
                case "<comparer>":
                    place = place with { ComparerMark = OpenReferences };
                    object? order = Read(Shape.Of(typeof(object)));
                    place = place with { Template = new(place.Template?.Shape ?? shape, order is string known ? ComparerOf(known) : order, IsOwn: true) };
                    break;
                case "<static>":
                    place = place with { Instance = Tokens.Text() };
                    break;
                case "<value>":
                    value = shape.Read(this, place);
                    break;
                default:
                    throw new JsonException($"A later release has written {name} into the checkpoint.");
            }
        }
        if (unfinished.Remove(place.Id))
        {
            Name(place.Id, value!);
        }
        if (inCycles.Remove(place.Id) && inCycles.Count == 0)
        {
            waiting.ForEach(action => action());
            waiting.Clear();
        }
        return value;
    }

    private object? Named(int id, Shape shape)
    {
        if (unfinished.Contains(id))
        {
            OpenReferences++;
            inCycles.Add(id);
        }
        if (named.TryGetValue(id, out object? value))
        {
            return value;
        }
        byte[] begin = Encoding.UTF8.GetBytes($"{{\"<id>\":{id},");
        byte[] json = skipped.Find(one => !unfinished.Contains(id) && one.AsSpan().IndexOf(begin) >= 0)
            ?? throw new JsonException($"A shared {shape.Type} contains itself. Use a List, a HashSet or a Dictionary there.");
        (Tokens outer, int at) = (Tokens, json.AsSpan().IndexOf(begin));
        Tokens = new(new MemoryStream(json, at, json.Length - at));
        Tokens.Next();
        value = Read(shape);
        Tokens = outer;
        return value;
    }

    private Type Kind(string name, Shape declared)
    {
        static Type? Find(string part) => AppDomain.CurrentDomain.GetAssemblies().Append(typeof(System.Collections.Immutable.ImmutableList).Assembly)
            .Append(typeof(System.Collections.Concurrent.ConcurrentBag<>).Assembly).Append(typeof(SortedSet<>).Assembly)
            .Select(assembly => assembly.GetType(part)).FirstOrDefault(type => type is not null);
        Type? kind = (declared as ObjectShape)?.WithTag(name) ?? kinds.GetValueOrDefault(name)
            ?? Type.GetType(name, null, (_, part, _) => declared.Type.Assembly.GetType(part) ?? Find(part));
        return kind?.IsAssignableTo(declared.Type) == true ? kinds[name] = kind : throw new JsonException(
            $"The checkpoint has a {name}, which is no {declared.Type} in this build. "
            + $"If it has a new name, give {declared.Type.Name} the attribute [JsonDerivedType(typeof(NewName), \"{name}\")], which changes the digest.");
    }
}
