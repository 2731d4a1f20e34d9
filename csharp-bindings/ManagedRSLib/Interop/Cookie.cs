// Passes a cookie through native code. The object stays rooted from the accepted call until its callback has returned.
using System;
using System.Collections.Generic;
using System.Runtime.InteropServices;

namespace ManagedRSLib.ManagedRSLInterop
{
    /// <summary>The cookie that a callback has received. It stays rooted until this struct is disposed.</summary>
    internal struct Cookie : IDisposable
    {
        // The handles that native code holds. Each returned handle is checked against them, because resolving an invalid GCHandle
        // would read arbitrary memory.
        private static readonly HashSet<IntPtr> Outstanding = new HashSet<IntPtr>();

        private readonly IntPtr native;

        /// <summary>Resolves a handle that native code has returned.</summary>
        /// <exception cref="InvalidOperationException">The handle is unknown, or has already been returned.</exception>
        internal Cookie(IntPtr native)
        {
            this.native = native;
            Value = null;
            if (native != IntPtr.Zero)
            {
                Unregister(native);
                Value = GCHandle.FromIntPtr(native).Target;
            }
        }

        /// <summary>The application's object, or null if it has passed none.</summary>
        internal object Value { get; private set; }

        /// <summary>Roots an object, and returns a handle for native code. The handle for null is zero.</summary>
        internal static IntPtr Register(object cookie)
        {
            if (cookie == null)
            {
                return IntPtr.Zero;
            }
            var native = GCHandle.ToIntPtr(GCHandle.Alloc(cookie));
            lock (Outstanding)
            {
                Outstanding.Add(native);
            }
            return native;
        }

        /// <summary>Frees the handle of a call that native code has not accepted.</summary>
        internal static void Release(IntPtr native)
        {
            if (native != IntPtr.Zero)
            {
                Unregister(native);
                GCHandle.FromIntPtr(native).Free();
            }
        }

        public void Dispose()
        {
            if (native != IntPtr.Zero)
            {
                GCHandle.FromIntPtr(native).Free();
            }
        }

        private static void Unregister(IntPtr native)
        {
            lock (Outstanding)
            {
                if (!Outstanding.Remove(native))
                {
                    throw new InvalidOperationException("A cookie came back that is not under way");
                }
            }
        }
    }
}
