// A replicated key-value service over HTTP. Every member takes writes and reads.

using System.Text.Json;
using Rsl;

var builder = WebApplication.CreateBuilder(args);
builder.Services.AddReplicated<Store>(builder.Configuration.GetSection("Rsl"));
var app = builder.Build();
var store = app.Services.GetRequiredService<IReplicated<Store>>();

// 503 tells a client that a repeat is harmless, and 504 that its write may have been applied.
app.UseExceptionHandler(new ExceptionHandlerOptions
{
    StatusCodeSelector = error => error is ReplicatedException failed ? (failed.IsNotExecuted ? 503 : 504) : 500,
    ExceptionHandler = _ => Task.CompletedTask,
});

app.MapHealthChecks("/health");

app.MapGet("/keys/{key}", async (string key, CancellationToken token) =>
    await store.ReadAsync(state => state.Get(key), token) is string value ? Results.Text(value) : Results.NotFound());

app.MapPut("/keys/{key}", async (string key, Stream body, CancellationToken token) =>
{
    using var reader = new StreamReader(body);
    bool existed = await store.WriteAsync(new Change(key, await reader.ReadToEndAsync(token)), token);
    return existed ? Results.NoContent() : Results.Created();
});

app.MapDelete("/keys/{key}", async (string key, CancellationToken token) =>
    await store.WriteAsync(new Change(key, null), token) ? Results.NoContent() : Results.NotFound());

app.Run();

/// <summary>Sets a key, or removes it if the value is null.</summary>
sealed record Change(string Key, string? Value);

/// <summary>The keys. The answer to a change says whether its key existed.</summary>
sealed class Store : IReplicatedState<Change, bool>
{
    private Dictionary<string, string> values = [];

    public string? Get(string key) => values.GetValueOrDefault(key);

    public bool Apply(Change command)
    {
        bool existed = values.Remove(command.Key);
        if (command.Value is not null)
        {
            values[command.Key] = command.Value;
        }
        return existed;
    }

    public void Save(Stream stream) => JsonSerializer.Serialize(stream, values);

    public void Load(Stream stream) => values = JsonSerializer.Deserialize<Dictionary<string, string>>(stream)!;
}
