// Converts strings to and from the NUL-terminated UTF-8 of the C ABI.
using System;
using System.Runtime.InteropServices;
using System.Text;

namespace ManagedRSLib.ManagedRSLInterop
{
    internal static unsafe class Utf8
    {
        /// <summary>Returns the length of a string in UTF-8, without a terminating NUL.</summary>
        internal static int Length(string text)
        {
            return Encoding.UTF8.GetByteCount(text);
        }

        /// <summary>Returns the part of a string before its first NUL, which is all that native code would see.</summary>
        internal static string UpToNul(string text)
        {
            var end = text.IndexOf('\0');
            return end < 0 ? text : text.Substring(0, end);
        }

        /// <summary>
        /// Stores a string that must fit a native field of <paramref name="size"/> bytes. Like the legacy library, it cuts the
        /// string at its first NUL, and stores as much as fits.
        /// </summary>
        /// <exception cref="ArgumentNullException">The value is null. The field is unchanged.</exception>
        /// <exception cref="ArgumentException">The value is too long. The part that fits has been stored.</exception>
        internal static void Set(ref string field, string value, int size, string name)
        {
            if (value == null)
            {
                throw new ArgumentNullException(name);
            }
            value = UpToNul(value);
            var fitting = value.Substring(0, Math.Min(value.Length, size - 1));
            while (Length(fitting) >= size || (fitting.Length < value.Length && char.IsSurrogatePair(value, fitting.Length - 1)))
            {
                fitting = fitting.Substring(0, fitting.Length - 1);
            }
            field = fitting;
            if (fitting.Length < value.Length)
            {
                throw new ArgumentException("It may have at most " + (size - 1) + " bytes", name);
            }
        }

        /// <summary>Returns a string as NUL-terminated bytes, which the caller pins. Returns null for null.</summary>
        internal static byte[] Bytes(string text)
        {
            if (text == null)
            {
                return null;
            }
            var bytes = new byte[Length(text) + 1];
            Encoding.UTF8.GetBytes(text, 0, text.Length, bytes, 0);
            return bytes;
        }

        /// <summary>
        /// Writes a string and its NUL into a field of <paramref name="size"/> bytes. The caller has checked that it fits.
        /// </summary>
        internal static void Put(string text, byte* field, int size)
        {
            var bytes = Encoding.UTF8.GetBytes(text);
            for (var index = 0; index < size; index++)
            {
                field[index] = index < bytes.Length && index < size - 1 ? bytes[index] : (byte)0;
            }
        }

        /// <summary>Reads the string in a field of <paramref name="size"/> bytes.</summary>
        internal static string Get(byte* field, int size)
        {
            var length = 0;
            while (length < size && field[length] != 0)
            {
                length++;
            }
            return Get((IntPtr)field, length);
        }

        /// <summary>Reads a NUL-terminated string. Returns null for a null pointer.</summary>
        internal static string Get(byte* text)
        {
            if (text == null)
            {
                return null;
            }
            var length = 0;
            while (text[length] != 0)
            {
                length++;
            }
            return Get((IntPtr)text, length);
        }

        private static string Get(IntPtr text, int length)
        {
            var bytes = new byte[length];
            Marshal.Copy(text, bytes, 0, length);
            return Encoding.UTF8.GetString(bytes);
        }
    }
}
