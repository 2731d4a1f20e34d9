// The values that a type states for fields that a checkpoint lacks [V7-60].

using System.Reflection;
using System.Runtime.CompilerServices;
using Rsl.Saving;

namespace Rsl.Records;

internal sealed class StatedValues
{
    private readonly ObjectShape shape;
    private readonly Dictionary<Field, object?> defaults = [];

    /// <summary>Each constructor, with the field of each parameter that has one.</summary>
    private readonly (ConstructorInfo Info, Field?[] Fields)[] constructors;

    internal StatedValues(ObjectShape shape, bool isData)
    {
        this.shape = shape;
        // The parameter of a record's own type is that of its copy constructor, unless it is a field, as in a command.
        constructors = [.. shape.Type.GetConstructors(Shape.Declared)
            .Where(one => one.GetParameters().All(parameter => parameter.ParameterType != shape.Type || FieldOf(parameter) is not null))
            .Select(one => (one, Array.ConvertAll(one.GetParameters(), FieldOf)))];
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

    /// <summary>Says why a loaded object cannot keep the stated value of a field, or returns null.</summary>
    internal string? Flaw(object loaded, Field field)
    {
        if (RunsInitializers)
        {
            return field.IsRequired ? "it is required. Give it an initializer instead" : null;
        }
        if (!HasDefault(field))
        {
            return "this build states no value for it. Make it a parameter with a default value";
        }
        foreach ((ConstructorInfo constructor, Field?[] fields) in constructors.IntersectBy(ParametersOf(field).Select(one => one.Member), one => one.Info))
        {
            if (fields.Contains(null))
            {
                return "its constructor has a parameter that is not saved. Turn that constructor into a static method";
            }
            try
            {
                object made = constructor.Invoke(Array.ConvertAll(fields, one => one!.Info.GetValue(loaded)));
                if (!Equals(field.Info.GetValue(made), field.Info.GetValue(loaded)))
                {
                    return "its initializer changes the default value. Store the parameter as it is, and compute the rest where it is used";
                }
            }
            catch (TargetInvocationException error) when (error.InnerException is { } cause and not OutOfMemoryException)
            {
                return $"its constructor refuses the values ({cause.Message}). Move that check into a static method";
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
            Shape.NameOf(one.Info).Equals(parameter.Name, StringComparison.OrdinalIgnoreCase) && one.Info.FieldType == parameter.ParameterType);
        return alike is [Field only] ? only : Array.Find(alike, one => Shape.NameOf(one.Info) == parameter.Name);
    }
}
