// A state of plain data, which a checkpoint restores exactly [V7-60].

using System.Text.Json;
using Rsl.Records;
using Rsl.Saving;

namespace Rsl;

/// <summary>The base class that gives a state Save, Load and a digest. Commands have enums by name.</summary>
/// <remarks>
/// The data is a value, a collection of values, or a class with values and get-only collections of values. Values are numbers, texts,
/// times, enums, immutable records, sealed immutable classes that override Equals and GetHashCode, <see cref="ValueList{T}"/>,
/// <see cref="ValueMap{TKey, TValue}"/> and <see cref="ValueBytes"/>. A member refuses to start with anything else, and names the field and
/// the remedy. docs/SERVICES.md has the list.
/// </remarks>
/// <typeparam name="TData">All that the commands change.</typeparam>
public abstract class RecordState<TData> : IDigestState, IHasEnumsByName, IStateHelper, ISavesData
    where TData : new()
{
    private static readonly RecordJson Json = new(typeof(TData));

    /// <summary>Makes the data that a load fills. It is null until the types have passed the check.</summary>
    private Func<object?>? newData;
    private MissingFields? missing;

    /// <summary>The data. Only Apply and Advance may change it, and a load replaces it.</summary>
    public TData Data { get; protected set; } = new();

    bool IStateHelper.OnlyWarns => false;

    /// <inheritdoc cref="IReplicatedState.Save"/>
    public void Save(Stream stream)
    {
        ArgumentNullException.ThrowIfNull(stream);
        Check(Data);
        stream.WriteByte(RecordJson.Mark);
        Json.Write(Data, stream);
    }

    /// <summary>
    /// Copies the data. Add <see cref="ISnapshotState"/> to the interfaces of your state, and the member
    /// saves such a copy while it applies further commands.
    /// </summary>
    /// <remarks>The copy has an array for each collection, and shares the immutable texts and records.</remarks>
    public Snapshot Snapshot()
    {
        Check(Data);
        Action<Stream> write = Json.Copy(Data);
        return new(stream =>
        {
            stream.WriteByte(RecordJson.Mark);
            write(stream);
        });
    }

    /// <inheritdoc cref="IReplicatedState.Load"/>
    /// <exception cref="InvalidDataException">A saved value has no field, or a new field no value.</exception>
    /// <exception cref="JsonException">A value does not fit its field.</exception>
    public void Load(Stream stream)
    {
        ArgumentNullException.ThrowIfNull(stream);
        Data = (TData)(stream.ReadByte() switch
        {
            < 0 => throw new JsonException("The checkpoint is empty."),
            RecordJson.Mark => Json.Read(stream, NewData(), missing!),
            int first => ReadJsonState(new(stream, (byte)first)),
        })!;
    }

    /// <inheritdoc/>
    /// <remarks>The digest equals that of <see cref="JsonState{TData}"/>, so members can verify a migration from that class.</remarks>
    public ulong Digest() => Digester.Of(Data, Shape.Of(typeof(TData)));

    IEnumerable<string> IStateHelper.Check()
    {
        Check(Data);
        if (this is ISnapshotState state && IsOfHelper(state.Snapshot) && !IsOfHelper(state.Save))
        {
            Refuse([$"{TypeCheck.NameOf(GetType())} has its own Save, which a copy of Data would bypass. "
                + "Give it its own Snapshot too, or remove ISnapshotState."]);
        }
        return [];
    }

    private static bool IsOfHelper(Delegate call) => call.Method.Module == typeof(RecordJson).Module;

    private static void Refuse(List<string> refusals)
    {
        if (refusals.Count > 0)
        {
            throw new NotSupportedException($"RecordState refuses this state. {string.Join(' ', refusals)}");
        }
    }

    /// <summary>A command can assign other data, so each save checks the objects again.</summary>
    private void Check(object? data) => Refuse(ObjectCheck.Refusals(GetType(), data, NewData()));

    /// <summary>A member calls this before any command, while Data is as the factory made it.</summary>
    private object? NewData()
    {
        if (newData is null)
        {
            Refuse(TypeCheck.Refusals(GetType(), typeof(TData)));
            Json.CheckNames();
            Refuse(ObjectCheck.Holders(this, Data));
            missing = new(Json, Data);
            newData = ObjectCheck.Factory(Data);
        }
        return newData();
    }

    private object? ReadJsonState(Tokens tokens)
    {
        Shape shape = Shape.Of(typeof(TData));
        object? made = NewData();
        object? data = Loader.Load(tokens, shape, made, Loader.PartsOf(made, shape), UnknownValues.Refuse, missing!.Fill);
        Check(data);
        return data;
    }
}

/// <summary>
/// Makes these methods virtual for the runtime. Otherwise the compiler would give each state stubs that call
/// them, and that look like methods of its own.
/// </summary>
internal interface ISavesData
{
    void Save(Stream stream);

    Snapshot Snapshot();
}

/// <summary>A <see cref="RecordState{TData}"/> or a <see cref="JsonState{TData}"/>.</summary>
internal interface IStateHelper
{
    /// <summary>Whether the check only warns and never throws. If so, only the first state of a member needs it.</summary>
    bool OnlyWarns { get; }

    /// <summary>Checks a new state. It throws if the state is refused, and otherwise returns warnings.</summary>
    IEnumerable<string> Check();
}
