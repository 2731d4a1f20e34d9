// A class, record, struct or tuple, which is saved as its fields.

using System.Globalization;
using System.Reflection;
using System.Runtime.CompilerServices;
using System.Text.Json;
using System.Text.Json.Serialization;

namespace Rsl.Saving;

/// <summary>One saved field.</summary>
internal sealed class Field(string name, FieldInfo info, MemberInfo owner)
{
    internal string Name => name;

    internal FieldInfo Info => info;

    internal JsonEncodedText Encoded { get; } = JsonEncodedText.Encode(name);

    internal ulong NameHash { get; } = Digester.HashText(name);

    /// <summary>Plain JSON may lack it when it is null or zero.</summary>
    internal bool MayBeLeftOut { get; } =
        owner.GetCustomAttribute<JsonIgnoreAttribute>()?.Condition is JsonIgnoreCondition.WhenWritingDefault or JsonIgnoreCondition.WhenWritingNull;

    internal bool IsRequired => owner.IsDefined(typeof(RequiredMemberAttribute)) || owner.IsDefined(typeof(JsonRequiredAttribute));

    internal Shape Shape => field ??= owner.GetCustomAttribute<JsonConverterAttribute>() is { } attribute && IsVisible
        ? new LeafShape(info.FieldType, attribute.CreateConverter(info.FieldType) ?? (JsonConverter)Activator.CreateInstance(attribute.ConverterType!)!)
        : Shape.Of(info.FieldType);

    /// <summary>The stored format uses the converters only of such members, as System.Text.Json does.</summary>
    private bool IsVisible => owner is FieldInfo { IsPublic: true } or PropertyInfo { GetMethod.IsPublic: true } || owner.IsDefined(typeof(JsonIncludeAttribute));
}

/// <param name="type">Its type.</param>
/// <param name="platform">The nearest of its base classes that is not the program's own.</param>
internal sealed class ObjectShape(Type type, Type platform) : Shape(type)
{
    private readonly string tagName = type.GetCustomAttribute<JsonPolymorphicAttribute>(inherit: false)?.TypeDiscriminatorPropertyName ?? "$type";

    private readonly JsonDerivedTypeAttribute[] derived =
        [.. type.GetCustomAttributes<JsonDerivedTypeAttribute>(inherit: false).Where(one => one.TypeDiscriminator is not null)];

    internal Field[] Fields { get; } = FieldsWithOwnNames(type);

    internal Constructor Constructor => field ??= new(this);

    internal override string? Flaw => Type.IsDefined(typeof(InlineArrayAttribute)) ? "only its first item is saved. Use an array"
        : platform != Type && platform.GetFields(Declared).Length > 0
        ? $"the fields of its base class {platform.Name} are not saved. Derive it from a class of your own"
        : null;

    internal override bool HasIdentity => identity ??= !Type.IsValueType && (!HasReadOnlyFields || (!HasEquals && Instances.Length == 0));

    internal override IEnumerable<(string? Name, Shape Shape)> Parts =>
        [.. Fields.Select(one => (one.Name, one.Shape)), .. derived.Select(one => ((string?)null, Of(one.DerivedType)))];

    internal override bool IsMutable => !Type.IsValueType && (!HasReadOnlyFields || Type.IsAbstract || Type == typeof(object));

    /// <summary>Whether anything in such an object can change, so that two equal ones must stay apart.</summary>
    private bool HasMutablePart => hasMutablePart ??= ReachesMutable(this, []);

    private bool HasReadOnlyFields { get; } = FieldsWithOwnNames(type).All(one => one.Info.IsInitOnly);

    private bool HasEquals { get; } = !type.IsInterface && type.GetMethod(nameof(Equals), [typeof(object)])?.DeclaringType != typeof(object);

    /// <summary>Only a constructor can give a value to a delegate or an ignored field.</summary>
    private bool HasUnsavedFields { get; } = Ancestors(type).Sum(one => one.GetFields(Declared).Length) > FieldsOf(type).Count();

    /// <summary>The objects of a class without a public constructor that it or a base class keeps in static fields, as an enum would.</summary>
    private (string Name, object Value)[] Instances => field ??= Type.IsValueType || (Type.GetConstructors().Length > 0 && !(Type.IsNestedPrivate && Type.DeclaringType == Type.BaseType)) ? []
        : [.. Ancestors(Type).SelectMany(one => one.GetFields(BindingFlags.Static | BindingFlags.Public | BindingFlags.NonPublic | BindingFlags.DeclaredOnly))
            .Where(one => one.IsInitOnly && one.FieldType.IsAssignableFrom(Type) && one.GetValue(null)?.GetType() == Type)
            .Select(one => (one.Name, one.GetValue(null)!))];

    private bool? identity;
    private bool? hasMutablePart;

