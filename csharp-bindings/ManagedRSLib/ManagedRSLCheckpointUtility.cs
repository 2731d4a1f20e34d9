// Writes, inspects and changes checkpoint files without a machine.
using System;
using System.IO;
using System.Runtime.CompilerServices;
using ManagedRSLib.ManagedRSLInterop;

namespace ManagedRSLib
{
    /// <summary>Works on checkpoint files while no replica runs on their directory.</summary>
    public sealed unsafe class ManagedRSLCheckpointUtility
    {
        private const int MaxPathBytes = 65536;

        private ManagedRSLCheckpointUtility()
        {
        }

        /// <summary>
        /// Writes into a directory the checkpoint of a replica that has executed decree
        /// <paramref name="lastExecutedSequenceNumber"/>, which must be above 0. The creator is called once, on this thread. If it
        /// throws, the caller gets the exception and no file is created.
        /// </summary>
        /// <exception cref="ArgumentNullException">An argument is null.</exception>
        /// <exception cref="ArgumentException">The members or a number cannot be used.</exception>
        /// <exception cref="IOException">The file cannot be written.</exception>
        public static void SaveCheckpoint(string directoryName, ManagedRSLProtocolVersion version, ulong lastExecutedSequenceNumber, uint configurationNumber, ManagedRSLMemberSet gc_memberSet, IManagedRSLCheckpointCreator gc_checkpointCreator)
        {
            ThrowIfNull(directoryName, "directoryName");
            ThrowIfNull(gc_memberSet, "gc_memberSet");
            ThrowIfNull(gc_checkpointCreator, "gc_checkpointCreator");
            NativeLibrary.Load();
            SaveLoaded(directoryName, (int)version, lastExecutedSequenceNumber, configurationNumber, gc_memberSet, gc_checkpointCreator);
        }

        /// <summary>Replaces the members in a checkpoint file of version 3 or later. The state in the file is unchanged.</summary>
        /// <returns>False if the members cannot be replaced. The file is then unchanged.</returns>
        /// <exception cref="ArgumentNullException">An argument is null.</exception>
        public static bool ChangeReplicaSet(string checkpointName, ManagedRSLMemberSet memberSet)
        {
            return SetMembers(checkpointName, memberSet, 0);
        }

        /// <summary>Like <see cref="ChangeReplicaSet"/>, but also sets protocol version 3.</summary>
        public static bool MigrateToVersion3(string checkpointName, ManagedRSLMemberSet memberSet)
        {
            return SetMembers(checkpointName, memberSet, 3);
        }

        /// <summary>Like <see cref="ChangeReplicaSet"/>, but also sets protocol version 4.</summary>
        public static bool MigrateToVersion4(string checkpointName, ManagedRSLMemberSet memberSet)
        {
            return SetMembers(checkpointName, memberSet, 4);
        }

        /// <summary>Reads the members from a checkpoint file into the given set.</summary>
        /// <returns>False if the file is not a checkpoint of version 3 or later.</returns>
        /// <exception cref="ArgumentNullException">An argument is null.</exception>
        public static bool GetReplicaSet(string checkpointName, ManagedRSLMemberSet memberSet)
        {
            ThrowIfNull(checkpointName, "checkpointName");
            ThrowIfNull(memberSet, "memberSet");
            NativeLibrary.Load();
            return GetMembersLoaded(checkpointName, memberSet);
        }

        /// <summary>Returns the path of the newest checkpoint in a directory.</summary>
        /// <exception cref="ArgumentNullException">The directory is null or empty.</exception>
        /// <exception cref="Exception">No checkpoint was found. The message is "Win32 error code: n".</exception>
        public static string GetLatestCheckpoint(string rslDirectory)
        {
            if (string.IsNullOrEmpty(rslDirectory))
            {
                throw new ArgumentNullException("rslDirectory");
            }
            NativeLibrary.Load();
            return GetLatestLoaded(rslDirectory);
        }

