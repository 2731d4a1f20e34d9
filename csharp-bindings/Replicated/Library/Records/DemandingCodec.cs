// Refuses a command that lacks a field whose default the codec would ignore [V7-60].

using System.Buffers;
using System.Text.Json;
using System.Text.Json.Serialization.Metadata;

namespace Rsl.Records;

/// <summary>Wraps a codec, and writes the same bytes. It is used only for a RecordState whose commands have such fields.</summary>
internal sealed class DemandingCodec<T>(Codec<T> inner, List<IgnoredDefault> fields) : Codec<T>
{
    private readonly Codec<T> demanding = Demanding(inner, fields);

    public override void Encode(T value, IBufferWriter<byte> into) => inner.Encode(value, into);

    public override T Decode(ReadOnlySpan<byte> bytes) => Read(bytes, checksSeal: false);

    internal override void EncodeCommand(T command, ArrayBufferWriter<byte> into, bool wantsSeal) => inner.EncodeCommand(command, into, wantsSeal);

    internal override T DecodeCommand(ReadOnlySpan<byte> bytes) => Read(bytes, checksSeal: true);

    internal override List<string> ValuesWithoutAField(T command, ReadOnlySpan<byte> bytes) => inner.ValuesWithoutAField(command, bytes);

    private static Codec<T> Demanding(Codec<T> codec, List<IgnoredDefault> fields) => codec.With(contract =>
    {
        foreach (JsonPropertyInfo property in contract.Properties.Where(one => fields.Exists(field => field.Key == (contract.Type, one.Name))))
        {
            // The serializer wants a setter for a required property, even if it passes the value to a constructor.
            property.Set ??= static (_, _) => { };
            property.IsRequired = true;
        }
    });

    private static bool CanDecode(Codec<T> codec, byte[] bytes)
    {
        try
        {
            codec.Decode(bytes);
            return true;
        }
        catch (JsonException)
        {
            return false;
        }
    }

    private T Read(ReadOnlySpan<byte> bytes, bool checksSeal)
    {
        try
        {
            return checksSeal ? demanding.DecodeCommand(bytes) : demanding.Decode(bytes);
        }
        catch (JsonException)
        {
            // Only the wording of the serializer's message tells which field it has missed, so each one is tried alone.
            byte[] command = bytes.ToArray();
            if (CanDecode(inner, command) && fields.Find(field => !CanDecode(Demanding(inner, [field]), command)) is IgnoredDefault lacking)
            {
                throw new JsonException(lacking.Refusal);
            }
            throw;
        }
    }
}
