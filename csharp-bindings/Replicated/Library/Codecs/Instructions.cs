// Reads the instructions (IL) of a method, and follows its arguments and the objects in its type's fields over the evaluation stack.

using System.Buffers.Binary;
using System.Collections.Immutable;
using System.Reflection;
using System.Reflection.Emit;
using System.Text;

namespace Rsl;

/// <param name="Code">What it does.</param>
/// <param name="Operand">The field or the method that it names.</param>
/// <param name="Target">The field of the method's type that holds the object on which it acts, directly or as a part.</param>
/// <param name="TakesConstant">Whether the last value that it takes comes from no argument, variable or field.</param>
/// <param name="TakesArgument">Whether that value is computed from an argument, also through variables.</param>
/// <param name="EndsLoop">Whether it can jump to an earlier instruction.</param>
internal readonly record struct Instruction(OpCode Code, MemberInfo? Operand, FieldInfo? Target, bool TakesConstant, bool TakesArgument, bool EndsLoop);

internal static class Instructions
{
    private static readonly string[] FillingMethods = ["set_", "Add", "TryAdd", "Insert", "Append", "Enqueue", "Push", "UnionWith"];

    private static readonly Dictionary<short, OpCode> Codes =
        typeof(OpCodes).GetFields().Select(field => (OpCode)field.GetValue(null)!).ToDictionary(code => code.Value);

    /// <summary>One pass is enough, because IL that only a later branch reaches begins with an empty stack (ECMA-335, III.1.7.5).</summary>
    internal static IEnumerable<Instruction> Of(MethodBase method)
    {
        byte[] bytes = method.GetMethodBody()?.GetILAsByteArray() ?? [];
        // The newest value is first.
        ImmutableList<Value> stack = [];
        Dictionary<int, ImmutableList<Value>> atBranchTargets = [];
        Dictionary<int, FieldInfo?> variables = [];
        HashSet<int> holdArgument = [];
        for (int at = 0; at < bytes.Length;)
        {
            if (atBranchTargets.TryGetValue(at, out ImmutableList<Value>? arriving))
            {
                stack = [.. arriving.Select((value, index) => value.Or(stack.ElementAtOrDefault(index)))];
            }
            OpCode code = Codes[bytes[at] == OpCodes.Prefix1.Value ? BinaryPrimitives.ReadInt16BigEndian(bytes.AsSpan(at)) : bytes[at]];
            int operandAt = at + code.Size;
            int Number() => BinaryPrimitives.ReadInt32LittleEndian(bytes.AsSpan(operandAt));
            at = operandAt + code.OperandType switch
            {
                OperandType.InlineNone => 0,
                OperandType.ShortInlineBrTarget or OperandType.ShortInlineI or OperandType.ShortInlineVar => 1,
                OperandType.InlineVar => 2,
                OperandType.InlineI8 or OperandType.InlineR => 8,
                OperandType.InlineSwitch => 4 + (4 * Number()),
                _ => 4,
            };
            MemberInfo? operand = code.OperandType is OperandType.InlineField or OperandType.InlineMethod
                ? method.Module.ResolveMember(Number(), method.DeclaringType!.GenericTypeArguments, method.IsGenericMethod ? method.GetGenericArguments() : null)
                : null;

            (int taken, int given) = EffectOf(code, operand);
            Value[] inputs = [.. stack.Take(taken)];
            FieldInfo? target = inputs.Length == taken && ActsOnFirstInput(operand) ? inputs.LastOrDefault()?.Field : null;
            int? jump = code.OperandType switch
            {
                OperandType.InlineBrTarget => Number(),
                OperandType.ShortInlineBrTarget => (sbyte)bytes[operandAt],
                _ => null,
            };
            yield return new(code, operand, target, inputs is [{ IsConstant: true }, ..], inputs is [{ IsFromArgument: true }, ..], EndsLoop: jump < 0);

            // The number of a variable is the operand, or the end of the name, as in ldloc.2.
            int Variable() => at > operandAt ? bytes[operandAt] : code.Name![^1] - '0';
            bool isFromArgument = LoadsArgument(method, code) || inputs.Any(input => input.IsFromArgument)
                || (KindOf(code) is "ldloc" or "ldloca" && holdArgument.Contains(Variable()));
            if (KindOf(code) == "stloc")
            {
                variables[Variable()] = target;
            }
            if (isFromArgument)
            {
                // A call can put an input into a variable that it gets, as with `out` or Add. A later store may be on another path.
                IEnumerable<Value> filled = inputs.Where((input, index) => input.IsAddress || (index == taken - 1 && Fills(code, operand)));
                holdArgument.UnionWith(KindOf(code) == "stloc" ? [Variable()] : filled.Select(input => input.Variable).OfType<int>());
            }
            FieldInfo? source = operand is FieldInfo { IsStatic: false } field && field.DeclaringType == method.DeclaringType ? field
                : KindOf(code) == "ldloc" ? variables.GetValueOrDefault(Variable())
                : GivesPart(code, operand) ? target : null;
            bool isConstant = KindOf(code) is not ("ldarg" or "ldarga" or "ldloc" or "ldloca") && inputs.All(input => input.IsConstant);
            Value result = new(source, isConstant, isFromArgument, KindOf(code) is "ldloc" or "ldloca" ? Variable() : null, KindOf(code) == "ldloca");
            stack = stack.RemoveRange(0, inputs.Length).InsertRange(0, Enumerable.Repeat(result, given));
            if (jump is int distance)
            {
                atBranchTargets[at + distance] = stack;
            }
            if (code.FlowControl is FlowControl.Branch or FlowControl.Return or FlowControl.Throw)
            {
                stack = [];
            }
        }
    }