        private static bool SetMembers(string checkpointName, ManagedRSLMemberSet memberSet, int version)
        {
            ThrowIfNull(checkpointName, "checkpointName");
            ThrowIfNull(memberSet, "memberSet");
            NativeLibrary.Load();
            return SetMembersLoaded(checkpointName, memberSet, version);
        }

        [MethodImpl(MethodImplOptions.NoInlining)]
        private static bool SetMembersLoaded(string checkpointName, ManagedRSLMemberSet memberSet, int version)
        {
            fixed (byte* pinned = Utf8.Bytes(checkpointName))
            {
                var path = pinned;
                return memberSet.WithNativeView(members => NativeMethods.rsl_checkpoint_set_members(path, version, members)) == Abi.RSL_OK;
            }
        }

        [MethodImpl(MethodImplOptions.NoInlining)]
        private static bool GetMembersLoaded(string checkpointName, ManagedRSLMemberSet memberSet)
        {
            MemberSetHandle members;
            int status;
            fixed (byte* path = Utf8.Bytes(checkpointName))
            {
                status = NativeMethods.rsl_checkpoint_get_members(path, out members);
            }
            using (members)
            {
                if (status != Abi.RSL_OK)
                {
                    return false;
                }
                memberSet.CopyFromNative(members);
                return true;
            }
        }

        [MethodImpl(MethodImplOptions.NoInlining)]
        private static string GetLatestLoaded(string rslDirectory)
        {
            var buffer = new byte[MaxPathBytes];
            fixed (byte* directory = Utf8.Bytes(rslDirectory), bytes = buffer)
            {
                var result = NativeMethods.rsl_checkpoint_latest(directory, bytes, (UIntPtr)(uint)buffer.Length);
                if (result != Abi.RSL_WIN32_OK)
                {
                    throw new Exception("Win32 error code: " + result);
                }
                return Utf8.Get(bytes);
            }
        }

        [MethodImpl(MethodImplOptions.NoInlining)]
        private static void SaveLoaded(string directoryName, int version, ulong sequenceNumber, uint configurationNumber, ManagedRSLMemberSet set, IManagedRSLCheckpointCreator creator)
        {
            NativeCall call = null;
            // GC.KeepAlive below keeps the delegate alive for as long as native code has its pointer.
            rsl_save_fn save = (context, writer) =>
            {
                try
                {
                    var stream = new ManagedRSLCheckpointStream(new WriterHandle(writer));
                    try
                    {
                        creator.SaveState(stream);
                    }
                    finally
                    {
                        stream.Detach();
                    }
                }
                catch (Exception exception)
                {
                    call.Fail(exception);
                    // The incomplete state must not become a checkpoint. [HARD-613]
                    NativeMethods.rsl_writer_abandon(new WriterHandle(writer));
                }
            };
            var pointer = Thunks.Pointer(save);
            int status;
            call = NativeCall.Begin(false);
            try
            {
                fixed (byte* directory = Utf8.Bytes(directoryName))
                {
                    var path = directory;
                    // Checkpoints hold the members only from version 3 on.
                    status = version < 3
                        ? NativeMethods.rsl_checkpoint_save(path, version, sequenceNumber, configurationNumber, null, pointer, IntPtr.Zero)
                        : set.WithNativeView(members => NativeMethods.rsl_checkpoint_save(path, version, sequenceNumber, configurationNumber, members, pointer, IntPtr.Zero));
                }
            }
            finally
            {
                GC.KeepAlive(save);
                call.End();
            }
            if (status == Abi.RSL_E_IO)
            {
                throw new IOException(Status.LastError());
            }
            if (status != Abi.RSL_OK)
            {
                throw new ArgumentException(status < 0 ? Status.LastError() : ((RSLResponse)status).ToString());
            }
        }

        private static void ThrowIfNull(object argument, string name)
        {
            if (argument == null)
            {
                throw new ArgumentNullException(name);
            }
        }
    }
}
