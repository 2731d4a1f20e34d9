// Refuses a command that lacks a field whose default the codec would ignore [V7-60].

using System.Buffers;
using System.Text.Json;
using System.Text.Json.Serialization.Metadata;

namespace Rsl.Records;

/// <summary>It writes the bytes of the usual codec. Only a RecordState whose commands have such fields gets it.</summary>
internal sealed class DemandingCodec<T>(Codec<T> usual, List<IgnoredDefault> fields) : Codec<T>
{
    private readonly Codec<T> demanding = Demanding(usual, fields);

    public override void Encode(T value, IBufferWriter<byte> into) => usual.Encode(value, into);

    public override T Decode(ReadOnlySpan<byte> bytes) => Read(bytes, isWhole: false);

    internal override void EncodeCommand(T command, ArrayBufferWriter<byte> into, bool wantsSeal)
    {
        int start = into.WrittenCount;
        usual.EncodeCommand(command, into, wantsSeal);
        // A converter of the service may leave out what the contract would write. That must not end every member.
        Decode(into.WrittenSpan[start..]);
    }

    internal override T DecodeCommand(ReadOnlySpan<byte> bytes) => Read(bytes, isWhole: true);

    internal override List<string> ValuesWithoutAField(T command, ReadOnlySpan<byte> bytes) => usual.ValuesWithoutAField(command, bytes);

    private static Codec<T> Demanding(Codec<T> codec, List<IgnoredDefault> fields) => codec.With(contract =>
    {
        foreach (JsonPropertyInfo property in contract.Properties.Where(one => fields.Exists(field => field.Key == (contract.Type, one.Name))))
        {
            // The serializer wants a setter for a required property, even if it passes the value to a constructor.
            property.Set ??= static (_, _) => { };
            property.IsRequired = true;
        }
    });

    private static bool Reads(Codec<T> codec, byte[] bytes)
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

    private T Read(ReadOnlySpan<byte> bytes, bool isWhole)
    {
        try
        {
            return isWhole ? demanding.DecodeCommand(bytes) : demanding.Decode(bytes);
        }
        catch (JsonException)
        {
            // Only the wording of the serializer's message tells which field it has missed, so each one is tried alone.
            byte[] command = bytes.ToArray();
            if (Reads(usual, command) && fields.Find(field => !Reads(Demanding(usual, [field]), command)) is IgnoredDefault lacking)
            {
                throw new JsonException(lacking.Refusal);
            }
            throw;
        }
    }
}
