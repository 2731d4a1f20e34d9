// The tokens of JSON in a stream. Utf8JsonReader cannot be a field, and reads only from memory.

using System.Text;
using System.Text.Json;
using System.Text.RegularExpressions;

namespace Rsl.Saving;

internal sealed class Tokens(Stream stream)
{
    private byte[] buffer = new byte[1 << 14];
    private JsonReaderState state = new(new() { MaxDepth = int.MaxValue });
    private bool hasEnded;

    /// <summary>Offsets in the buffer: of the first byte that is still needed, of the current token, of the unread bytes, and of the end.</summary>
    private (int Kept, int Token, int Unread, int End) at;
    private int length;

    /// <summary>For a stream whose first byte has been read.</summary>
    internal Tokens(Stream rest, byte first)
        : this(rest)
    {
        buffer[0] = first;
        at.End = 1;
    }

    internal JsonTokenType Current { get; private set; }

    /// <summary>The bytes of the current token, with the quotes of a text or a name.</summary>
    internal ReadOnlySpan<byte> Bytes => buffer.AsSpan(at.Token, length);

    internal JsonTokenType Next()
    {
        at.Kept = at.Unread;
        return Advance() ? Current : throw new JsonException("The checkpoint ends too early.");
    }

    /// <summary>The reader would refuse an escape of half a surrogate pair.</summary>
    internal static string Unescaped(string text) => text.Contains('\\') ? Regex.Unescape(text) : text;

    /// <summary>The current text, name or number.</summary>
    internal string Text() => Unescaped(Encoding.UTF8.GetString(Bytes is [(byte)'"', .. var inner, _] ? inner : Bytes));

    /// <summary>Moves to the last token of the current value, and returns all its bytes.</summary>
    internal ReadOnlySpan<byte> WholeValue()
    {
        at.Kept = at.Token;
        for (int depth = 0; (depth += Current is JsonTokenType.StartArray or JsonTokenType.StartObject ? 1 : Current is JsonTokenType.EndArray or JsonTokenType.EndObject ? -1 : 0) > 0;)
        {
            Advance();
        }
        return buffer.AsSpan(at.Kept, at.Token + length - at.Kept);
    }

    internal bool ContinuesWith(ReadOnlySpan<byte> bytes)
    {
        while (at.End - at.Unread < bytes.Length && !hasEnded)
        {
            Refill();
        }
        return buffer.AsSpan(at.Unread..at.End).StartsWith(bytes);
    }

    internal bool SkipIfThere(ReadOnlySpan<byte> bytes)
    {
        bool isThere = ContinuesWith(bytes);
        at.Unread += isThere ? bytes.Length : 0;
        return isThere;
    }

    internal void Expect(JsonTokenType token, Type type)
    {
        if (Current != token)
        {
            throw new JsonException($"The checkpoint has another kind of value where this build has a {type}.");
        }
    }

    /// <summary>The reader refuses anything but white space after the value.</summary>
    internal void ExpectEnd() => Advance();

    private bool Advance()
    {
        for (; ; Refill())
        {
            Utf8JsonReader reader = new(buffer.AsSpan(at.Unread..at.End), hasEnded, state);
            if (reader.Read())
            {
                (Current, state) = (reader.TokenType, reader.CurrentState);
                length = reader.ValueSpan.Length + (Current is JsonTokenType.String or JsonTokenType.PropertyName ? 2 : 0);
                (at.Token, at.Unread) = (at.Unread + (int)reader.TokenStartIndex, at.Unread + (int)reader.BytesConsumed);
                return true;
            }
            if (hasEnded)
            {
                return false;
            }
        }
    }

    private void Refill()
    {
        byte[] next = at.End - at.Kept > buffer.Length / 2 ? new byte[(int)Math.Min(2L * buffer.Length, Array.MaxLength)] : buffer;
        buffer.AsSpan(at.Kept..at.End).CopyTo(next);
        (buffer, at) = (next, (0, at.Token - at.Kept, at.Unread - at.Kept, at.End - at.Kept));
        int wanted = buffer.Length - at.End;
        int count = stream.ReadAtLeast(buffer.AsSpan(at.End), wanted, throwOnEndOfStream: false);
        (at.End, hasEnded) = (at.End + count, count < wanted || wanted == 0);
    }
}
