// Finds the values of an earlier version's command for which this build has no field [V7-86].
//
// The command is encoded again, and what is then missing is a suspect. A probe replaces a suspect with a value that fits no type. If
// the command still decodes as before, nothing reads that value. rsl-core/src/replicated/dropped_values.rs does the same.

using System.Text;
using System.Text.Json;
using System.Text.Json.Serialization.Metadata;

namespace Rsl;

/// <summary>Unlike <see cref="JsonScalars"/>, which must keep accepting what it has accepted, it knows places and probes each name alone.</summary>
internal sealed class DroppedValues
{
    /// <summary>
    /// The limits on the names that are probed, and on the values of one name that are probed alone. They exist because each probe decodes
    /// the whole command.
    /// </summary>
    private const int MaxNames = 256, MaxSingleProbes = 32;

    private readonly JsonReaderOptions reading;
    private readonly Func<byte[], byte[]?> roundTrip;

    /// <summary>Gives each path of names a number. The items of a list share their place, and 0 is the command itself.</summary>
    private readonly Dictionary<(int Parent, string Name), int> places = [];

    /// <summary>Gives each path of names and of indexes in lists a number.</summary>
    private readonly Dictionary<(int Parent, string? Name, int Index), int> positions = [];

    private readonly List<Entry> kept;
    private readonly ILookup<int, Entry> keptAt;
    private byte[] json;

    private DroppedValues(byte[] json, byte[] keptJson, JsonSerializerOptions options, Func<byte[], byte[]?> roundTrip)
    {
        (this.json, this.roundTrip) = (json, roundTrip);
        reading = new() { MaxDepth = options.MaxDepth, AllowTrailingCommas = true, CommentHandling = JsonCommentHandling.Skip };
        kept = Entries(keptJson);
        keptAt = kept.ToLookup(entry => entry.Place);
    }

    /// <summary>A value that fits no type, except one that takes any JSON. Such a type shows the key in its encoding.</summary>
    private static ReadOnlySpan<byte> InvalidValue => """[[{"?":0}],0]"""u8;

    /// <summary>Returns the names, except those of values that are empty or listed as removed.</summary>
    /// <param name="json">The command in the log.</param>
    /// <param name="keptJson">The decoded command, encoded again. It is empty for a retired variant that the service can only read.</param>
    /// <param name="contract">The serializer's contract for the command.</param>
    /// <param name="roundTrip">Decodes a command and encodes it again. It returns null if the command cannot be decoded.</param>
    internal static List<string> Find(byte[] json, byte[] keptJson, JsonTypeInfo contract, Func<byte[], byte[]?> roundTrip)
    {
        try
        {
            return new DroppedValues(json, keptJson, contract.Options, roundTrip).Find(contract);
        }
        catch (Exception error) when (error is JsonException or InvalidOperationException)
        {
            // The serializer skips a text without decoding it, so a command that it has read can have one that is not valid Unicode. The
            // library's codecs write none.
            return [];
        }
    }

    private List<string> Find(JsonTypeInfo contract)
    {
        if (Suspects() is [])
        {
            return [];
        }
        Utf8JsonReader reader = new(json, reading);
        json = RemovedValues.Strip(JsonElement.ParseValue(ref reader), contract);

        List<string> names = [];
        int probedNames = 0;
        foreach (IGrouping<string, Entry> ofName in Suspects().GroupBy(entry => entry.Name))
        {
            List<Entry> suspects = [.. ofName.Where(entry => !entry.IsInsideUnread)];
            if (suspects.Count > 0 && probedNames++ < MaxNames && IgnoredAmong(suspects) is [_, ..] ignored)
            {
                ignored.ForEach(entry => entry.IsUnread = true);
                names.Add(ofName.Key);
            }
        }
        return names;
    }

    /// <summary>
    /// Returns the values that may have been dropped. A value is not a suspect if its place remains, as with an enum that is now written by
    /// name, or if it appears elsewhere.
    /// </summary>
    private List<Entry> Suspects()
    {
        List<Entry> logged = Entries(json);
        Dictionary<int, int> lostPlaces = [];
        Dictionary<(string, string?), int> lostContents = [];
        foreach ((Entry entry, int weight) in logged.Select(entry => (entry, 1)).Concat(kept.Select(entry => (entry, -1))))
        {
            lostPlaces[entry.Place] = lostPlaces.GetValueOrDefault(entry.Place) + weight;
            lostContents[entry.Content] = lostContents.GetValueOrDefault(entry.Content) + (entry.IsEmpty ? 0 : weight);
        }
        return logged.FindAll(entry => !entry.IsEmpty && lostPlaces[entry.Place] > 0 && lostContents[entry.Content] > 0);
    }

