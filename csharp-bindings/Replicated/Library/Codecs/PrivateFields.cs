// Finds the private fields that a program can fill, and that the JSON cannot [V7-60].
//
// A declaration does not tell such a value from a cache, a lock or a constant. The code that assigns or fills the field does.

using System.Reflection;
using System.Reflection.Emit;
using System.Runtime.CompilerServices;
using System.Text;
using System.Text.Json.Serialization.Metadata;
using Rsl.Saving;

namespace Rsl;

internal static class PrivateFields
{
    private static readonly string[] FillingMethods = ["set_", "Add", "TryAdd", "Insert", "Append", "Enqueue", "Push", "UnionWith"];
    private static readonly Type[] ResultsOfFilling = [typeof(void), typeof(bool), typeof(StringBuilder)];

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
            ? readsByConstructor && (one.UsesArgument || one.IsInPlace) && IsRunByJson(one.Method)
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
        foreach ((OpCode code, MemberInfo? operand, FieldInfo? target) in Instructions.Of(method))
        {
            if (code == OpCodes.Stfld && operand is FieldInfo field && field.DeclaringType == method.DeclaringType)
            {
                yield return new(field, method, usesArgument, IsInPlace: false);
            }
            else if (target is not null && Fills(code, operand))
            {
                yield return new(target, method, usesArgument, IsInPlace: true);
            }
            bool endsValue = code == OpCodes.Stfld || (code == OpCodes.Call && operand is ConstructorInfo { DeclaringType.IsValueType: false });
            bool loadsArgument = code.Name!.StartsWith("ldarg", StringComparison.Ordinal) && (code != OpCodes.Ldarg_0 || method.IsStatic);
            usesArgument = !endsValue && (usesArgument || loadsArgument);
        }
    }

    /// <summary>Whether the instruction puts a value into its target. A method with another result, such as DateTime.Add, gives a changed copy.</summary>
    private static bool Fills(OpCode code, MemberInfo? operand) => operand is MethodInfo called
        ? FillingMethods.Any(name => called.Name.StartsWith(name, StringComparison.Ordinal)) && ResultsOfFilling.Contains(called.ReturnType)
        : code.Name!.Split('.')[0] is "stfld" or "stelem" or "stind" or "stobj";

    private static IEnumerable<MethodBase> CallsOf(MethodBase method) =>
        Instructions.Of(method).Where(one => one.Code == OpCodes.Call).Select(one => one.Operand).OfType<MethodBase>();

    /// <summary>One that is in place changes the object in the field, as when it adds to a list.</summary>
    private readonly record struct Assignment(FieldInfo Field, MethodBase Method, bool UsesArgument, bool IsInPlace);
}
