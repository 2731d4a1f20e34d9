// The callbacks through which the library reaches a state. No exception leaves them.

using System.Buffers;
using System.Runtime.InteropServices;
using Microsoft.Extensions.Logging;
using static Rsl.Interop.Marshalling;

namespace Rsl.Interop;

/// <summary>A state or a snapshot that the library holds.</summary>
internal sealed record Held(Application Application, object Value);

internal static unsafe class StateCallbacks
{
    /// <summary>Returns the callback table for one start. The library releases its context whether or not the start succeeds.</summary>
    internal static Native.Table Table(Application application)
    {
        bool Is(Type kind) => application.State.IsAssignableTo(kind);
        (bool hasSnapshots, bool isTimed, bool isOnDisk) = (Is(typeof(ISnapshotState)), Is(typeof(ITimedState)), Is(typeof(IDiskState)));
        application.Flaws.ForEach(flaw => application.Log(LogLevel.Critical, flaw, null));
        return new()
        {
            Size = (uint)sizeof(Native.Table),
            Version = application.Binding.ServiceVersion,
            DigestChangedInServiceVersion = application.Binding.DigestChangedIn,
            Release = &Release,
            Log = application.HasLogger ? &Log : null,
            LogLevel = application.LowestLevel,
            Create = &Create,
            Destroy = &Destroy,
            Apply = &Apply,
            Save = &Save,
            Load = &Load,
            Snapshot = hasSnapshots ? &TakeSnapshot : null,
            SaveSnapshot = hasSnapshots ? &SaveSnapshot : null,
            DestroySnapshot = hasSnapshots ? &Destroy : null,
            UseVersion = Is(typeof(IVersionedState)) ? &UseVersion : null,
            Advance = isTimed ? &Advance : null,
            Alarm = isTimed ? &Alarm : null,
            Digest = Is(typeof(IDigestState)) ? &Digest : null,
            Begin = isOnDisk ? &Begin : null,
            Commit = isOnDisk ? &Commit : null,
            Rollback = isOnDisk ? &Rollback : null,
            Sync = isOnDisk ? &Sync : null,
            Note = isOnDisk ? &Note : null,
            States = application.HasSeparateStates ? Native.StatesSeparate : Native.StatesMayShare,
            DigestScheme = Saving.Flaws.UsesHelper(application.State) ? Saving.Digester.Scheme : 0,
            Context = AllocContext(application),
        };
    }

    /// <summary>Makes the member raise an alert. It does nothing if the program has called Load itself, outside a callback.</summary>
    internal static void NoteUnknownValue(string name)
    {
        if (Threads.IsInCallback)
        {
            _ = Native.rsl_note_unknown_value(name);
        }
    }

    /// <summary>Throws if the member must stop, because its build has no field for this value of a command [V7-86].</summary>
    private static void NoteDroppedValue(string name)
    {
        if (Native.rsl_note_dropped_value(name) == Native.StateError)
        {
            throw new InvalidDataException(Errors.Last());
        }
    }

    /// <summary>The argument is passed on, so that the callbacks of each batch allocate no closure.</summary>
    private static int Run<T>(nint context, string name, T argument, Action<Held, T> call)
    {
        using Threads.Callback inside = Threads.EnterCallback();
        Held held = Target<Held>(context);
        try
        {
            call(held, argument);
            return 0;
        }
        catch (Exception error)
        {
            return held.Application.Fail(name, error);
        }
    }

    [UnmanagedCallersOnly]
    private static void Release(nint context) => Free(context);

    [UnmanagedCallersOnly]
    private static void Log(nint context, int level, byte* text)
    {
        using Threads.Callback inside = Threads.EnterCallback();
        Target<Application>(context).Log(level, Text(text));
    }

    [UnmanagedCallersOnly]
    private static int Create(nint context, byte* store, nint* state)
    {
        using Threads.Callback inside = Threads.EnterCallback();
        Application application = Target<Application>(context);
        try
        {
            *state = AllocContext(new Held(application, application.Create(Text(store))));
            return 0;
        }
        catch (Exception error)
        {
            application.CreationFailure = error;
            return application.Fail("The creation of the state", error);
        }
    }

    [UnmanagedCallersOnly]
    private static void Destroy(nint context)
    {
        Run(context, "Dispose", 0, static (held, _) => (held.Value as IDisposable)?.Dispose());
        Free(context);
    }

