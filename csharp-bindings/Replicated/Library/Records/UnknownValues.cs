// Fails the load of a RecordState at a saved value without a field [V7-60].

using System.Text.Json;
using Rsl.Interop;

namespace Rsl.Records;

/// <summary>
/// The extension data of a type, which stays empty. The serializer could refuse such a value itself, but it
/// gives the name only inside a sentence, and the member needs it for its alert.
/// </summary>
internal sealed class UnknownValues(Type owner) : Dictionary<string, JsonElement>, IDictionary<string, JsonElement>
{
    JsonElement IDictionary<string, JsonElement>.this[string key]
    {
        get => this[key];
        set => Refuse($"{owner.Name}.{key}");
    }

    void IDictionary<string, JsonElement>.Add(string key, JsonElement value) => Refuse($"{owner.Name}.{key}");

    internal static void Refuse(string name)
    {
        StateCallbacks.NoteUnknownValue(name);
        throw new InvalidDataException(
            $"This build has no field for the saved {name}. If the field has a new name, give it [JsonPropertyName] "
            + "with the saved one. If its values are no longer needed, list it in [RemovedFields] on its type.");
    }
}