    /// <summary>Returns those suspects of one name that nothing reads.</summary>
    private List<Entry> IgnoredAmong(List<Entry> suspects)
    {
        if (IgnoresAll(suspects))
        {
            return suspects;
        }
        if (suspects.Count == 1)
        {
            return [];
        }
        // One type reads the name, but another may not. A suspect stands for all at its place whose objects have kept the same names.
        // The rest gets the remaining probes if that place has kept some values and lost others, as in a list of variants.
        Dictionary<int, string> keptNames = kept.GroupBy(entry => entry.Owner, entry => entry.Name).ToDictionary(names => names.Key, names => string.Join(',', names));
        IEnumerable<Entry> typical = suspects.DistinctBy(entry => (entry.Place, keptNames.GetValueOrDefault(entry.Owner)));
        IEnumerable<Entry> singles = typical.Union(suspects.Where(entry => keptAt.Contains(entry.Place))).Take(MaxSingleProbes);
        return [.. singles.Where(entry => IgnoresAll([entry]))];
    }

    /// <summary>Returns whether the command decodes as before if these entries, in the order of the text, have invalid values.</summary>
    private bool IgnoresAll(List<Entry> entries)
    {
        using MemoryStream probe = new();
        int copied = 0;
        foreach (Entry entry in entries)
        {
            // Otherwise this entry was inside the previous one.
            if (entry.Start >= copied)
            {
                probe.Write(json.AsSpan(copied..entry.Start));
                probe.Write(InvalidValue);
                copied = entry.End;
            }
        }
        probe.Write(json.AsSpan(copied..));
        static IEnumerable<int> Shape(List<Entry> all) => all.Select(entry => entry.Place).Order();
        return roundTrip(probe.ToArray()) is byte[] again && Shape(Entries(again)).SequenceEqual(Shape(kept));
    }

    /// <summary>Lists the entries in the order of the text.</summary>
    private List<Entry> Entries(byte[] text)
    {
        List<Entry> entries = [];
        Utf8JsonReader reader = new(text, reading);
        if (text.Length > 0 && reader.Read())
        {
            ReadValue(ref reader, null, default, entries);
        }
        return entries;
    }

    /// <summary>Adds the entries inside the value at which the reader stands. Returns whether that value is empty.</summary>
    private bool ReadValue(ref Utf8JsonReader reader, Entry? parent, (int, string?, int) path, List<Entry> entries)
    {
        bool isEmpty = true;
        int position = 0;
        if (reader.TokenType is JsonTokenType.StartObject or JsonTokenType.StartArray)
        {
            positions.TryAdd(path, positions.Count + 1);
            position = positions[path];
        }
        switch (reader.TokenType)
        {
            case JsonTokenType.StartObject:
                while (reader.Read() && reader.TokenType != JsonTokenType.EndObject)
                {
                    isEmpty &= ReadEntry(ref reader, parent, position, entries).IsEmpty;
                }
                return isEmpty;
            case JsonTokenType.StartArray:
                for (int index = 0; reader.Read() && reader.TokenType != JsonTokenType.EndArray; index++)
                {
                    ReadValue(ref reader, parent, (position, null, index), entries);
                    isEmpty = false;
                }
                return isEmpty;
            case JsonTokenType.String: return reader.ValueSpan.IsEmpty;
            case JsonTokenType.Number: return !reader.ValueSpan.ContainsAnyInRange((byte)'1', (byte)'9');
            default: return reader.TokenType != JsonTokenType.True;
        }
    }

    private Entry ReadEntry(ref Utf8JsonReader reader, Entry? parent, int owner, List<Entry> entries)
    {
        (int, string Name) path = (parent?.Place ?? 0, reader.GetString()!);
        places.TryAdd(path, places.Count + 1);
        reader.Read();
        string? scalar = reader.TokenType is JsonTokenType.StartObject or JsonTokenType.StartArray ? null : Encoding.UTF8.GetString(reader.ValueSpan);
        Entry entry = new(path.Name, scalar, parent, places[path], owner, (int)reader.TokenStartIndex);
        entries.Add(entry);
        entry.IsEmpty = ReadValue(ref reader, entry, (owner, path.Name, 0), entries);
        entry.End = (int)reader.BytesConsumed;
        return entry;
    }

    /// <summary>A name in a JSON object, with its value. The parent is the nearest entry around it.</summary>
    private sealed class Entry(string name, string? scalar, Entry? parent, int place, int owner, int start)
    {
        internal string Name => name;

        /// <summary>The name, and the value unless that is an object or a list, whose parts may have changed.</summary>
        internal (string, string?) Content => (name, scalar);

        internal int Place => place;

        /// <summary>The position of the object that has this entry.</summary>
        internal int Owner => owner;

        internal int Start => start;

        internal int End { get; set; }

        /// <summary>The value is zero, false, empty or null, or is an object with nothing else in it.</summary>
        internal bool IsEmpty { get; set; }

        /// <summary>Nothing reads the value, so its parts are not reported again.</summary>
        internal bool IsUnread { get; set; }

        internal bool IsInsideUnread => parent is not null && (parent.IsUnread || parent.IsInsideUnread);
    }
}
