// What the checkpoints of a JsonState would lose, as far as its types show that before the first command [V7-60].

using System.Reflection;

namespace Rsl.Saving;

internal static class Flaws
{
    /// <summary>Whether the digest of a state may come from a JsonState or a RecordState.</summary>
    internal static bool UsesHelper(Type state) =>
        Shape.FieldsOf(state).Select(one => one.Field.FieldType).Append(state).Any(typeof(IStateHelper).IsAssignableFrom);

    /// <summary>Returns one message for each field that would be lost, with the remedy.</summary>
    internal static List<string> Of(Type state)
    {
        List<string> found = [];
        // A state with a Save of its own may save more than its data.
        if (DataOf(state) is not Type data || state.IsAssignableTo(typeof(ISnapshotState)) || !SavesOnlyData(state))
        {
            return found;
        }
        try
        {
            Search($"{state.Name}.Data", Shape.Of(data), [], found);
        }
        catch (Exception error) when (error is not OutOfMemoryException)
        {
            found.Add($"JsonState cannot save {state.Name}.Data, because a converter cannot be made: {error.Message}");
        }
        found.AddRange(Shape.FieldsOf(state).Where(one => MayHoldState(state, one.Field)).Select(one =>
            $"JsonState does not save the field {one.Field.DeclaringType!.Name}.{one.Name}, so a restart resets it. "
            + "Move it into Data. If no command changes it, make it readonly or give it [JsonIgnore]."));
        return found;
    }

#pragma warning disable CS0618 // This class checks a JsonState.
    private static Type? DataOf(Type? state) =>
        state is null ? null : state.IsGenericType && state.GetGenericTypeDefinition() == typeof(JsonState<>) ? state.GenericTypeArguments[0] : DataOf(state.BaseType);
#pragma warning restore CS0618

    private static bool IsOfHelper(MemberInfo member) => member.DeclaringType?.Assembly == typeof(Flaws).Assembly;

    private static bool SavesOnlyData(Type state) => state.GetMethod(nameof(IReplicatedState.Load), [typeof(Stream)]) is MethodInfo load && IsOfHelper(load);

    /// <summary>The library tells a loaded state the version, the time and the position again. A captured parameter is usually a service.</summary>
    private static bool MayHoldState(Type state, FieldInfo field)
    {
        Type type = Nullable.GetUnderlyingType(field.FieldType) ?? field.FieldType;
        bool isTold = (type == typeof(uint) && state.IsAssignableTo(typeof(IVersionedState)))
            || (type == typeof(DateTimeOffset) && state.IsAssignableTo(typeof(ITimedState)))
            || (type == typeof(Position) && state.IsAssignableTo(typeof(IPositionedState)));
        bool canChange = !field.IsInitOnly || (type is { IsArray: false, IsInterface: false } && Shape.Of(type) is CollectionShape { HasIdentity: true })
            || type.Name is "IList`1" or "ISet`1" or "IDictionary`2" or "ICollection`1";
        return canChange && !isTold && !IsOfHelper(field) && !field.Name.EndsWith(">P", StringComparison.Ordinal);
    }

    private static void Search(string path, Shape shape, HashSet<Shape> seen, List<string> found)
    {
        if (shape.Flaw is string flaw)
        {
            found.Add($"JsonState cannot save {shape.Type} in {path}: {flaw}.");
        }
        // A generic type can contain ever larger ones.
        else if (path.Length < 1000 && seen.Add(shape))
        {
            foreach ((string? name, Shape part) in shape.Parts)
            {
                Search(name is null ? path : $"{path}.{name}", part, seen, found);
            }
        }
    }
}
