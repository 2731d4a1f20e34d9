// Converts the results of native calls to the results and exceptions of the managed API.
using System;
using System.IO;
using System.Text;

namespace ManagedRSLib.ManagedRSLInterop
{
    internal static unsafe class Status
    {
        /// <summary>Returns the message for the last negative result or RSL_INVALID_PARAMETER on this thread.</summary>
        internal static string LastError()
        {
            for (var buffer = new byte[1024]; ;)
            {
                fixed (byte* bytes = buffer)
                {
                    var length = (int)NativeMethods.rsl_last_error(bytes, (UIntPtr)(uint)buffer.Length);
                    if (length < buffer.Length)
                    {
                        return Encoding.UTF8.GetString(buffer, 0, length);
                    }
                    buffer = new byte[length + 1];
                }
            }
        }

        /// <summary>Throws an InvalidOperationException with the native message if the result is negative.</summary>
        internal static void Check(int status)
        {
            if (status < 0)
            {
                throw new InvalidOperationException(LastError());
            }
        }

        /// <summary>Converts a result to a response. A machine that has ended by itself answers RSLShuttingDown.</summary>
        internal static RSLResponse Response(int status)
        {
            if (status >= 0)
            {
                return (RSLResponse)status;
            }
            return status == Abi.RSL_E_STATE ? RSLResponse.RSLShuttingDown : RSLResponse.RSLInvalidParameter;
        }

        /// <summary>Creates an IOException whose HResult holds a Win32 error code.</summary>
        internal static IOException ToIOException(uint code, string what)
        {
            return new IOException(
                string.Format("{0} (Win32 error {1}): {2}", what, code, LastError()),
                unchecked((int)(0x80070000u + code)));
        }
    }
}
