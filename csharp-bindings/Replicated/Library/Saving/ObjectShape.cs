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

    /// <summary>Release 1.1.0 has not written it when it was null or zero.</summary>
    internal bool MayBeLeftOut { get; } =
        owner.GetCustomAttribute<JsonIgnoreAttribute>()?.Condition is JsonIgnoreCondition.WhenWritingDefault or JsonIgnoreCondition.WhenWritingNull;

    internal Shape Shape => field ??= owner.GetCustomAttribute<JsonConverterAttribute>() is { } attribute
        ? new LeafShape(info.FieldType, attribute.CreateConverter(info.FieldType) ?? (JsonConverter)Activator.CreateInstance(attribute.ConverterType!)!)
        : Shape.Of(info.FieldType);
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

    internal override string? Flaw => platform != Type && platform.GetFields(Declared).Length > 0
        ? $"the fields of its base class {platform.Name} are not saved. Derive it from a class of your own"
        : null;

    internal override bool HasIdentity => identity ??= !Type.IsValueType && (!IsImmutable || (!HasEquals && Instances.Length == 0));

    internal override IEnumerable<(string? Name, Shape Shape)> Parts =>
        [.. Fields.Select(one => (one.Name, one.Shape)), .. derived.Select(one => ((string?)null, Of(one.DerivedType)))];

    private bool IsImmutable { get; } = FieldsWithOwnNames(type).All(one => one.Info.IsInitOnly);

    private bool HasEquals { get; } = !type.IsInterface && type.GetMethod(nameof(Equals), [typeof(object)])?.DeclaringType != typeof(object);

    /// <summary>The only objects of a class without a public constructor, which it keeps in static fields, as an enum would.</summary>
    private object[] Instances => field ??= Type.IsValueType || !IsImmutable || Type.GetConstructors().Length > 0 ? []
        : [.. Type.GetFields(BindingFlags.Static | BindingFlags.Public | BindingFlags.NonPublic)
            .Where(one => one.IsInitOnly && one.FieldType == Type).Select(one => one.GetValue(null)).OfType<object>()];

    private bool? identity;

    internal static bool IsTuple(Type type) => IsOfPlatform(type) && (type.IsAssignableTo(typeof(ITuple)) || type.Name == "KeyValuePair`2");

    /// <summary>The name or number that [JsonDerivedType] gives a type in a place of this one.</summary>
    internal object? TagOf(Shape actual) => derived.Length == 0 ? null : Array.Find(derived, one => one.DerivedType == actual.Type)?.TypeDiscriminator;

    internal Type? WithTag(string tag) =>
        Array.Find(derived, one => Convert.ToString(one.TypeDiscriminator, CultureInfo.InvariantCulture) == tag)?.DerivedType;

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
            saver.Write(one.Info.GetValue(value), one.Shape, one.Shape is CollectionShape ? Constructor.Initial.Templates[at] : null);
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
        (ulong sum, ulong[] initial) = (0, Constructor.Initial.Hashes);
        for (int at = 0; at < Fields.Length; at++)
        {
            Field one = Fields[at];
            ulong hash = digester.Hash(one.Info.GetValue(value), one.Shape);
            bool counts = one.Info.FieldType.IsEnum && platform != Type ? digester.CountsEnum(one, hash) : hash != 0 && hash != initial[at];
            sum += counts ? Digester.Mix(one.NameHash, hash) : 0;
        }
        return sum;
    }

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

    /// <summary>The loader stands at the first name, or at the end of the object.</summary>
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
        (Tokens tokens, Loaded[] values, Template?[] templates) = (loader.Tokens, new Loaded[Fields.Length], Constructor.Initial.Templates);
        for (int at = 0; tokens.Current == JsonTokenType.PropertyName; tokens.Next(), at++)
        {
            at = IndexOf(tokens, at);
            tokens.Next();
            if (at < 0)
            {
                loader.Skip();
                continue;
            }
            bool isWrapped = loader.IsAtWrapper;
            object? made = isMade && templates[at] is { IsOwn: true } ? Fields[at].Info.GetValue(value) : null;
            values[at] = new(IsRead: true, loader.Read(Fields[at].Shape, new(made, templates[at])), isWrapped);
        }
        if (!isMade)
        {
            Constructor.Run(value, values);
        }
        (value as IJsonOnDeserializing)?.OnDeserializing();
        for (int at = 0; at < Fields.Length; at++)
        {
            (Field one, (bool isRead, object? read, bool isWrapped)) = (Fields[at], values[at]);
            bool isRefilled = !isMade && !isWrapped && read is not null && one.Shape is CollectionShape
                && one.Info.GetValue(value) is object made && Of(made.GetType()) is CollectionShape shape && shape.Refills(made, read, templates[at], loader);
            if ((isRead && !isRefilled) || (!isRead && one.MayBeLeftOut && !Constructor.TakesOnlyFields))
            {
                one.Info.SetValue(value, read);
            }
        }
        if (value is IJsonOnDeserialized listener)
        {
            loader.WhenComplete(listener.OnDeserialized);
        }
        return Instances.Length == 0 ? value : InstanceLike(value);
    }

    private object InstanceLike(object value) =>
        Array.Find(Instances, known => Fields.All(one => Equals(one.Info.GetValue(known), one.Info.GetValue(value)))) ?? value;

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

/// <summary>What a checkpoint has for one field. A wrapped value may be shared, or has a type or comparer of its own.</summary>
internal readonly record struct Loaded(bool IsRead, object? Value, bool IsWrapped);
