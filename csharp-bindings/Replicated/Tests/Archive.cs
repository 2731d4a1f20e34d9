// The state in rsl-core/tests/directories/dotnet-json-state. That checkpoint is plain JSON, and this type must not change.

using System.Collections.Immutable;
using System.Text.Json;
using System.Text.Json.Serialization;

namespace Tests;

#pragma warning disable CS0618 // The tests cover the obsolete JsonState.

sealed class Archive : JsonState<Archive.Shelves>, IReplicatedState<Archive.Order, Archive.Receipt>
{
    public enum Status
    {
        Open,
        Closed,
    }

    public Receipt Apply(Order order)
    {
        Shelf shelf = Data.ByName[order.Name] = new(order.Name, 2);
        shelf.Tags.UnionWith(order.Tags);
        Data.Loans.Add(new Book(order.Name, Status.Closed, new DateTime(2020, 2, 29, 1, 2, 3, DateTimeKind.Utc), [1, 2]));
        Data.ById[new(Data.Loans.Count, 0, 0, new byte[8])] = (double.PositiveInfinity, 19.90m);
        Data.ByStatus = Data.ByStatus.SetItem(Status.Open, new(order.Name, TimeSpan.FromHours(1)));
        return new(Data.Loans.Count);
    }

    public override string ToString() => string.Join(
        " ",
        Data.ByName["A"].Title, Data.ByName["B"].Room, Data.ByName["a"].Tags.Count, Data.ByName["a"].Note ?? "null", Data.ByName["a"].Code,
        JsonSerializer.Serialize(Data.Loans[0]), Data.ById.Count, InAnyCulture(Data.ById.Values.First()), Data.ByStatus[Status.Open]);

    static string InAnyCulture((double Limit, decimal Price) pair) => FormattableString.Invariant($"({pair.Limit}, {pair.Price})");

    public sealed record Order(string Name, HashSet<string> Tags);

    public sealed record Receipt(int Count);

    [JsonDerivedType(typeof(Book), "book")]
    public abstract record Loan;

    public sealed record Book(string Title, Status Status, DateTime Since, byte[] Cover) : Loan;

    public sealed class Shelf
    {
        private readonly int room;

        public Shelf(string name, int rows) => (Title, room, Note) = (name, rows * 10, null);

        [JsonPropertyName("title")]
        public string Title { get; }

        public int Room => room;

        public HashSet<string> Tags { get; } = [];

        [JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingNull)]
        public string? Note { get; set; } = "new";

        [JsonConverter(typeof(AsHex))]
        public int Code { get; set; } = 255;
    }

    public sealed class Shelves
    {
        public Dictionary<string, Shelf> ByName { get; } = new(StringComparer.OrdinalIgnoreCase);

        public List<Loan> Loans { get; } = [];

        public SortedDictionary<Guid, (double Limit, decimal Price)> ById { get; } = [];

        public ImmutableDictionary<Status, KeyValuePair<string, TimeSpan>> ByStatus { get; set; } = ImmutableDictionary<Status, KeyValuePair<string, TimeSpan>>.Empty;
    }

    sealed class AsHex : JsonConverter<int>
    {
        public override int Read(ref Utf8JsonReader reader, Type type, JsonSerializerOptions options) => Convert.ToInt32(reader.GetString(), 16);

        public override void Write(Utf8JsonWriter writer, int value, JsonSerializerOptions options) => writer.WriteStringValue(Convert.ToString(value, 16));
    }
}
