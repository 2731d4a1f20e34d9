// Compares the entries of maps [V7-60].

using System.Globalization;

namespace Rsl.Comparing;

/// <summary>Compares the two parts of an entry apart, for a caller that does not know their types.</summary>
internal interface IPairRule<TPair>
{
    /// <summary>The rule that looks only at the keys.</summary>
    Rule<TPair> ByKey { get; }

    Difference? CompareValues(TPair pair, TPair decoded, Comparison run);
}

internal sealed class PairRule<TKey, TValue> : Rule<KeyValuePair<TKey, TValue>>, IPairRule<KeyValuePair<TKey, TValue>>
{
    private const int MaxShownKeyLength = 40;

    public Rule<KeyValuePair<TKey, TValue>> ByKey { get; } = new KeyRule();

    public Difference? CompareValues(KeyValuePair<TKey, TValue> pair, KeyValuePair<TKey, TValue> decoded, Comparison run) =>
        Rule<TValue>.Declared.Compare(pair.Value, decoded.Value, run)?.Under($"[{Shown(pair.Key)}]");

    internal override Difference? Compare(KeyValuePair<TKey, TValue> value, KeyValuePair<TKey, TValue> decoded, Comparison run) =>
        ByKey.Compare(value, decoded, run) ?? Rule<TValue>.Declared.Compare(value.Value, decoded.Value, run)?.Under(".Value");

    internal override int Hash(KeyValuePair<TKey, TValue> value, int levels) =>
        HashCode.Combine(ByKey.Hash(value, levels), Rule<TValue>.Declared.Hash(value.Value, levels));

    private static string? Shown(TKey key) => key switch
    {
        string { Length: <= MaxShownKeyLength } text => $"\"{text}\"",
        ValueType when ScalarRules.Includes(typeof(TKey)) => Convert.ToString(key, CultureInfo.InvariantCulture),
        _ => "a key",
    };

    private sealed class KeyRule : Rule<KeyValuePair<TKey, TValue>>
    {
        internal override Difference? Compare(KeyValuePair<TKey, TValue> value, KeyValuePair<TKey, TValue> decoded, Comparison run) =>
            Rule<TKey>.Declared.Compare(value.Key, decoded.Key, run)?.Under(".Key");

        internal override int Hash(KeyValuePair<TKey, TValue> value, int levels) => Rule<TKey>.Declared.Hash(value.Key, levels);
    }
}
