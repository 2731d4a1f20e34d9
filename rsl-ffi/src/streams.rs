//! The streams through which the application reads and writes its state in a checkpoint.

use std::collections::VecDeque;
use std::ffi::{CString, c_char, c_void};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use rsl_core::replica::StateReader;
use rsl_core_storage::{CheckpointReader, CheckpointRewrite, OsDisk};

use crate::codes::{
    RSL_E_STATE, RSL_WIN32_ACCESS_DENIED, RSL_WIN32_CRC, RSL_WIN32_HANDLE_EOF, RSL_WIN32_INVALID_HANDLE,
    RSL_WIN32_INVALID_PARAMETER, RSL_WIN32_OK, RSL_WIN32_SHARING_VIOLATION, rsl_win32, win32,
};
use crate::guard::{Fail, register_handle, unregister_handle};
use crate::paths::{c_path, is_same_file};

/// A checkpoint to be read. Used by one thread at a time.
pub struct rsl_reader {
    _opaque: (),
}

/// A checkpoint to be written. Used by one thread at a time.
pub struct rsl_writer {
    _opaque: (),
}

/// Longest file name in bytes [API-39].
const MAX_PATH: usize = 65_534;
/// If a checkpoint file is not divided into blocks, the legacy library reads it in aligned chunks of this
/// size.
const WINDOW: u64 = 4 << 20;
/// How many read buffers are kept, so that pointers returned to the application stay valid. For comparison,
/// the legacy library keeps one block, or four windows of `WINDOW` bytes plus a buffer for a read that spans
/// two windows.
const MAX_BUFFERS: usize = 5;
/// The number of bytes that `skip` reads at a time.
const SKIP_CHUNK_LEN: usize = 1 << 20;

enum Source<'a> {
    /// The reader that the library passes to `load_state`.
    State(&'a mut dyn StateReader),
    /// A checkpoint file that the application has opened, and the path of that file.
    File(Box<CheckpointReader>, PathBuf),
}

/// The data that an `rsl_reader` handle points to.
pub(crate) struct Reader<'a> {
    source: Source<'a>,
    path: CString,
    size: u64,
    position: u64,
    /// The number of state bytes in each block, or `None` if the file has no blocks.
    block_len: Option<u64>,
    header_len: u64,
    /// The buffers behind the pointers that `rsl_reader_data_pointer` has returned, oldest first. The
    /// application may write to these buffers [API-33].
    buffers: VecDeque<Vec<u8>>,
    /// The range of the state that the newest buffer in `buffers` holds. `None` if further reads must not use
    /// that buffer.
    buffered_range: Option<Range<u64>>,
}

