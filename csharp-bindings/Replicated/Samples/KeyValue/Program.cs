// A replicated key-value service over HTTP. Every member takes writes and reads, and streams the changes.
// Before the first start of a set, run `rsl init data/1 data/2 data/3` once.

using System.Net.ServerSentEvents;
using System.Runtime.CompilerServices;
using System.Text.Json;
using Microsoft.AspNetCore.Diagnostics;
using Microsoft.AspNetCore.Mvc;
using Rsl;

var builder = WebApplication.CreateBuilder(args);
builder.Services.AddReplicated<Store>(builder.Configuration.GetSection("Rsl"));
var app = builder.Build();
var store = app.Services.GetRequiredService<IReplicated<Store>>();

// 503 asks for a repeat, and 422 refuses one. After 504 or 409 the write may have been applied, and after 409 no repeat can tell.
app.UseExceptionHandler(new ExceptionHandlerOptions
{
    StatusCodeSelector = error => error is BadHttpRequestException bad ? bad.StatusCode
        : error is not ReplicatedException known ? 500 : known is { Advice: Advice.Refused, Failure: Failure.Stopped } ? 503
        : known.Advice switch { Advice.Retry => 503, Advice.RetryIfIdempotent => 504, Advice.Refused => 422, _ => 409 },
    ExceptionHandler = context =>
    {
        // A repeat at once would add to the overload.
        if (context.Features.Get<IExceptionHandlerFeature>()?.Error is ReplicatedException { Failure: Failure.Busy })
        {
            context.Response.Headers.RetryAfter = "1";
        }
        return Task.CompletedTask;
    },
});
app.MapReplicated();
app.MapGet("/keys/{key}", async (string key, CancellationToken token) =>
    await store.ReadAsync(state => state.Get(key), token) is string value ? Results.Text(value) : Results.NotFound());
app.MapPut("/keys/{key}", async (string key, Stream body, [AsParameters] WriteHeaders headers, CancellationToken token) =>
    await Write(key, await new StreamReader(body).ReadToEndAsync(token), headers, token) ? Results.NoContent() : Results.Created());
app.MapDelete("/keys/{key}", async (string key, [AsParameters] WriteHeaders headers, CancellationToken token) =>
    await Write(key, null, headers, token) ? Results.NoContent() : Results.NotFound());

// A client that reconnects, to any member, continues after its last event. If that is too old, it gets the whole state first.
app.MapGet("/changes", ([FromHeader(Name = "Last-Event-ID")] Position? last, HttpResponse response, CancellationToken token) =>
    TypedResults.ServerSentEvents(Changes(last, response, token)));

app.Run();

async IAsyncEnumerable<SseItem<object?>> Changes(Position? last, HttpResponse response, [EnumeratorCancellation] CancellationToken token)
{
    // Nobody may write for long. A proxy that gets no response head meanwhile answers 504, and a browser then stops reconnecting.
    await response.Body.FlushAsync(token);
    await foreach (var update in store.SubscribeAsync((Store state) => new Dictionary<string, string>(state.Data), last, token))
    {
        yield return update.HasState
            ? new(update.State, "state") { EventId = $"{update.Next}" }
            : new(update.Applied.Command, "change") { EventId = $"{update.Next}" };
    }
}

ValueTask<bool> Write(string key, string? body, WriteHeaders headers, CancellationToken token)
{
    if (headers.TimeoutMs <= 0)
    {
        throw new BadHttpRequestException("Timeout-Ms must be a positive whole number.");
    }
    // With a longer timeout than the client's, an overloaded set would work on writes that nobody waits for.
    WriteOptions options = new() { Timeout = TimeSpan.FromMilliseconds(Math.Min(headers.TimeoutMs ?? 30_000, 60_000)) };
    if (headers.Once is not null)
    {
        // A retry has the same path and body. Unlike the command, these stay the same in a later build.
        byte[] request = JsonSerializer.SerializeToUtf8Bytes(new[] { key, body });
        options = options with { Key = new(headers.Once, TimeSpan.FromHours(1)) { Request = request } };
    }
    return store.WriteAsync(new Change(key, body), options, token);
}

/// <summary>What a client may send with a write: a key for its retries, and how long it waits.</summary>
sealed record WriteHeaders([FromHeader(Name = "Idempotency-Key")] string? Once, [FromHeader(Name = "Timeout-Ms")] long? TimeoutMs);

/// <summary>Sets a key, or removes it if the value is null.</summary>
sealed record Change(string Key, string? Value);

/// <summary>The keys. The answer to a change says whether its key existed.</summary>
sealed class Store : RecordState<Dictionary<string, string>>, IReplicatedState<Change, bool>
{
    public string? Get(string key) => Data.GetValueOrDefault(key);

    public bool Apply(Change command)
    {
        bool existed = Data.Remove(command.Key);
        if (command.Value is not null)
        {
            Data[command.Key] = command.Value;
        }
        return existed;
    }
}
