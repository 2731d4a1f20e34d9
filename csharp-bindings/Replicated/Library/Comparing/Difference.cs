// Where and how a decoded value differs from the one that was encoded, and the cure.

using Rsl.Records;

namespace Rsl.Comparing;

internal sealed class Difference
{
    private const int StepsShownAtEachEnd = 8;

    private const string HowToRestore =
        "JSON restores a value through a public setter, a parameter of the constructor, or [JsonInclude]. A struct's constructor needs "
        + "[JsonConstructor]. If that adds a field, a running set needs an upgrade of the service. For a cache, or a value that may "
        + "change, give the field [NonSerialized], or the auto-property [field: NonSerialized], which changes no bytes. "
        + "A codec that changes values on purpose needs its own Comparer.";

    private readonly string what;
    private readonly string? step;
    private readonly Difference? inner;

    private Difference(string what) => this.what = what;

    private Difference(string step, Difference inner)
    {
        what = inner.what;
        this.step = step;
        this.inner = inner;
        Depth = inner.Depth + 1;
    }

    internal static Difference OfValue { get; } = new($"comes back from the codec with another value. {HowToRestore}");

    internal static Difference OfItems { get; } = new(
        "comes back from the codec with other items. A collection without a setter needs "
        + $"[JsonObjectCreationHandling(JsonObjectCreationHandling.Populate)]. {HowToRestore}");

    internal static Difference OfComparer { get; } = new(
        "comes back from the codec with another comparer. Copy the items, in their order, into an unsorted collection with the default "
        + "comparer. If the receiver needs this one, let the constructor or the setter copy the items into a collection that has it.");

    internal static Difference OfSequence { get; } = new(
        "is a sequence that gives other items when it runs again. Pass a list of its items, as in [.. items].");

    internal static Difference OfUnseenSequence { get; } = new(
        "is a sequence that computes its items. They cannot be compared here, because a second run could change the state of this member "
        + "alone. Answer with a list of its items, as in [.. items].");

    internal static Difference BehindIgnored { get; } = new(
        "is behind a property with [JsonIgnore], and comes back from the codec with another value. That mark covers a field only if the "
        + "property has a setter. If the value may be left out, give the field [NonSerialized], which changes no bytes.");

    internal static Difference OfStack { get; } = new("comes back from the codec with other items. JSON reverses a stack, so use a list.");

    internal static Difference ByCodec { get; } = new("comes back from the codec with another value, according to the codec's Comparer.");

    /// <summary>The number of steps in the path.</summary>
    internal int Depth { get; }

    internal static Difference OfClass(Type own, Type decoded) => new(
        $"has the type {TypeCheck.NameOf(own)}, and comes back from the codec as {TypeCheck.NameOf(decoded)}. "
        + (decoded == typeof(System.Text.Json.JsonElement)
            ? "Declare its real type in place of object. If a JsonElement may arrive, give the field that holds it [NonSerialized], or the "
                + "auto-property [field: NonSerialized], which changes no bytes."
            : "Pass an object of the type that comes back."));

    internal static Difference TooDeep(int limit) => new($"lies below more than {limit} objects. Keep them in a list.");

    /// <summary>Returns this difference as the owner of the value sees it.</summary>
    internal Difference Under(string outerStep) => new(outerStep, this);

    /// <summary>Returns sentences with the path and the cure.</summary>
    internal string Describe(Type whole)
    {
        List<string> steps = [];
        for (Difference at = this; at.inner is not null; at = at.inner)
        {
            steps.Add(at.step!);
        }
        if (steps.Count > 2 * StepsShownAtEachEnd)
        {
            steps = [.. steps[..StepsShownAtEachEnd], "..", .. steps[^StepsShownAtEachEnd..]];
        }
        return $"${string.Concat(steps)} of the {TypeCheck.NameOf(whole)} {what}";
    }
}
