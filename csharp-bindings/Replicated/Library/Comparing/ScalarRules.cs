// The types that are compared as a whole. Where Equals overlooks something that a program can see, the rule is stricter [V7-60].

using System.Numerics;
using System.Text;
using System.Text.Json;
using System.Text.Json.Nodes;

namespace Rsl.Comparing;

internal static class ScalarRules
{
    private static readonly Rule OfNodes = new Custom<JsonNode>(JsonNode.DeepEquals, static _ => 0);

    private static readonly HashSet<Type> WithExactEquals =
        [typeof(string), typeof(Guid), typeof(Int128), typeof(UInt128), typeof(BigInteger), typeof(TimeSpan), typeof(DateOnly), typeof(TimeOnly)];

    private static readonly Dictionary<Type, Rule> Special = new()
    {
        [typeof(Half)] = Real<Half>(),
        [typeof(float)] = Real<float>(),
        [typeof(double)] = Real<double>(),
        // All zeroes are the same. JSON drops the sign of -5m + 5m, and may leave out 1.5m - 1.5m as a default value.
        [typeof(decimal)] = new Custom<decimal>(static (one, other) => one == other && (one == 0 || one.Scale == other.Scale)),
        [typeof(DateTime)] = new Custom<DateTime>(static (one, other) => one == other && one.Kind == other.Kind),
        [typeof(DateTimeOffset)] = new Custom<DateTimeOffset>(static (one, other) => one.EqualsExact(other)),
        [typeof(Uri)] = new Custom<Uri>(
            static (one, other) => one.OriginalString == other.OriginalString && one.IsAbsoluteUri == other.IsAbsoluteUri,
            static uri => uri.OriginalString.GetHashCode()),
        [typeof(StringBuilder)] = new Custom<StringBuilder>(static (one, other) => one.Equals(other), static text => text.Length),
        [typeof(JsonElement)] = new Custom<JsonElement>(AreSame, Hash),
        [typeof(JsonDocument)] = new Custom<JsonDocument>(
            static (one, other) => AreSame(one.RootElement, other.RootElement), static json => Hash(json.RootElement)),
        [typeof(ValueBytes)] = new Custom<ValueBytes>(static (one, other) => one == other),
    };

    /// <summary>Returns null for any other type.</summary>
    internal static Rule? Of(Type type) =>
        Special.TryGetValue(type, out Rule? rule) ? rule
        : type.IsAssignableTo(typeof(JsonNode)) ? OfNodes
        : Includes(type) ? Rule.Make<Rule>(typeof(ByEquals<>), [type])
        : null;

    internal static bool Includes(Type type) => type.IsPrimitive || type.IsEnum || WithExactEquals.Contains(type) || Special.ContainsKey(type);

    private static Custom<T> Real<T>()
        where T : IFloatingPointIeee754<T> =>
        new(static (one, other) => T.IsNaN(one) ? T.IsNaN(other) : one == other && T.IsNegative(one) == T.IsNegative(other));

    /// <summary>DeepEquals throws at an element that was never assigned.</summary>
    private static bool AreSame(JsonElement one, JsonElement other) =>
        one.ValueKind == other.ValueKind && (one.ValueKind == JsonValueKind.Undefined || JsonElement.DeepEquals(one, other));

    private static int Hash(JsonElement json) => json.ValueKind == JsonValueKind.Undefined ? 0 : json.ToString().GetHashCode();

    private sealed class Custom<T>(Func<T, T, bool> areSame, Func<T, int>? hash = null) : Rule<T>
        where T : notnull
    {
        internal override bool IsFlat => true;

        internal override Difference? Compare(T value, T decoded, Comparison run) => areSame(value, decoded) ? null : Difference.OfValue;

        internal override int Hash(T value, int levels) => hash?.Invoke(value) ?? value.GetHashCode();
    }

    private sealed class ByEquals<T> : Rule<T>
    {
        internal override bool IsFlat => true;

        internal override Difference? Compare(T value, T decoded, Comparison run) =>
            EqualityComparer<T>.Default.Equals(value, decoded) ? null : Difference.OfValue;

        internal override Difference? CompareAll(ReadOnlySpan<T> items, ReadOnlySpan<T> decoded, Comparison run) =>
            items.SequenceEqual(decoded, comparer: null) ? null : base.CompareAll(items, decoded, run);

        internal override int Hash(T value, int levels) => value?.GetHashCode() ?? 0;
    }
}
