// The native calls of a test set. They block, so each gets a thread.

using System.Buffers;
using System.Runtime.InteropServices;
using static Rsl.Interop.Marshalling;

namespace Rsl.Interop;

internal sealed unsafe class TestSteps
{
    private readonly SetHandle handle;
    private volatile bool isClosed;

    internal TestSteps(Application application, int members, ReplicatedSettings settings)
    {
        Errors.CheckLibrary();
        Application = application;
        string[] pairs = settings.Pairs();
        int status = Native.rsl_test_set_start(StateCallbacks.Table(application), (uint)members, pairs, (nuint)pairs.Length / 2, out handle);
        if (status != 0 && application.CreationFailure is Exception cause)
        {
            // If the factory has failed on a thread of the library, the library's message does not name that cause.
            throw new ReplicatedException(Failure.Failed, isNotExecuted: false, $"A state cannot be created: {cause.Message}", cause);
        }
        Errors.Check(status, application, settings);
    }

    internal Application Application { get; }

    private static nint ViewCallback => (nint)(delegate* unmanaged<nint, nint, nint, int>)&OnView;

    private static nint DrawCallback => (nint)(delegate* unmanaged<nint, ulong, nint, uint*, int>)&OnDraw;

    internal ReplicaHandle Member(uint number)
    {
        Errors.Check(Native.rsl_test_set_member(handle, number, out ReplicaHandle member));
        return member;
    }

    internal Task Close()
    {
        isClosed = true;
        handle.Dispose();
        return handle.Freed;
    }

    internal Task RunAsync(Func<SetHandle, int> step) => Run(() =>
    {
        Errors.Check(step(handle), Application);
        return true;
    });

    internal Task<TAnswer> WriteAsync<TCommand, TAnswer>(TCommand command)
    {
        var binding = (Binding<TCommand, TAnswer>)Application.Binding;
        // The caller may change the command as soon as this returns.
        ArrayBufferWriter<byte> buffer = new();
        uint version = binding.Encode(command, buffer);
        int Begin(nint context)
        {
            fixed (byte* bytes = buffer.WrittenSpan)
            {
                Native.Write write = new()
                {
                    Size = (uint)sizeof(Native.Write),
                    Bytes = bytes,
                    Length = (nuint)buffer.WrittenCount,
                    RequiredVersion = version,
                };
                return Native.rsl_test_set_write(handle, in write, Call.DoneCallback, context);
            }
        }
        return Run(() =>
        {
            AnswerCheck<TAnswer>.Ticket? ticket = binding.Answers.Await(buffer.WrittenSpan);
            Call<TAnswer> call = new(Application, (in outcome) => binding.DecodeAnswer(Bytes(outcome.Answer, outcome.AnswerLength), ticket));
            Task<TAnswer> answer = call.Start(Begin, CancellationToken.None);
            _ = answer.ContinueWith(_ => binding.Answers.Release(ticket), TaskScheduler.Default);
            return answer;
        }).Unwrap();
    }

    internal Task SameStateAsync(Func<object, string> view) =>
        RunAsync(new(Application, view, null), static (set, context) => Native.rsl_test_set_same_state(set, ViewCallback, context));

    /// <summary>The bytes of the commands are added to the list.</summary>
    internal Task ShakeAsync(ulong seed, uint faults, Func<ulong, object?> draw, Func<object, string> view, List<byte[]> drawn) =>
        RunAsync(new(Application, view, draw, drawn), (set, context) => Native.rsl_test_set_shake(set, seed, faults, DrawCallback, ViewCallback, context));

    internal Task RecordHistoryAsync(string file, ulong seed, Func<ulong, object?> draw) =>
        RunAsync(new(Application, _ => "", draw), (set, context) => Native.rsl_test_set_record_history(set, file, seed, DrawCallback, context));

    internal Task RecordHistoryWithAsync(string file, uint version, ulong seed, Func<ulong, object?> draw, Func<object, string> view) =>
        RunAsync(
            new(Application, view, draw),
            (set, context) => Native.rsl_test_set_record_history_with(set, file, version, seed, DrawCallback, ViewCallback, context));

    internal Task CheckHistoryWithAsync(string file, Func<object, string> view) =>
        RunAsync(new(Application, view, null), (set, context) => Native.rsl_test_set_check_history_with(set, file, ViewCallback, context));

    [UnmanagedCallersOnly]
    private static int OnView(nint context, nint state, nint output)
    {
        using Threads.Callback inside = Threads.EnterCallback();
        Functions functions = Target<Functions>(context);
        try
        {
            Write(output, StringCodec.Strict.GetBytes(functions.View(Target<Held>(state).Value)));
            return 0;
        }
        catch (Exception error)
        {
            return functions.Application.Fail("The view", error);
        }
    }

    [UnmanagedCallersOnly]
    private static int OnDraw(nint context, ulong random, nint output, uint* requiredVersion)
    {
        using Threads.Callback inside = Threads.EnterCallback();
        Functions functions = Target<Functions>(context);
        try
        {
            ArrayBufferWriter<byte> buffer = new();
            *requiredVersion = functions.Application.Binding.EncodeAny(functions.Draw!(random), buffer);
            functions.Drawn?.Add(buffer.WrittenSpan.ToArray());
            Write(output, buffer.WrittenSpan);
            return 0;
        }
        catch (Exception error)
        {
            return functions.Application.Fail("The function that makes commands", error);
        }
    }

    private Task RunAsync(Functions functions, Func<SetHandle, nint, int> step) => RunAsync(set =>
    {
        nint context = AllocContext(functions);
        try
        {
            return step(set, context);
        }
        finally
        {
            Free(context);
        }
    });

    private Task<T> Run<T>(Func<T> step) =>
        isClosed ? Task.FromException<T>(new ObjectDisposedException(nameof(TestSet)))
        : Threads.IsInCallback ? throw new InvalidOperationException("A state, a read or a view cannot make a step of its test set.")
        : Threads.Run(step);

    private sealed record Functions(Application Application, Func<object, string> View, Func<ulong, object?>? Draw, List<byte[]>? Drawn = null);
}