impl<'a> Reader<'a> {
    pub(crate) fn borrowed(state: &'a mut dyn StateReader) -> Reader<'a> {
        Reader::new(Source::State(state))
    }

    fn new(source: Source<'a>) -> Reader<'a> {
        let (path, size, block_len, header_len) = match &source {
            Source::State(state) => {
                (c_path(state.path()), state.size(), state.block_len(), state.header_len())
            }
            Source::File(file, path) => (c_path(path), file.len(), file.block_len(), file.header_len()),
        };
        Reader {
            source,
            path,
            size,
            position: 0,
            block_len,
            header_len,
            buffers: VecDeque::new(),
            buffered_range: None,
        }
    }

    /// Reads bytes at `offset`. The read stops at the end of the current block.
    fn read_at(&mut self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        let start = SeekFrom::Start(offset);
        match &mut self.source {
            Source::State(state) => state.seek(start).and_then(|_| state.read(into)),
            Source::File(file, _) => file.seek(start).and_then(|_| file.read(into)),
        }
    }

    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = self.read_at(self.position, into)?;
        self.position += count as u64;
        Ok(count)
    }

    /// Whether a read of `want` bytes fails because too little of the state remains. Two special rules apply
    /// to a file without blocks. A read of zero bytes always succeeds. If the caller does not ask for the
    /// byte count (`takes_count` is false), all `want` bytes must be available [API-34].
    fn ends_before(&self, want: u64, takes_count: bool) -> bool {
        let needed = match self.block_len {
            Some(_) => 1,
            None if takes_count => want.min(1),
            None => want,
        };
        needed > self.size - self.position
    }

    /// Returns up to `want` bytes from one of the read buffers, and advances the position. It returns fewer
    /// bytes where a block ends [API-33].
    fn read_buffered(&mut self, want: u64) -> io::Result<&mut [u8]> {
        let position = self.position;
        let wanted = self.position.saturating_add(want);
        // The range of the state to buffer: the current block, or up to the end of the read's last `WINDOW`.
        let to_buffer = match self.block_len {
            Some(len) => position / len * len..(position / len + 1) * len,
            // The buffered range starts at a multiple of 64, so that each byte has the same alignment in
            // memory as its offset in the state.
            None => {
                let in_file = self.header_len + wanted.min(self.size);
                position / 64 * 64..in_file.next_multiple_of(WINDOW) - self.header_len
            }
        };
        let to_buffer = to_buffer.start..to_buffer.end.min(self.size);
        let end = wanted.min(to_buffer.end);
        let start = match &self.buffered_range {
            Some(buffered) if buffered.start <= position && end <= buffered.end => buffered.start,
            _ => self.fill_buffer(to_buffer)?,
        };
        self.position = end;
        let index = |offset: u64| usize::try_from(offset - start).map_err(io::Error::other);
        let range = index(position)?..index(end)?;
        self.buffers
            .back_mut()
            .and_then(|buffer| buffer.get_mut(range))
            .ok_or(io::ErrorKind::InvalidData.into())
    }

    /// Reads a range of the state into a buffer, and returns the offset of the range. Once there are
    /// `MAX_BUFFERS` buffers, the oldest is reused.
    fn fill_buffer(&mut self, to_buffer: Range<u64>) -> io::Result<u64> {
        self.buffered_range = None;
        let oldest = if self.buffers.len() == MAX_BUFFERS { self.buffers.pop_front() } else { None };
        let mut bytes = oldest.unwrap_or_default();
        let len = usize::try_from(to_buffer.end - to_buffer.start).map_err(io::Error::other)?;
        bytes.try_reserve_exact(len.saturating_sub(bytes.len())).map_err(|_| io::ErrorKind::OutOfMemory)?;
        bytes.resize(len, 0);
        let count = self.read_at(to_buffer.start, &mut bytes)?;
        bytes.truncate(count);
        self.buffers.push_back(bytes);
        let start = to_buffer.start;
        self.buffered_range = Some(to_buffer);
        Ok(start)
    }

    /// Skips `count` bytes, and verifies every block that it passes [API-37].
    fn skip(&mut self, count: u64) -> rsl_win32 {
        let past_end = count > self.size - self.position;
        let mut remaining = count.min(self.size - self.position);
        let mut buffer = vec![0; usize::try_from(remaining).unwrap_or(SKIP_CHUNK_LEN).min(SKIP_CHUNK_LEN)];
        while remaining > 0 {
            let step = usize::try_from(remaining).unwrap_or(SKIP_CHUNK_LEN).min(SKIP_CHUNK_LEN);
            match self.read(&mut buffer[..step]) {
                Ok(0) => return RSL_WIN32_CRC,
                Ok(read) => remaining -= read as u64,
                Err(error) => return win32(&error),
            }
        }
        if past_end { RSL_WIN32_HANDLE_EOF } else { RSL_WIN32_OK }
    }

    /// Moves to `offset`, or to the end if `offset` is beyond it [API-38] [HARD-527] [HARD-528] [HARD-529].
    fn seek(&mut self, offset: u64) -> rsl_win32 {
        let from = self.position;
        let target = offset.min(self.size);
        // Stop using the buffered range if the old or the new position is outside it. A later read then gets
        // the file's bytes again, not what the application wrote into the buffer.
        if let Some(Range { start, end }) = self.buffered_range {
            let stays_inside = (start..=end).contains(&from) && (start..=end).contains(&target);
            if !stays_inside {
                self.buffered_range = None;
            }
        }
        self.position = target;
        // Verify the block at the new position now, because the next read needs it.
        match self.read_at(target, &mut [0]) {
            Err(error) => win32(&error),
            Ok(_) if offset > self.size => RSL_WIN32_HANDLE_EOF,
            Ok(_) => RSL_WIN32_OK,
        }
    }
}

/// Stores the Win32 code of a stream function in `result`. It always returns `Ok`, because the body of
/// `guard!` must return a `Result`.
fn store_code(code: rsl_win32, result: &mut rsl_win32) -> Result<(), Fail> {
    *result = code;
    Ok(())
}

/// Runs the body of a stream function: wrong arguments give ERROR_INVALID_PARAMETER.
macro_rules! stream {
    ([$($name:ident = $how:ident($($argument:expr),*)),* $(,)?] $body:block) => {{
        let mut code = RSL_WIN32_INVALID_PARAMETER;
        guard!(status, [$($name = $how($($argument),*)),*] { store_code($body, &mut code) });
        code
    }};
}

/// Opens a checkpoint file for reading, without a machine. Release the reader with rsl_reader_close.
///
/// Errors: ERROR_CRC if the file cannot be opened or is not a checkpoint, ERROR_INVALID_PARAMETER if the path
/// exceeds 65534 bytes.
///
/// # Safety
/// `path` is a string; `out` can be written.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_reader_open(path: *const c_char, out: *mut *mut rsl_reader) -> rsl_win32 {
    stream!([path = path(path), out = out(out)] {
        if path.as_os_str().len() > MAX_PATH {
            RSL_WIN32_INVALID_PARAMETER
        } else {
            match CheckpointReader::open(&OsDisk, &path) {
                Ok(file) => {
                    let reader = Reader::new(Source::File(Box::new(file), path));
                    let handle = Box::into_raw(Box::new(reader)).cast::<rsl_reader>();
                    register_handle(handle);
                    out.set(handle);
                    RSL_WIN32_OK
                }
                Err(error) => {
                    tracing::warn!(path = %path.display(), %error, "the checkpoint cannot be opened");
                    RSL_WIN32_CRC
                }
            }
        }
    })
}

