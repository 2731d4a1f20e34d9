// The states, directories, ports and logs that the tests share.

using System.Collections.Concurrent;
using System.Net;
using System.Net.Sockets;
using System.Text.Json.Serialization;
using Microsoft.Extensions.Logging;

namespace Tests;

[JsonDerivedType(typeof(Deposit), "deposit")]
[JsonDerivedType(typeof(Withdraw), "withdraw")]
abstract record Command;

sealed record Deposit(long Amount) : Command;

sealed record Withdraw(long Amount) : Command;

sealed class Bank : IReplicatedState<Command, long>
{
    public long Total { get; private set; }

    public long Apply(Command command) => Total += command is Deposit deposit ? deposit.Amount : -((Withdraw)command).Amount;

    public void Save(Stream stream)
    {
        using BinaryWriter writer = new(stream);
        writer.Write(Total);
    }

    public void Load(Stream stream) => Total = new BinaryReader(stream).ReadInt64();
}

/// <summary>A sum with hooks.</summary>
class Sum : IReplicatedState<long, long>, IDisposable
{
    public long Value { get; protected set; }

    public Action<long>? OnApply { get; init; }

    public Action<Stream>? OnLoad { get; init; }

    public Action? OnDispose { get; init; }

    public long Apply(long command)
    {
        OnApply?.Invoke(command);
        return Value += command;
    }

    public void Save(Stream stream) => new BinaryWriter(stream).Write(Value);

    public void Load(Stream stream)
    {
        OnLoad?.Invoke(stream);
        Value = new BinaryReader(stream).ReadInt64();
    }

    public void Dispose() => OnDispose?.Invoke();
}

/// <summary>A state that is only a function.</summary>
class Function<TCommand, TAnswer>(Func<TCommand, TAnswer> apply) : IReplicatedState<TCommand, TAnswer>
{
    public TAnswer Apply(TCommand command) => apply(command);

    public void Save(Stream stream) => stream.WriteByte(0);

    public void Load(Stream stream) => stream.ReadByte();
}

/// <summary>A temporary directory, and an address on loopback for one member.</summary>
sealed class Place : IDisposable
{
    // Below the ports that the system gives to outgoing connections.
    // A run stays below 30,000, because the tests of ManagedRSLib take the ports above at the same time.
    static int next = 10_000 + (Random.Shared.Next(9_000) * 2);

    /// <param name="founder">The member that may begin a set here, if any.</param>
    public Place(string? founder = "1")
    {
        if (founder is not null)
        {
            Replicated.InitDirectory(System.IO.Path.Join(Path, founder));
        }
    }

    public string Path { get; } = Directory.CreateTempSubdirectory("rsl-dotnet-").FullName;

    public string Address { get; } = $"127.0.0.1:{FreePorts()}";

    public Log Log { get; } = new();

    /// <summary>Gives member 1 a copy of a directory in rsl-core/tests/directories.</summary>
    public static Place WithKept(string name)
    {
        Place place = new(founder: null);
        DirectoryInfo own = Directory.CreateDirectory($"{place.Path}/1");
        foreach (FileInfo file in new DirectoryInfo($"{Environment.GetEnvironmentVariable("KEPT_DIRECTORIES")}/{name}").GetFiles())
        {
            file.CopyTo($"{own.FullName}/{file.Name}");
        }
        return place;
    }

    /// <summary>Returns the first of two free ports.</summary>
    public static int FreePorts()
    {
        while (true)
        {
            int port = Interlocked.Add(ref next, 2);
            try
            {
                using TcpListener first = new(IPAddress.Loopback, port), second = new(IPAddress.Loopback, port + 1);
                first.Start();
                second.Start();
                return port;
            }
            catch (SocketException)
            {
                // Another program has one of them.
            }
        }
    }

    /// <summary>Returns the settings of a set of one.</summary>
    public ReplicatedSettings Alone() => new() { Directory = Path, Id = "1", Members = $"1@{Address}", LoggerFactory = Log };

    public void Dispose() => Directory.Delete(Path, recursive: true);
}

sealed class Log : ILoggerFactory, ILoggerProvider, ILogger
{
    public ConcurrentQueue<(LogLevel Level, string Text, Exception? Cause)> Entries { get; } = [];

    public bool IsBroken { get; set; }

    /// <summary>Returns the settings of a test set that logs here.</summary>
    public static ReplicatedSettings Quiet() => new() { LoggerFactory = new Log() };

    public ILogger CreateLogger(string categoryName) => this;

    public bool IsEnabled(LogLevel logLevel) => logLevel >= LogLevel.Information;

    public IDisposable? BeginScope<TState>(TState state)
        where TState : notnull => null;

    public void AddProvider(ILoggerProvider provider) => throw new NotSupportedException();

    public void Dispose() => IsBroken = false;

    void ILogger.Log<TState>(LogLevel logLevel, EventId eventId, TState state, Exception? exception, Func<TState, Exception?, string> formatter)
    {
        Entries.Enqueue((logLevel, formatter(state, exception), exception));
        if (IsBroken)
        {
            throw new IOException("The log is broken.");
        }
    }
}
