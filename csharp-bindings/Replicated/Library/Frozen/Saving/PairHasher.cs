// The digest of a dictionary, without the boxing and the reflection that the general way spends on each pair.

namespace Rsl.Saving;

internal abstract class PairHasher
{
    internal static PairHasher For(Type pair) => (PairHasher)Activator.CreateInstance(typeof(Typed<,>).MakeGenericType(pair.GenericTypeArguments))!;

    /// <summary>The hash of a collection without an order, whose items are objects with these two fields.</summary>
    internal abstract ulong Hash(object pairs, Field[] fields, Digester digester);

    private sealed class Typed<TKey, TValue> : PairHasher
    {
        internal override ulong Hash(object pairs, Field[] fields, Digester digester)
        {
            (Shape keys, ulong keyName) = (fields[0].Shape, fields[0].NameHash);
            (Shape values, ulong valueName) = (fields[1].Shape, fields[1].NameHash);
            ulong sum = 0;
            foreach (KeyValuePair<TKey, TValue> pair in (IEnumerable<KeyValuePair<TKey, TValue>>)pairs)
            {
                ulong ofKey = Named(keyName, digester.HashTyped(pair.Key, keys));
                sum += Digester.Mix(1, ofKey + Named(valueName, digester.HashTyped(pair.Value, values)));
            }
            return sum;
        }

        private static ulong Named(ulong name, ulong hash) => hash == 0 ? 0 : Digester.Mix(name, hash);
    }
}
