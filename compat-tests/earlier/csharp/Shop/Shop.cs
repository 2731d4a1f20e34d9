// Three builds of a shop that removes fields. ../../rust/shop.rs describes them.
using System.Text;
using Rsl;

using ILoggerFactory logs = LoggerFactory.Create(log => log.AddConsole(console => console.LogToStandardErrorThreshold = LogLevel.Trace));
ReplicatedSettings settings = new() { LoggerFactory = logs };
foreach (string[] pair in args.Skip(1).Select(argument => argument.Split('=', 2)))
{
    settings[pair[0]] = pair[1];
}
switch (args[0])
{
    case "1":
        await Serve<TracedOrder, NotedReceipt>();
        break;
    case "2":
        await Serve<NotedOrder, NotedReceipt>();
        break;
    case "3":
        await Serve<Order, Receipt>();
        break;
    default:
        throw new ArgumentException("the builds are 1, 2 and 3");
}

async Task Serve<TOrder, TReceipt>()
    where TOrder : IOrder<TOrder, TReceipt>
{
    await using IReplicated<Shop<TOrder, TReceipt>> member = await Replicated.StartAsync<Shop<TOrder, TReceipt>>(settings);
    while (Console.ReadLine() is string line)
    {
        try
        {
            Console.WriteLine(await Answer(member, line.Split(' ')));
        }
        catch (ReplicatedException error)
        {
            // Each write has a key, so a repeat is harmless.
            Console.WriteLine(error.Failure == Failure.AnswerLost ? "answer lost" : $"not done: {error.Message}");
        }
    }
}

static async Task<string> Answer<TOrder, TReceipt>(IReplicated<Shop<TOrder, TReceipt>> member, string[] words)
    where TOrder : IOrder<TOrder, TReceipt>
{
    switch (words)
    {
        case ["buy", string key, string item]:
            return $"{await member.WriteIdempotentAsync<TOrder, TReceipt>(key, Encoding.UTF8.GetBytes(item), TimeSpan.FromHours(1), TOrder.Of(item))}";
        case ["show"]:
            return await member.ReadAsync(shop => $"[{string.Join(", ", shop.Data)}]");
        case ["version"]:
            return $"{member.Progress.SetVersion}";
        case ["checkpoint"]:
            await member.CheckpointAsync();
            return "0";
        default:
            throw new ArgumentException("no such request", nameof(words));
    }
}

/// <summary>The command of one build.</summary>
interface IOrder<TSelf, TReceipt>
    where TSelf : IOrder<TSelf, TReceipt>
{
    static abstract uint Build { get; }

    static abstract TSelf Of(string item);

    TReceipt ToReceipt(int number);
}

sealed record TracedOrder(string Item, string Note = "", string Trace = "") : IOrder<TracedOrder, NotedReceipt>
{
    public static uint Build => 1;

    public static TracedOrder Of(string item) => new(item, "gift", "web");

    public NotedReceipt ToReceipt(int number) => new(number, Item, Note);
}

sealed record NotedOrder(string Item, string Note = "") : IOrder<NotedOrder, NotedReceipt>
{
    public static uint Build => 2;

    public static NotedOrder Of(string item) => new(item, "gift");

    public NotedReceipt ToReceipt(int number) => new(number, Item, Note);
}

[RemovedFields("Note", "Trace")]
sealed record Order(string Item) : IOrder<Order, Receipt>
{
    public static uint Build => 3;

    public static Order Of(string item) => new(item);

    public Receipt ToReceipt(int number) => new(number, Item);
}

sealed record NotedReceipt(int Number, string Item, string Note = "")
{
    public override string ToString() => $"receipt {Number} for {Item}";
}

[RemovedFields("Note")]
sealed record Receipt(int Number, string Item)
{
    public override string ToString() => $"receipt {Number} for {Item}";
}

sealed class Shop<TOrder, TReceipt> : RecordState<List<TReceipt>>, IReplicatedState<TOrder, TReceipt>, IChangedDigestState<Shop<TOrder, TReceipt>, TOrder>
    where TOrder : IOrder<TOrder, TReceipt>
{
    public static uint ServiceVersion => TOrder.Build;

    public static uint DigestChangedInServiceVersion => TOrder.Build == 3 ? 3u : 0u;

    public static uint RequiredVersion(TOrder order) => 0;

    public void UseSetVersion(uint version)
    {
    }

    public TReceipt Apply(TOrder order)
    {
        Data.Add(order.ToReceipt(Data.Count));
        return Data[^1];
    }
}
