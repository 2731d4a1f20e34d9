// Carries the typed calls of ReplicatedExtensions to an IReplicated that is not the library's, such as a test double.

namespace Rsl;

internal static class UntypedCalls
{
    internal static async ValueTask<TAnswer> WriteAsync<TAnswer>(IReplicated member, object command, WriteOptions options, CancellationToken token)
    {
        // A mock without a setup returns null in place of a task.
        Task<object?>? answer = member.WriteUntypedAsync(command, options, token);
        return As<TAnswer>(answer is null ? null : await answer.ConfigureAwait(false));
    }

    internal static Applied<TTo> Cast<TFrom, TTo>(Applied<TFrom> applied) =>
        new(applied.Position, applied.Time, applied.HasCommand, applied.HasCommand ? As<TTo>(applied.Command) : default);

    internal static Update<T, TCommand, TAnswer> Cast<T, TFromCommand, TFromAnswer, TCommand, TAnswer>(Update<T, TFromCommand, TFromAnswer> update) => new(
        update.Next, update.HasState, update.State, Cast<TFromCommand, TCommand>(update.Applied), update.HasAnswer,
        update.HasAnswer ? As<TAnswer>(update.Answer) : default);

    private static T As<T>(object? value) => value is null ? default! : (T)value;
}
