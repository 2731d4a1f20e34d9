// What a state can know about the command that it applies.

using Rsl.Interop;

namespace Rsl;

/// <summary>What all members know about a command while they apply it.</summary>
/// <param name="Position">Its place in the history.</param>
/// <param name="Time">The time of its batch.</param>
/// <param name="SetVersion">The version of the set.</param>
public readonly record struct Applying(Position Position, DateTimeOffset Time, uint SetVersion)
{
    [ThreadStatic]
    private static Applying? ofTest;

    /// <summary>The context of the command that this thread is applying. It is null outside of Apply and <see cref="Run{T}"/>.</summary>
    public static unsafe Applying? Current
    {
        get
        {
            if (ofTest is not null)
            {
                return ofTest;
            }
            Native.Applying now = new() { Size = (uint)sizeof(Native.Applying) };
            return Native.rsl_get_applying(ref now) == 0 ? new(now.Position, Marshalling.Time(now.Time), now.Version) : null;
        }
    }

    /// <summary>Returns a context for a unit test, with this time in UTC. Set its position or its version by <c>with</c>.</summary>
    public static Applying At(DateTimeOffset time) => new(default, time.ToUniversalTime(), SetVersion: 0);

    /// <summary>
    /// Makes this the <see cref="Current"/> context of this thread while a function runs, so that a unit test can call Apply without a
    /// member: <c>Applying.At(noon).Run(() => state.Apply(command))</c>. It calls no other method of the state, such as Advance.
    /// </summary>
    public T Run<T>(Func<T> apply)
    {
        ArgumentNullException.ThrowIfNull(apply);
        Applying? outer = ofTest;
        ofTest = this;
        try
        {
            return apply();
        }
        finally
        {
            ofTest = outer;
        }
    }
}
