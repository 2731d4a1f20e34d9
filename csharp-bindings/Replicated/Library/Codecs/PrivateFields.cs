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
    private static readonly Dictionary<short, OpCode> Codes =
        typeof(OpCodes).GetFields().Select(field => (OpCode)field.GetValue(null)!).ToDictionary(code => code.Value);

    /// <summary>The fields of <paramref name="type"/> that only its callers' arguments reach. It is the contract's type, or a base of that.</summary>
    internal static IEnumerable<FieldInfo> LostBy(JsonTypeInfo contract, Type type)
    {
        // Compiled ahead of time, a program has no instructions to read.
        if (!RuntimeFeature.IsDynamicCodeSupported)
        {
            return [];
        }
        MethodBase[] code = [.. type.GetConstructors(Shape.Declared), .. type.GetMethods(Shape.Declared | BindingFlags.Static)];
        ILookup<int, Assignment> assignments = code.Where(method => !method.IsDefined(typeof(CompilerGeneratedAttribute)))
            .SelectMany(AssignmentsIn).ToLookup(one => one.Field.MetadataToken);
        MethodBase[] ofJson = contract.ConstructorAttributeProvider is MethodBase constructor ? [constructor, .. CallsOf(constructor)] : [];
        bool readsByConstructor = contract.Properties.Any(property => property.AssociatedParameter is not null);
        bool IsRunByJson(MethodBase method) => ofJson.Any(method.HasSameMetadataDefinitionAs);

        // A getter, a private helper and the JSON's constructor may all derive the field from what the JSON has.
        bool MayDerive(Assignment one) => one.Method.IsConstructor
            ? readsByConstructor && one.UsesArgument && IsRunByJson(one.Method)
            : one.Method.IsSpecialName || one.Method.GetParameters().Length == 0 || one.Method is { IsPrivate: true, IsStatic: false } || IsRunByJson(one.Method);
        // The constructor of a base, or a private one that another calls, may only ever get a constant.
        bool IsFromCaller(Assignment one) =>
            one.UsesArgument && (!one.Method.IsConstructor || (type == contract.Type && !(one.Method.IsPrivate && IsRunByJson(one.Method))));

        return type.GetFields(Shape.Declared).Where(field => field.IsPrivate && !field.IsDefined(typeof(NonSerializedAttribute))
            && assignments[field.MetadataToken].Any(IsFromCaller) && !assignments[field.MetadataToken].Any(MayDerive));
    }

    /// <summary>An assignment uses an argument if one is loaded after the previous assignment, or the call of a base's constructor.</summary>
    private static IEnumerable<Assignment> AssignmentsIn(MethodBase method)
    {
        bool usesArgument = false;
        foreach ((OpCode code, MemberInfo? operand) in InstructionsOf(method))
        {
            if (code == OpCodes.Stfld && operand is FieldInfo field && field.DeclaringType == method.DeclaringType)
            {
                yield return new(field, method, usesArgument);
            }
            bool endsValue = code == OpCodes.Stfld || (code == OpCodes.Call && operand is ConstructorInfo { DeclaringType.IsValueType: false });
            bool loadsArgument = code.Name!.StartsWith("ldarg", StringComparison.Ordinal) && (code != OpCodes.Ldarg_0 || method.IsStatic);
            usesArgument = !endsValue && (usesArgument || loadsArgument);
        }
    }

    private static IEnumerable<MethodBase> CallsOf(MethodBase method) => InstructionsOf(method).Select(one => one.Operand).OfType<MethodBase>();

    /// <summary>Each instruction, with the field or the method that it names.</summary>
    private static IEnumerable<(OpCode Code, MemberInfo? Operand)> InstructionsOf(MethodBase method)
    {
        byte[] bytes = method.GetMethodBody()?.GetILAsByteArray() ?? [];
        for (int at = 0; at < bytes.Length;)
        {
            OpCode code = Codes[bytes[at] == OpCodes.Prefix1.Value ? BinaryPrimitives.ReadInt16BigEndian(bytes.AsSpan(at)) : bytes[at]];
            at += code.Size;
            int Number() => BinaryPrimitives.ReadInt32LittleEndian(bytes.AsSpan(at));
            yield return (code, code == OpCodes.Stfld || code == OpCodes.Call ? Resolve(method, Number()) : null);
            at += code.OperandType switch
            {
                OperandType.InlineNone => 0,
                OperandType.ShortInlineBrTarget or OperandType.ShortInlineI or OperandType.ShortInlineVar => 1,
                OperandType.InlineVar => 2,
                OperandType.InlineI8 or OperandType.InlineR => 8,
                OperandType.InlineSwitch => 4 + (4 * Number()),
                _ => 4,
            };
        }
    }

    /// <summary>Null if the member cannot be loaded, as when the program lacks an assembly that it never uses.</summary>
    private static MemberInfo? Resolve(MethodBase method, int token)
    {
        try
        {
            return method.Module.ResolveMember(token, method.DeclaringType!.GenericTypeArguments, method.IsGenericMethod ? method.GetGenericArguments() : null);
        }
        catch (Exception error) when (error is ArgumentException or BadImageFormatException or IOException or TypeLoadException or MissingMemberException)
        {
            return null;
        }
    }

    private readonly record struct Assignment(FieldInfo Field, MethodBase Method, bool UsesArgument);
}
