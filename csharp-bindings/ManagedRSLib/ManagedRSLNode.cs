// A member of a replica set.
using System;
using System.Net;
using System.Net.Sockets;
using ManagedRSLib.ManagedRSLInterop;

namespace ManagedRSLib
{
    /// <summary>
    /// The id and the address of a member. The library copies each node that it gets, so later changes do not reach it. This class
    /// is not thread-safe.
    /// </summary>
    public class ManagedRSLNode : IDisposable
    {
        /// <summary>The maximum length of a member id, in bytes of UTF-8.</summary>
        public static readonly ulong MaxMemberIdLength = Abi.RSL_MEMBER_ID_SIZE - 1;

        private string memberId = "";
        private string hostName = "";
        private byte[] ip = new byte[4];
        private ushort rslPort;
        private ushort rslLearnPort;
        // The API does not expose these two fields. They are kept so that a node from the library returns to it unchanged.
        private ushort appPort;
        private uint priority;
        private bool disposed;

        /// <summary>Creates an empty node.</summary>
        public ManagedRSLNode()
        {
        }

        /// <summary>Copies another node.</summary>
        internal ManagedRSLNode(ManagedRSLNode other)
        {
            other.ThrowIfDisposed();
            memberId = other.memberId;
            hostName = other.hostName;
            ip = (byte[])other.ip.Clone();
            rslPort = other.rslPort;
            rslLearnPort = other.rslLearnPort;
            appPort = other.appPort;
            priority = other.priority;
        }

        /// <summary>Releases nothing, because a node has only managed memory.</summary>
        ~ManagedRSLNode()
        {
            Dispose(false);
        }

        /// <summary>The member's id.</summary>
        /// <exception cref="ArgumentNullException">The value is null.</exception>
        /// <exception cref="ArgumentException">The value has 64 bytes or more in UTF-8. The part that fits has been stored.</exception>
        public string MemberId
        {
            get { return UnlessDisposed(memberId); }
            set { Utf8.Set(ref memberId, UnlessDisposed(value), Abi.RSL_MEMBER_ID_SIZE, "MemberId"); }
        }

        /// <summary>The member's host name, which is resolved if there is no address.</summary>
        /// <exception cref="ArgumentNullException">The value is null.</exception>
        /// <exception cref="ArgumentException">
        /// The value has 256 bytes or more in UTF-8. The part that fits has been stored.
        /// </exception>
        public string HostName
        {
            get { return UnlessDisposed(hostName); }
            set { Utf8.Set(ref hostName, UnlessDisposed(value), Abi.RSL_HOST_NAME_SIZE, "HostName"); }
        }

        /// <summary>The member's IPv4 address. With 0.0.0.0, the host name is resolved instead.</summary>
        /// <exception cref="ArgumentNullException">The value is null.</exception>
        /// <exception cref="ArgumentException">The value is not an IPv4 address.</exception>
        public IPAddress Ip
        {
            get { return new IPAddress(UnlessDisposed(ip)); }
            set
            {
                ThrowIfDisposed();
                if (value == null)
                {
                    throw new ArgumentNullException("Ip");
                }
                if (value.AddressFamily != AddressFamily.InterNetwork)
                {
                    throw new ArgumentException("Only IPv4 addresses can be used", "Ip");
                }
                ip = value.GetAddressBytes();
            }
        }

        /// <summary>The port for the messages of the protocol.</summary>
        public ushort RslPort
        {
            get { return UnlessDisposed(rslPort); }
            set
            {
                ThrowIfDisposed();
                rslPort = value;
            }
        }

        /// <summary>The port from which other members fetch logs and checkpoints. 0 means <see cref="RslPort"/> + 1.</summary>
        public ushort RslLearnPort
        {
            get { return UnlessDisposed(rslLearnPort); }
            set
            {
                ThrowIfDisposed();
                rslLearnPort = value;
            }
        }

        /// <summary>Disposes the node. Its properties then throw <see cref="ObjectDisposedException"/>.</summary>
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

        internal void ThrowIfDisposed()
        {
            if (disposed)
            {
                throw new ObjectDisposedException("ManagedRSLNode");
            }
        }

        internal unsafe void CopyToNative(rsl_node* node)
        {
            ThrowIfDisposed();
            *node = default(rsl_node);
            Utf8.Put(memberId, node->member_id, Abi.RSL_MEMBER_ID_SIZE);
            Utf8.Put(hostName, node->host_name, Abi.RSL_HOST_NAME_SIZE);
            node->ip = BitConverter.ToUInt32(ip, 0);
            node->rsl_port = rslPort;
            node->learn_port = rslLearnPort;
            node->app_port = appPort;
            node->priority = priority;
        }

        internal unsafe void CopyFromNative(rsl_node* node)
        {
            ThrowIfDisposed();
            memberId = Utf8.Get(node->member_id, Abi.RSL_MEMBER_ID_SIZE);
            hostName = Utf8.Get(node->host_name, Abi.RSL_HOST_NAME_SIZE);
            ip = BitConverter.GetBytes(node->ip);
            rslPort = node->rsl_port;
            rslLearnPort = node->learn_port;
            appPort = node->app_port;
            priority = node->priority;
        }

        private T UnlessDisposed<T>(T value)
        {
            ThrowIfDisposed();
            return value;
        }
    }
}
