// Finds a field of a command in JSON that its type has dropped, as rsl-core/src/replicated/json.rs does [V7-84].

using System.Text;
using System.Text.Json;

namespace Rsl;

/// <summary>The serializer does not tell all that it ignores. So the command is encoded again, and both are compared in one pass.</summary>
internal static class JsonScalars
{
    /// <summary>Returns the keys of the scalars that are gone. One that has a new key, or whose key has a new value, was read.</summary>
    internal static HashSet<string> LostKeys(ReadOnlySpan<byte> written, ReadOnlySpan<byte> kept, out HashSet<string> keptKeys)
    {
        Dictionary<(string Key, string Value), int> surplus = [];
        keptKeys = Count(kept, 1, surplus);
        Count(written, -1, surplus);
        var gained = surplus.Where(scalar => scalar.Value > 0).Select(scalar => scalar.Key).ToList();
        HashSet<string> newKeys = [.. gained.Select(scalar => scalar.Key)], newValues = [.. gained.Select(scalar => scalar.Value)];
        var gone = surplus.Where(scalar => scalar.Value < 0).Select(scalar => scalar.Key);
        return [.. gone.Where(scalar => !newKeys.Contains(scalar.Key) && !newValues.Contains(scalar.Value)).Select(scalar => scalar.Key)];
    }

    /// <summary>Returns the JSON with a value that fits no type under each of these keys.</summary>
    internal static byte[] WithInvalidValues(ReadOnlySpan<byte> json, HashSet<string> keys)
    {
        using MemoryStream probe = new();
        Utf8JsonReader reader = new(json);
        int copied = 0;
        while (reader.Read())
        {
            if (reader.TokenType == JsonTokenType.PropertyName && keys.Contains(reader.GetString()!))
            {
                probe.Write(json[copied..(int)reader.BytesConsumed]);
                probe.Write("[[{}],0]"u8);
                reader.Skip();
                copied = (int)reader.BytesConsumed;
            }
        }
        probe.Write(json[copied..]);
        return probe.ToArray();
    }

    /// <summary>Counts each scalar other than null, with the nearest key above it. Returns those keys.</summary>
    private static HashSet<string> Count(ReadOnlySpan<byte> json, int weight, Dictionary<(string, string), int> counts)
    {
        Stack<string> above = [];
        HashSet<string> keys = [];
        string key = "";
        for (Utf8JsonReader reader = new(json); reader.Read();)
        {
            switch (reader.TokenType)
            {
                case JsonTokenType.PropertyName: key = reader.GetString()!; break;
                case JsonTokenType.StartObject: above.Push(key); break;
                case JsonTokenType.EndObject: key = above.Pop(); break;
                case JsonTokenType.String or JsonTokenType.Number or JsonTokenType.True or JsonTokenType.False:
                    (string, string) scalar = (key, reader.ValueIsEscaped ? reader.GetString()! : Encoding.UTF8.GetString(reader.ValueSpan));
                    counts[scalar] = counts.GetValueOrDefault(scalar) + weight;
                    keys.Add(key);
                    break;
            }
        }
        return keys;
    }
}
