// A ledger whose lines ../rust/ledger.rs describes.
// It also takes the line `cache`, which says whether the cached balance of all payments is right.
using System.Globalization;
using System.Text;
using System.Text.Json;
using System.Text.Json.Serialization;
using Rsl;

using ILoggerFactory logs = LoggerFactory.Create(log => log.AddConsole(console => console.LogToStandardErrorThreshold = LogLevel.Trace));
ReplicatedSettings settings = new() { LoggerFactory = logs };
foreach (string[] pair in args.Select(argument => argument.Split('=', 2)))
{
    settings[pair[0]] = pair[1];
}
await using IReplicated<Ledger> member = await Replicated.StartAsync<Ledger>(settings);
while (Console.ReadLine() is string line)
{
    try
    {
        Console.WriteLine(await Answer(line.Split(' ')));
    }
    catch (ReplicatedException error) when (error.Failure == Failure.OtherCommand)
    {
        Console.WriteLine("another command");
    }
    catch (ReplicatedException error)
    {
        Console.WriteLine($"{(error.IsNotExecuted ? "not done" : "perhaps done")}: {error.Message}");
    }
}

async Task<object> Answer(string[] words)
{
    switch (words)
    {
        case ["pay", string amount, .. string[] names]:
            return await member.WriteAsync(new Payment(long.Parse(amount), names));
        case ["keyed", string key, string amount, .. string[] names]:
            byte[] request = Encoding.UTF8.GetBytes(string.Join(' ', words));
            return await member.WriteIdempotentAsync(key, request, TimeSpan.FromHours(1), new Payment(long.Parse(amount), names));
        case ["once", string number, string amount, .. string[] names]:
            return await member.WriteOnceAsync(new RequestId(1, ulong.Parse(number)), new Payment(long.Parse(amount), names));
        case ["show"]:
            return await member.ReadAsync(ledger => ledger.Data.Show());
        case ["find", string name]:
            return await member.ReadAsync(ledger => ledger.Data.Find(name));
        case ["cache"]:
            return await member.ReadAsync(ledger => ledger.Data.HasRightTotal ? "right" : "stale");
        case ["checkpoint"]:
            await member.CheckpointAsync();
            return 0;
        default:
            throw new ArgumentException("no such request", nameof(words));
    }
}

sealed record Payment(long Amount, string[] Names);

enum Size { None, Small, Large }

/// <summary>It is saved as a text, by a converter.</summary>
[JsonConverter(typeof(MoneyConverter))]
readonly record struct Money(long Cents);

sealed class MoneyConverter : JsonConverter<Money>
{
    public override Money Read(ref Utf8JsonReader reader, Type type, JsonSerializerOptions options) => new(long.Parse(reader.GetString()![..^1]));

    public override void Write(Utf8JsonWriter writer, Money value, JsonSerializerOptions options) => writer.WriteStringValue($"{value.Cents}c");
}

sealed class Account
{
    private readonly List<long> amounts = [];

    /// <summary>It is not saved, and is computed again while it is null.</summary>
    [JsonIgnore]
    private long? cachedBalance;

    public Size Last { get; private set; }

    public long Sum => amounts.Sum();

    public long Balance => cachedBalance ?? Sum;

    public void Pay(long amount)
    {
        cachedBalance = Balance + amount;
        amounts.Add(amount);
        Last = amount < 6 ? Size.Small : Size.Large;
    }
}

sealed class Books : IJsonOnDeserialized
{
    private readonly SortedDictionary<string, Account> accounts = new(StringComparer.OrdinalIgnoreCase);
    private readonly Account total = Opened();

    // The first payment empties or shortens these three, so a load must not keep their initial values.
    private readonly Dictionary<string, long> vouchers = new() { ["first"] = 5 };
    private readonly List<int> steps = [1, 2, 3];
    private string? greeting = "hello";

    private Money turnover = new(1205);
    private double thirds = 0.1;

    /// <summary>It is not saved, and is built again after a load.</summary>
    [JsonIgnore]
    private HashSet<string> index = [];

    public bool HasRightTotal => total.Balance == total.Sum;

    public void OnDeserialized() => index = [.. accounts.Keys];

    public bool Find(string name) => index.Contains(name);

    public long Pay(Payment payment)
    {
        foreach (string name in payment.Names)
        {
            accounts.TryAdd(name, new Account());
            accounts[name].Pay(payment.Amount);
            index.Add(name);
        }
        total.Pay(payment.Amount);
        vouchers.Remove("first");
        steps.RemoveRange(1, steps.Count - 1);
        greeting = null;
        turnover = new(turnover.Cents + payment.Amount);
        thirds += payment.Amount / 3.0;
        // This spelling needs the comparer.
        return accounts[payment.Names[0].ToUpperInvariant()].Balance;
    }

    public string Show()
    {
        string balances = string.Join(' ', accounts.Select(entry => $"{entry.Key} {entry.Value.Balance} {entry.Value.Last}"));
        return string.Create(CultureInfo.InvariantCulture, $"{balances} {total.Sum} {vouchers.Count} {steps.Count} {greeting ?? "none"} {turnover} {thirds}");
    }

    /// <summary>An account whose cache is filled, so a load that keeps the initializer's object shows.</summary>
    private static Account Opened()
    {
        Account account = new();
        account.Pay(1000);
        return account;
    }
}

sealed class Ledger : JsonState<Books>, IReplicatedState<Payment, long>
{
    public long Apply(Payment payment) => Data.Pay(payment);
}
