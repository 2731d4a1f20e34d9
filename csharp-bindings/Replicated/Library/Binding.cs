// Converts the typed commands and answers of a state to and from the bytes of the C ABI.

using System.Buffers;
using Rsl.Comparing;
using Rsl.Interop;
using Rsl.Records;

namespace Rsl;

/// <summary>What a versioned state has declared. The delegate is a Func from its command to a version.</summary>
internal sealed record Versions(uint OfService, Delegate Required, uint DigestChangedIn = 0);

internal abstract class Binding(Versions? versions)
{
    internal uint ServiceVersion { get; } = versions?.OfService ?? 0;

    internal uint DigestChangedIn { get; } = versions?.DigestChangedIn ?? 0;

    /// <summary>
    /// Stands for an answer that cannot be encoded. The command has been applied by then, and a failure would end every member. Its
    /// bytes are arbitrary, and the same on all members because those compare their answers.
    /// </summary>
    private protected static ReadOnlySpan<byte> NoAnswer =>
        [0xFF, 0x9C, 0x52, 0x53, 0x4C, 0xE1, 0x07, 0xB4, 0x6D, 0xD8, 0x31, 0xFA, 0x85, 0x2E, 0xC3, 0x70];

    /// <summary>What the JSON of the commands and of the answers cannot read back.</summary>
    internal abstract Readability[] Readabilities { get; }

    /// <summary>Says why every repeat will fail, if that is so.</summary>
    internal abstract string? RefusalOfRepeats { get; }

    /// <summary>Looks for defaults that the codec ignores, and returns warnings the first time [V7-60].</summary>
    /// <remarks>Unless onlyWarns is set, a command that lacks such a field is unreadable from then on.</remarks>
    internal abstract List<string> CheckDefaults(bool onlyWarns);

    /// <summary>Applies a command and writes its answer. Returns the exception if the answer cannot be encoded, and otherwise null.</summary>
    /// <remarks>
    /// The seal of a trusted command is ignored. If there is an onDropped, it first gets the name of each value without a field, and
    /// may throw.
    /// </remarks>
    internal abstract Exception? Apply(
        object state, ReadOnlySpan<byte> command, ArrayBufferWriter<byte> answer, bool isTrusted, Action<string>? onDropped);

    /// <summary>Writes a command whose type the compiler could not check, and returns the version that it needs.</summary>
    internal abstract uint EncodeAny(object? command, ArrayBufferWriter<byte> into);

    // The untyped calls of a member, which only this class can turn into typed ones.
    internal abstract Task<object?> WriteAsync(Replica replica, object command, WriteOptions options, CancellationToken token);

    internal abstract IAsyncEnumerable<Applied<object>> StreamAsync(Replica replica, Position from, CancellationToken token);

    internal abstract IAsyncEnumerable<Update<T, object, object>> SubscribeAsync<T>(
        Replica replica, Func<object, T> read, Position? from, CancellationToken token);
}

internal sealed class Binding<TCommand, TAnswer> : Binding
{
    private readonly Codec<TAnswer> answers;
    private readonly Func<TCommand, uint>? required;
    private readonly IEqualityComparer<TCommand>? commandComparer;
    private readonly bool comparesCommands;

    /// <summary>The members of a test set share this object, and none may apply a command before the check has ended.</summary>
    private readonly Lock checkLock = new();

    private Codec<TCommand> commands;
    private bool isChecked;

    internal Binding(object? codecs, Versions? versions, bool enumsByName)
        : base(versions)
    {
        (commands, answers) = codecs is null
            ? (Codec.Usual<TCommand>(enumsByName), Codec.Usual<TAnswer>(enumsByName))
            : ((Codec<TCommand>, Codec<TAnswer>))codecs;
        if (commands is null || answers is null)
        {
            throw new InvalidOperationException("CommandCodec or AnswerCodec of the state is null.");
        }
        commandComparer = commands.Comparer;
        comparesCommands = !commands.IsExact;
        Answers = new(answers);
        required = versions?.Required as Func<TCommand, uint>;
        if (versions is not null && required is null)
        {
            throw new InvalidOperationException($"IVersionedState needs the type of the commands, which is {typeof(TCommand).Name}.");
        }
    }

    internal AnswerCheck<TAnswer> Answers { get; }

    internal override Readability[] Readabilities =>
        field ??= [.. new[] { commands.Contract, answers.Contract }.Where(contract => contract is not null).Select(contract => new Readability(contract!))];

    internal override string? RefusalOfRepeats => Answers.RefusalOfRepeats;

    internal override List<string> CheckDefaults(bool onlyWarns)
    {
        lock (checkLock)
        {
            if (isChecked || commands.Contract is not { } contract)
            {
                return [];
            }
            isChecked = true;
            try
            {
                List<IgnoredDefault> found = CommandCheck.IgnoredDefaults(contract);
                List<IgnoredDefault> demanded = onlyWarns ? [] : found.FindAll(one => one.Key is not null);
                if (demanded.Count > 0)
                {
                    commands = new DemandingCodec<TCommand>(commands, demanded);
                }
                return found.ConvertAll(one => one.Warning(isDemanded: demanded.Contains(one)));
            }
            catch (Exception error) when (error is not OutOfMemoryException)
            {
                // This check only looks for a mistake, so its own failure must not stop a correct program.
                return [$"The defaults in a {typeof(TCommand).Name} cannot be checked: {error.Message}"];
            }
        }
    }

