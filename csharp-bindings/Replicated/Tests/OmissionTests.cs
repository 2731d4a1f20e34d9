// The start refuses a command or an answer with a value that its JSON leaves out, and takes every correct one [V7-60].

using System.Collections;
using System.Reflection;
using System.Reflection.Emit;
using System.Text;
using System.Text.Json;
using System.Text.Json.Serialization;
using System.Text.Json.Serialization.Metadata;

namespace Tests;

#pragma warning disable CS0649 // Only the declarations of most types matter.

static partial class OmissionTests
{
    [Test]
    static async Task AValueThatTheJsonLacksFailsTheStart()
    {
        await Refuses<Pay>("Pay.Cents is not in the JSON, so its value would be lost. Make it public, or give it [JsonInclude].");
        await Refuses<MoreThanMany>(
            "Many.Field ", "Many.Guarded ", "Many.Private ", "Many.Fixed ", "Many.Unread ", "Many.Checked ", "Many.Sometimes ", "IAmount.Amount ", "Many.note ");
        await Refuses<Positional>("Positional.Tip ");
        await Refuses<Derived>("Base.Inherited ");
        await Refuses<Backed>("Backed.Cents ");
        await Refuses<Hiding>("Hiding.Virtual ");
        await Refuses<Batch>("Batch.Tip is not in the JSON, so its value would be lost. Move it");
    }

    [Test]
    static async Task APrivateFieldThatNoPropertyCanCarryFailsTheStart()
    {
        await Refuses<Hidden>("Hidden.cents ", "Hidden.tip ");
        await Refuses<Fluent>("Fluent.count ", "Fluent.items ");
        await Refuses<Made<long>>(".value ");
        await Refuses<Box<Captured>>("Captured.cents is not in the JSON, so its value would be lost. Let this parameter");
        string why = (await Fails(Failure.Failed, () => TestSet.StartAsync(1, () => new Function<Hidden, long>(one => one.Sum())))).Message;
        Contains("JsonIgnoreCondition.WhenWriting)]. Any other cure adds a field", why);

        await using var set = await TestSet.StartAsync(1, () => new Function<(Recomputed, Guarded), long>(both => both.Item1.Sum() + both.Item2.Sum()));
        Equal(9 + 5, await set.WriteAsync((new Recomputed(3), new Guarded(4))));
    }

    [Test]
    static async Task APrivateObjectThatCallersFillFailsTheStart()
    {
        await Refuses<Basket>(
            "Basket.items ", "Basket.prices ", "Basket.tags ", "Basket.steps ", "Basket.slots ", "Basket.counts ", "Basket.note ", "Basket.address ", "Basket.tip ");
        await Refuses<Booking>("Booking.rows ", "Booking.seats ", "Booking.earlier ");
        await Refuses<Box<StringBuilder>>("The text of a StringBuilder ");
        await Refuses<Cart>(
            "Cart.lines ", "Cart.items ", "Cart.tips ", "Cart.prices ", "Cart.late ", "Cart.unique ", "Cart.sizes ",
            "Cart.chain is not in the JSON, so its value would be lost. If it is a view, an index or a cache of what the JSON has, "
            + "or is left out on purpose, give it [JsonIgnore]. Otherwise remove `readonly`");

        await using var set = await TestSet.StartAsync(1, () => new Function<Lookups, long>(one => one.Sum()));
        Equal(3 + 3 + 12, await set.WriteAsync(new Lookups([1, 2])));
    }

    [Test]
    static async Task AConstantInTheConstructorOfTheJsonHidesNoLoss()
    {
        await Refuses<Invoice>("Invoice.lines ", "Invoice.total ");
        await using var set = await TestSet.StartAsync(1, () => new Function<Parcel, long>(one => one.Postage()));
        Equal(9, await set.WriteAsync(new Parcel(2.5)));
    }

    [Test]
    static async Task AConstructorRestoresOnlyWhatAMethodHasAlsoPutIntoTheJson()
    {
        await Refuses<Deposits>("Deposits.balance ", "Deposits.notes ", "Deposits.earlier ");
        await using var set = await TestSet.StartAsync(1, () => new Function<Summed, long>(one => one.Sum()));
        Summed summed = new([4]);
        summed.Add(5);
        Equal(9, await set.WriteAsync(summed));
    }

