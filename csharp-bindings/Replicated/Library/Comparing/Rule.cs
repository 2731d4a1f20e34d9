// Chooses how the values of a type are compared [V7-60].

using System.Collections.Concurrent;
using System.Runtime.CompilerServices;
using System.Text.Json.Nodes;
using Rsl.Saving;

namespace Rsl.Comparing;

internal abstract class Rule
{
    private static readonly ConcurrentDictionary<Type, Rule> OfTypes = [];

    private static readonly Type[] Skipped =
    [
        typeof(Delegate), typeof(Lock), typeof(SemaphoreSlim), typeof(ReaderWriterLockSlim), typeof(ReaderWriterLock), typeof(SpinLock),
        typeof(WaitHandle), typeof(ManualResetEventSlim),
    ];

    /// <summary>Whether such a value leads to no object that could lead back to it.</summary>
    internal virtual bool IsFlat => false;

    /// <summary>Returns the rule for two values that have exactly this type, and are not null.</summary>
    internal static Rule OfExactly(Type type) => OfTypes.GetOrAdd(type, Choose);

    /// <summary>Delegates and locks are no data.</summary>
    internal static bool IsSkipped(Type type) => Array.Exists(Skipped, type.IsAssignableTo);

    /// <summary>Returns null if the values are the same.</summary>
    internal abstract Difference? CompareObjects(object value, object decoded, Comparison run);

    /// <summary>A hash that only finds the likely partner of an item in a set. It decides nothing, and runs none of the service's hashes.</summary>
    /// <param name="value">The value.</param>
    /// <param name="levels">How many levels of objects it may still enter.</param>
    internal abstract int HashObject(object value, int levels);

    /// <summary>Makes an object of a generic class of rules.</summary>
    internal static TRule Make<TRule>(Type generic, Type[] arguments, params object[] values) =>
        (TRule)Activator.CreateInstance(generic.MakeGenericType(arguments), values)!;

    private static Rule Choose(Type type)
    {
        Type? generic = type.IsGenericType ? type.GetGenericTypeDefinition() : null;
        Type[] arguments = type.GenericTypeArguments;
        return ScalarRules.Of(type) ?? (
            IsSkipped(type) ? Make<Rule>(typeof(SkippingRule<>), [type])
            : generic == typeof(Nullable<>) ? Make<Rule>(typeof(NullableRule<>), arguments)
            : generic == typeof(KeyValuePair<,>) ? Make<Rule>(typeof(PairRule<,>), arguments)
            : SpanRules.Of(type) is Rule ofSpan ? ofSpan
            : !CollectionKind.IsOnlyItems(type) ? Make<Rule>(typeof(FieldsRule<>), [type])
            : type.IsValueType ? Make<Rule>(typeof(BoxingRule<>), [type])
            : ItemsRule.For(type));
    }

    private sealed class SkippingRule<T> : Rule<T>
    {
        internal override bool IsFlat => true;

        internal override Difference? Compare(T value, T decoded, Comparison run) => null;

        internal override int Hash(T value, int levels) => 0;
    }

    private sealed class NullableRule<T> : Rule<T?>
        where T : struct
    {
        internal override Difference? Compare(T? value, T? decoded, Comparison run) => (value, decoded) switch
        {
            (null, null) => null,
            (T own, T other) => Rule<T>.Declared.Compare(own, other, run),
            _ => Difference.OfValue,
        };

        internal override int Hash(T? value, int levels) => value is T own ? Rule<T>.Declared.Hash(own, levels) : 0;
    }

    /// <summary>A collection that is a struct.</summary>
    private sealed class BoxingRule<T> : Rule<T>
        where T : struct
    {
        private readonly Rule items = ItemsRule.For(typeof(T));

        internal override Difference? Compare(T value, T decoded, Comparison run) => run.Visit(value, decoded, items);

        internal override int Hash(T value, int levels) => items.HashObject(value, levels);
    }
}

internal abstract class Rule<T> : Rule
{
    /// <summary>The rule for a place of this type. It is made at its first use, because a generic type can contain ever larger ones.</summary>
    internal static Rule<T> Declared => field ??= typeof(T).IsValueType || typeof(T) == typeof(string) || IsSkipped(typeof(T))
        ? (Rule<T>)OfExactly(typeof(T))
        : new ReferenceRule<T>();

    /// <summary>Returns null if the values are the same.</summary>
    internal abstract Difference? Compare(T value, T decoded, Comparison run);

    /// <inheritdoc cref="Rule.HashObject"/>
    internal abstract int Hash(T value, int levels);

    /// <summary>Compares items in their order.</summary>
    internal virtual Difference? CompareAll(ReadOnlySpan<T> items, ReadOnlySpan<T> decoded, Comparison run)
    {
        if (items.Length != decoded.Length)
        {
            return Difference.OfItems;
        }
        for (int at = 0; at < items.Length; at++)
        {
            if (Compare(items[at], decoded[at], run) is Difference difference)
            {
                return difference.Under($"[{at}]");
            }
        }
        return null;
    }

    /// <summary>The sum does not depend on the order, because a set may come back as a list.</summary>
    internal int HashAll(ReadOnlySpan<T> items, int levels)
    {
        int sum = 0;
        foreach (T item in levels > 0 ? items : [])
        {
            sum += HashCode.Combine(Hash(item, levels - 1));
        }
        return sum;
    }

    internal sealed override Difference? CompareObjects(object value, object decoded, Comparison run) => Compare((T)value, (T)decoded, run);

    internal sealed override int HashObject(object value, int levels) => Hash((T)value, levels);
}

/// <summary>A place that may hold null, or an object of another class than the declared one.</summary>
internal sealed class ReferenceRule<T> : Rule<T>
{
    private readonly Rule? items = CollectionKind.IsOnlyItems(typeof(T)) ? ItemsRule.For(typeof(T)) : null;

    private Rule OfDeclaredClass => field ??= OfExactly(typeof(T));

    internal override Difference? Compare(T value, T decoded, Comparison run) =>
        ReferenceEquals(value, decoded) ? null
        : value is null || decoded is null ? Difference.OfValue
        : RuleFor(value.GetType(), decoded.GetType()) is Rule rule ? run.Visit(value, decoded, rule)
        : Difference.OfClass(value.GetType(), decoded.GetType());

    internal override int Hash(T value, int levels) =>
        value is null ? 0 : (items ?? OfExactly(value.GetType())).HashObject(value, levels);

    /// <summary>The compiler makes classes for collection expressions and iterators, whose fields mean nothing.</summary>
    private static bool IsOfService(Type type) =>
        !type.IsArray && !Shape.IsOfPlatform(type) && !type.IsDefined(typeof(CompilerGeneratedAttribute), inherit: false);

    private Rule? RuleFor(Type own, Type decoded)
    {
        if (own == typeof(T) && decoded == own)
        {
            return OfDeclaredClass;
        }
        if (own == decoded && (items is null || IsOfService(own)))
        {
            return OfExactly(own);
        }
        if (items is not null && (typeof(T).IsInterface || !(IsOfService(own) || IsOfService(decoded))))
        {
            return items;
        }
        // Equal JSON may be held by different internal classes.
        return own.IsAssignableTo(typeof(JsonNode)) && decoded.IsAssignableTo(typeof(JsonNode)) ? OfExactly(own) : null;
    }
}