    internal override Exception? Apply(
        object state, ReadOnlySpan<byte> command, ArrayBufferWriter<byte> answer, bool isTrusted, Action<string>? onDropped)
    {
        TAnswer value = ((IReplicatedState<TCommand, TAnswer>)state).Apply(DecodeLoggedCommand(command, isTrusted, onDropped));
        try
        {
            Answers.Encode(command, value, answer);
            return null;
        }
        catch (Exception error) when (error is not OutOfMemoryException)
        {
            answer.ResetWrittenCount();
            answer.Write(NoAnswer);
            return error;
        }
    }

    internal override uint EncodeAny(object? command, ArrayBufferWriter<byte> into) => Encode(Typed(command), into);

    internal override async Task<object?> WriteAsync(Replica replica, object command, WriteOptions options, CancellationToken token) =>
        await WriteCall<TCommand, TAnswer>.Start(replica, Typed(command), options, token).ConfigureAwait(false);

    internal override IAsyncEnumerable<Applied<object>> StreamAsync(Replica replica, Position from, CancellationToken token) =>
        ReplicatedExtensions.Stream<TCommand, TAnswer>(replica, from, token).Select(UntypedCalls.Cast<TCommand, object>);

    internal override IAsyncEnumerable<Update<T, object, object>> SubscribeAsync<T>(
        Replica replica, Func<object, T> read, Position? from, CancellationToken token) =>
        ReplicatedExtensions.Subscribe<object, T, TCommand, TAnswer>(replica, read, from, token).Select(UntypedCalls.Cast<T, TCommand, TAnswer, object, object>);

    /// <summary>Writes a new command, and returns the version that it needs.</summary>
    internal uint Encode(TCommand command, ArrayBufferWriter<byte> into)
    {
        try
        {
            // The type test keeps unoptimised code from boxing a value type.
            if (!typeof(TCommand).IsValueType && command is null)
            {
                throw new ArgumentNullException(nameof(command));
            }
            int start = into.WrittenCount;
            commands.EncodeCommand(command, into, wantsSeal: ServiceVersion == 0);
            if (comparesCommands)
            {
                Compare(command, into.WrittenSpan[start..]);
            }
            return required?.Invoke(command) ?? 0;
        }
        catch (Exception error)
        {
            throw Errors.OfWrite(Failure.Invalid, isNotExecuted: true, $"The command cannot be replicated: {error.Message}", error);
        }
    }

    /// <summary>Reads a command of a stream, which may keep the array.</summary>
    internal TCommand DecodeCommand(byte[] bytes) => commands.DecodeOwned(bytes);

    internal bool TryDecodeAnswer(byte[]? bytes, out TAnswer? answer)
    {
        try
        {
            answer = bytes is null ? default : DecodeAnswer(bytes, ticket: null);
            return bytes is not null;
        }
        catch (ReplicatedException)
        {
            answer = default;
            return false;
        }
    }

    internal TAnswer DecodeAnswer(ReadOnlySpan<byte> bytes, AnswerCheck<TAnswer>.Ticket? ticket)
    {
        if (bytes.SequenceEqual(NoAnswer))
        {
            throw new ReplicatedException(
                Failure.AnswerLost, isNotExecuted: false, "The command was executed, but its answer cannot be encoded. The log says why.");
        }
        try
        {
            return Answers.Take(ticket, bytes);
        }
        catch (Exception error)
        {
            throw new ReplicatedException(
                Failure.AnswerLost, isNotExecuted: false, $"The command was executed, but its answer cannot be read: {error.Message}", error);
        }
    }

    private static TCommand Typed(object? command) => command is TCommand typed
        ? typed
        : throw new ArgumentException($"A command is a {typeof(TCommand).Name}, and this is {command?.GetType().Name ?? "null"}.");

    /// <summary>Reads the very bytes of the log as every member will, and throws unless they give the caller's command [V7-60].</summary>
    private void Compare(TCommand command, ReadOnlySpan<byte> bytes)
    {
        if (new Comparison(recording: null).Compare(command, commands.DecodeCommand(bytes), commandComparer) is Difference difference)
        {
            throw new InvalidDataException(difference.Describe(typeof(TCommand)));
        }
    }

    private TCommand DecodeLoggedCommand(ReadOnlySpan<byte> bytes, bool isTrusted, Action<string>? onDropped)
    {
        try
        {
            TCommand command = isTrusted ? commands.Decode(bytes) : commands.DecodeCommand(bytes);
            if (onDropped is not null)
            {
                commands.ValuesWithoutAField(command, bytes).ForEach(onDropped);
            }
            return command;
        }
        catch (Exception error) when (error is not OutOfMemoryException)
        {
            throw new UnreadableCommandException(error);
        }
    }
}

/// <summary>Distinguishes an exception of the codec from one of Apply, because only another build can fix it.</summary>
internal sealed class UnreadableCommandException(Exception cause) : Exception(null, cause)
{
    /// <summary>The native library recognizes this text, and adds the position and the remedy.</summary>
    internal const string Words = "a command that another version of the service has written cannot be read";

    /// <summary>The native remedy blames another build, so this explains an exception that the service's own code has thrown.</summary>
    internal string Hint => IsOfLibraries(GetBaseException()) ? ""
        : " (The service's code has thrown while a command was decoded. Constructors and setters run again at every member and at each "
            + "replay, so they must not read a clock. Check the time before the write, or in Apply by Applying.Current.)";

    private static bool IsOfLibraries(Exception error) =>
        error.Source == typeof(Binding).Assembly.GetName().Name || error.Source?.StartsWith("System.Text.Json", StringComparison.Ordinal) == true;
}
