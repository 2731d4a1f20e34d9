// Writes the data of a JsonState [V7-60].
//
// A value that JSON alone would not give back stands in a wrapper, such as {"<id>":1,"<kind>":"...","<comparer>":"...","<value>":[]}. Each
// further place of a shared object has {"<ref>":1}. The writer escapes "<" in all other names, so no data can look like a wrapper.

using System.Globalization;
using System.Text.Encodings.Web;
using System.Text.Json;

namespace Rsl.Saving;

internal sealed class Saver : Walk
{
    /// <summary>Deeper JSON needs the magic.</summary>
    private const int PlainDepth = 255;

    /// <summary>
    /// For plain JSON, at most this many shared values are saved as copies. Records that share records could otherwise multiply without
    /// bound.
    /// </summary>
    private const int MaxCopies = 1 << 24;

    /// <summary>Comparers that are nested more deeply count as different, which also ends a cycle.</summary>
    private const int ComparerDepth = 8;

    private readonly HashSet<object> seen = new(ReferenceEqualityComparer.Instance);

    /// <summary>The objects that are in several places, each with its number once it is written.</summary>
    private readonly Dictionary<object, int> shared = new(ReferenceEqualityComparer.Instance);

    private bool isExtended;
    private bool hasInstance;
    private int copies;
    private int lastId;

    /// <summary>Precedes JSON that is not plain, which System.Text.Json would misread.</summary>
    internal static ReadOnlySpan<byte> Magic => "RSLJSON2"u8;

    /// <summary>Precedes plain JSON that has a static instance, whose class may be mutable in the build that loads it. It is white space in
    /// JSON.</summary>
    internal static ReadOnlySpan<byte> InstanceMark => " "u8;

    /// <summary>Null during the first pass, which only looks for shared objects and for what needs the extended form.</summary>
    internal Utf8JsonWriter? Json { get; private set; }

    /// <summary>The field that was begun last.</summary>
    internal (Type Owner, string Name)? Field { get; set; }

    private static (JsonEncodedText Id, JsonEncodedText Ref, JsonEncodedText Kind, JsonEncodedText Comparer, JsonEncodedText Value) Names { get; } =
        (Raw("<id>"), Raw("<ref>"), Raw("<kind>"), Raw("<comparer>"), Raw("<value>"));

    /// <summary>An item of a shared array may refer to that array, which therefore has to exist first.</summary>
    private static JsonEncodedText Length { get; } = Raw("<length>");

    private static JsonEncodedText Static { get; } = Raw("<static>");

    internal static void Save(object? data, Shape shape, Stream stream)
    {
        // The factory may give the data a comparer that has no saved form. It does so for a load too.
        Template? template = data is not null && shape.For(data) is CollectionShape own && own.ComparerOf(data) is object order && !CanSave(order)
            ? new(own, order, IsOwn: true)
            : null;
        Saver saver = new();
        saver.Write(data, shape, template);
        if (saver.IsTooDeep)
        {
            throw saver.Refusal(shape.Type, TooDeep);
        }
        saver.seen.Clear();
        saver.seen.TrimExcess();
        stream.Write(saver.isExtended ? Magic : saver.hasInstance ? InstanceMark : []);
        using Utf8JsonWriter json = new(stream, new() { SkipValidation = true, MaxDepth = int.MaxValue });
        saver.Json = json;
        saver.Write(data, shape, template);
    }

    /// <summary>Two comparers from the same initializer need not be one object.</summary>
    internal static bool AreAlike(object? one, object? other) =>
        Equals(one, other) || (one is not (null or StringComparer) && one.GetType() == other?.GetType() && (!CanSave(one) || HaveSameValues(one, other, ComparerDepth)));

    internal void Extend() => isExtended = true;

    internal NotSupportedException Refusal(Type type, string why) =>
        new($"JsonState cannot save {type}{(Field is (Type owner, string name) ? $" in {owner.Name}.{name}" : "")}: {why}.");

