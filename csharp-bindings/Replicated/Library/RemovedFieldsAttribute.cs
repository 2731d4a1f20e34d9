// The saved values that a program drops on purpose [V7-60].

using System.Reflection;

namespace Rsl;

/// <summary>
/// Lists the fields that an earlier build has saved for this type, and whose values a load may drop. Any
/// other saved value without a field fails the load of a <see cref="RecordState{TData}"/>, and raises an
/// alert in a <see cref="JsonState{TData}"/>.
/// </summary>
/// <remarks>
/// The list also counts for the stored answers to repeated requests, and for the commands of earlier versions.
/// See <see cref="IChangedDigestState{TSelf, TCommand}"/>.
/// </remarks>
/// <param name="names">The names under which the fields were saved.</param>
[AttributeUsage(AttributeTargets.Class | AttributeTargets.Struct, AllowMultiple = true)]
public sealed class RemovedFieldsAttribute(params string[] names) : Attribute
{
    /// <summary>The names under which the fields were saved.</summary>
    public IReadOnlyList<string> Names => names;

    internal static IEnumerable<string> Of(Type type) =>
        type.GetCustomAttributes<RemovedFieldsAttribute>().SelectMany(one => one.Names).Distinct();
}
