// The values that a type states for fields that a checkpoint lacks [V7-60].

using System.Reflection;
using System.Runtime.CompilerServices;
using Rsl.Saving;

namespace Rsl.Records;

internal sealed class StatedValues
{
    private const string UnsavedParameter = "its constructor has a parameter that is not saved. Turn that constructor into a static method";

    private readonly ObjectShape shape;
    private readonly Dictionary<Field, object?> defaults = [];

    /// <summary>Each constructor, with the field of each parameter that has one.</summary>
    private readonly (ConstructorInfo Info, Field?[] Fields)[] constructors;

    /// <summary>The constructor through which every object is made: that of a positional record, or the only one.</summary>
    private readonly (ConstructorInfo Info, Field?[] Fields)? primary;

    internal StatedValues(ObjectShape shape, bool isData)
    {
        this.shape = shape;
        // The parameter of a record's own type is that of its copy constructor, unless it is a field, as in a command.
        constructors = [.. shape.Type.GetConstructors(Shape.Declared)
            .Where(one => one.GetParameters().All(parameter => parameter.ParameterType != shape.Type || FieldOf(parameter) is not null))
            .Select(one => (one, Array.ConvertAll(one.GetParameters(), FieldOf)))];
        primary = constructors.Where(one => constructors.Length == 1 || IsPositional(one.Info)).Cast<(ConstructorInfo, Field?[])?>().FirstOrDefault();
        RunsInitializers = constructors.All(one => one.Fields.Length == 0) || (isData && constructors.Any(one => one.Fields.Length == 0));
        foreach (Field field in RunsInitializers ? [] : shape.Fields)
        {
            if (ParametersOf(field).Where(one => one.HasDefaultValue).Select(DefaultOf).Distinct().ToArray() is [var value])
            {
                defaults.Add(field, value);
            }
        }
    }

    /// <summary>Whether the values come from a constructor without parameters, and not from the defaults of parameters.</summary>
    internal bool RunsInitializers { get; }

    internal bool HasDefault(Field field) => defaults.ContainsKey(field);

    /// <summary>Whether the field is no parameter, and gets its value from the constructor, as an init property of a positional record does.</summary>
    internal bool IsConstructed(Field field) => !RunsInitializers && !HasDefault(field) && primary?.Fields.Contains(field) == false;

    /// <summary>Whether the serializer makes objects through the constructor that gives such a field its value.</summary>
    internal bool IsPrimary(ICustomAttributeProvider? constructor) => constructor is ConstructorInfo used && used == primary?.Info;

    /// <summary>Makes an object that has the stated values.</summary>
    internal object New()
    {
        object made = RunsInitializers ? Activator.CreateInstance(shape.Type, nonPublic: true)! : RuntimeHelpers.GetUninitializedObject(shape.Type);
        foreach ((Field field, object? value) in defaults)
        {
            field.Info.SetValue(made, value);
        }
        return made;
    }

    /// <summary>Completes or checks the stated value of a field that the checkpoint lacks. Returns why it has none, or null.</summary>
    internal string? Complete(object loaded, Field field)
    {
        if (field.IsRequired && !HasDefault(field))
        {
            return "it is required. Give it an initializer instead";
        }
        try
        {
            return RunsInitializers ? null
                : HasDefault(field) ? CheckDefault(loaded, field)
                : IsConstructed(field) ? Construct(loaded, field)
                : "this build states no value for it. Make it a parameter with a default value";
        }
        catch (TargetInvocationException error) when (error.InnerException is { } cause and not OutOfMemoryException)
        {
            return $"its constructor refuses the values ({cause.Message}). Move that check into a static method";
        }
    }

    /// <summary>Returns what a constructor puts into the field, if it gets the loaded values.</summary>
    private static object? ValueFrom(ConstructorInfo constructor, Field?[] parameters, object loaded, Field field) =>
        field.Info.GetValue(constructor.Invoke(Array.ConvertAll(parameters, one => one!.Info.GetValue(loaded))));

    private bool IsPositional(ConstructorInfo constructor) => shape.Type.GetMethods(Shape.Declared).Any(method =>
        method.Name == "Deconstruct" && method.IsDefined(typeof(CompilerGeneratedAttribute))
        && method.GetParameters().Select(one => one.ParameterType.GetElementType()).SequenceEqual(constructor.GetParameters().Select(one => one.ParameterType)));

    private string? Construct(object loaded, Field field)
    {
        (ConstructorInfo constructor, Field?[] fields) = primary!.Value;
        if (fields.Contains(null))
        {
            return UnsavedParameter;
        }
        object? value = ValueFrom(constructor, fields, loaded, field);
        field.Info.SetValue(loaded, value);
        // Each member would get another value from a clock or a random number.
        return Equals(value, ValueFrom(constructor, fields, loaded, field)) ? null
            : "its constructor gives it another value each time. Initialize it with a constant, and set it where an object is made";
    }

    private string? CheckDefault(object loaded, Field field)
    {
        foreach ((ConstructorInfo constructor, Field?[] fields) in constructors.IntersectBy(ParametersOf(field).Select(one => one.Member), one => one.Info))
        {
            if (fields.Contains(null))
            {
                return UnsavedParameter;
            }
            if (!Equals(ValueFrom(constructor, fields, loaded, field), field.Info.GetValue(loaded)))
            {
                return "its initializer changes the default value. Store the parameter as it is, and compute the rest where it is used";
            }
        }
        return null;
    }

    /// <summary>Reflection gives the default of a nullable enum as a number.</summary>
    private static object? DefaultOf(ParameterInfo parameter) =>
        Nullable.GetUnderlyingType(parameter.ParameterType) is { IsEnum: true } plain && parameter.DefaultValue is object number
            ? Enum.ToObject(plain, number)
            : parameter.DefaultValue;

    /// <summary>
    /// Returns the constructor parameters for a field. If some have exactly its name, as in a positional record, it returns only those.
    /// </summary>
    private ParameterInfo[] ParametersOf(Field field)
    {
        ParameterInfo[] all = [.. constructors.SelectMany(one => one.Info.GetParameters()).Where(one => FieldOf(one) == field)];
        return Array.FindAll(all, one => one.Name == Shape.NameOf(field.Info)) is [_, ..] exact ? exact : all;
    }

    private Field? FieldOf(ParameterInfo parameter)
    {
        Field[] alike = Array.FindAll(shape.Fields, one =>
            Shape.NameOf(one.Info).TrimStart('_').Equals(parameter.Name?.TrimStart('_'), StringComparison.OrdinalIgnoreCase) && one.Info.FieldType == parameter.ParameterType);
        return alike is [Field only] ? only : Array.Find(alike, one => Shape.NameOf(one.Info) == parameter.Name);
    }
}
