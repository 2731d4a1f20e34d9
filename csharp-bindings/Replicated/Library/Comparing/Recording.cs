// Notes the items of the lazy sequences in an answer while JSON writes them [V7-60].
//
// Such a sequence may change the state, so it must run as often here as at the other members. The serializer therefore gets a stand-in that
// passes the items on. The recording belongs to the thread, so that it also reaches a JSON codec inside a wrapper.

using System.Buffers;
using System.Collections;
using System.Text.Json;
using System.Text.Json.Serialization.Metadata;

namespace Rsl.Comparing;

internal sealed class Recording
{
    [ThreadStatic]
    private static Recording? current;

    /// <summary>The items of each complete run of a sequence. One that stands in two places runs twice.</summary>
    private Dictionary<object, List<IList>>? runs;

    /// <summary>Encodes a value with the usual bytes, and returns what its sequences have given.</summary>
    internal static Recording Encode<T>(Codec<T> codec, T value, IBufferWriter<byte> into)
    {
        Recording recording = current = new();
        try
        {
            codec.Encode(value, into);
            return recording;
        }
        finally
        {
            current = null;
        }
    }

    /// <summary>Returns what the serializer should write in a place of this type.</summary>
    internal static T Watch<T>(T value, JsonSerializerOptions options) =>
        Place<T>.TakesStandIn && current is Recording recording ? (T)recording.Watch(value, typeof(T), options)! : value;

    /// <summary>A modifier of contracts. It leaves out a property if the service's code would see the stand-in, and could write other bytes.</summary>
    internal static void WatchProperties(JsonTypeInfo contract)
    {
        foreach (JsonPropertyInfo property in contract.Properties)
        {
            if (IsSequence(property.PropertyType) && property is { Get: { } get, CustomConverter: null }
                && (property.ShouldSerialize is null || property.ShouldSerialize.Method.Module == typeof(JsonSerializer).Module))
            {
                property.Get = owner => current is Recording recording ? recording.Watch(get(owner), property.PropertyType, property.Options) : get(owner);
            }
        }
    }

    /// <summary>Returns null if the encoding has not been seen to run this sequence.</summary>
    internal List<IList>? RunsOf(object sequence) => runs?.GetValueOrDefault(sequence);

    private static bool IsSequence(Type declared) => declared.IsGenericType && declared.GetGenericTypeDefinition() == typeof(IEnumerable<>);

    private object? Watch(object? value, Type declared, JsonSerializerOptions options) =>
        value is not null && CollectionKind.Of(value.GetType()).IsComputed && options.ReferenceHandler is null
        && options.GetTypeInfo(declared) is { Kind: JsonTypeInfoKind.Enumerable, PolymorphismOptions: null, OnSerializing: null, OnSerialized: null }
            ? Rule.Make<object>(typeof(StandIn<>), declared.GenericTypeArguments, value, this, options)
            : value;

    private void Add(object sequence, IList items)
    {
        runs ??= new(ReferenceEqualityComparer.Instance);
        if (!runs.TryAdd(sequence, [items]))
        {
            runs[sequence].Add(items);
        }
    }

    private static class Place<T>
    {
        internal static readonly bool TakesStandIn = IsSequence(typeof(T));
    }

    private sealed class StandIn<T>(IEnumerable<T> sequence, Recording recording, JsonSerializerOptions options) : IEnumerable<T>
    {
        public IEnumerator<T> GetEnumerator()
        {
            List<T> items = [];
            foreach (T item in sequence)
            {
                items.Add(item);
                yield return Watch(item, options);
            }
            recording.Add(sequence, items);
        }

        IEnumerator IEnumerable.GetEnumerator() => GetEnumerator();
    }
}