    [Test]
    static async Task AnArgumentIsFollowedThroughVariablesAndExtensionMethods() =>
        await Refuses<Remittance>(
            "Remittance.cents ", "Remittance.fee ", "Remittance.first ", "Remittance.last ", "Remittance.day ", "Remittance.headers ", "Remittance.parts ",
            "Remittance.shares ");

    [Test]
    static async Task AComparisonWithAnArgumentDerivesNoValue() => await Refuses<Fare>("Fare.fee ");

    [Test]
    static async Task ACacheThatALookupFillsIsNoValue()
    {
        await using var set = await TestSet.StartAsync(1, () => new Function<Indexed, long>(one => one.Find(5) + (one.Has(7) ? 10 : 0)));
        Equal(1 + 10, await set.WriteAsync(new Indexed { Items = [7, 5] }));
    }

    [Test]
    static async Task WhatIsLeftOutOnPurposeMayHaveAnyType()
    {
        await using var set = await TestSet.StartAsync(1, () => new Function<Traced, long>(one => one.Cents));
        Equal(4, await set.WriteAsync(new Traced(4, new StringBuilder("local"))));
        await Refuses<Retraced>("The text of a StringBuilder ");
    }

    [Test]
    static async Task AMethodThatReflectionCannotResolveIsNotRead()
    {
        await using var set = await TestSet.StartAsync(1, () => new Function<Constrained<Alias>, long>(all => all.Items[0].Cents));
        Constrained<Alias> command = new();
        command.AddAll([new Alias { Cents = 4 }]);
        Equal(4, await set.WriteAsync(command));
    }

    [Test]
    static async Task AMethodThatNeedsAnAbsentAssemblyIsNotRead()
    {
        static TypeBuilder Class(string name, out PersistedAssemblyBuilder assembly)
        {
            assembly = new(new(name), typeof(object).Assembly);
            return assembly.DefineDynamicModule(name).DefineType(name, TypeAttributes.Public);
        }
        Type absent = Class("Absent", out _).CreateType();
        TypeBuilder command = Class("Command", out PersistedAssemblyBuilder deployed);
        command.DefineField("Cents", typeof(long), FieldAttributes.Assembly);
        ILGenerator unused = command.DefineMethod("Unused", MethodAttributes.Public).GetILGenerator();
        unused.DeclareLocal(absent);
        unused.Emit(OpCodes.Ret);
        command.CreateType();
        using MemoryStream image = new();
        deployed.Save(image);

        MethodInfo refuses = typeof(OmissionTests).GetMethod(nameof(Refuses), BindingFlags.NonPublic | BindingFlags.Static)!;
        string[] parts = ["Command.Cents "];
        await (Task)refuses.MakeGenericMethod(Assembly.Load(image.ToArray()).GetType("Command")!).Invoke(null, [parts])!;
    }

    [Test]
    static async Task EveryPartOfACommandOrAnAnswerIsChecked()
    {
        await Refuses<Box<Dictionary<string, (int, Pay[])>>>("Pay.Cents ");
        await Refuses<ValueList<Positional?>>("Positional.Tip ");
        await Refuses<Order>("Gift.Cents ");
        await Refuses<Node>("Pay.Cents ");
        await Refuses<Holder>("Pay.Cents ");
        Contains("Pay.Cents ", (await Fails(Failure.Failed, () => TestSet.StartAsync(1, () => new Function<long, Pay>(_ => new())))).Message);
        Contains("Pay.Cents ", (await Fails(Failure.Failed, () => TestSet.StartAsync<Generated>(1))).Message);
    }