    internal void Write(object? value, Shape declared, Template? template = null)
    {
        if (value is null || IsTooDeep)
        {
            Json?.WriteNullValue();
            return;
        }
        if (NeedsStack)
        {
            WriteOnNewStack(value, declared, template);
            return;
        }
        Shape shape = declared.For(value);
        if (shape is ViewShape view && declared is CollectionShape)
        {
            Write(view.Inner(value), declared, template);
            return;
        }
        int id = 0;
        if (shape is not LeafShape && !shape.Type.IsValueType && value is not Array { Length: 0 } && IsWritten(value, shape, out id))
        {
            return;
        }
        object? order = (shape as CollectionShape)?.ComparerOf(value);
        // Another place of a shared collection may demand its exact type.
        bool namesKind = !declared.Implies(shape, template) || (id != 0 && shape is CollectionShape && shape != declared);
        bool namesComparer = shape is CollectionShape && !AreAlike(order, template?.Comparer);
        if (Json is null && !isExtended && shape is ObjectShape own && !shared.ContainsKey(value))
        {
            isExtended = own.LoadsAsAnother(value);
            hasInstance = hasInstance || own.IsInstance(value);
        }
        // Extended JSON marks every object that resembles a static instance, because a load compares a part of a cycle before it is complete.
        string? instance = isExtended && Json is not null ? (shape as ObjectShape)?.InstanceName(value) : null;
        // Without a wrapper of its own, a view would be given the wrapper of its collection.
        bool isWrapped = id != 0 || namesKind || namesComparer || instance is not null || (isExtended && shape is ViewShape);
        if (isWrapped)
        {
            Extend();
            Json?.WriteStartObject();
            if (id != 0)
            {
                Json?.WriteNumber(Names.Id, id);
            }
            if (namesKind)
            {
                declared = (shape as CollectionShape)?.Named ?? shape;
                Json?.WriteString(Names.Kind, declared.Type.ToString());
            }
            if (id != 0 && value is Array array)
            {
                Json?.WriteNumber(Length, array.Length);
            }
            if (namesComparer)
            {
                Json?.WritePropertyName(Names.Comparer);
                Write(order is null ? null : SavedForm(order) ?? throw Refusal(shape.Type, ComparerCure), Shape.Of(typeof(object)));
            }
            if (instance is not null)
            {
                Json?.WriteString(Static, instance);
            }
            Json?.WritePropertyName(Names.Value);
        }
        isExtended |= Enter() > PlainDepth;
        (Type, string)? outer = Field;
        shape.Write(value, declared, this);
        Field = IsTooDeep ? Field : outer;
        Leave();
        if (isWrapped)
        {
            Json?.WriteEndObject();
        }
        if (Json?.BytesPending > 1 << 16)
        {
            Json.Flush();
        }
    }

    private const string ComparerCure = "its comparer has no saved form. Set it in the initializer of a field, or make it a class of your own";

    private static JsonEncodedText Raw(string name) => JsonEncodedText.Encode(name, JavaScriptEncoder.UnsafeRelaxedJsonEscaping);

    /// <summary>
    /// A digest of the whole would leave out enums. Two empty collections differ, because a comparer holds one only to read what commands
    /// put into it later.
    /// </summary>
    private static bool HaveSameValues(object? one, object? other, int depth) =>
        Equals(one, other) || (one is not (null or StringComparer) && one.GetType() == other?.GetType() && depth > 0 && Shape.Of(one.GetType()) switch
        {
            ObjectShape shape => shape.Fields.All(part => HaveSameValues(part.Info.GetValue(one), part.Info.GetValue(other), depth - 1)),
            CollectionShape shape => shape.ItemsOf(one).Any() && shape.ItemsOf(one).SequenceEqual(
                shape.ItemsOf(other), EqualityComparer<object?>.Create((first, second) => HaveSameValues(first, second, depth - 1))),
            ViewShape view => HaveSameValues(view.Inner(one), view.Inner(other), depth - 1),
            Shape shape => Digester.Of(one, shape) == Digester.Of(other, shape),
        });

    internal static bool CanSave(object comparer) => SavedForm(comparer) is not null;

    /// <summary>A comparer of the program is saved as an object, and one of .NET as a text that <see cref="Loader"/> knows.</summary>
    private static object? SavedForm(object comparer) => comparer switch
    {
        ReferenceEqualityComparer => nameof(ReferenceEqualityComparer),
        StringComparer own when StringComparer.IsWellKnownOrdinalComparer(own, out bool ignoresCase) =>
            ignoresCase ? nameof(StringComparer.OrdinalIgnoreCase) : nameof(StringComparer.Ordinal),
        StringComparer own when StringComparer.IsWellKnownCultureAwareComparer(own, out CompareInfo? culture, out CompareOptions options) =>
            $"{culture.Name}:{options}",
        _ => Shape.IsOfPlatform(comparer.GetType()) || comparer.GetType().GetFields(Shape.Declared).Length != Shape.FieldsOf(comparer.GetType()).Count() ? null : comparer,
    };

    private void WriteOnNewStack(object value, Shape declared, Template? template) => OnNewStack(() => Write(value, declared, template));

    /// <summary>
    /// Writes a reference to a shared object that was written before, and then returns true. On its first occurrence, a shared object may
    /// get an id. The first pass only records which objects are shared.
    /// </summary>
    private bool IsWritten(object value, Shape shape, out int id)
    {
        id = 0;
        if (Json is null)
        {
            if (seen.Add(value))
            {
                return false;
            }
            shared[value] = 0;
            isExtended |= shape.HasIdentity || ++copies > MaxCopies;
            return isExtended;
        }
        if (!isExtended || !shared.TryGetValue(value, out int known))
        {
            return false;
        }
        if (known == 0)
        {
            id = shared[value] = ++lastId;
            return false;
        }
        Json.WriteStartObject();
        Json.WriteNumber(Names.Ref, known);
        Json.WriteEndObject();
        return true;
    }
}
