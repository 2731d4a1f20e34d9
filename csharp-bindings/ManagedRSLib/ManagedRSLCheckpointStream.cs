// The stream that LoadState reads and SaveState writes. It can also open a checkpoint file directly.
using System;
using System.Diagnostics.CodeAnalysis;
using System.IO;
using System.Runtime.CompilerServices;
using ManagedRSLib.ManagedRSLInterop;

namespace ManagedRSLib
{
    /// <summary>
    /// Reads or writes the state in a checkpoint. A reader can seek, and a writer only appends. A stream that a callback receives
    /// is valid only during that callback, which may safely close it. The stream is not thread-safe.
    /// </summary>
    public unsafe class ManagedRSLCheckpointStream : Stream
    {
        private readonly bool ownsFile;
        private readonly ManagedRSLCheckpointStream headerSource;
        private ReaderHandle reader;
        private WriterHandle writer;
        private string fileName;
        private long position;
        // The size of the state. It is null for a writer and after Close, and stays valid after the callback has returned.
        private long? size;
        private bool hasCallbackEnded;

        /// <summary>Creates or overwrites a checkpoint file that has the header of another checkpoint and a new state.</summary>
        /// <param name="fileName">The path of the new file.</param>
        /// <param name="reader">It must be false.</param>
        /// <param name="readerStr">
        /// The checkpoint whose header is copied. It must come from the constructor with two parameters, and stay open until this
        /// stream is closed.
        /// </param>
        /// <exception cref="ArgumentNullException">A name or a stream is null.</exception>
        /// <exception cref="ArgumentException">The file cannot be created, or <paramref name="reader"/> is true.</exception>
        public ManagedRSLCheckpointStream(string fileName, bool reader, ManagedRSLCheckpointStream readerStr)
        {
            if (reader)
            {
                throw new ArgumentException("A stream like another one is a writer", "reader");
            }
            if (fileName == null || readerStr == null)
            {
                throw new ArgumentNullException(readerStr == null ? "readerStr" : "fileName");
            }
            if (readerStr.reader == null || !readerStr.ownsFile)
            {
                throw new ArgumentException("It is no open checkpoint file", "readerStr");
            }
            uint result;
            fixed (byte* path = Utf8.Bytes(fileName))
            {
                result = NativeMethods.rsl_writer_create_like(readerStr.reader, path, out writer);
            }
            if (result != Abi.RSL_WIN32_OK)
            {
                writer.Dispose();
                throw new ArgumentException("Can not open given file", Status.ToIOException(result, fileName));
            }
            this.fileName = fileName;
            ownsFile = true;
            headerSource = readerStr;
        }

        /// <summary>Opens a checkpoint file for reading.</summary>
        /// <param name="fileName">The path of the file.</param>
        /// <param name="reader">It must be true.</param>
        /// <exception cref="ArgumentException">
        /// The file cannot be opened or is not a checkpoint, or <paramref name="reader"/> is false.
        /// </exception>
        public ManagedRSLCheckpointStream(string fileName, bool reader)
        {
            if (!reader)
            {
                throw new ArgumentException("A stream over an existing file is a reader", "reader");
            }
            if (fileName == null)
            {
                throw new ArgumentException("Can not open given file");
            }
            NativeLibrary.Load();
            var result = OpenReader(fileName, out this.reader);
            if (result != Abi.RSL_WIN32_OK)
            {
                this.reader.Dispose();
                this.reader = null;
                throw new ArgumentException("Can not open given file", Status.ToIOException(result, fileName));
            }
            this.fileName = fileName;
            ownsFile = true;
            size = SizeOf(this.reader);
        }

        /// <summary>Wraps the native reader for a call of LoadState.</summary>
        internal ManagedRSLCheckpointStream(ReaderHandle borrowed)
        {
            reader = borrowed;
            fileName = Utf8.Get(NativeMethods.rsl_reader_path(borrowed));
            size = SizeOf(borrowed);
        }

        /// <summary>Wraps the native writer for a call of SaveState.</summary>
        internal ManagedRSLCheckpointStream(WriterHandle borrowed)
        {
            writer = borrowed;
        }

        /// <summary>The path of the file. It is null for the writer of SaveState, and after Close.</summary>
        [MaybeNull]
        public virtual string FileName
        {
            get { return fileName; }
        }