    [Test]
    static async Task ACorrectCommandStartsAndArrives()
    {
        await using var set = await TestSet.StartAsync(
            1, () => new Function<Correct, string>(all => $"{all.Backed} {all.Shared} {all.Included} {all.Virtual} {all.Typed.Cents} {all.Own.Cents} {all.Bag.Sum()}"));
        Correct command = new(1) { Backed = 2, Shared = 3, Included = 4, Virtual = 5, Typed = new() { Cents = 6 }, Own = new() { Cents = 7 }, Bag = [8] };
        Equal("2 3 4 5 6 7 8", await set.WriteAsync(command));

        await using var modified = await TestSet.StartAsync<Modified>(1);
        Equal(9, await modified.WriteAsync(new Pay { Cents = 9 }));
    }

    [Test]
    static async Task AnAliasOfAValueInTheJsonPasses()
    {
        await using var set = await TestSet.StartAsync(1, () => new Function<(Alias, SharedField), long>(both => both.Item1.Euros + both.Item2.Cents));
        Equal(12, await set.WriteAsync((new Alias { Euros = 5 }, new SharedField { Cents = 7 })));
    }

    [Test]
    static async Task AReadOnlyValueThatTheOptionsIgnoreFailsTheStart()
    {
        string why = (await Fails(Failure.Failed, () => TestSet.StartAsync<Lean<ReadOnly>>(1))).Message;
        Contains("ReadOnly.Cents is not in the JSON, so its value would be lost. Give it [JsonIgnore(Condition = JsonIgnoreCondition.Never)]", why);
        Contains("ReadOnly.Tip ", why);
        Equal(2, why.Split("is not in the JSON").Length - 1);
    }

    [Test]
    static async Task AnUnrelatedPropertyWithABodyHidesNoLoss()
    {
        await Refuses<Mixed>("Mixed.Cents ", "Mixed.Day ", "Mixed.Tags ", "Mixed.Urgent ");
        await Refuses<MixedByConstructor>("MixedByConstructor.Cents ");
    }

    [Test]
    static async Task AFieldThatTheJsonMayCarryPasses()
    {
        await using var set = await TestSet.StartAsync(
            1, () => new Function<(ByConstructor, Conditional, Doubtful), string>(all => $"{all.Item1.Cents} {all.Item2.Cents} {all.Item3.Cents}"));
        Equal("1 2 3", await set.WriteAsync((new ByConstructor(0) { Cents = 1 }, new Conditional { Kind = "pay", Cents = 2 }, new Doubtful([0]) { Cents = 3 })));
    }

    [Test]
    static async Task JsonIgnoreCuresAValueThatIsDerived()
    {
        await Refuses<Query>("Parsed.Words ", "Query.Hash ");
        string why = (await Fails(Failure.Failed, () => TestSet.StartAsync<Lean<Query>>(1))).Message;
        foreach (string name in new[] { "Kind", "Length", "Parsed" })
        {
            Contains($"Query.{name} is not in the JSON, so its value would be lost. If it is constant or computed, give it [JsonIgnore].", why);
        }

        await using var lean = await TestSet.StartAsync<Lean<MarkedQuery>>(1);
        Equal("find 3 2 3", await lean.WriteAsync(new MarkedQuery("a b")));
        await using var usual = await TestSet.StartAsync(1, () => new Function<MarkedQuery, string>(query => $"{query}"));
        Equal("find 3 2 3", await usual.WriteAsync(new MarkedQuery("a b")));
    }

    [Test]
    static async Task AMarkedValueOfAnAnswerStaysInTheState()
    {
        await using var set = await TestSet.StartAsync<Accounts>(1);
        Equal(new Account(5), await set.WriteAsync(5L));
        Equal(new Account(5) { Changes = 1 }, await set[0].ReadAsync(state => state.Into<Accounts>().Data.Single()));
        System.Buffers.ArrayBufferWriter<byte> bytes = new();
        Codec.Default<Account>().Encode(new(5) { Changes = 1 }, bytes);
        Equal("""{"Credit":5}""", Encoding.UTF8.GetString(bytes.WrittenSpan));
    }

    static async Task Refuses<T>(params string[] parts)
    {
        using Place place = new();
        string why = (await Fails(Failure.Failed, () => Replicated.StartAsync(place.Alone(), () => new Function<T, long>(_ => 0)))).Message;
        Array.ForEach(parts, part => Contains(part, why));
        Equal(parts.Length, why.Split("is not in the JSON").Length - 1);
    }

