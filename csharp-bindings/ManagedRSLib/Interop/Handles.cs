// Native handles. An owned handle is released exactly once, at the latest by its finalizer. A borrowed one is never released.
using System;
using System.Runtime.InteropServices;

namespace ManagedRSLib.ManagedRSLInterop
{
    internal abstract class NativeHandle : SafeHandle
    {
        protected NativeHandle()
            : base(IntPtr.Zero, true)
        {
        }

        protected NativeHandle(IntPtr borrowed)
            : base(IntPtr.Zero, false)
        {
            SetHandle(borrowed);
        }

        public override bool IsInvalid
        {
            get { return handle == IntPtr.Zero; }
        }

        /// <summary>
        /// Whether the process or this AppDomain is ending. Callbacks can then no longer run, and the exit of the process frees the
        /// native memory.
        /// </summary>
        protected static bool IsShuttingDown
        {
            get { return Environment.HasShutdownStarted || AppDomain.CurrentDomain.IsFinalizingForUnload(); }
        }

        /// <summary>Takes the pointer that a native function has created. It is null if the function has failed.</summary>
        internal void Receive(IntPtr created)
        {
            SetHandle(created);
        }
    }

    /// <summary>
    /// Keeps a handle open during a native call. The runtime would do that for a SafeHandle argument, but mono keeps such an argument
    /// only in a register, which its collector can miss once the call has called back. Mono then writes to the handle's old address.
    /// </summary>
    internal struct HandleUse : IDisposable
    {
        private readonly NativeHandle used;

        internal HandleUse(NativeHandle handle)
        {
            used = handle ?? throw new ArgumentNullException("handle");
            var isAdded = false;
            // It throws if the handle is closed.
            used.DangerousAddRef(ref isAdded);
        }

        internal IntPtr Pointer
        {
            get { return used.DangerousGetHandle(); }
        }

        public void Dispose()
        {
            used.DangerousRelease();
        }
    }

    /// <summary>The handle of a native machine, with the GCHandle by which its callbacks find the managed object.</summary>
    internal sealed class MachineHandle : NativeHandle
    {
        private GCHandle context;

        /// <summary>Takes ownership of the context, which is freed after the native machine has been destroyed.</summary>
        internal void OwnContext(GCHandle ownedContext)
        {
            context = ownedContext;
        }

        /// <summary>The context pointer that the native machine passes to its callbacks.</summary>
        internal IntPtr Context
        {
            get { return GCHandle.ToIntPtr(context); }
        }

        protected override bool ReleaseHandle()
        {
            if (!IsShuttingDown)
            {
                NativeMethods.rsl_machine_destroy(handle);
                if (context.IsAllocated)
                {
                    context.Free();
                }
            }
            return true;
        }
    }

    /// <summary>The handle of a checkpoint reader.</summary>
    internal sealed class ReaderHandle : NativeHandle
    {
        public ReaderHandle()
        {
        }

        internal ReaderHandle(IntPtr borrowed)
            : base(borrowed)
        {
        }

        protected override bool ReleaseHandle()
        {
            NativeMethods.rsl_reader_close(handle);
            return true;
        }
    }

    /// <summary>The handle of a checkpoint writer.</summary>
    internal sealed class WriterHandle : NativeHandle
    {
        public WriterHandle()
        {
        }

        internal WriterHandle(IntPtr borrowed)
            : base(borrowed)
        {
        }

        protected override bool ReleaseHandle()
        {
            NativeMethods.rsl_writer_free(handle);
            return true;
        }
    }

    /// <summary>The handle of a member set that the library has returned.</summary>
    internal sealed class MemberSetHandle : NativeHandle
    {
        protected override bool ReleaseHandle()
        {
            NativeMethods.rsl_member_set_free(handle);
            return true;
        }
    }
}
