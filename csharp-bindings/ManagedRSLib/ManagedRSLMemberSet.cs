// A replica set with its cookie.
using System;
using System.Diagnostics.CodeAnalysis;
using System.Runtime.InteropServices;
using ManagedRSLib.ManagedRSLInterop;

namespace ManagedRSLib
{
    /// <summary>
    /// The members of a replica set, with a cookie of opaque bytes that is replicated with them. This class is not thread-safe.
    /// </summary>
    public class ManagedRSLMemberSet : IDisposable
    {
        private ManagedRSLNode[] members = new ManagedRSLNode[0];
        private byte[] cookie;
        private bool disposed;

        /// <summary>Creates an empty set.</summary>
        public ManagedRSLMemberSet()
        {
        }

        /// <summary>Copies members, and <paramref name="length"/> bytes of the cookie from <paramref name="offset"/> on.</summary>
        /// <param name="gc_members">The members.</param>
        /// <param name="gc_cookie">
        /// The array that holds the cookie. If it is null or empty, there is no cookie and the range is ignored.
        /// </param>
        /// <param name="offset">Where the cookie begins in its array.</param>
        /// <param name="length">The length of the cookie.</param>
        /// <exception cref="ArgumentNullException">The array of members is null.</exception>
        /// <exception cref="ArgumentException">A member is null, or the range is outside the array.</exception>
        public ManagedRSLMemberSet(ManagedRSLNode[] gc_members, [AllowNull] byte[] gc_cookie, int offset, int length)
        {
            if (gc_members == null)
            {
                throw new ArgumentNullException("gc_members");
            }
            members = CopyNodes(gc_members, "gc_members");
            if (gc_cookie == null || gc_cookie.Length == 0)
            {
                return;
            }
            if (offset < 0 || length < 0)
            {
                throw new ArgumentOutOfRangeException(offset < 0 ? "offset" : "length");
            }
            if (offset >= gc_cookie.Length || length > gc_cookie.Length - offset)
            {
                throw new ArgumentException("The cookie's range is outside its array", "offset");
            }
            cookie = length == 0 ? null : CopyRange(gc_cookie, offset, length);
        }

        /// <summary>Releases nothing, because a set has only managed memory.</summary>
        ~ManagedRSLMemberSet()
        {
            Dispose(false);
        }

        /// <summary>Copies of the members.</summary>
        public ManagedRSLNode[] MemberArray
        {
            get
            {
                ThrowIfDisposed();
                return CopyNodes(members, "MemberArray");
            }
        }

        /// <summary>A copy of the cookie, or null if there is none.</summary>
        [MaybeNull]
        public byte[] ConfigurationCookie
        {
            get
            {
                ThrowIfDisposed();
                return cookie == null ? null : (byte[])cookie.Clone();
            }
        }

        /// <summary>Returns a copy of the member whose id is exactly this string, or null if there is none.</summary>
        /// <exception cref="ArgumentNullException">The id is null.</exception>
        [return: MaybeNull]
        public ManagedRSLNode GetMemberInfo(string gc_memberId)
        {
            ThrowIfDisposed();
            if (gc_memberId == null)
            {
                throw new ArgumentNullException("gc_memberId");
            }
            var id = Utf8.UpToNul(gc_memberId);
            var found = Array.Find(members, member => string.Equals(member.MemberId, id, StringComparison.Ordinal));
            return found == null ? null : new ManagedRSLNode(found);
        }

        /// <summary>Disposes the set. Its properties and methods then throw <see cref="ObjectDisposedException"/>.</summary>
        public void Dispose()
        {
            Dispose(true);
            GC.SuppressFinalize(this);
        }

        /// <summary>Does the work of <see cref="Dispose()"/>.</summary>
        protected virtual void Dispose(bool disposing)
        {
            disposed = true;
        }

        internal unsafe void CopyFromNative(MemberSetHandle handle)
        {
            ThrowIfDisposed();
            var nodes = new ManagedRSLNode[(int)NativeMethods.rsl_member_set_count(handle)];
            for (var index = 0; index < nodes.Length; index++)
            {
                nodes[index] = new ManagedRSLNode();
                nodes[index].CopyFromNative(NativeMethods.rsl_member_set_node(handle, (UIntPtr)(uint)index));
            }
            uint length;
            var bytes = NativeMethods.rsl_member_set_cookie(handle, &length);
            members = nodes;
            cookie = null;
            if (length > 0)
            {
                cookie = new byte[length];
                Marshal.Copy((IntPtr)bytes, cookie, 0, (int)length);
            }
        }

        internal unsafe delegate int ViewFunction(rsl_member_view* view);

        /// <summary>Calls a function with a native view of the set, which is valid only during that call.</summary>
        internal unsafe int WithNativeView(ViewFunction call)
        {
            ThrowIfDisposed();
            // The array has at least one element, so that it can be pinned.
            var nodes = new rsl_node[Math.Max(1, members.Length)];
            fixed (rsl_node* first = nodes)
            fixed (byte* bytes = cookie)
            {
                for (var index = 0; index < members.Length; index++)
                {
                    members[index].CopyToNative(first + index);
                }
                var view = new rsl_member_view
                {
                    struct_size = (uint)sizeof(rsl_member_view),
                    cookie_len = cookie == null ? 0 : (uint)cookie.Length,
                    nodes = members.Length == 0 ? null : first,
                    node_count = (UIntPtr)(uint)members.Length,
                    cookie = (IntPtr)bytes
                };
                return call(&view);
            }
        }

        private void ThrowIfDisposed()
        {
            if (disposed)
            {
                throw new ObjectDisposedException("ManagedRSLMemberSet");
            }
        }

        private static ManagedRSLNode[] CopyNodes(ManagedRSLNode[] nodes, string name)
        {
            var copies = new ManagedRSLNode[nodes.Length];
            for (var index = 0; index < nodes.Length; index++)
            {
                if (nodes[index] == null)
                {
                    throw new ArgumentException("A member is null", name);
                }
                copies[index] = new ManagedRSLNode(nodes[index]);
            }
            return copies;
        }

        private static byte[] CopyRange(byte[] bytes, int offset, int length)
        {
            var part = new byte[length];
            Buffer.BlockCopy(bytes, offset, part, 0, length);
            return part;
        }
    }
}
