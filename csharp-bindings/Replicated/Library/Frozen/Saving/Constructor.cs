// Gives a loaded object what its initializers and its constructor would give it. The saved fields are set afterwards.

using System.Globalization;
using System.Reflection;
using System.Runtime.CompilerServices;
using System.Text.Json.Serialization;

namespace Rsl.Saving;

internal sealed class Constructor
{
    /// <summary>An invented argument may be an object that needs invented arguments itself.</summary>
    private const int MaxNesting = 3;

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

    /// <summary>What a new object has in each field that can hold a collection or an object.</summary>
    internal Template?[] Templates => field ??= shape.Fields.Any(one => one.Shape is CollectionShape || (parameters.Length == 0 && one.Shape is ObjectShape))
        ? Compare(Sample(1), Sample(2))
        : new Template?[shape.Fields.Length];

    internal bool Takes(int field) => Array.Exists(parameters, one => one.Field == field);

    /// <summary>Returns false if the constructor has to wait for the fields.</summary>
    internal bool RunWithoutArguments(object value)
    {
        if (parameters.Length == 0)
        {
            TryInvoke(value, []);
        }
        return parameters.Length == 0;
    }

    /// <summary>
    /// Runs the constructor with the loaded values. If it throws, for example because it demands a positive quantity, it is tried again
    /// with invented arguments. Returns false if all attempts throw. The object then keeps what was set before the exception.
    /// </summary>
    internal bool Run(object value, Loaded[] values)
    {
        for (int attempt = 0; attempt < 3; attempt++)
        {
            object?[] arguments = new object?[parameters.Length];
            for (int at = 0; at < arguments.Length; at++)
            {
                Loaded? own = parameters[at].Field is >= 0 and var index ? values[index] : null;
                // No invented value may stay in a field that the checkpoint lacks.
                arguments[at] = attempt == 0 && own is { IsRead: true, IsComplete: true, Value: var read } ? DefensiveCopy(read)
                    : Invented(at, attempt < 2 || own is { IsRead: false } ? 0 : 1, MaxNesting);
            }
            if (TryInvoke(value, arguments))
            {
                return true;
            }
        }
        return false;
    }

    /// <summary>Creates an object with invented arguments. Different numbers give different arguments.</summary>
    internal object Sample(int number, int nesting = MaxNesting)
    {
        object value = RuntimeHelpers.GetUninitializedObject(shape.Type);
        bool Runs(int with) => TryInvoke(value, [.. parameters.Select((_, at) => Invented(at, with, nesting))]);
        _ = Runs(number) || (parameters.Length > 0 && Runs(number == 0 ? 1 : 0));
        return value;
    }

    /// <summary>Copies a mutable collection, because a constructor may change its argument or put it into several fields.</summary>
    private static object? DefensiveCopy(object? value) => value is not null && Shape.Of(value.GetType()) is CollectionShape own ? own.CopyIfMutable(value) : value;

    private int FieldOf(ParameterInfo parameter) => Array.FindIndex(shape.Fields, one =>
        one.Info.FieldType.IsAssignableTo(parameter.ParameterType)
        && new[] { one.Name, Shape.NameOf(one.Info) }
            .Any(name => name.TrimStart('_').Equals(parameter.Name, StringComparison.OrdinalIgnoreCase)));

    private bool TryInvoke(object value, object?[] arguments)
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
    private object? Invented(int at, int number, int nesting)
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
            : Shape.Of(type) is ObjectShape { Type.IsAbstract: false } own && own.Type == type && nesting > 0 ? own.Constructor.Sample(number, nesting - 1)
            : (Shape.Of(type) as CollectionShape)?.Empty();
    }

    private Template?[] Compare(object one, object other) => [.. shape.Fields.Select(field =>
        field.Info.GetValue(one) is object first && field.Info.GetValue(other) is object second && field.Shape.For(first) is Shape made
            ? new Template(made, (made as CollectionShape)?.ComparerOf(first), IsOwn: parameters.Length == 0 && !ReferenceEquals(first, second))
            : null)];
}
