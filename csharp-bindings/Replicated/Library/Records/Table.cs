// A collection in the data of a RecordState. It is saved as a list, so a dictionary can have any key.

using System.Reflection;
using System.Text.Json;
using Rsl.Saving;

namespace Rsl.Records;

internal abstract class Table
{
    private static readonly HashSet<Type> Kinds =
    [
        typeof(List<>), typeof(LinkedList<>), typeof(Queue<>), typeof(Stack<>), typeof(HashSet<>), typeof(SortedSet<>),
        typeof(Dictionary<,>), typeof(SortedDictionary<,>), typeof(SortedList<,>), typeof(OrderedDictionary<,>),
    ];

    /// <summary>The type as which the serializer writes and reads the items.</summary>
    internal abstract Type SavedAs { get; }

    /// <summary>Returns null unless the type is one of the accepted collections.</summary>
    internal static Table? Of(Type type) => type.IsGenericType && Kinds.Contains(type.GetGenericTypeDefinition())
        ? (Table?)Activator.CreateInstance(typeof(Typed<>).MakeGenericType(CollectionShape.ItemOf(type)!))
        : null;

    /// <summary>Returns the items as an array, in the order in which they are saved.</summary>
    internal abstract object Copy(object collection);

    /// <summary>Replaces the items that an initializer has put into the collection.</summary>
    internal abstract void Refill(string name, object collection, object? saved);

    private sealed class Typed<T> : Table
    {
        internal override Type SavedAs => typeof(IEnumerable<T>);

        internal override object Copy(object collection) => ((IEnumerable<T>)collection).ToArray();

        internal override void Refill(string name, object collection, object? saved)
        {
            List<T> items = (List<T>?)saved ?? throw new JsonException($"The checkpoint has null for {name}.");
            switch (collection)
            {
                case Queue<T> queue:
                    queue.Clear();
                    items.ForEach(queue.Enqueue);
                    break;
                case Stack<T> stack:
                    stack.Clear();
                    // A stack lists its top first.
                    items.Reverse();
                    items.ForEach(stack.Push);
                    break;
                default:
                    RefillWithAll(name, (ICollection<T>)collection, items);
                    break;
            }
        }

        /// <summary>A large collection would copy its items many times while it grows. The spare room is for the next commands.</summary>
        private static void MakeRoom(ICollection<T> collection, int count)
        {
            if (count is > 1024 and < int.MaxValue / 2)
            {
                // The collections that have this method share no interface for it.
                collection.GetType().GetMethod(nameof(List<T>.EnsureCapacity))
                    ?.Invoke(collection, BindingFlags.DoNotWrapExceptions, binder: null, [count + (count / 4)], culture: null);
            }
        }

        /// <summary>A dictionary refuses a second equal key, but a set would drop the item.</summary>
        private static void RefillWithAll(string name, ICollection<T> collection, List<T> items)
        {
            string refusal = $"{name} cannot hold all its saved items. Keep its earlier type and comparer.";
            collection.Clear();
            MakeRoom(collection, items.Count);
            try
            {
                items.ForEach(collection.Add);
            }
            catch (ArgumentException error)
            {
                throw new JsonException(refusal, error);
            }
            if (collection.Count != items.Count)
            {
                throw new JsonException(refusal);
            }
        }
    }
}