    sealed record Pay
    {
        internal long Cents { get; init; }
    }

    sealed class Hidden()
    {
        private readonly long tip;
        private long cents;

        internal Hidden(long tip) : this() => this.tip = tip;

        public string? Memo { get; set; }

        public string Kind => $"pay {Memo}";

        internal void Add(long more) => cents += more;

        internal long Sum() => cents + tip;
    }

    sealed record Recomputed(long Cents)
    {
        private readonly long twice = 2 * Cents;

        private long? sum;

        internal long Sum() => sum ??= Cents + twice;
    }

    [method: JsonConstructor]
    sealed record Fluent(string Name)
    {
        private readonly List<int> items = [];
        private int count = 1;
        private string? upper;

        public Fluent(IEnumerable<int> items) : this("") => this.items = [.. items ?? throw new ArgumentNullException(nameof(items))];

        internal void Times(int times) => count = times;

        internal bool Is(string other) => (upper ??= Name.ToUpperInvariant()) == other;

        internal int Sum() => count * items.Sum();
    }

    sealed class Basket
    {
        private readonly List<long> items = [];
        private readonly Dictionary<string, long> prices = [];
        private readonly HashSet<string> tags = [];
        private readonly Queue<long> steps = [];
        private readonly long[] slots = new long[4];
        private readonly int[] counts = new int[4];
        private readonly StringBuilder note = new();
        private readonly Alias address = new();
        private readonly Tip tip = new();

        public Basket()
        {
        }

        public Basket(IEnumerable<long> steps)
        {
            foreach (long step in steps)
            {
                this.steps.Enqueue(step);
            }
        }

        public void Add(string name, long price)
        {
            items.Add(price);
            prices[name] = price;
        }

        internal void Tag(string[] more) => tags.UnionWith(more);

        internal void Put(int at, long value) => slots[at] = value;

        internal void Count(int at) => counts[at]++;

        internal void Note(string more) => note.Append(more);

        internal void Send(long cents) => address.Cents = cents;

        internal void Give(long cents) => tip.Cents = cents;

        sealed class Tip
        {
            internal long Cents;
        }
    }

    sealed class Cart
    {
        private readonly List<Line> lines = [];
        private readonly List<Line> tips = [];
        private readonly Dictionary<string, long> prices = [];
        private readonly List<long> unique = [];
        private readonly List<long> sizes = [];
        private readonly LinkedList<long> chain = [];
        private List<long> items = [];
        private List<long>? late;

        public long Total;

        public long this[string name] { get => prices[name]; set => prices[name] = value; }

        public void Add(long item) => items.Add(item);

        public void Reset() => items = [];

        public void Charge(long cents)
        {
            Line line = new() { Cents = cents };
            Total += line.Cents;
            lines.Add(line);
        }

        public void Tip(long cents) => tips.Add(new Line { Cents = cents });

        public void AddLate(long item) => (late ??= []).Add(item);

        public void AddOnce(long item)
        {
            if (!unique.Exists(one => one == item))
            {
                unique.Add(item);
            }
        }

        public void Size(long size)
        {
            lock (sizes)
            {
                sizes.Add(size switch { 1 => 2, 2 => 3, 3 => 4, 4 => 9, _ => size });
            }
        }

        public void Chain(long item) => chain.AddLast(item);

        sealed class Line
        {
            public long Cents;
        }
    }

    /// <summary>Its private objects are constant, or derived from what the JSON has.</summary>
    sealed class Lookups
    {
        private readonly HashSet<long> index = [];
        private readonly List<long> lazy = [];
        private readonly List<long> units = [5, 7];
        private readonly long[] weights = [1, 2];
        private readonly TimeSpan grace = TimeSpan.FromDays(1);

        public Lookups(List<long> items)
        {
            Items = items;
            index.UnionWith(items);
        }

        public List<long> Items { get; }

        internal void Add(long item)
        {
            Items.Add(item * units[0]);
            index.Add(item);
        }

