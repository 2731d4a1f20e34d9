// Finds the private fields that a program can fill, and that the JSON cannot [V7-60].
//
// A declaration does not tell such a value from a cache, a lock or a constant. The code that assigns or fills the field does.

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
        MethodBase[] code = [.. type.GetConstructors(Shape.Declared), .. type.GetMethods(Shape.Declared | BindingFlags.Static)];
        ILookup<int, Assignment> assignments = code.SelectMany(method => IfReadable(AssignmentsIn(method))).ToLookup(one => one.Field.MetadataToken);
        MethodBase[] ofJson = contract.ConstructorAttributeProvider is MethodBase constructor ? [constructor, .. IfReadable(CallsOf(constructor))] : [];
        bool readsByConstructor = contract.Properties.Any(property => property.AssociatedParameter is not null);
        bool IsRunByJson(MethodBase method) => ofJson.Any(method.HasSameMetadataDefinitionAs);

        // A getter, a private helper and the JSON's constructor may all derive the field from what the JSON has.
        bool MayDerive(Assignment one) => one.Method.IsConstructor
            ? readsByConstructor && (one.UsesArgument || one.Change == Change.Fills) && IsRunByJson(one.Method)
            : one.Change != Change.Resets && (one.IsInHelper || IsRunByJson(one.Method));
        // The constructor of a base, or a private one that another calls, may only ever get a constant.
        bool IsFromCaller(Assignment one) =>
            one.UsesArgument && (!one.Method.IsConstructor || (type == contract.Type && !(one.Method.IsPrivate && IsRunByJson(one.Method))));
        // A constant in the JSON's constructor, such as a flag or an empty list, stands only for a constant in another one.
        // No constructor can repeat what a method has done without a trace in the JSON.
        bool Restores(Assignment derived, Assignment given) => (derived.Change != Change.Resets || given.Change == Change.Resets)
            && (!derived.Method.IsConstructor || given.Method.IsConstructor || MayChangeJson(contract, given.Method));
        bool IsLost(IEnumerable<Assignment> ofField) =>
            ofField.Where(IsFromCaller).Any(given => !ofField.Where(MayDerive).Any(derived => Restores(derived, given)));

        return type.GetFields(Shape.Declared)
            .Where(field => field.IsPrivate && !field.IsDefined(typeof(NonSerializedAttribute)) && IsLost(assignments[field.MetadataToken]));
    }

    /// <summary>Whether the method uses more of its object than the private fields that the JSON lacks, and reads of plain values.</summary>
    private static bool MayChangeJson(JsonTypeInfo contract, MethodBase method)
    {
        static bool IsPlain(Type type) => type.IsValueType || type == typeof(string);
        bool IsInJson(FieldInfo field) =>
            !field.IsPrivate || contract.Properties.Any(one => one.AttributeProvider is MemberInfo source && source.HasSameMetadataDefinitionAs(field));

        IEnumerable<bool> uses = Instructions.Of(method)
            .Where(one => one.Operand?.DeclaringType is Type owner && owner != typeof(object) && owner.IsAssignableFrom(method.DeclaringType))
            .Select(one => one.Operand switch
            {
                FieldInfo field => !field.IsStatic && IsInJson(field) && !(one.Code == OpCodes.Ldfld && IsPlain(field.FieldType)),
                MethodInfo { IsSpecialName: true } getter when getter.Name.StartsWith("get_", StringComparison.Ordinal) => !IsPlain(getter.ReturnType),
                _ => true,
            });
        // The method uses at least the field in question, so an empty result means that it cannot be read.
        return IfReadable(uses).DefaultIfEmpty(true).Contains(true);
    }

    /// <summary>An assignment uses an argument if it stores one, or one is loaded after the previous assignment, or the call of a base's constructor.</summary>
    private static IEnumerable<Assignment> AssignmentsIn(MethodBase method)
    {
        if (method.IsDefined(typeof(CompilerGeneratedAttribute)))
        {
            yield break;
        }
        int parameters = method.GetParameters().Length;
        // The JSON never uses an indexer, whose setter has more parameters than that of a property.
        bool isHelper = parameters == 0 || (method.IsSpecialName && parameters == 1) || method is { IsPrivate: true, IsStatic: false };
        Instruction[] instructions = [.. Instructions.Of(method)];
        bool mayFillCache = IsLookup(method, instructions);
        bool usesArgument = false;
        foreach ((OpCode code, MemberInfo? operand, FieldInfo? target, bool takesConstant, bool takesArgument, _) in instructions)
        {
            if (code == OpCodes.Stfld && operand is FieldInfo field && field.DeclaringType == method.DeclaringType)
            {
                bool resets = takesConstant && (parameters == 0 || method.IsConstructor);
                yield return new(field, method, isHelper, usesArgument || takesArgument, resets ? Change.Resets : Change.Sets);
                usesArgument = false;
            }
            else if (target is not null && Instructions.Fills(code, operand))
            {
                // A variable or a field may hold an argument that was loaded elsewhere.
                bool mayTakeArgument = !takesConstant && !method.IsConstructor && !mayFillCache;
                yield return new(target, method, isHelper, usesArgument || takesArgument || mayTakeArgument, Change.Fills);
            }
            else if (code == OpCodes.Call && operand is ConstructorInfo { DeclaringType.IsValueType: false })
            {
                usesArgument = false;
            }
            usesArgument |= Instructions.LoadsArgument(method, code);
            mayFillCache &= !usesArgument;
        }
    }

    /// <summary>A lookup may fill a cache before it reads an argument. The condition of a loop stands after its body, so no loop may follow that read.</summary>
    private static bool IsLookup(MethodBase method, Instruction[] instructions) =>
        method is MethodInfo { ReturnType: var result } && result != typeof(void) && result != method.DeclaringType
        && !instructions.SkipWhile(one => !Instructions.LoadsArgument(method, one.Code)).Any(one => one.EndsLoop);

    private static IEnumerable<MethodBase> CallsOf(MethodBase method) =>
        Instructions.Of(method).Where(one => one.Code == OpCodes.Call).Select(one => one.Operand).OfType<MethodBase>();

    /// <summary>Nothing if reflection cannot read the method, as when it needs an absent assembly, or calls a method with constraints.</summary>
    private static T[] IfReadable<T>(IEnumerable<T> ofMethod)
    {
        try
        {
            return [.. ofMethod];
        }
        catch (Exception error) when (error is not OutOfMemoryException)
        {
            return [];
        }
    }

    private enum Change
    {
        Sets,
        /// <summary>A constructor, or a method without parameters, stores a constant, or a new, empty object.</summary>
        Resets,
        /// <summary>The object in the field gets a value, as when a list gets an item.</summary>
        Fills,
    }

    /// <summary>A helper is an accessor, a private method or one without parameters.</summary>
    private readonly record struct Assignment(FieldInfo Field, MethodBase Method, bool IsInHelper, bool UsesArgument, Change Change);
}
