// Reads one field of two objects with compiled code, and compares the values.

using System.Reflection;
using System.Reflection.Emit;
using System.Runtime.CompilerServices;
using Rsl.Saving;

namespace Rsl.Comparing;

internal abstract class FieldRule<TOwner> : Rule<TOwner>
{
    /// <param name="field">The field.</param>
    /// <param name="isStorage">It is the array in which a collection keeps its items, and may have spare room.</param>
    /// <param name="mayBeCache">It has no hash.</param>
    internal static FieldRule<TOwner> For(FieldInfo field, bool isStorage, bool mayBeCache)
    {
        Type type = field.FieldType.IsPointer || field.FieldType.IsFunctionPointer ? typeof(nint) : field.FieldType;
        Rule? rule = isStorage ? Make<Rule>(typeof(StorageRule<>), [type.GetElementType()!]) : null;
        return Make<FieldRule<TOwner>>(typeof(FieldRule<,>), [typeof(TOwner), type], field, rule!, isStorage || mayBeCache);
    }
}

internal sealed class FieldRule<TOwner, TField>(FieldInfo info, Rule<TField>? special, bool hasNoHash) : FieldRule<TOwner>
{
    private readonly Func<TOwner, TField> read = Reader(info);
    private readonly string step = $".{Shape.NameOf(info)}";
    private readonly bool isBehindIgnored = ComparedFields.IsBehindIgnored(info);

    private Rule<TField> OfValue => field ??= special ?? Rule<TField>.Declared;

    internal override Difference? Compare(TOwner value, TOwner decoded, Comparison run) => OfValue.Compare(read(value), read(decoded), run) is Difference difference
        ? (isBehindIgnored && (difference == Difference.OfItems || difference == Difference.OfValue) ? Difference.BehindIgnored : difference).Under(step)
        : null;

    internal override int Hash(TOwner value, int levels) => hasNoHash ? 0 : OfValue.Hash(read(value), levels);

    private static Func<TOwner, TField> Reader(FieldInfo info)
    {
        if (!RuntimeFeature.IsDynamicCodeSupported)
        {
            return owner => (TField)info.GetValue(owner)!;
        }
        DynamicMethod method = new(info.Name, typeof(TField), [typeof(TOwner)], restrictedSkipVisibility: true);
        ILGenerator code = method.GetILGenerator();
        code.Emit(OpCodes.Ldarg_0);
        code.Emit(OpCodes.Ldfld, info);
        code.Emit(OpCodes.Ret);
        return method.CreateDelegate<Func<TOwner, TField>>();
    }
}

/// <summary>Compares two arrays without the unused room at their ends.</summary>
internal sealed class StorageRule<T> : Rule<T[]?>
{
    internal override Difference? Compare(T[]? value, T[]? decoded, Comparison run) => Rule<T>.Declared.CompareAll(Used(value), Used(decoded), run);

    internal override int Hash(T[]? value, int levels) => 0;

    private static ReadOnlySpan<T> Used(ReadOnlySpan<T> items)
    {
        while (items is [.., var last] && EqualityComparer<T>.Default.Equals(last, default))
        {
            items = items[..^1];
        }
        return items;
    }
}
