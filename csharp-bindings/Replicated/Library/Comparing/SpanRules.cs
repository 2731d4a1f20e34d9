// The structs whose fields do not show their items, or show more than those [V7-60].

using System.Buffers;
using System.Runtime.CompilerServices;
using System.Runtime.InteropServices;
using Rsl.Saving;

namespace Rsl.Comparing;

internal static class SpanRules
{
    private static readonly Dictionary<Type, Type> OfGenerics = new()
    {
        [typeof(Memory<>)] = typeof(OfMemory<>),
        [typeof(ReadOnlyMemory<>)] = typeof(OfReadOnlyMemory<>),
        [typeof(ReadOnlySequence<>)] = typeof(OfSequence<>),
        [typeof(ValueList<>)] = typeof(OfValueList<>),
    };

    /// <summary>Returns null for any other type.</summary>
    internal static Rule? Of(Type type) =>
        type.IsGenericType && OfGenerics.TryGetValue(type.GetGenericTypeDefinition(), out Type? rule) ? Rule.Make<Rule>(rule, type.GenericTypeArguments)
        : IsBuffer(type) ? Rule.Make<Rule>(typeof(OfBuffer<,>), [type, type.GetFields(Shape.Declared)[0].FieldType])
        : null;

    /// <summary>An inline array and a fixed buffer have a field only for their first item.</summary>
    internal static bool IsBuffer(Type type) => type.IsDefined(typeof(InlineArrayAttribute), inherit: false) || type.IsDefined(typeof(UnsafeValueTypeAttribute), inherit: false);

    private abstract class SpanRule<T, TItem> : Rule<T>
    {
        internal override Difference? Compare(T value, T decoded, Comparison run) =>
            Rule<TItem>.Declared.CompareAll(ItemsOf(ref value), ItemsOf(ref decoded), run);

        internal override int Hash(T value, int levels) => Rule<TItem>.Declared.HashAll(ItemsOf(ref value), levels);

        protected abstract ReadOnlySpan<TItem> ItemsOf(ref T value);
    }

    private sealed class OfMemory<T> : SpanRule<Memory<T>, T>
    {
        protected override ReadOnlySpan<T> ItemsOf(ref Memory<T> value) => value.Span;
    }

    private sealed class OfReadOnlyMemory<T> : SpanRule<ReadOnlyMemory<T>, T>
    {
        protected override ReadOnlySpan<T> ItemsOf(ref ReadOnlyMemory<T> value) => value.Span;
    }

    private sealed class OfSequence<T> : SpanRule<ReadOnlySequence<T>, T>
    {
        protected override ReadOnlySpan<T> ItemsOf(ref ReadOnlySequence<T> value) => value.IsSingleSegment ? value.FirstSpan : value.ToArray();
    }

    private sealed class OfBuffer<T, TItem> : SpanRule<T, TItem>
    {
        protected override ReadOnlySpan<TItem> ItemsOf(ref T value) =>
            MemoryMarshal.CreateReadOnlySpan(ref Unsafe.As<T, TItem>(ref value), Unsafe.SizeOf<T>() / Unsafe.SizeOf<TItem>());
    }

    /// <summary>It takes the way of an array, which limits the depth, because a struct can hold a list of its own type.</summary>
    private sealed class OfValueList<T> : Rule<ValueList<T>>
    {
        internal override Difference? Compare(ValueList<T> value, ValueList<T> decoded, Comparison run) =>
            Rule<T[]>.Declared.Compare(value.Items, decoded.Items, run);

        internal override int Hash(ValueList<T> value, int levels) => Rule<T>.Declared.HashAll(value.Items, levels);
    }
}
