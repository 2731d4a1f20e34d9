// The map that a value of a RecordState can hold.

using System.Collections;
using System.Collections.Immutable;
using System.Diagnostics.CodeAnalysis;
using System.Runtime.CompilerServices;
using System.Text.Json.Serialization;
using Rsl.Records;

namespace Rsl;

/// <summary>An immutable map that is compared by its entries. <c>map.SetItem(key, value)</c> returns a changed one in logarithmic time.</summary>
/// <remarks>
/// The entries are in the order of their keys, whatever the process, the culture or the order of the changes is. Texts go by their UTF-16
/// units, enums by their numbers, and a key with fields goes by those, in the order of their saved names. The default value is the
/// empty map. Its JSON is that of a dictionary if the key is a simple value, and otherwise a list of pairs.
/// </remarks>
/// <typeparam name="TKey">Any type that is a value of a <see cref="RecordState{TData}"/>. Its Equals says which keys are the same.</typeparam>
/// <typeparam name="TValue">The type of the values, which may be another map.</typeparam>
[CollectionBuilder(typeof(ValueMap), nameof(ValueMap.Create))]
[JsonConverter(typeof(ValueMapConverter))]
[SuppressMessage("Naming", "CA1710", Justification = "The name pairs with ValueList.")]
public readonly struct ValueMap<TKey, TValue> : IReadOnlyDictionary<TKey, TValue>, IEquatable<ValueMap<TKey, TValue>>
    where TKey : notnull
{
    /// <summary>The Equals of a key with fields may ignore a difference that the order sees, such as the case of a text.</summary>
    private static readonly bool NeedsIndex = !TypeCheck.IsScalar(typeof(TKey));

    private static readonly ImmutableSortedDictionary<TKey, TValue> NoEntries = ImmutableSortedDictionary.Create(
        KeyOrder.Of<TKey>(),
        // The dictionary would keep an old value that equals the new one, as 1.0 equals 1.00.
        EqualityComparer<TValue>.Create(static (_, _) => false));

    private ValueMap(ImmutableSortedDictionary<TKey, TValue> entries, ImmutableHashSet<TKey>? index)
    {
        if (NeedsIndex)
        {
            KeyOrder.Check(typeof(TKey));
        }
        Entries = entries;
        Index = index;
    }

    /// <inheritdoc/>
    public int Count => Entries.Count;

    /// <inheritdoc/>
    public IEnumerable<TKey> Keys => Entries.Keys;

    /// <inheritdoc/>
    public IEnumerable<TValue> Values => Entries.Values;

    private ImmutableSortedDictionary<TKey, TValue> Entries => field ?? NoEntries;

    /// <summary>Finds the stored key that equals a given one. It is null if the order can do that.</summary>
    private ImmutableHashSet<TKey>? Index => field ?? (NeedsIndex ? [] : null);

    /// <inheritdoc/>
    public TValue this[TKey key] => Entries[Stored(key)];

    /// <summary>Whether both maps have equal keys with equal values.</summary>
    public static bool operator ==(ValueMap<TKey, TValue> left, ValueMap<TKey, TValue> right) => left.Equals(right);

    /// <summary>Whether the maps differ in a key or a value.</summary>
    public static bool operator !=(ValueMap<TKey, TValue> left, ValueMap<TKey, TValue> right) => !left.Equals(right);

    /// <summary>Returns a map that has this entry too.</summary>
    /// <exception cref="ArgumentException">The map has the key already.</exception>
    public ValueMap<TKey, TValue> Add(TKey key, TValue value) =>
        ContainsKey(key) ? throw new ArgumentException($"The map has the key {key} already.", nameof(key)) : SetItem(key, value);

    /// <summary>Returns a map in which the key has this value.</summary>
    public ValueMap<TKey, TValue> SetItem(TKey key, TValue value)
    {
        // The dictionary would replace the stored key by an equal one.
        TKey stored = Index is null && Entries.TryGetKey(key, out TKey equal) ? equal : Stored(key);
        return new(Entries.SetItem(stored, value), Index?.Add(stored));
    }

    /// <summary>Returns a map without the key, which this one need not have.</summary>
    public ValueMap<TKey, TValue> Remove(TKey key) => new(Entries.Remove(Stored(key)), Index?.Remove(key));

    /// <inheritdoc/>
    public bool ContainsKey(TKey key) => Entries.ContainsKey(Stored(key));

    /// <inheritdoc/>
    public bool TryGetValue(TKey key, [MaybeNullWhen(false)] out TValue value) => Entries.TryGetValue(Stored(key), out value);

    /// <inheritdoc/>
    public bool Equals(ValueMap<TKey, TValue> other) => Entries == other.Entries || (Count == other.Count
        && Entries.All(entry => other.TryGetValue(entry.Key, out TValue? value) && EqualityComparer<TValue>.Default.Equals(entry.Value, value)));

    /// <inheritdoc/>
    public override bool Equals(object? obj) => obj is ValueMap<TKey, TValue> other && Equals(other);

    /// <inheritdoc/>
    public override int GetHashCode() => Entries.Aggregate(0, static (sum, entry) => sum + HashCode.Combine(entry.Key, entry.Value));

    /// <summary>Returns the entries in braces, so that the text of a record shows them.</summary>
    public override string ToString() => $"{{{string.Join(", ", Entries.Select(entry => $"{entry.Key}: {entry.Value}"))}}}";

    /// <inheritdoc/>
    public IEnumerator<KeyValuePair<TKey, TValue>> GetEnumerator() => ((IEnumerable<KeyValuePair<TKey, TValue>>)Entries).GetEnumerator();

    IEnumerator IEnumerable.GetEnumerator() => GetEnumerator();

    internal static ValueMap<TKey, TValue> Of(IEnumerable<KeyValuePair<TKey, TValue>> entries)
    {
        ImmutableSortedDictionary<TKey, TValue>.Builder sorted = NoEntries.ToBuilder();
        ImmutableHashSet<TKey>.Builder? index = NeedsIndex ? ImmutableHashSet.CreateBuilder<TKey>() : null;
        foreach ((TKey key, TValue value) in entries)
        {
            int before = sorted.Count;
            sorted[key] = value;
            if (sorted.Count == before || index?.Add(key) == false)
            {
                throw new ArgumentException($"The key {key} occurs twice.", nameof(entries));
            }
        }
        return new(sorted.ToImmutable(), index?.ToImmutable());
    }

    private TKey Stored(TKey key) => Index is { } index && index.TryGetValue(key, out TKey stored) ? stored : key;
}

/// <summary>Makes a <see cref="ValueMap{TKey, TValue}"/>.</summary>
public static class ValueMap
{
    /// <summary>Returns a map with these entries.</summary>
    /// <exception cref="ArgumentException">A key occurs twice.</exception>
    public static ValueMap<TKey, TValue> Create<TKey, TValue>(params ReadOnlySpan<KeyValuePair<TKey, TValue>> entries)
        where TKey : notnull => ValueMap<TKey, TValue>.Of(entries.ToArray());

    /// <inheritdoc cref="Create"/>
    public static ValueMap<TKey, TValue> CreateRange<TKey, TValue>(IEnumerable<KeyValuePair<TKey, TValue>> entries)
        where TKey : notnull => ValueMap<TKey, TValue>.Of(entries);

    internal static bool Is(Type type) => type.IsGenericType && type.GetGenericTypeDefinition() == typeof(ValueMap<,>);
}
