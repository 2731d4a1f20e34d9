// The depth of a pass over the data. No depth may overflow a stack, because that ends the process.

using System.Runtime.CompilerServices;
using System.Runtime.ExceptionServices;

namespace Rsl.Saving;

internal abstract class Walk
{
    protected const int MaxDepth = 100_000;

    protected const string TooDeep = "more than 100,000 objects lead to each other. Keep them in a dictionary, and let them name each other by key";

    private int depth;

    protected static bool NeedsStack => !RuntimeHelpers.TryEnsureSufficientExecutionStack();

    /// <summary>The pass ends without an exception, whose stack trace would be as long as the data is deep.</summary>
    protected bool IsTooDeep { get; private set; }

    /// <summary>Continues on another thread, and waits for it.</summary>
    protected static void OnNewStack(Action rest)
    {
        ExceptionDispatchInfo? failure = null;
        Thread thread = new(() => failure = Failure(rest), 64 << 20) { IsBackground = true };
        thread.Start();
        thread.Join();
        failure?.Throw();
    }

    /// <summary>Returns the new depth.</summary>
    protected int Enter()
    {
        IsTooDeep |= depth > MaxDepth;
        return ++depth;
    }

    protected void Leave() => depth--;

    private static ExceptionDispatchInfo? Failure(Action action)
    {
        try
        {
            action();
            return null;
        }
        catch (Exception error)
        {
            return ExceptionDispatchInfo.Capture(error);
        }
    }
}
