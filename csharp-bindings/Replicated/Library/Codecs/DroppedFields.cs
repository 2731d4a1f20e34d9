// Finds the fields of a command in JSON that its type would drop, as rsl-core/src/replicated/json.rs does [V7-53].

using System.Text;
using System.Text.Json.Nodes;

namespace Rsl;

/// <summary>
/// The serializer does not tell all that it ignores. So the command is encoded again. A field that is missing or different then may
/// still have been read. It is dropped only if no other value in its place makes a difference.
/// </summary>
internal sealed class DroppedFields(JsonNode whole, int? length, Func<byte[], byte[]?> recode)
{
    /// <summary>No more different fields are tried in one command, because a try costs as much as the whole command.</summary>
    private const int MostTries = 256;

    /// <summary>Hardly a type takes all of these, and is then encoded in the same way.</summary>
    private static readonly string[] OtherValues = ["true", "\"\"", "[{}]"];

    /// <summary>The fields that have proved to be read, each with the names beside it. A long list repeats them.</summary>
    private readonly HashSet<(string, string)> tried = [];

    /// <summary>Returns the name of a dropped field.</summary>
    /// <param name="command">The command as it is in the log.</param>
    /// <param name="again">The command after it was read and encoded again, if it has an encoded form.</param>
    /// <param name="recode">Does the same with other bytes, and throws if they cannot be read.</param>
    internal static string? Find(ReadOnlySpan<byte> command, byte[]? again, Func<byte[], byte[]?> recode) =>
        JsonNode.Parse(command) is JsonNode whole
            ? new DroppedFields(whole, again?.Length, recode).Find(whole, again is null ? null : JsonNode.Parse(again))
            : null;

    private string? Find(JsonNode? value, JsonNode? kept)
    {
        if (JsonNode.DeepEquals(value, kept))
        {
            return null;
        }
        if (value is JsonArray items)
        {
            return items.Select((item, place) => Find(item, (kept as JsonArray)?.ElementAtOrDefault(place)))
                .FirstOrDefault(name => name is not null);
        }
        if (value is not JsonObject fields)
        {
            return null;
        }
        // The keys of a map are no names of fields, and there may be very many.
        string beside = string.Join(',', fields.Take(64).Select(field => field.Key));
        foreach ((string name, JsonNode? field) in fields.ToArray())
        {
            JsonNode? become = (kept as JsonObject)?[name];
            if (field is null || JsonNode.DeepEquals(field, become))
            {
                continue;
            }
            // A field that is still there gets its try last, so that the keys of a map do not use up the tries of their values.
            string? dropped = become is null
                ? Try(fields, name, beside) ?? Find(field, null)
                : Find(field, become) ?? (field is JsonObject ? null : Try(fields, name, beside));
            if (dropped is not null)
            {
                return dropped;
            }
        }
        return null;
    }

    private string? Try(JsonObject fields, string name, string beside) =>
        tried.Count < MostTries && tried.Add((name, beside)) && OtherValues.All(other => MakesNoDifference(fields, name, other)) ? name : null;

    private bool MakesNoDifference(JsonObject fields, string name, string other)
    {
        JsonNode? original = fields[name];
        fields[name] = JsonNode.Parse(other);
        try
        {
            // The order in which a map is written may differ from value to value, but the length does not.
            return recode(Encoding.UTF8.GetBytes(whole.ToJsonString()))?.Length == length;
        }
        catch (Exception error) when (error is not OutOfMemoryException)
        {
            return false;
        }
        finally
        {
            fields[name] = original;
        }
    }
}
