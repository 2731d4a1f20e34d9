// Finds the private fields that a program can fill, and that the JSON cannot [V7-60].
//
// A declaration does not tell such a value from a cache, a lock or a constant. The code that assigns the field does.

using System.Buffers.Binary;
using System.Reflection;
using System.Reflection.Emit;
using System.Runtime.CompilerServices;
using System.Text.Json.Serialization.Metadata;
using Rsl.Saving;

namespace Rsl;

internal static class PrivateFields
{
    /// <summary>The fields of <paramref name="type"/> that only its callers' arguments reach. It is the contract's type, or a base of that.</summary>
    internal static IEnumerable<FieldInfo> LostBy(JsonTypeInfo contract, Type type)
    {
        // Compiled ahead of time, a program has no instructions to read.
        if (!RuntimeFeature.IsDynamicCodeSupported)
        {
            return [];
        }
        const BindingFlags All = Shape.Declared | BindingFlags.Static;
        MethodBase[] code = [.. type.GetConstructors(Shape.Declared), .. type.GetMethods(All)];
        ILookup<int, Assignment> assignments = code.Where(method => !method.IsDefined(typeof(CompilerGeneratedAttribute)))
            .SelectMany(AssignmentsIn).ToLookup(one => one.Field.MetadataToken);
        bool readsByConstructor = contract.Properties.Any(property => property.AssociatedParameter is not null);

        // A getter, a private helper and the JSON's constructor may all derive the field from what the JSON has.
        bool MayDerive(Assignment one) => one.Method.IsConstructor
            ? readsByConstructor
            : one.Method.IsSpecialName || one.Method.GetParameters().Length == 0 || one.Method is { IsPrivate: true, IsStatic: false };
        // A constructor also runs the initial values, and that of a base may get a constant.
        bool IsFromCaller(Assignment one) => !one.Method.IsConstructor || (one.IsOfArgument && type == contract.Type);

        return type.GetFields(Shape.Declared).Where(field => field.IsPrivate && !field.IsDefined(typeof(NonSerializedAttribute))
            && assignments[field.MetadataToken].Any(IsFromCaller) && !assignments[field.MetadataToken].Any(MayDerive));
    }

    private static IEnumerable<Assignment> AssignmentsIn(MethodBase method)
    {
        byte[] code = method.GetMethodBody()?.GetILAsByteArray() ?? [];
        for (int at = 2; at + sizeof(int) < code.Length; at++)
        {
            if (code[at] == OpCodes.Stfld.Value
                && FieldOf(method, BinaryPrimitives.ReadInt32LittleEndian(code.AsSpan(at + 1))) is { } field && field.DeclaringType == method.DeclaringType)
            {
                bool isOfArgument = (code[at - 1] >= OpCodes.Ldarg_1.Value && code[at - 1] <= OpCodes.Ldarg_3.Value) || code[at - 2] == OpCodes.Ldarg_S.Value;
                yield return new(field, method, isOfArgument);
            }
        }
    }

    /// <summary>Null if the bytes name no field, because they are the operand of another instruction.</summary>
    private static FieldInfo? FieldOf(MethodBase method, int token)
    {
        try
        {
            return method.Module.ResolveField(token, method.DeclaringType!.GenericTypeArguments, method.IsGenericMethod ? method.GetGenericArguments() : null);
        }
        catch (Exception error) when (error is ArgumentException or BadImageFormatException)
        {
            return null;
        }
    }

    private readonly record struct Assignment(FieldInfo Field, MethodBase Method, bool IsOfArgument);
}
