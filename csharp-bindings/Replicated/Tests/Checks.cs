// The assertions of the tests.

using System.Runtime.CompilerServices;

namespace Tests;

static class Checks
{
    internal static void Check(bool holds, [CallerArgumentExpression(nameof(holds))] string what = "")
    {
        if (!holds)
        {
            throw new CheckFailedException($"This is false: {what}");
        }
    }

    internal static void Equal<T>(T expected, T actual) => Check(Equals(expected, actual), $"{actual} is {expected}");

    internal static void Contains(string part, string? text) => Check(text?.Contains(part) == true, $"\"{text}\" contains \"{part}\"");

    internal static async Task<T> Throws<T>(Func<Task> call)
        where T : Exception
    {
        try
        {
            await call();
        }
        catch (T error)
        {
            return error;
        }
        throw new CheckFailedException($"There was no {typeof(T).Name}.");
    }

    internal static async Task<ReplicatedException> Fails(Failure failure, Func<Task> call)
    {
        ReplicatedException error = await Throws<ReplicatedException>(call);
        Check(error.Failure == failure, $"{error.Failure} ({error.Message}) is {failure}");
        return error;
    }

    internal static async Task Until(Func<bool> holds, [CallerArgumentExpression(nameof(holds))] string what = "")
    {
        for (long end = Environment.TickCount64 + 30_000; !holds(); await Task.Delay(10))
        {
            Check(Environment.TickCount64 < end, what);
        }
    }

    sealed class CheckFailedException(string message) : Exception(message);
}