        internal bool IsUnit(long item) => units.Contains(item);

        internal TimeSpan Due(TimeSpan term) => grace.Add(term);

        internal void CopyUnits(List<long> into) => into.AddRange(units);

        internal void CopyWeight(long[] into, int at) => into[at] = weights[at];

        internal long Sum()
        {
            lazy.AddRange(Items);
            return index.Sum() + lazy.Sum() + units.Sum();
        }
    }

    sealed class Indexed
    {
        private readonly HashSet<long> known = [];
        private Dictionary<long, int>? places;

        public List<long> Items { get; init; } = [];

        public int Find(long wanted)
        {
            if (places is null)
            {
                places = [];
                foreach (long item in Items)
                {
                    places[item] = places.Count;
                }
            }
            return places[wanted];
        }

        public bool Has(long wanted)
        {
            known.UnionWith(Items);
            return known.Contains(wanted);
        }
    }

    /// <summary>Each method fills its list before the first instruction that loads its argument.</summary>
    sealed class Booking
    {
        private readonly List<string> rows = [];
        private readonly List<int> seats = [];
        private readonly List<long> earlier = [];

        public long Price { get; set; }

        public int Read(TextReader reader)
        {
            string? row;
            while ((row = reader.ReadLine()) != null)
            {
                rows.Add(row);
            }
            return rows.Count;
        }

        public void Reserve(int count)
        {
            for (int seat = 0; seat < count; seat++)
            {
                seats.Add(seat);
            }
        }

        public void Change(long price)
        {
            earlier.Add(Price);
            Price = price;
        }
    }

    sealed class Invoice
    {
        private readonly List<long> lines;
        private long total;

        public Invoice(string id)
        {
            Id = id ?? throw new ArgumentNullException(nameof(id));
            lines = [];
            Title = id;
            total = 0;
        }

        public string Id { get; init; }

        public string Title { get; set; }

        public void Add(long line)
        {
            lines.Add(line);
            total += line;
        }
    }

    /// <summary>Both constructors derive the same constants.</summary>
    sealed class Parcel
    {
        private readonly object gate;
        private readonly bool isHeavy;

        [JsonConstructor]
        public Parcel(long grams)
        {
            Grams = grams;
            gate = new();
            if (grams > 1000)
            {
                isHeavy = true;
            }
        }

        public Parcel(double kilograms)
        {
            Grams = (long)(kilograms * 1000);
            gate = new();
            if (kilograms > 1)
            {
                isHeavy = true;
            }
        }

        public long Grams { get; init; }

        public long Postage()
        {
            lock (gate)
            {
                return isHeavy ? 9 : 4;
            }
        }
    }

    sealed class Deposits
    {
        private readonly IDictionary<string, string> notes = new SortedList<string, string>();
        private readonly List<long> earlier;
        private long balance;

        public Deposits(long opening)
        {
            (Opening, balance, earlier) = (opening, opening, []);
            notes.TryAdd("kind", "savings");
        }

        public long Opening { get; init; }

        public void Deposit(long cents)
        {
            earlier.Add(balance - Opening);
            balance += cents;
        }

        public bool Note(string name, string text) => notes.TryAdd(name, text);
    }

    sealed class Summed
    {
        private long sum;

        public Summed(List<long> items) => (Items, sum) = (items, items.Sum());

        public List<long> Items { get; }

        public void Add(long item)
        {
            Items.Add(item);
            sum += item;
        }

        public long Sum() => sum;
    }

    /// <summary>Another store lies between the load of each argument and its field.</summary>
    sealed class Remittance
    {
        private readonly IDictionary<string, string> headers = new SortedList<string, string>();
        private readonly List<long> parts = [];
        [JsonInclude]
        private string payee = "";
        private long cents;
        private long fee;
        private string first = "";
        private string last = "";
        private int day;
        private List<long> shares = [];

        public void Pay(string to, decimal amount)
        {
            long rounded = (long)(amount * 100);
            if (rounded < 0)
            {
                rounded = 0;
            }
            payee = to;
            cents = rounded;
        }

        public void Charge(string to, long more) => (payee, fee) = (to, more);

