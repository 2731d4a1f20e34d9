// A state that gets Save, Load and a digest from the fields of its data [V7-60].
//
// This folder is frozen: some stored states have no other reader, so it stays and gets no new features.
// RecordState shares its shapes and its digest, and uses its loader for the checkpoints of a JsonState.

using Rsl.Records;
using Rsl.Saving;

namespace Rsl;

/// <summary>The predecessor of <see cref="RecordState{TData}"/>, which a new service should use.</summary>
/// <remarks>
/// All fields of the data are saved, also private ones, unless they or their properties have [JsonIgnore]. Loading runs the constructors
/// and initializers first, so a field that a checkpoint lacks keeps its initial value. The digest is the same in every process. It ignores
/// the order of sets and dictionaries, and fields that are empty or equal in many objects, so a later build can add one. A member names
/// what it cannot save when it starts, and warns of each field that a load may change. JsonState.md has its faults, and the
/// steps of a move. Commands and answers have enums by name.
/// </remarks>
/// <typeparam name="TData">All that the commands change.</typeparam>
[Obsolete("A load of JsonState can lose or change data in silence. Use RecordState: csharp-bindings/Replicated/JsonState.md has the steps.")]
public abstract class JsonState<TData> : IDigestState, IHasEnumsByName, IStateHelper
    where TData : new()
{
    /// <summary>The objects that the constructor of the data has made. A factory may replace them with shared ones.</summary>
    private readonly object[] own;

    /// <summary>Makes the initial data.</summary>
    protected JsonState() => own = Loader.PartsOf(Data, Shape.Of(typeof(TData)));

    /// <summary>The data. Only Apply and Advance may change it.</summary>
    public TData Data { get; protected set; } = new();

    bool IStateHelper.OnlyWarns => true;

    /// <inheritdoc cref="IReplicatedState.Save"/>
    public void Save(Stream stream) => Saver.Save(Data, Shape.Of(typeof(TData)), stream);

    /// <inheritdoc cref="IReplicatedState.Load"/>
    public void Load(Stream stream)
    {
        // The loader reads deep data on other threads.
        List<string> unknown = [];
        Data = (TData)Loader.Load(new(stream), Shape.Of(typeof(TData)), Data, own, unknown.Add)!;
        unknown.ForEach(Interop.StateCallbacks.NoteUnknownValue);
    }

    /// <inheritdoc/>
    public ulong Digest() => Digester.Of(Data, Shape.Of(typeof(TData)));

    IEnumerable<string> IStateHelper.Check()
    {
        List<string> refusals = [];
        try
        {
            refusals.AddRange(TypeCheck.Refusals(GetType(), typeof(TData)));
            refusals.AddRange(ObjectCheck.Refusals(GetType(), Data, ObjectCheck.Factory(Data)()));
            refusals.AddRange(ObjectCheck.Holders(this, Data));
        }
        catch (Exception error) when (error is not OutOfMemoryException)
        {
            // The check only warns, so its failure must not stop the start.
            refusals.Add($"{GetType().Name} cannot be checked: {error.Message}");
        }
        return refusals.Select(refusal => $"A load of JsonState may not be exact, and RecordState would refuse this: {refusal}");
    }
}

/// <summary>
/// Marks a state whose commands and answers have enums by name. Any other state writes numbers, and the fingerprints of
/// its stored commands depend on that.
/// </summary>
internal interface IHasEnumsByName;
