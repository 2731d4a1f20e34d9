// Fails a load at a field that the checkpoint lacks, unless the program gives it just one value [V7-60].

using System.Collections;
using System.Runtime.CompilerServices;
using Rsl.Saving;

namespace Rsl.Records;

internal sealed class MissingFields(RecordJson json, object? initial)
{
    /// <summary>What the factory has put into the data. A member that replays the log begins with that.</summary>
    private readonly Dictionary<Field, object?[]> ofFactory = initial is not null && Shape.Of(initial.GetType()) is ObjectShape data
        ? data.Fields.ToDictionary(one => one, one => Contents(initial, one))
        : [];

    /// <summary>Gives a field that the checkpoint lacks its value. All other fields are loaded, or have their stated defaults.</summary>
    internal void Complete(ObjectShape shape, object loaded, Field field)
    {
        if (json.StatedBy(shape).Complete(loaded, field) is string flaw)
        {
            throw Refusal(shape, field, flaw);
        }
        if (ofFactory.TryGetValue(field, out object?[]? first) && !Enumerable.SequenceEqual(first, Contents(loaded, field)))
        {
            throw Refusal(shape, field, "a new state has another value there than a load would give it. "
                + "Give it a constant in its declaration, and the same one in the factory");
        }
    }

    /// <summary>Replaces what the loader of JsonState has guessed.</summary>
    internal void Fill(ObjectShape shape, object loaded, Field[] missing)
    {
        object stated = json.StatedBy(shape).New();
        foreach (Field field in missing)
        {
            field.Info.SetValue(loaded, field.Info.GetValue(stated));
        }
        foreach (Field field in missing)
        {
            Complete(shape, loaded, field);
            if (field.MayBeLeftOut && !Equals(field.Info.GetValue(loaded), field.Info.GetValue(RuntimeHelpers.GetUninitializedObject(shape.Type))))
            {
                throw Refusal(shape, field, "a JsonState may have left it out as zero or null. "
                    + "Make that its default value. If the field is new, remove its [JsonIgnore]");
            }
        }
    }

    private static InvalidDataException Refusal(ObjectShape shape, Field field, string why) =>
        new($"The checkpoint lacks {TypeCheck.NameOf(shape.Type)}.{field.Name}, and {why}.");

    private static object?[] Contents(object owner, Field field) =>
        field.Info.GetValue(owner) is IEnumerable items and not (string or ValueType) ? [.. items] : [field.Info.GetValue(owner)];
}