        /// <summary>True for an open reader.</summary>
        public override bool CanRead
        {
            get { return reader != null; }
        }

        /// <summary>True for an open reader.</summary>
        public override bool CanSeek
        {
            get { return reader != null; }
        }

        /// <summary>True for an open writer.</summary>
        public override bool CanWrite
        {
            get { return writer != null; }
        }

        /// <summary>Always false.</summary>
        public override bool CanTimeout
        {
            get { return false; }
        }

        /// <summary>The size of the state in bytes. For a writer, and after Close, it equals <see cref="Position"/>.</summary>
        public override long Length
        {
            get { return size ?? position; }
        }

        /// <summary>The offset in the state at which the next byte is read or written.</summary>
        public override long Position
        {
            get { return position; }
            set { Seek(value, SeekOrigin.Begin); }
        }

        /// <summary>
        /// Reads up to <paramref name="count"/> bytes, and returns their number, which is 0 at the end of the state. A read stops
        /// at the end of a block of the file or of the array, so call it in a loop.
        /// </summary>
        /// <exception cref="IOException">The checkpoint is damaged. HResult holds the Win32 error code.</exception>
        public override int Read(byte[] buffer, int offset, int count)
        {
            RequireReader();
            // The legacy library accepts a count beyond the end of the array, as long as the bytes that it reads fit. [HARD-607]
            CheckRange(buffer, offset, Math.Min(count, 1));
            count = Math.Min(count, buffer.Length - offset);
            if (count == 0)
            {
                return 0;
            }
            fixed (byte* bytes = buffer)
            {
                return ReadInto(bytes + offset, count);
            }
        }

        /// <summary>Reads the next byte. Returns -1 at the end of the state.</summary>
        /// <exception cref="IOException">The checkpoint is damaged. HResult holds the Win32 error code.</exception>
        public override int ReadByte()
        {
            RequireReader();
            byte value;
            return ReadInto(&value, 1) == 0 ? -1 : value;
        }

        /// <summary>
        /// Sets the position of a reader, clamped to the bounds of the state. <see cref="SeekOrigin.End"/> counts backwards from
        /// the end, whatever the sign of the offset.
        /// </summary>
        /// <returns>The new position.</returns>
        /// <exception cref="IOException">The checkpoint is damaged at that position.</exception>
        public override long Seek(long offset, SeekOrigin origin)
        {
            RequireReader();
            var length = Length;
            long target;
            switch (origin)
            {
                case SeekOrigin.Current:
                    // The position is never negative, so the sum can overflow only upwards.
                    target = offset > long.MaxValue - position ? long.MaxValue : position + offset;
                    break;
                case SeekOrigin.End:
                    target = offset == long.MinValue ? 0 : length - Math.Abs(offset);
                    break;
                default:
                    target = offset;
                    break;
            }
            target = Math.Max(0, Math.Min(length, target));
            if (target == position)
            {
                return position;
            }
            var result = NativeMethods.rsl_reader_seek(reader, (ulong)target);
            if (result != Abi.RSL_WIN32_OK && !(result == Abi.RSL_WIN32_HANDLE_EOF && target == length))
            {
                throw Status.ToIOException(result, "The checkpoint cannot be read there");
            }
            position = target;
            return position;
        }

        /// <summary>Not supported.</summary>
        public override void SetLength(long value)
        {
            throw new NotSupportedException();
        }

        /// <summary>Appends bytes to the state.</summary>
        /// <exception cref="IOException">The file cannot be written, so the checkpoint will fail.</exception>
        public override void Write(byte[] buffer, int offset, int count)
        {
            RequireWriter();
            CheckRange(buffer, offset, count);
            if (count == 0)
            {
                return;
            }
            fixed (byte* bytes = buffer)
            {
                Append(bytes + offset, count);
            }
        }

        /// <summary>Appends one byte to the state.</summary>
        /// <exception cref="IOException">The file cannot be written, so the checkpoint will fail.</exception>
        public override void WriteByte(byte value)
        {
            RequireWriter();
            Append(&value, 1);
        }

        /// <summary>Does nothing. The data becomes durable when the checkpoint is complete.</summary>
        public override void Flush()
        {
        }

