// A state that gets Save, Load and a digest from the fields of its data [V7-60].

using Rsl.Saving;

namespace Rsl;

/// <summary>The base class of a state whose data is one value. Its commands and answers have enums by name.</summary>
/// <remarks>
/// All fields of the data are saved, also private ones, unless they or their properties have [JsonIgnore]. Loading runs the constructors
/// and initializers first, so a field that a checkpoint lacks keeps its initial value. The digest is the same in every process. It ignores
/// the order of sets and dictionaries, and fields that are empty or equal in many objects, so a later build can add one. A member names
/// what it cannot save when it starts. docs/TYPES.md lists the types and their changes.
/// </remarks>
/// <typeparam name="TData">All that the commands change.</typeparam>
public abstract class JsonState<TData> : IDigestState, IHasEnumsByName
    where TData : new()
{
    /// <summary>The objects that the constructor of the data has made. A factory may replace them with shared ones.</summary>
    private readonly object[] own;

    /// <summary>Makes the initial data.</summary>
    protected JsonState() => own = Loader.PartsOf(Data, Shape.Of(typeof(TData)));

    /// <summary>The data. Only Apply and Advance may change it.</summary>
    public TData Data { get; protected set; } = new();

    /// <inheritdoc cref="IReplicatedState.Save"/>
    public void Save(Stream stream) => Saver.Save(Data, Shape.Of(typeof(TData)), stream);

    /// <inheritdoc cref="IReplicatedState.Load"/>
    public void Load(Stream stream) => Data = (TData)Loader.Load(stream, Shape.Of(typeof(TData)), Data, own)!;

    /// <inheritdoc/>
    public ulong Digest() => Digester.Of(Data, Shape.Of(typeof(TData)));
}

/// <summary>Any other state writes enums as numbers, because the members of an earlier release read nothing else.</summary>
internal interface IHasEnumsByName;
