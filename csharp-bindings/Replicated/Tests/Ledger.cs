// The plain data in rsl-core/tests/directories/dotnet-ledger-*. Its saved form must not change.

using System.Text.Json.Serialization;

namespace Tests;

sealed class Ledger
{
    private long payments;

    public enum Tier
    {
        Basic,
        Gold,
    }

    public Dictionary<string, Account> Accounts { get; } = new(StringComparer.OrdinalIgnoreCase) { ["bank"] = new(0, Tier.Gold) };

    public List<Entry> Entries { get; } = [];

    public long Apply(Payment payment)
    {
        Accounts.Remove("BANK");
        Accounts[payment.To] = new((Accounts.GetValueOrDefault(payment.To)?.Credit ?? 0) + payment.Amount, payment.Tier);
        Entries.Add(new Paid(payment.To));
        return ++payments;
    }

    public override string ToString() =>
        $"{payments} {string.Join(' ', Accounts.Select(one => $"{one.Key}={one.Value.Credit},{one.Value.Tier}").Order())} {Entries.LastOrDefault()}";

    public sealed record Payment(string To, decimal Amount, Tier Tier);

    public sealed record Account(decimal Credit, Tier Tier);

    [JsonDerivedType(typeof(Paid), "paid")]
    public abstract record Entry;

    public sealed record Paid(string To) : Entry;
}