        /// <summary>
        /// Closes the stream. For a writer that copies the header of another stream, this completes the file. If that other stream
        /// was closed first, Close fails and deletes the file.
        /// </summary>
        /// <exception cref="ArgumentException">The stream that supplies the header was closed first.</exception>
        /// <exception cref="IOException">The file cannot be completed, and has been deleted.</exception>
        public override void Close()
        {
            base.Close();
        }

        /// <summary>
        /// Does the work of <see cref="Close"/>. If the stream is never closed, its handles release themselves when they are
        /// finalized.
        /// </summary>
        protected override void Dispose(bool disposing)
        {
            try
            {
                if (disposing)
                {
                    CompleteFile();
                }
            }
            finally
            {
                ReleaseHandles();
                fileName = null;
                size = null;
                hasCallbackEnded = false;
                base.Dispose(disposing);
            }
        }

        /// <summary>Drops the native handle when the callback has returned. FileName, Length and Position keep their values.</summary>
        internal void Detach()
        {
            hasCallbackEnded = reader != null || writer != null;
            ReleaseHandles();
        }

        private void ReleaseHandles()
        {
            // Disposing a borrowed handle does not close the native reader or writer.
            if (reader != null)
            {
                reader.Dispose();
                reader = null;
            }
            if (writer != null)
            {
                writer.Dispose();
                writer = null;
            }
        }

        private void CompleteFile()
        {
            if (writer == null || headerSource == null)
            {
                return;
            }
            if (headerSource.reader == null)
            {
                // The native writer deletes its file when it is released unfinished.
                throw new ArgumentException("The stream that " + fileName + " is made like was closed first; the file is gone");
            }
            fixed (byte* path = Utf8.Bytes(fileName))
            {
                var result = NativeMethods.rsl_writer_finish(writer, path);
                if (result != Abi.RSL_WIN32_OK)
                {
                    throw Status.ToIOException(result, "The checkpoint cannot be completed");
                }
            }
        }

        [MethodImpl(MethodImplOptions.NoInlining)]
        private static uint OpenReader(string fileName, out ReaderHandle opened)
        {
            fixed (byte* path = Utf8.Bytes(fileName))
            {
                return NativeMethods.rsl_reader_open(path, out opened);
            }
        }

        [MethodImpl(MethodImplOptions.NoInlining)]
        internal ulong SequenceNumber()
        {
            RequireReader();
            return NativeMethods.rsl_reader_sequence(reader);
        }

        private static long SizeOf(ReaderHandle reader)
        {
            return (long)NativeMethods.rsl_reader_size(reader);
        }

        private int ReadInto(byte* bytes, int count)
        {
            ulong bytesRead = 0;
            var result = NativeMethods.rsl_reader_read(reader, (IntPtr)bytes, (ulong)count, &bytesRead);
            if (result == Abi.RSL_WIN32_HANDLE_EOF)
            {
                return 0;
            }
            if (result != Abi.RSL_WIN32_OK)
            {
                throw Status.ToIOException(result, "The checkpoint cannot be read");
            }
            position += (long)bytesRead;
            return (int)bytesRead;
        }

        private void Append(byte* bytes, int count)
        {
            var result = NativeMethods.rsl_writer_write(writer, bytes, (ulong)count);
            if (result != Abi.RSL_WIN32_OK)
            {
                throw Status.ToIOException(result, "The checkpoint cannot be written");
            }
            position += count;
        }

        private void ThrowIfCallbackEnded()
        {
            if (hasCallbackEnded)
            {
                throw new ObjectDisposedException("ManagedRSLCheckpointStream", "The callback that got this stream has ended");
            }
        }

        private void RequireReader()
        {
            ThrowIfCallbackEnded();
            if (reader == null)
            {
                throw new NotSupportedException("The stream is no open reader");
            }
        }

        private void RequireWriter()
        {
            ThrowIfCallbackEnded();
            if (writer == null)
            {
                throw new NotSupportedException("The stream is no open writer");
            }
        }

        private static void CheckRange(byte[] buffer, int offset, int count)
        {
            if (buffer == null)
            {
                throw new ArgumentNullException("buffer");
            }
            if (offset < 0 || count < 0)
            {
                throw new ArgumentOutOfRangeException(offset < 0 ? "offset" : "count");
            }
            if (offset > buffer.Length - count)
            {
                throw new ArgumentException("The range is outside the array");
            }
        }
    }
}