    [UnmanagedCallersOnly]
    private static int Apply(nint state, Native.Command* command, nint output)
    {
        using Threads.Callback inside = Threads.EnterCallback();
        (Application application, object value) = Target<Held>(state);
        try
        {
            ArrayBufferWriter<byte> answer = RentBuffer();
            (value as IPositionedState)?.UsePosition(command->Position);
            bool isTrusted = Native.rsl_command_is_trusted() != 0;
            Action<string>? onDropped = Native.rsl_command_needs_value_check() != 0 ? NoteDroppedValue : null;
            if (application.Binding.Apply(value, Bytes(command->Bytes, command->Length), answer, isTrusted, onDropped) is Exception lost)
            {
                application.Log(LogLevel.Error, $"The answer to the command at {command->Position} cannot be encoded.", lost);
            }
            Write(output, answer.WrittenSpan);
            Return(answer);
            return 0;
        }
        catch (UnreadableCommandException error)
        {
            application.EndHint = error.Hint;
            return application.Fail($"{UnreadableCommandException.Words}: its codec", error.InnerException!, error.Hint);
        }
        catch (Exception error)
        {
            return application.Fail($"The command at {command->Position}", error);
        }
    }

    [UnmanagedCallersOnly]
    private static int Save(nint state, nint output) =>
        Run(state, "Save", output, static (held, output) => CallbackStream.Lend(output, writes: true, ((IReplicatedState)held.Value).Save));

    [UnmanagedCallersOnly]
    private static int Load(nint state, nint input) =>
        Run(state, "Load", input, static (held, input) => CallbackStream.Lend(input, writes: false, ((IReplicatedState)held.Value).Load));

    [UnmanagedCallersOnly]
    private static int TakeSnapshot(nint state, nint* snapshot) =>
        Run(state, "Snapshot", (nint)snapshot, static (held, into) =>
        {
            Snapshot taken = ((ISnapshotState)held.Value).Snapshot() ?? throw new InvalidOperationException("The snapshot is null.");
            *(nint*)into = AllocContext(held with { Value = taken });
        });

    [UnmanagedCallersOnly]
    private static int SaveSnapshot(nint snapshot, nint output) =>
        Run(snapshot, "The snapshot", output, static (held, output) => CallbackStream.Lend(output, writes: true, ((Snapshot)held.Value).Save));

    [UnmanagedCallersOnly]
    private static int UseVersion(nint state, uint version) =>
        Run(state, "UseSetVersion", version, static (held, version) => ((IVersionedState)held.Value).UseSetVersion(version));

    [UnmanagedCallersOnly]
    private static int Advance(nint state, ulong time) =>
        Run(state, "Advance", time, static (held, time) => ((ITimedState)held.Value).Advance(Time(time)));

    [UnmanagedCallersOnly]
    private static int Alarm(nint state, ulong* time) =>
        Run(state, "Alarm", (nint)time, static (held, into) =>
            *(ulong*)into = ((ITimedState)held.Value).Alarm() is DateTimeOffset alarm ? Microseconds(alarm) : ulong.MaxValue);

    [UnmanagedCallersOnly]
    private static int Digest(nint state, ulong* digest) =>
        Run(state, "Digest", (nint)digest, static (held, into) => *(ulong*)into = ((IDigestState)held.Value).Digest());

    [UnmanagedCallersOnly]
    private static int Begin(nint state) => Run(state, "Begin", 0, static (held, _) => ((IDiskState)held.Value).Begin());

    [UnmanagedCallersOnly]
    private static int Commit(nint state, Native.Note* notes, nuint count) =>
        Run(state, "Commit", ((nint)notes, count), static (held, notes) => ((IDiskState)held.Value).Commit(Copy(notes)));

    [UnmanagedCallersOnly]
    private static void Rollback(nint state) => Run(state, "Rollback", 0, static (held, _) => ((IDiskState)held.Value).Rollback());

    [UnmanagedCallersOnly]
    private static int Sync(nint state, Native.Note* notes, nuint count) =>
        Run(state, "Sync", ((nint)notes, count), static (held, notes) => ((IDiskState)held.Value).Sync(Copy(notes)));

    [UnmanagedCallersOnly]
    private static int Note(nint state, uint key, nint output) =>
        Run(state, "Note", (key, output), static (held, asked) => Write(asked.output, ((IDiskState)held.Value).Note(asked.key)));

    private static KeyValuePair<uint, byte[]>[] Copy((nint First, nuint Count) notes)
    {
        var copies = new KeyValuePair<uint, byte[]>[notes.Count];
        for (int place = 0; place < copies.Length; place++)
        {
            Native.Note note = ((Native.Note*)notes.First)[place];
            copies[place] = new(note.Key, Bytes(note.Bytes, note.Length).ToArray());
        }
        return copies;
    }
}