    internal static bool IsTuple(Type type) => IsOfPlatform(type) && (type.IsAssignableTo(typeof(ITuple)) || type.Name == "KeyValuePair`2");

    /// <summary>The name or number that [JsonDerivedType] gives a type in a place of this one.</summary>
    internal object? TagOf(Shape actual) => derived.Length == 0 ? null : Array.Find(derived, one => one.DerivedType == actual.Type)?.TypeDiscriminator;

    internal Type? WithTag(string tag) =>
        Array.Find(derived, one => Convert.ToString(one.TypeDiscriminator, CultureInfo.InvariantCulture) == tag)?.DerivedType;

    /// <summary>
    /// Returns null unless a load could mistake the value for a different object that is a static instance. Otherwise it returns the name
    /// of the static field that holds the value, or an empty string if none does.
    /// </summary>
    internal string? InstanceName(object value)
    {
        foreach ((_, object known) in Instances)
        {
            if (known == value || Resembles(known, value))
            {
                return known == value || IsEqualValue(known, value) ? null : NameOfInstance(value);
            }
        }
        return null;
    }

    /// <summary>Whether plain JSON would give back a static instance that a program can tell from the value.</summary>
    internal bool LoadsAsAnother(object value) =>
        Instances.Length > 0 && InstanceLike(value, null) is var loaded && loaded != value && !IsEqualValue(loaded, value);

    internal bool IsInstance(object value) => Instances.Length > 0 && NameOfInstance(value) != "";

    internal override bool Implies(Shape actual, Template? template) => actual == this || (actual is ObjectShape && TagOf(actual) is not null);

    internal override void Write(object value, Shape declared, Saver saver)
    {
        (value as IJsonOnSerializing)?.OnSerializing();
        saver.Json?.WriteStartObject();
        if (declared is ObjectShape parent && parent.TagOf(this) is object tag)
        {
            saver.Json?.WritePropertyName(parent.tagName);
            saver.Write(tag, Of(tag.GetType()));
        }
        for (int at = 0; at < Fields.Length; at++)
        {
            Field one = Fields[at];
            saver.Json?.WritePropertyName(one.Encoded);
            saver.Field = (Type, one.Name);
            saver.Write(one.Info.GetValue(value), one.Shape, one.Shape is CollectionShape ? Constructor.Templates[at] : null);
        }
        saver.Json?.WriteEndObject();
        (value as IJsonOnSerialized)?.OnSerialized();
    }

    internal override object? Read(Loader loader, Place place)
    {
        Tokens tokens = loader.Tokens;
        tokens.Expect(JsonTokenType.StartObject, Type);
        if (tokens.Next() != JsonTokenType.PropertyName || derived.Length == 0 || tokens.Text() != tagName)
        {
            return ReadFields(loader, place);
        }
        tokens.Next();
        string tag = tokens.Text();
        tokens.Next();
        return WithTag(tag) is Type kind && Of(kind) is ObjectShape shape
            ? shape.ReadFields(loader, place)
            : throw new JsonException($"{Type} has no [JsonDerivedType] with the name \"{tag}\".");
    }

    internal override ulong Hash(object value, Digester digester)
    {
        (ulong sum, Digester.Column[]? columns) = (0, platform == Type ? null : digester.ColumnsOf(this));
        for (int at = 0; at < Fields.Length; at++)
        {
            ulong hash = digester.Hash(Fields[at].Info.GetValue(value), Fields[at].Shape);
            sum += columns?[at].Counts(hash) != false && hash != 0 ? Digester.Mix(Fields[at].NameHash, hash) : 0;
        }
        return sum;
    }

    private static IEnumerable<Type> Ancestors(Type? type) => type is null || IsOfPlatform(type) ? [] : Ancestors(type.BaseType).Prepend(type);

    /// <summary>A base class may have a field with the same name.</summary>
    private static Field[] FieldsWithOwnNames(Type type)
    {
        if (IsTuple(type))
        {
            static string NameOf(string field) => field switch { "key" => "Key", "value" => "Value", _ => field.Replace("m_", "") };
            return [.. type.GetFields(Declared).Select(one => new Field(NameOf(one.Name), one, one))];
        }
        List<Field> all = [];
        foreach ((string name, FieldInfo info, MemberInfo owner) in FieldsOf(type))
        {
            string own = name;
            while (all.Exists(one => one.Name == own))
            {
                own = $"base.{own}";
            }
            all.Add(new(own, info, owner));
        }
        return [.. all];
    }

    private static bool ReachesMutable(Shape shape, HashSet<Shape> seen) =>
        seen.Add(shape) && (shape.IsMutable || shape.Parts.Any(part => ReachesMutable(part.Shape, seen)));

