// Gives a loaded object what its initializers and its constructor would give it. The saved fields are set afterwards.

using System.Globalization;
using System.Reflection;
using System.Runtime.CompilerServices;
using System.Text.Json.Serialization;

namespace Rsl.Saving;

internal sealed class Constructor
{
    private readonly ObjectShape shape;
    private readonly ConstructorInfo? chosen;

    /// <summary>Each parameter, with the field that is called like it or -1, and whether it must not be null.</summary>
    private readonly (ParameterInfo Info, int Field, bool NeedsValue)[] parameters;

    internal Constructor(ObjectShape shape)
    {
        this.shape = shape;
        IEnumerable<ConstructorInfo> all = Shape.IsOfPlatform(shape.Type) || shape.Type.IsAbstract ? [] : shape.Type.GetConstructors(Shape.Declared);
        // A copy constructor runs no initializers.
        chosen = all.Where(one => one.GetParameters() is not [{ } only] || only.ParameterType != shape.Type || FieldOf(only) >= 0)
            .Where(one => one.GetParameters().All(parameter => parameter.ParameterType is { IsByRefLike: false, IsPointer: false }))
            .OrderByDescending(one => (one.IsDefined(typeof(JsonConstructorAttribute)), one.GetParameters().Length == 0))
            .ThenBy(one => one.GetParameters().Count(parameter => FieldOf(parameter) < 0))
            .ThenByDescending(one => one.GetParameters().Length)
            .ThenBy(one => one.ToString(), StringComparer.Ordinal)
            .FirstOrDefault();
        NullabilityInfoContext annotations = new();
        parameters = [.. (chosen?.GetParameters() ?? []).Select(one => (one, FieldOf(one), annotations.Create(one).WriteState != NullabilityState.Nullable))];
        TakesOnlyFields = parameters.All(one => one.Field >= 0);
    }

    internal bool TakesOnlyFields { get; }

    /// <summary>What every new object has in each field. A hash is 0 unless the field always begins with the same simple values.</summary>
    internal (Template?[] Templates, ulong[] Hashes) Initial => (initial ??= new(Compare(Sample(1), Sample(2)))).Value;

    private StrongBox<(Template?[], ulong[])>? initial;

    /// <summary>Returns false if the constructor has to wait for the fields.</summary>
    internal bool RunWithoutArguments(object value)
    {
        if (parameters.Length == 0)
        {
            Succeeds(value, []);
        }
        return parameters.Length == 0;
    }

    /// <summary>
    /// A constructor may refuse the present values, as one does that demands a first quantity above 0. It then gets other ones. If it
    /// refuses all, the initializers have run nevertheless, because they come first.
    /// </summary>
    internal void Run(object value, Loaded[] values)
    {
        for (int attempt = 0; attempt < 3; attempt++)
        {
            object?[] arguments = new object?[parameters.Length];
            for (int at = 0; at < arguments.Length; at++)
            {
                Loaded? own = parameters[at].Field is >= 0 and var index ? values[index] : null;
                // The constructor must not change a shared object, and no invented value may stay in a field that the checkpoint lacks.
                arguments[at] = attempt == 0 && own is { IsRead: true, IsWrapped: false } ? own.Value.Value
                    : Invented(at, attempt < 2 || own is { IsRead: false } ? 0 : 1);
            }
            if (Succeeds(value, arguments))
            {
                return;
            }
        }
    }

    /// <summary>A new object. Other numbers give the constructor other arguments.</summary>
    internal object Sample(int number)
    {
        if (shape.Type.IsAbstract)
        {
            throw new InvalidOperationException($"{shape.Type} is abstract.");
        }
        object value = RuntimeHelpers.GetUninitializedObject(shape.Type);
        _ = Succeeds(value, [.. parameters.Select((_, at) => Invented(at, number))]) || Succeeds(value, [.. parameters.Select((_, at) => Invented(at, 0))]);
        return value;
    }

    /// <summary>A clock may give two objects the same time, and another process another one.</summary>
    private static bool IsConstant(Shape one) => one is LeafShape
        && (Nullable.GetUnderlyingType(one.Type) ?? one.Type).Name is not (nameof(DateTime) or nameof(DateTimeOffset) or nameof(DateOnly) or nameof(TimeOnly) or nameof(Object));

    private int FieldOf(ParameterInfo parameter) => Array.FindIndex(shape.Fields, one =>
        one.Info.FieldType.IsAssignableTo(parameter.ParameterType)
        && new[] { one.Name, one.Info.Name.Split('<', '>').First(part => part != "") }
            .Any(name => name.TrimStart('_').Equals(parameter.Name, StringComparison.OrdinalIgnoreCase)));

    private bool Succeeds(object value, object?[] arguments)
    {
        try
        {
            chosen?.Invoke(value, arguments);
            return true;
        }
        catch (TargetInvocationException error) when (error.InnerException is not OutOfMemoryException)
        {
            return false;
        }
    }

    /// <summary>With the number 0, the argument is zero or empty.</summary>
    private object? Invented(int at, int number)
    {
        (ParameterInfo parameter, _, bool needsValue) = parameters[at];
        Type type = parameter.ParameterType.IsByRef ? parameter.ParameterType.GetElementType()! : parameter.ParameterType;
        return parameter.HasDefaultValue ? Type.Missing
            : !needsValue && number == 0 ? null
            : type == typeof(string) ? new string('a', number)
            : type.IsEnum ? (number > 0 && Enum.GetValues(type) is { Length: > 0 } all ? all.GetValue((number - 1) * (all.Length - 1)) : null)
            : type == typeof(bool) ? number == 1
            : Type.GetTypeCode(type) is >= TypeCode.SByte and <= TypeCode.Decimal ? Convert.ChangeType(number, type, CultureInfo.InvariantCulture)
            : type == typeof(byte[]) ? Array.Empty<byte>()
            : (Shape.Of(type) as CollectionShape)?.Empty();
    }

    private (Template?[], ulong[]) Compare(object one, object other)
    {
        (Template?[] templates, ulong[] hashes) = (new Template?[shape.Fields.Length], new ulong[shape.Fields.Length]);
        for (int at = 0; at < hashes.Length; at++)
        {
            Field field = shape.Fields[at];
            if (field.Info.GetValue(one) is not object first || field.Info.GetValue(other) is not object second)
            {
                continue;
            }
            Shape made = field.Shape.For(first);
            templates[at] = new(made, (made as CollectionShape)?.ComparerOf(first), IsOwn: !ReferenceEquals(first, second));
            bool isGiven = parameters.Any(parameter => parameter.Field == at && !parameter.Info.HasDefaultValue);
            bool isSimple = IsConstant(made) || (made is CollectionShape && made.Parts.All(part => IsConstant(part.Shape)));
            hashes[at] = isSimple && !isGiven && HashOf(first, field) is var hash && hash == HashOf(second, field) ? hash : 0;
        }
        return (templates, hashes);
    }

    /// <summary>A converter may fail at an object whose constructor has failed.</summary>
    private static ulong HashOf(object value, Field field)
    {
        try
        {
            return Digester.Of(value, field.Shape);
        }
        catch (Exception error) when (error is not OutOfMemoryException)
        {
            return 0;
        }
    }
}