/// Releases a reader that rsl_reader_open made. Never pass a reader from load_state. NULL is allowed.
///
/// # Safety
/// `reader` is NULL or such a reader that nobody uses any more.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_reader_close(reader: *mut rsl_reader) {
    guard!((), [] {
        if !reader.is_null() {
            // SAFETY: the caller passes a handle.
            let found = unsafe { crate::guard::handle(reader.cast::<Reader<'_>>()) }?;
            if !matches!(found.source, Source::File(..)) {
                return Err(Fail::new(RSL_E_STATE, "the reader of load_state belongs to the library"));
            }
            unregister_handle(reader);
            // SAFETY: the handle was made by `Box::into_raw` in `rsl_reader_open`, and is released once, as
            // the caller promises.
            drop(unsafe { Box::from_raw(reader.cast::<Reader<'_>>()) });
        }
        Ok(())
    });
}

/// Reads up to want bytes of state. Sets *data to a buffer that the caller may modify, and *got to the number
/// of bytes. A read stops at the end of a block or after 4 MiB, so call again for the rest. Pointers into the
/// five most recent blocks stay valid until the reader is released. In a file without blocks, pieces of about
/// 4 MiB count as blocks.
///
/// If `got` is NULL, a read from a file without blocks returns either all want bytes or ERROR_HANDLE_EOF.
///
/// Errors: ERROR_HANDLE_EOF at the end, ERROR_CRC for a damaged block. In both cases *got is 0, and *data is
/// unchanged.
///
/// # Safety
/// `reader` is a handle; `data` can be written, `got_or_null` too unless it is NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_reader_data_pointer(
    reader: *mut rsl_reader,
    want: u64,
    data: *mut *const c_void,
    got_or_null: *mut u64,
) -> rsl_win32 {
    stream!([
        got = out_or_null(got_or_null),
        data = out(data),
        reader = handle_mut(reader.cast::<Reader<'_>>()),
    ] {
        let set_got = |count| if let Some(got) = &got { got.set(count) };
        set_got(0);
        if reader.ends_before(want, got.is_some()) {
            RSL_WIN32_HANDLE_EOF
        } else {
            let limit = if got.is_some() { reader.block_len.unwrap_or(WINDOW) } else { want };
            match reader.read_buffered(want.min(limit)) {
                Ok(bytes) => {
                    set_got(bytes.len() as u64);
                    data.set(bytes.as_mut_ptr().cast_const().cast());
                    RSL_WIN32_OK
                }
                Err(error) => win32(&error),
            }
        }
    })
}

/// Copies up to `want` bytes of the state to the buffer `into`. In all other respects, it behaves like
/// `rsl_reader_data_pointer`.
///
/// # Safety
/// `reader` is a handle; `into` is valid for `want` bytes; `got_or_null` can be written unless it is NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_reader_read(
    reader: *mut rsl_reader,
    into: *mut c_void,
    want: u64,
    got_or_null: *mut u64,
) -> rsl_win32 {
    stream!([
        got = out_or_null(got_or_null),
        into = buffer(into.cast::<u8>(), usize::try_from(want).unwrap_or(usize::MAX)),
        reader = handle_mut(reader.cast::<Reader<'_>>()),
    ] {
        let set_got = |count| if let Some(got) = &got { got.set(count) };
        set_got(0);
        if reader.ends_before(want, got.is_some()) {
            RSL_WIN32_HANDLE_EOF
        } else {
            match reader.read(into) {
                Ok(count) => {
                    set_got(count as u64);
                    RSL_WIN32_OK
                }
                Err(error) => win32(&error),
            }
        }
    })
}

/// Skips count bytes, and verifies the blocks that it passes. If count reaches past the end, it stops at the
/// end with ERROR_HANDLE_EOF.
///
/// # Safety
/// `reader` is a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_reader_skip(reader: *mut rsl_reader, count: u64) -> rsl_win32 {
    stream!([reader = handle_mut(reader.cast::<Reader<'_>>())] { reader.skip(count) })
}

/// Moves to an offset between 0 and the size of the state. For a larger offset, it moves to the end and
/// returns ERROR_HANDLE_EOF.
///
/// # Safety
/// `reader` is a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_reader_seek(reader: *mut rsl_reader, offset: u64) -> rsl_win32 {
    stream!([reader = handle_mut(reader.cast::<Reader<'_>>())] { reader.seek(offset) })
}

/// The offset of the next read, in bytes from the start of the application's state.
///
/// # Safety
/// `reader` is NULL or a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_reader_tell(reader: *const rsl_reader) -> u64 {
    guard!(0, [reader = handle(reader.cast::<Reader<'_>>())] { Ok(reader.position) })
}

/// The size of the state in bytes.
///
/// # Safety
/// `reader` is NULL or a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_reader_size(reader: *const rsl_reader) -> u64 {
    guard!(0, [reader = handle(reader.cast::<Reader<'_>>())] { Ok(reader.size) })
}

/// Returns the last decree that is included in the reader's state. This differs from
/// rsl_machine_current_sequence while load_state is loading a copy of a state on disk.
///
/// # Safety
/// `reader` is NULL or a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_reader_sequence(reader: *const rsl_reader) -> u64 {
    guard!(0, [reader = handle(reader.cast::<Reader<'_>>())] {
        Ok(match &reader.source {
            Source::State(state) => state.decree().0,
            Source::File(file, _) => file.header().executed.0,
        })
    })
}

/// The path of the file. The pointer is valid as long as the reader lives.
///
/// # Safety
/// `reader` is NULL or a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_reader_path(reader: *const rsl_reader) -> *const c_char {
    guard!(std::ptr::null(), [reader = handle(reader.cast::<Reader<'_>>())] { Ok(reader.path.as_ptr()) })
}

enum Sink<'a> {
    /// The writer that the library passes to `try_save_state`.
    State(&'a mut dyn Write),
    /// A new checkpoint file whose header is copied from an existing checkpoint.
    File(Box<CheckpointRewrite>),
}

/// The data that an `rsl_writer` handle points to.
pub(crate) struct Writer<'a> {
    sink: Sink<'a>,
    closed: bool,
    /// The first write error. After an error, nothing more is written [API-41].
    failed: Option<rsl_win32>,
}

impl<'a> Writer<'a> {
    pub(crate) fn borrowed(state: &'a mut dyn Write) -> Writer<'a> {
        Writer { sink: Sink::State(state), closed: false, failed: None }
    }

    /// The first write error, if there was one.
    pub(crate) fn result(&self) -> Result<(), rsl_win32> {
        self.failed.map_or(Ok(()), Err)
    }

    fn write(&mut self, bytes: &[u8]) -> rsl_win32 {
        if self.closed {
            return RSL_WIN32_INVALID_HANDLE;
        }
        if let Some(error) = self.failed {
            return error;
        }
        let written = match &mut self.sink {
            Sink::State(state) => state.write_all(bytes),
            Sink::File(file) => file.write_all(bytes),
        };
        let Err(error) = written else { return RSL_WIN32_OK };
        // The application gets only an error number, so the reason is logged here.
        tracing::warn!(%error, "the state cannot be written");
        *self.failed.insert(win32(&error))
    }
}

/// Creates a writer for a new checkpoint at path, and overwrites any existing file. The header is copied from
/// the reader `like`, which must come from rsl_reader_open. The file becomes a valid checkpoint only after
/// rsl_writer_finish. Release the writer with rsl_writer_free.
///
/// Errors: `ERROR_ACCESS_DENIED` for a reader from `load_state`, `ERROR_SHARING_VIOLATION` if `path` is the
/// reader's own file.
///
/// # Safety
/// `like` is a handle; `path` is a string; `out` can be written.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_writer_create_like(
    like: *mut rsl_reader,
    path: *const c_char,
    out: *mut *mut rsl_writer,
) -> rsl_win32 {
    stream!([like = handle(like.cast::<Reader<'_>>()), path = path(path), out = out(out)] {
        match &like.source {
            Source::State(_) => RSL_WIN32_ACCESS_DENIED,
            Source::File(_, own) if is_same_file(own, &path) => RSL_WIN32_SHARING_VIOLATION,
            Source::File(file, _) => match CheckpointRewrite::like(Arc::new(OsDisk), file, &path) {
                Ok(rewrite) => {
                    let sink = Sink::File(Box::new(rewrite));
                    let writer = Writer { sink, closed: false, failed: None };
                    let handle = Box::into_raw(Box::new(writer)).cast::<rsl_writer>();
                    register_handle(handle);
                    out.set(handle);
                    RSL_WIN32_OK
                }
                Err(error) => win32(&error),
            },
        }
    })
}

/// Appends any number of bytes of the application's state to the checkpoint. After an error, the whole
/// checkpoint fails. Returns `ERROR_INVALID_HANDLE` if the writer is closed.
///
/// # Safety
/// `writer` is a handle; `data` is valid for `len` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_writer_write(
    writer: *mut rsl_writer,
    data: *const c_void,
    len: u64,
) -> rsl_win32 {
    stream!([
        writer = handle_mut(writer.cast::<Writer<'_>>()),
        data = bytes(data, usize::try_from(len).unwrap_or(usize::MAX)),
    ] { writer.write(data) })
}

/// Declares that nothing more will be written. May be repeated, and need not be called. Returns the error
/// that has made the writer fail, if any.
///
/// # Safety
/// `writer` is a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_writer_close(writer: *mut rsl_writer) -> rsl_win32 {
    stream!([writer = handle_mut(writer.cast::<Writer<'_>>())] {
        writer.closed = true;
        writer.failed.unwrap_or(RSL_WIN32_OK)
    })
}

/// Makes the checkpoint fail as if a write had failed, so no file appears. Call this if the application
/// cannot write its whole state.
///
/// # Safety
/// `writer` is a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_writer_abandon(writer: *mut rsl_writer) -> rsl_win32 {
    stream!([writer = handle_mut(writer.cast::<Writer<'_>>())] {
        writer.failed.get_or_insert(RSL_WIN32_INVALID_HANDLE);
        RSL_WIN32_OK
    })
}

/// Completes a file that rsl_writer_create_like has created, which makes the file a checkpoint. `path` must
/// be the path that the writer was created with. After an error, rsl_writer_free removes the file.
///
/// # Safety
/// `writer` is a handle; `path` is a string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_writer_finish(writer: *mut rsl_writer, path: *const c_char) -> rsl_win32 {
    stream!([writer = handle_mut(writer.cast::<Writer<'_>>()), path = path(path)] {
        let failed = writer.failed;
        match &mut writer.sink {
            Sink::State(_) => RSL_WIN32_INVALID_HANDLE,
            Sink::File(file) if !is_same_file(file.path(), &path) => RSL_WIN32_INVALID_PARAMETER,
            Sink::File(_) if failed.is_some() => failed.unwrap_or(RSL_WIN32_INVALID_HANDLE),
            Sink::File(file) => {
                writer.closed = true;
                file.finish().map_or_else(|error| *writer.failed.insert(win32(&error)), |()| RSL_WIN32_OK)
            }
        }
    })
}

/// Releases a writer that `rsl_writer_create_like` has created. The writer's file is deleted unless
/// `rsl_writer_finish` was called. Never pass a writer from `try_save_state`. NULL is allowed.
///
/// # Safety
/// `writer` is NULL or such a writer that nobody uses any more.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn rsl_writer_free(writer: *mut rsl_writer) {
    guard!((), [] {
        if !writer.is_null() {
            // SAFETY: the caller passes a handle.
            let found = unsafe { crate::guard::handle(writer.cast::<Writer<'_>>()) }?;
            if !matches!(found.sink, Sink::File(_)) {
                return Err(Fail::new(RSL_E_STATE, "the writer of try_save_state belongs to the library"));
            }
            unregister_handle(writer);
            // SAFETY: the handle was made by `Box::into_raw` in `rsl_writer_create_like`, and is released
            // once, as the caller promises.
            drop(unsafe { Box::from_raw(writer.cast::<Writer<'_>>()) });
        }
        Ok(())
    });
}