    /// <summary>Reads the fields of an object. The current token is the first name, or the end of the object.</summary>
    private object ReadFields(Loader loader, Place place)
    {
        if (Type.IsAbstract)
        {
            throw new JsonException($"The checkpoint does not say which kind of {Type} it has.");
        }
        // A record may be a constant that other code shares.
        bool isKept = place.Made?.GetType() == Type && !Type.IsValueType && !HasEquals && Instances.Length == 0 && loader.Reuses(place.Made);
        object value = isKept ? place.Made! : RuntimeHelpers.GetUninitializedObject(Type);
        bool isMade = isKept || Constructor.RunWithoutArguments(value);
        loader.Name(place.Id, value);
        (Tokens tokens, Loaded[] values, int mark) = (loader.Tokens, new Loaded[Fields.Length], loader.OpenReferences);
        for (int at = 0; tokens.Current == JsonTokenType.PropertyName; tokens.Next(), at++)
        {
            at = IndexOf(tokens, at);
            if (at < 0)
            {
                loader.SkipField(Type);
                continue;
            }
            tokens.Next();
            values[at] = ReadField(loader, value, at, isMade, isKept);
        }
        Field[] missing = loader.FillMissing is null ? [] : [.. Fields.Where((_, at) => !values[at].IsRead)];
        if (isMade)
        {
            (value as IJsonOnDeserializing)?.OnDeserializing();
        }
        else
        {
            Construct(loader, value, values, mark);
        }
        for (int at = 0; at < Fields.Length; at++)
        {
            if (values[at] is { IsRead: true, Value: not Unsorted })
            {
                Fields[at].Info.SetValue(value, values[at].Value);
            }
        }
        foreach (Loaded one in values)
        {
            if (one is { Items: { } items, Value: object collection })
            {
                ((CollectionShape)Of(collection.GetType())).Fill(collection, items);
            }
        }
        for (int at = 0; at < Fields.Length; at++)
        {
            if (values[at].Value is Unsorted items && Fields[at].Info is FieldInfo field)
            {
                loader.WhenComplete(mark, () => field.SetValue(value, items.SortedLike(field.GetValue(value))));
            }
        }
        if (missing.Length > 0)
        {
            loader.FillMissing!(this, value, missing);
        }
        if (value is IJsonOnDeserialized listener)
        {
            loader.WhenComplete(mark, listener.OnDeserialized);
        }
        // Plain JSON without the mark holds a static instance and an equal object alike. Mutable objects must stay apart, or they would share later
        // changes.
        bool isOwn = Instances.Length == 0 || place.Instance == "" || (HasMutablePart && !loader.TellsInstances);
        return isOwn ? value : InstanceLike(value, place.Instance);
    }

    private Loaded ReadField(Loader loader, object value, int at, bool isMade, bool isKept)
    {
        (Field one, Template? template, bool isWrapped, int mark) = (Fields[at], Constructor.Templates[at], loader.IsAtWrapper, loader.OpenReferences);
        if (template is { Comparer: object order, Shape: CollectionShape sorted } && !Saver.CanSave(order) && !isWrapped && loader.Tokens.Current != JsonTokenType.Null)
        {
            return new(IsRead: true, new Unsorted(sorted, sorted.ReadItems(loader)), IsWrapped: true, IsComplete: false);
        }
        // Plain JSON holds no comparers. The comparer of a sample object may drop or refuse items, so they wait for the one from the
        // constructor.
        if (!isMade && Constructor.TakesOnlyFields && !loader.IsExtended && loader.Tokens.Current != JsonTokenType.Null
            && template is { Comparer: object sample, Shape: CollectionShape { CanRefill: true } shape }
            && (one.Shape as CollectionShape)?.Target(template) == shape)
        {
            List<object?> items = shape.ReadItems(loader);
            return new(IsRead: true, shape.Build(Constructor.Takes(at) ? items : [], sample), IsWrapped: false, IsComplete: true, items);
        }
        // The code that created a reused object may have put a shared collection into it.
        object? made = isMade && template is { IsOwn: true } && one.Info.GetValue(value) is object own && (!isKept || loader.Owns(own)) ? own : null;
        object? read = loader.Checked(loader.Read(one.Shape, new(made, template)), one.Info.FieldType, one.Name);
        if (one.Shape is LeafShape && !isMade)
        {
            // An immutable set further down may hold this object, and asks for its hash code at once.
            one.Info.SetValue(value, read);
        }
        return new(IsRead: true, read, isWrapped, IsComplete: mark == loader.OpenReferences);
    }

