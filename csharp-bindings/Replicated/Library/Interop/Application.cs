// What the callbacks of one replica or test set share: the kind of state, its factory and the log.

using System.Runtime.CompilerServices;
using Microsoft.Extensions.Logging;

namespace Rsl.Interop;

internal sealed partial class Application
{
    /// <summary>The levels of the C ABI, from 1 on.</summary>
    private static readonly LogLevel[] Levels = [LogLevel.Debug, LogLevel.Information, LogLevel.Warning, LogLevel.Error, LogLevel.Critical];

    /// <summary>Every state that a factory has made.</summary>
    private static readonly ConditionalWeakTable<object, object?> CreatedStates = [];

    private readonly Func<string, object> create;
    private readonly ILogger? logger;

    /// <summary>The last failures of callbacks. The library reports only their texts.</summary>
    private readonly Queue<(string Text, Exception Cause)> failures = [];

    private bool hasWarned;

    private Application(Type state, Binding binding, Func<string, object> create, ILogger? logger) =>
        (State, Binding, this.create, this.logger) = (state, binding, create, logger);

    internal Type State { get; }

    internal Binding Binding { get; }

    /// <summary>Messages that say what the state's checkpoints would lose. Each start raises an alert for them, and a test set fails.</summary>
    internal List<string> Flaws => field ??= Saving.Flaws.Of(State);

    /// <summary>Whether the factory is known to hold no object that two states could share.</summary>
    internal bool HasSeparateStates { get; private set; }

    internal Exception? CreationFailure { get; set; }

    /// <summary>Explains the end of the member to calls that fail after it. It has no data of a command, because clients may see it.</summary>
    internal string EndHint { get; set; } = "";

    internal bool HasLogger => logger is not null;

    internal int LowestLevel => logger is null ? 0 : 1 + Levels.SkipLast(1).TakeWhile(level => !logger.IsEnabled(level)).Count();

    internal static Application InMemory<TState>(Func<TState> create, ReplicatedSettings? settings, bool isSeparate = false)
        where TState : class, IReplicatedState
    {
        ArgumentNullException.ThrowIfNull(create);
        Application application = typeof(TState).IsAssignableTo(typeof(IDiskState))
            ? throw new ArgumentException($"{typeof(TState).Name} is a state on disk. Use StartOnDiskAsync or AddReplicatedOnDisk.")
            : Of(_ => create(), settings);
        application.HasSeparateStates = isSeparate;
        return application;
    }

    internal static Binding BindingOf<TState>()
        where TState : class, IReplicatedState =>
        TState.Bind(
            TState.OwnCodecs,
            TState.OwnVersions is { } versions ? versions with { DigestChangedIn = TState.OwnDigestChange } : null,
            typeof(TState).IsAssignableTo(typeof(IHasEnumsByName)));

    /// <summary>The factory gets the directory of a state on disk.</summary>
    internal static Application Of<TState>(Func<string, TState> open, ReplicatedSettings? settings)
        where TState : class, IReplicatedState
    {
        ArgumentNullException.ThrowIfNull(open);
        return new(typeof(TState), BindingOf<TState>(), open, settings?.LoggerFactory?.CreateLogger("Rsl"));
    }

    internal object Create(string store)
    {
        bool isFirst = !Interlocked.Exchange(ref hasWarned, true);
        CheckCodecs(isFirst);
        object state = create(store) ?? throw new InvalidOperationException("The factory has returned null.");
        if (!CreatedStates.TryAdd(state, null))
        {
            throw new InvalidOperationException("The factory has returned a state that was used before. It must make a new one each time.");
        }
        // The callbacks were chosen for the declared type, so the others would never be called.
        Type[] optional = [typeof(IDiskState), typeof(ITimedState), typeof(IDigestState), typeof(IVersionedState)];
        if (optional.FirstOrDefault(kind => kind.IsInstanceOfType(state) && !State.IsAssignableTo(kind)) is Type missed)
        {
            throw new InvalidOperationException($"The factory has returned an {missed.Name}, which {State.Name} is not.");
        }
        CheckHelpers(state, isFirst);
        return state;
    }

    /// <summary>Tells the library that a callback has thrown, and returns what that callback should return. It never throws.</summary>
    internal int Fail(string what, Exception cause, string hint = "")
    {
        string text = $"{what} has thrown {cause.GetType()}";
        try
        {
            // The property Message is the service's code too, and may throw.
            text = $"{text}: {cause.Message.Replace('\0', ' ')}{hint}";
        }
        catch (Exception)
        {
        }
        lock (failures)
        {
            failures.Enqueue((text, cause));
            if (failures.Count > 16)
            {
                failures.Dequeue();
            }
        }
        Log(LogLevel.Error, text, cause);
        return Native.rsl_callback_failed(text);
    }

    /// <summary>Returns the exception of a callback whose text appears in an error message of the library, or null.</summary>
    internal Exception? CauseOf(string why)
    {
        lock (failures)
        {
            return failures.LastOrDefault(failure => why.Contains(failure.Text, StringComparison.Ordinal)).Cause;
        }
    }

    internal void Log(int level, string text) => Log(Levels[Math.Clamp(level, 1, Levels.Length) - 1], text, null);

    /// <summary>It never throws, because an exception that leaves a callback ends the process.</summary>
    internal void Log(LogLevel level, string text, Exception? cause)
    {
        try
        {
            if (logger is null)
            {
                Console.Error.WriteLine($"{text}{Environment.NewLine}{cause}".TrimEnd());
                return;
            }
            Entry(logger, level, text, cause);
        }
        catch (Exception)
        {
            // There is no other place to report a broken log.
        }
    }

    private void CheckCodecs(bool isFirst)
    {
        if (Binding.Readabilities.Select(one => one.Refusal).OfType<string>().Distinct().ToArray() is [_, ..] refusals)
        {
            throw new NotSupportedException($"Every write would fail. {string.Join(' ', refusals)}");
        }
        foreach (string warning in isFirst ? Binding.Readabilities.SelectMany(one => one.Warnings).Distinct() : [])
        {
            Log(LogLevel.Warning, $"A write fails if its command or its answer has this part. {warning}", null);
        }
        if (isFirst && Binding.RefusalOfRepeats is string why)
        {
            Log(LogLevel.Warning, $"A repeat of a write with a key or a number fails with AnswerLost. {why}", null);
        }
    }

    /// <summary>A state may derive from a helper, or keep one in a field.</summary>
    private void CheckHelpers(object state, bool isFirst)
    {
        IEnumerable<object?> inFields = Saving.Shape.FieldsOf(State)
            .Where(one => one.Field.FieldType.IsAssignableTo(typeof(IStateHelper)))
            .Select(one => one.Field.GetValue(state));
        IStateHelper[] helpers = [.. inFields.Append(state).OfType<IStateHelper>()];
        foreach (IStateHelper helper in helpers)
        {
            foreach (string warning in isFirst || !helper.OnlyWarns ? helper.Check() : [])
            {
                Log(LogLevel.Warning, warning, null);
            }
        }
        foreach (string warning in helpers is [] ? [] : Binding.CheckDefaults(onlyWarns: Array.TrueForAll(helpers, helper => helper.OnlyWarns)))
        {
            Log(LogLevel.Warning, warning, null);
        }
    }

    [LoggerMessage(EventId = 1, Message = "{Entry}")]
    private static partial void Entry(ILogger logger, LogLevel level, string entry, Exception? cause);
}