        public void Name(string whole)
        {
            string[] words = whole.Split(' ');
            first = words[0];
            last = words[1];
        }

        public void Date(string text)
        {
            payee = int.TryParse(text, out int parsed) ? "" : "late";
            day = parsed;
        }

        public void Share(string to, long share)
        {
            List<long> all = [1];
            all.Add(share);
            payee = to;
            shares = all;
        }

        public bool Put(string name, string value) => headers.TryAdd(name, value);

        public void Split(params ReadOnlySpan<long> more) => parts.AddRange(more);

        public override string ToString() => $"{payee} {cents} {fee} {first} {last} {day} {shares.Count}";
    }

    sealed class Fare
    {
        private readonly long fee;

        [JsonConstructor]
        public Fare(long cents)
        {
            long usual = UsualFee;
            ArgumentOutOfRangeException.ThrowIfLessThan(cents, usual);
            Cents = cents;
            fee = usual;
        }

        public Fare(long cents, long fee) => (Cents, this.fee) = (cents, fee);

        public long Cents { get; }

        private static long UsualFee => 30;

        public long Total() => Cents + fee;
    }

    class Untraced
    {
        [JsonIgnore]
        public virtual StringBuilder? Trace { get; set; }
    }

    sealed class Retraced : Untraced
    {
        public override StringBuilder? Trace { get; set; }
    }

    sealed record Traced(long Cents, [property: JsonIgnore] StringBuilder? Trace = null)
    {
        [JsonIgnore(Condition = JsonIgnoreCondition.WhenWriting)]
        public StringBuilder Notes { get; set; } = new();

        [JsonIgnore(Condition = JsonIgnoreCondition.WhenWriting)]
        public Hidden? Part { get; set; }
    }

    sealed class Constrained<T>
    {
        public List<T> Items { get; init; } = [];

        public void Add<TItem>(TItem item) where TItem : T => Items.Add(item);

        public void AddAll<TItem>(TItem[] items) where TItem : T
        {
            foreach (TItem item in items)
            {
                Add(item);
            }
        }
    }

    sealed class Made<T>
    {
        private T? value;

        internal static Made<T> Of(T value) => new() { value = value };

        internal T? Get() => value;
    }

    sealed class Captured(long cents)
    {
        public Captured() : this(0)
        {
        }

        internal long Get() => cents;
    }

    abstract class Entity(long weight)
    {
        protected long Weight() => weight;
    }

    sealed class Guarded : Entity
    {
        private readonly Lock gate = new();

        [NonSerialized]
        private string? trace;

        public Guarded() : base(1)
        {
        }

        public Guarded(long cents) : base(1) => Cents = cents;

        public long Cents { get; set; }

        internal string? Trace(string more) => trace += more;

        internal long Sum()
        {
            lock (gate)
            {
                return Cents + Weight();
            }
        }
    }

    interface IAmount
    {
        long Amount { get; set; }
    }

    class Many : IAmount
    {
        internal long Field;
        internal string? note;

        public string? Note { get; set; }

        public long Unread { private get; set; }

        internal List<long> Fixed { get; } = [];

        internal long Checked { get => field; init => field = Math.Abs(value); }

        [JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingNull)]
        internal string? Sometimes { get; set; }

        long IAmount.Amount { get; set; }

        protected long Guarded { get; set; }