    /// <summary>Runs a constructor with parameters, and moves loaded items into the collections that it has made.</summary>
    private void Construct(Loader loader, object value, Loaded[] values, int mark)
    {
        for (int at = 0; at < Fields.Length && !Constructor.TakesOnlyFields; at++)
        {
            values[at] = values[at].IsRead || !Fields[at].MayBeLeftOut ? values[at] : new(IsRead: true, null, IsWrapped: false, IsComplete: true);
        }
        bool isNeeded = Constructor.TakesOnlyFields || HasUnsavedFields || Array.Exists(values, one => !one.IsRead || one.Value is Unsorted);
        bool hasFailed = isNeeded && !Constructor.Run(value, values);
        (value as IJsonOnDeserializing)?.OnDeserializing();
        object? twin = null;
        for (int at = 0; at < Fields.Length && isNeeded; at++)
        {
            if (values[at] is not { IsWrapped: false, Value: object read } || Fields[at].Shape is not CollectionShape
                || Fields[at].Info.GetValue(value) is not object made || Of(made.GetType()) is not CollectionShape { CanRefill: true } shape
                || read.GetType() != shape.Type)
            {
                continue;
            }
            // A comparer from invented arguments must not replace the loaded one.
            if (Saver.AreAlike(shape.ComparerOf(made), shape.ComparerOf(read)) ? !HasUnsavedFields : !Constructor.TakesOnlyFields)
            {
                continue;
            }
            // An ignored field may refer to the collection. A second object shows whether it is this object's own, or a static one.
            if (twin is null)
            {
                Constructor.Run(twin = RuntimeHelpers.GetUninitializedObject(Type), values);
            }
            object target = Fields[at].Info.GetValue(twin) != made && loader.Reuses(made) ? made : shape.New(shape.ComparerOf(made));
            loader.WhenComplete(mark, () => shape.Refill(target, read));
            values[at] = values[at] with { Value = target };
        }
        foreach (FieldInfo field in hasFailed ? Ancestors(Type).SelectMany(one => one.GetFields(Declared)) : [])
        {
            if (field.GetValue(value) is null && Of(field.FieldType) is CollectionShape shape
                && new NullabilityInfoContext().Create(field).ReadState != NullabilityState.Nullable)
            {
                field.SetValue(value, shape.Empty());
            }
        }
    }

    private string NameOfInstance(object value) => Array.Find(Instances, one => one.Value == value).Name ?? "";

    /// <summary>Compares only texts, numbers and the like, so that a save stays quick.</summary>
    private bool Resembles(object known, object value) => Array.TrueForAll(Fields, one =>
        one.Shape is not LeafShape || one.Info.GetValue(known) is not ((string or ValueType) and var own) || own.Equals(one.Info.GetValue(value)));

    private bool IsEqualValue(object known, object value) =>
        HasReadOnlyFields && HasEquals && Array.TrueForAll(Fields, one => Equals(one.Info.GetValue(known), one.Info.GetValue(value)));

    /// <summary>The values decide if the checkpoint names no static field, or one that this build has renamed.</summary>
    private object InstanceLike(object value, string? name)
    {
        bool IsSame(Field one, object known) => (one.Info.GetValue(known), one.Info.GetValue(value)) is var (own, read)
            && (Equals(own, read) || (own is not null && Digester.OfAllValues(own, one.Shape) == Digester.OfAllValues(read, one.Shape)));
        bool Fits(object known) => Resembles(known, value) && Fields.All(one => IsSame(one, known));
        return Array.Find(Instances, one => one.Name == name && Fits(one.Value)).Value ?? Array.Find(Instances, one => Fits(one.Value)).Value ?? value;
    }

    private int IndexOf(Tokens tokens, int expected)
    {
        if (expected < Fields.Length && tokens.Bytes[1..^1].SequenceEqual(Fields[expected].Encoded.EncodedUtf8Bytes))
        {
            return expected;
        }
        string name = tokens.Text();
        return Array.FindIndex(Fields, one => one.Name == name);
    }
}

/// <summary>What a checkpoint has for one field.</summary>
/// <param name="IsRead">Whether the checkpoint has the field.</param>
/// <param name="Value">The value.</param>
/// <param name="IsWrapped">The value may be shared, or has a type or comparer of its own.</param>
/// <param name="IsComplete">It leads to no object that is still being read.</param>
/// <param name="Items">If not null, the value is a collection that gets these items when its owner has all its fields.</param>
internal readonly record struct Loaded(bool IsRead, object? Value, bool IsWrapped, bool IsComplete, List<object?>? Items = null);

/// <summary>The items of a collection whose comparer only the constructor of its owner can make. That may read the other fields.</summary>
internal sealed record Unsorted(CollectionShape Shape, List<object?> Items)
{
    internal object SortedLike(object? made) => made?.GetType() == Shape.Type
        ? Shape.Build(Items, Shape.ComparerOf(made))
        : throw new NotSupportedException($"JsonState cannot load {Shape.Type}: no constructor has given it its comparer. Make that a class of your own.");
}