    /// <summary>The name without its variant: ldloc for ldloc.s.</summary>
    internal static string KindOf(OpCode code) => code.Name!.Split('.')[0];

    internal static bool LoadsArgument(MethodBase method, OpCode code) =>
        KindOf(code) is "ldarg" or "ldarga" && (code != OpCodes.Ldarg_0 || method.IsStatic);

    /// <summary>Whether the instruction puts a value into its target.</summary>
    internal static bool Fills(OpCode code, MemberInfo? operand) => operand is MethodInfo called
        ? FillingMethods.Any(name => called.Name.StartsWith(name, StringComparison.Ordinal)) && !GivesCopy(called)
        : KindOf(code) is "stfld" or "stelem" or "stind" or "stobj";

    /// <summary>DateTime.Add and ImmutableList.Add leave their target as it is.</summary>
    private static bool GivesCopy(MethodInfo called) => called.ReturnType == called.DeclaringType && called.ReturnType != typeof(StringBuilder);

    /// <summary>Some methods of the collections are extensions, such as TryAdd of an IDictionary.</summary>
    private static bool ActsOnFirstInput(MemberInfo? operand) =>
        operand is not (ConstructorInfo or MethodInfo { IsStatic: true }) || operand.DeclaringType == typeof(CollectionExtensions);

    /// <summary>How many values the instruction takes from the stack, and how many it puts there. A return or an indirect call takes all.</summary>
    private static (int Taken, int Given) EffectOf(OpCode code, MemberInfo? operand)
    {
        // The name of a fixed effect has one word for each value, as in Popref_popi_popi.
        static int Count(StackBehaviour effect) => effect is StackBehaviour.Pop0 or StackBehaviour.Push0 ? 0 : $"{effect}".Split('_').Length;
        if (code.StackBehaviourPop != StackBehaviour.Varpop)
        {
            return (Count(code.StackBehaviourPop), Count(code.StackBehaviourPush));
        }
        if (operand is not MethodBase called)
        {
            return (int.MaxValue, 0);
        }
        bool creates = code == OpCodes.Newobj;
        bool hasResult = creates || (called is MethodInfo { ReturnType: var result } && result != typeof(void));
        return (called.GetParameters().Length + (creates || called.IsStatic ? 0 : 1), hasResult ? 1 : 0);
    }

    /// <summary>Whether the result is the target itself, or one of its fields, items or properties.</summary>
    private static bool GivesPart(OpCode code, MemberInfo? operand) => operand is MethodInfo called
        ? called.Name.StartsWith("get_", StringComparison.Ordinal)
        : KindOf(code) is "dup" or "castclass" or "ldfld" or "ldflda" or "ldelem" or "ldelema";

    /// <summary>A value on the stack, with the field or the variable from which it comes.</summary>
    private sealed record Value(FieldInfo? Field, bool IsConstant, bool IsFromArgument, int? Variable, bool IsAddress)
    {
        /// <summary>The value at a place where two paths meet.</summary>
        internal Value Or(Value? other) => other is null ? this
            : new(Field ?? other.Field, IsConstant && other.IsConstant, IsFromArgument || other.IsFromArgument, Variable ?? other.Variable, IsAddress || other.IsAddress);
    }
}