        private long Private { get; set; }
    }

    sealed class MoreThanMany : Many;

    readonly record struct Positional(long Cents, long Tip)
    {
        internal long Tip { get; } = Tip;
    }

    abstract record Base
    {
        internal long Inherited { get; init; }
    }

    sealed record Derived(long Cents) : Base;

    sealed class Batch : List<long>
    {
        public long Tip { get; set; }
    }

    sealed class Backed
    {
        private long cents;

        public string? Memo { get; set; }

        internal long Cents { get => cents; set => cents = value; }
    }

    sealed class Alias
    {
        public long Cents { get; set; }

        internal long Euros { get => Cents / 100; set => Cents = 100 * value; }
    }

    sealed class SharedField
    {
        private long cents;

        public long Amount { get => cents; set => cents = value; }

        internal long Cents { get => cents; set => cents = value; }
    }

    sealed class Mixed
    {
        private long cents;
        private DayOfWeek? day;
        private List<string> tags = [];
        private bool urgent = true;
        private string? name;

        public string Name { get => name ?? throw new InvalidOperationException(); set => name = value.Length == 1 ? value : throw new FormatException(); }

        public long Twice => 2 * cents;

        internal long Cents { get => cents; set => cents = value; }

        internal DayOfWeek? Day { get => day; set => day = value; }

        internal List<string> Tags { get => tags; set => tags = value; }

        internal bool Urgent { get => urgent; set => urgent = value; }
    }

    struct MixedByConstructor
    {
        private readonly string name;
        private long cents;

        [JsonConstructor]
        public MixedByConstructor(string name) => this.name = name;

        public readonly string Name => name;

        internal long Cents { readonly get => cents; set => cents = value; }
    }

    sealed class ByConstructor(long amount)
    {
        private long cents = amount;

        public long Amount => cents;

        internal long Cents { get => cents; set => cents = value; }
    }

    sealed class Conditional
    {
        private long cents;

        public string? Kind { get; set; }

        public long Amount { get => Kind == "pay" ? cents : 0; set => cents = value; }

        internal long Cents { get => cents; set => cents = value; }
    }

    /// <summary>Its getter throws on an object without its constructor.</summary>
    sealed class Doubtful(long[] amounts)
    {
        private readonly long[] rest = amounts[1..];
        private long cents = amounts[0];

        public long[] Amounts => [cents, .. rest];

        internal long Cents { get => cents; set => cents = value; }
    }

    sealed class Parsed(string text)
    {
        internal int Words { get; } = text.Split(' ').Length;
    }

    sealed record Query(string Text)
    {
        private int? hash;

        public string Kind { get; } = "find";

        public int Length { get; } = Text.Length;

        public Parsed Parsed { get; } = new(Text);

        internal int? Hash { get => hash ??= Text.Length; set => hash = value; }
    }

    sealed record MarkedQuery(string Text)
    {
        private int? hash;

        [JsonIgnore]
        public string Kind { get; } = "find";

        [JsonIgnore]
        public int Length { get; } = Text.Length;

        [JsonIgnore]
        public Parsed Parsed { get; } = new(Text);

        [JsonIgnore]
        internal int? Hash { get => hash ??= Text.Length; set => hash = value; }

        public override string ToString() => $"{Kind} {Length} {Parsed.Words} {Hash}";
    }

    sealed record Hiding : Upper
    {
        internal new long Virtual { get; init; }
    }

    sealed class Holder
    {
        public Pay Inner { get; } = new();
    }

    sealed class ReadOnly(long cents, long tip, long kept, List<long> items)
    {
        public long Cents { get; } = cents;

        public long Tip => tip;

        [JsonIgnore(Condition = JsonIgnoreCondition.Never)]
        public long Kept { get; } = kept;

        public List<long> Items { get; } = items;

        public long Twice => 2 * Kept;
    }

    sealed class Lean<T>() : Function<T, string>(command => $"{command}"), IStateWithCodecs<Lean<T>, T, string>
    {
        public static Codec<T> CommandCodec => Codec.Json<T>(new JsonSerializerOptions { IgnoreReadOnlyProperties = true });

        public static Codec<string> AnswerCodec => Codec.Default<string>();
    }

    sealed record Box<T>(T Value);

    [JsonDerivedType(typeof(Gift), "gift")]
    abstract record Order;

    sealed record Gift : Order
    {
        internal long Cents { get; init; }
    }

    sealed record Node(Node? Next, Pay Pay);

    abstract record Upper
    {
        public virtual long Virtual { get; init; }

        public virtual long Dropped { get; init; }
    }

    sealed record Correct([property: JsonPropertyName("n")] long Number) : Upper
    {
        internal long _shared;

        [JsonIgnore]
        internal long MarkedField;

        private long store;

        public long Backed { get => store; init => store = value; }

        public long Shared { get => _shared; init => _shared = value; }

        public override long Virtual { get; init; }

        [JsonIgnore]
        public override long Dropped { get; init; }

        public Converted Typed { get; init; } = new();

        [JsonConverter(typeof(PayConverter))]
        public Pay Own { get; init; } = new();

        public Bag Bag { get; init; } = [];

        [JsonIgnore]
        public Pay? Ignored { get; init; }

        public Pay Computed => new() { Cents = Number };

        internal static long Static { get; set; }

        [JsonInclude]
        internal long Included { get; init; }

        [JsonIgnore]
        internal long Marked { get; init; }

        [field: JsonIgnore]
        internal long MarkedBehind { get; init; }

        internal long Twice => 2 * Number;

        internal string Cached => field ??= $"{Number}";
    }

    [JsonConverter(typeof(Converter))]
    sealed record Converted
    {
        internal long Cents { get; init; }

        sealed class Converter : JsonConverter<Converted>
        {
            public override Converted Read(ref Utf8JsonReader reader, Type type, JsonSerializerOptions options) => new() { Cents = reader.GetInt64() };

            public override void Write(Utf8JsonWriter writer, Converted value, JsonSerializerOptions options) => writer.WriteNumberValue(value.Cents);
        }
    }

    sealed class PayConverter : JsonConverter<Pay>
    {
        public override Pay Read(ref Utf8JsonReader reader, Type type, JsonSerializerOptions options) => new() { Cents = reader.GetInt64() };

        public override void Write(Utf8JsonWriter writer, Pay value, JsonSerializerOptions options) => writer.WriteNumberValue(value.Cents);
    }

    sealed class Bag : ICollection<long>
    {
        public int Count => Items.Count;

        public bool IsReadOnly => false;

        private List<long> Items { get; } = [];

        public void Add(long item) => Items.Add(item);

        public void Clear() => Items.Clear();

        public bool Contains(long item) => Items.Contains(item);

        public void CopyTo(long[] array, int arrayIndex) => Items.CopyTo(array, arrayIndex);

        public bool Remove(long item) => Items.Remove(item);

        public IEnumerator<long> GetEnumerator() => Items.GetEnumerator();

        IEnumerator IEnumerable.GetEnumerator() => GetEnumerator();
    }

    sealed record Account(long Credit)
    {
        [JsonIgnore(Condition = JsonIgnoreCondition.WhenWriting)]
        internal long Changes { get; init; }
    }

    sealed class Accounts : RecordState<List<Account>>, IReplicatedState<long, Account>
    {
        public Account Apply(long command)
        {
            Data.Add(new(command) { Changes = 1 });
            return Data[^1];
        }
    }

    [JsonSerializable(typeof(Box<Pay>))]
    sealed partial class BoxContext : JsonSerializerContext;

    sealed class Generated() : Function<Box<Pay>?, long>(_ => 0), IStateWithCodecs<Generated, Box<Pay>?, long>
    {
        public static Codec<Box<Pay>?> CommandCodec => Codec.Optional(Codec.Json(BoxContext.Default.BoxPay));

        public static Codec<long> AnswerCodec => Codec.Default<long>();
    }

    sealed class Modified() : Function<Pay, long>(pay => pay.Cents), IStateWithCodecs<Modified, Pay, long>
    {
        public static Codec<Pay> CommandCodec => Codec.Json<Pay>(new JsonSerializerOptions { TypeInfoResolver = new DefaultJsonTypeInfoResolver { Modifiers = { AddCents } } });

        public static Codec<long> AnswerCodec => Codec.Default<long>();

        static void AddCents(JsonTypeInfo contract)
        {
            if (contract.Type == typeof(Pay))
            {
                PropertyInfo cents = typeof(Pay).GetProperty(nameof(Pay.Cents), BindingFlags.Instance | BindingFlags.NonPublic)!;
                JsonPropertyInfo added = contract.CreateJsonPropertyInfo(typeof(long), "c");
                (added.Get, added.Set) = (cents.GetValue, cents.SetValue);
                contract.Properties.Add(added);
            }
        }
    }
}
