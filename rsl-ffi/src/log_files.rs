//! Writes the diagnostic log to files, as the legacy library does. The files are named
//! `Logs/rsl_<program>_<n>.log`, and hold 10 MiB each. The newest ten are kept [API-109] [API-110].

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use jiff::ZonedDateTime;
use rsl_core_storage::OsDisk;

use crate::log::{
    Entry, LEVEL_ALERT, LEVEL_ASSERT, LEVEL_ERROR, LEVEL_STATUS, LEVEL_WARNING, LOG_COMMON, LOG_NETLIB,
    LOG_RSL,
};
use crate::standard::error_line;

/// A new file begins after this many bytes.
const MAX_FILE_LEN: u64 = 10 << 20;
/// How many files are kept.
const MAX_FILES: usize = 10;
/// The longest time that an entry may stay in the buffer before it is written to the file.
const FLUSH_EVERY: Duration = Duration::from_secs(1);
/// The delay before retrying to create a new log file. Meanwhile, entries are appended to the full file.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum size of the `Name="Value"` pairs in an entry, in bytes. `MAX_ENTRY` limits the whole entry.
const MAX_TEXT: usize = 1023;
const MAX_ENTRY: usize = 8 << 10;
/// The time from 1601-01-01, the epoch of the Windows `FILETIME`, to 1970-01-01, in units of 100 ns.
const FILETIME_OFFSET: i128 = 116_444_736_000_000_000;

/// The log files of a process.
pub(crate) struct LogFiles {
    directory: PathBuf,
    prefix: String,
    number: u64,
    /// The current log file. `None` as long as a full disk has prevented its creation.
    file: Option<BufWriter<File>>,
    size: u64,
    flushed_at: Instant,
    /// How many entries were lost since the last entry that could be written [HARD-581].
    lost: u64,
    /// The earliest time for another attempt to create a new log file, if the last attempt has failed.
    retry_at: Option<Instant>,
}

fn create_directories(path: &Path) -> io::Result<()> {
    OsDisk::directory_builder().recursive(true).create(path)
}

impl LogFiles {
    /// Opens the newest log file for appending, or starts a new file if that one is full. A full disk is not
    /// an error: the file is created once there is space again.
    pub(crate) fn open(path: impl AsRef<Path>) -> io::Result<LogFiles> {
        let directory = path.as_ref().join("Logs");
        unless_full(create_directories(&directory))?;
        let program = std::env::current_exe().ok();
        let program = program.as_ref().and_then(|path| path.file_name()).map(|name| name.to_string_lossy());
        let prefix = format!("rsl_{}_", program.as_deref().unwrap_or("program"));
        let newest = if directory.exists() { numbers(&directory, &prefix)?.pop().unwrap_or(1) } else { 1 };
        let path = file_path(&directory, &prefix, newest);
        let full = fs::metadata(&path).is_ok_and(|data| data.len() >= MAX_FILE_LEN);
        let next = if full { newest + 1 } else { newest };
        // Begin as if the file before `next` were full, so that `next_file` opens `next`, now or at a later
        // write.
        let mut files = LogFiles {
            directory,
            prefix,
            number: next - 1,
            file: None,
            size: MAX_FILE_LEN,
            flushed_at: Instant::now(),
            lost: 0,
            retry_at: None,
        };
        match unless_full(files.next_file()) {
            // A backup or a viewer may keep the newest file from being written.
            Err(_) if cfg!(windows) && path.is_file() => {
                files.number = newest;
                unless_full(files.next_file())?;
            }
            opened => opened?,
        }
        Ok(files)
    }

    /// Writes a line. `lost` is the number of lines that were dropped before it.
    pub(crate) fn write(&mut self, line: &Line, lost: u64) {
        self.lost += lost;
        let needs_new_file = self.size >= MAX_FILE_LEN;
        if needs_new_file
            && self.retry_at.is_none_or(|time| Instant::now() >= time)
            && let Err(error) = self.next_file()
        {
            // Until a new file can be created, entries are appended to the old file.
            let is_first_failure = self.retry_at.is_none();
            self.retry_at = Some(Instant::now() + RETRY_INTERVAL);
            if is_first_failure {
                error_line(&format!("rsl: no new log file: {error}"), 0);
            }
        }
        if let Err(error) = self.append(line) {
            if self.lost == 0 {
                error_line(&format!("rsl: log entries are lost: {error}"), 0);
            }
            self.lost += 1;
        }
    }

    /// Appends an entry to the buffer, and flushes the buffer if that is due. A buffered entry does not count
    /// as lost if the flush fails.
    fn append(&mut self, line: &Line) -> io::Result<()> {
        let file = self.file.as_mut().ok_or(io::ErrorKind::StorageFull)?;
        if self.lost > 0 {
            file.flush()?;
            let report = text(&lost_entries(self.lost), &ZonedDateTime::now());
            file.write_all(report.as_bytes())?;
            self.size += report.len() as u64;
            self.lost = 0;
        }
        file.write_all(line.text.as_bytes())?;
        self.size += line.text.len() as u64;
        if line.urgent || self.flushed_at.elapsed() >= FLUSH_EVERY {
            self.flush();
        }
        Ok(())
    }

    /// Writes the buffer to the file. Bytes that cannot be written stay in the buffer. While the buffer is
    /// full, new lines are lost.
    pub(crate) fn flush(&mut self) {
        self.flushed_at = Instant::now();
        if let Some(file) = &mut self.file {
            let _ = file.flush();
        }
    }

    fn next_file(&mut self) -> io::Result<()> {
        if let Some(file) = &mut self.file {
            file.flush()?;
        }
        // Somebody may have removed the directory to free disk space.
        create_directories(&self.directory)?;
        let (file, size) = append_to(&file_path(&self.directory, &self.prefix, self.number + 1))?;
        self.file = Some(file);
        self.size = size;
        self.number += 1;
        self.retry_at = None;
        if let Err(error) = self.delete_old_files() {
            error_line(&format!("rsl: cannot delete an old log file: {error}"), 0);
        }
        Ok(())
    }

    fn delete_old_files(&self) -> io::Result<()> {
        let numbers = numbers(&self.directory, &self.prefix)?;
        for old in &numbers[..numbers.len().saturating_sub(MAX_FILES)] {
            fs::remove_file(file_path(&self.directory, &self.prefix, *old))?;
        }
        Ok(())
    }
}

/// Ignores the error of a full disk, because space may be free again later.
fn unless_full(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => {
            Ok(())
        }
        result => result,
    }
}

/// The entry that reports how many entries could not be written.
fn lost_entries(count: u64) -> Entry {
    Entry {
        level: LEVEL_WARNING,
        log_id: LOG_COMMON,
        file: file!(),
        function: module_path!().to_owned(),
        line: line!(),
        title: "Log entries could not be written and are missing here".to_owned(),
        text: format!("Count=\"{count}\""),
    }
}

fn file_path(directory: &Path, prefix: &str, number: u64) -> PathBuf {
    directory.join(format!("{prefix}{number}.log"))
}

fn append_to(path: &Path) -> io::Result<(BufWriter<File>, u64)> {
    let file = OsDisk::file_options().create(true).append(true).open(path)?;
    let size = file.metadata()?.len();
    // The buffer has room for a whole entry, so that no entry is written in part.
    Ok((BufWriter::with_capacity(2 * MAX_ENTRY, file), size))
}

/// The numbers of the log files in `directory`, in ascending order. The number is the part of the name
/// between the prefix and the suffix [HARD-579].
fn numbers(directory: &Path, prefix: &str) -> io::Result<Vec<u64>> {
    let mut numbers = Vec::new();
    for entry in fs::read_dir(directory)? {
        let name = entry?.file_name();
        let number = name
            .to_str()
            .and_then(|name| name.strip_prefix(prefix)?.strip_suffix(".log")?.parse::<u64>().ok());
        numbers.extend(number);
    }
    numbers.sort_unstable();
    Ok(numbers)
}

/// A formatted log entry that is ready to be written.
pub(crate) struct Line {
    text: String,
    /// Whether this line, and all lines before it, are written at once.
    urgent: bool,
}

impl Line {
    pub(crate) fn of(entry: &Entry) -> Line {
        Line { text: text(entry, &ZonedDateTime::now()), urgent: entry.level >= LEVEL_ERROR }
    }

    /// An empty line that only makes the writer flush its buffer.
    pub(crate) const fn flush() -> Line {
        Line { text: String::new(), urgent: true }
    }
}

/// Formats a diagnostic log entry as one line.
fn text(entry: &Entry, now: &ZonedDateTime) -> String {
    let letter = match entry.level {
        LEVEL_STATUS => 's',
        LEVEL_WARNING => 'w',
        LEVEL_ERROR => 'e',
        LEVEL_ASSERT => 'a',
        LEVEL_ALERT => 'x',
        _ => 'i',
    };
    let area = match entry.log_id {
        LOG_COMMON => "Common",
        LOG_NETLIB => "Netlib",
        LOG_RSL => "RSL",
        _ => "Logging",
    };
    let filetime = now.timestamp().as_nanosecond() / 100 + FILETIME_OFFSET;
    let title = entry.title.replace([',', '\r', '\n'], ".");
    let pairs = truncated(&entry.text, MAX_TEXT);
    let mut line = format!(
        "{letter},{},{area},{title},SrcFile=\"{}\" SrcFunc=\"{}\" SrcLine=\"{}\" Pid=\"{}\" Tid=\"{}\" \
         TS=\"0x{filetime:016X}\" {pairs}",
        now.strftime("%m/%d/%Y %H:%M:%S:%3f"),
        entry.file,
        entry.function,
        entry.line,
        std::process::id(),
        thread_number(),
    );
    line.truncate(truncated(&line, MAX_ENTRY - 2).len());
    line.push_str("\r\n");
    line
}

/// Truncates `text` to at most `max` bytes, at a character boundary.
fn truncated(text: &str, max: usize) -> &str {
    &text[..text.floor_char_boundary(max)]
}

/// A number that identifies this thread. There is no portable way to get the system's thread id.
fn thread_number() -> u64 {
    use std::sync::atomic::{AtomicU64, Ordering};
    static NEXT: AtomicU64 = AtomicU64::new(1);
    thread_local! {
        static NUMBER: u64 = NEXT.fetch_add(1, Ordering::Relaxed);
    }
    NUMBER.with(|number| *number)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(level: i32, title: &str, text: &str) -> Entry {
        Entry {
            level,
            log_id: LOG_RSL,
            file: "a.rs",
            function: "rsl_core::engine".into(),
            line: 7,
            title: title.into(),
            text: text.into(),
        }
    }

    /// [API-110] [HARD-578] The shape of a line; an Alert is written too.
    #[test]
    fn a_line_has_the_shape_of_legacy() {
        let now: ZonedDateTime = "2026-03-04T05:06:07.0089+02:00[+02:00]".parse().unwrap();
        let line = text(&entry(LEVEL_ALERT, "too, big\n", "size=\"7\""), &now);
        let parts: Vec<&str> = line.splitn(5, ',').collect();
        assert_eq!(parts[..4], ["x", "03/04/2026 05:06:07:008", "RSL", "too. big."]);
        assert!(parts[4].starts_with("SrcFile=\"a.rs\" SrcFunc=\"rsl_core::engine\" SrcLine=\"7\" Pid=\""));
        assert!(parts[4].ends_with(" TS=\"0x01DCAB83D82BD528\" size=\"7\"\r\n"), "{}", parts[4]);
        let long = text(&entry(LEVEL_ERROR, &"t".repeat(9000), &"x".repeat(2000)), &now);
        assert_eq!(long.len(), MAX_ENTRY);
        let cut = text(&entry(LEVEL_ERROR, "t", &"x".repeat(2000)), &now);
        assert!(cut.ends_with(&format!(" {}\r\n", "x".repeat(1023))));
    }

    /// [API-109] [HARD-579] Files go on where they ended, roll at 10 MiB, and ten are kept; digits in the
    /// program's name do not count.
    #[test]
    fn files_roll_and_old_ones_go() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().to_str().unwrap();
        let mut files = LogFiles::open(path).unwrap();
        let logs = files.directory.clone();
        let prefix = files.prefix.clone();
        for number in 2..=12_u64 {
            files.size = MAX_FILE_LEN;
            files.write(&Line::of(&entry(LEVEL_ERROR, "next", "")), 0);
            assert_eq!(files.number, number);
        }
        drop(files);
        assert_eq!(numbers(&logs, &prefix).unwrap(), (3..=12).collect::<Vec<u64>>());
        let files = LogFiles::open(path).unwrap();
        assert!(files.number == 12 && files.size > 0, "appended");
        drop(files);
        File::options()
            .write(true)
            .open(file_path(&logs, &prefix, 12))
            .unwrap()
            .set_len(MAX_FILE_LEN)
            .unwrap();
        assert_eq!(LogFiles::open(path).unwrap().number, 13, "full");
        File::create(logs.join("rsl_svc2.exe_99.log")).unwrap();
        assert_eq!(numbers(&logs, "rsl_svc2.exe_").unwrap(), [99]);
    }

    #[test]
    #[cfg(windows)]
    fn a_reader_of_the_newest_file_does_not_fail_the_start() {
        use std::os::windows::fs::OpenOptionsExt as _;
        const FILE_SHARE_READ: u32 = 1;
        let dir = tempfile::tempdir().unwrap();
        let files = LogFiles::open(dir.path()).unwrap();
        let newest = file_path(&files.directory, &files.prefix, 1);
        drop(files);
        let _reader = File::options().read(true).share_mode(FILE_SHARE_READ).open(newest).unwrap();
        assert_eq!(LogFiles::open(dir.path()).unwrap().number, 2);
    }

    /// [HARD-581] While the disk is full, entries are lost and counted; nothing ends, and the next file says
    /// so.
    #[test]
    #[cfg(target_os = "linux")]
    fn a_full_disk_loses_entries_only() {
        let dir = tempfile::tempdir().unwrap();
        let mut files = LogFiles::open(dir.path().to_str().unwrap()).unwrap();
        let kept = files.file.replace(append_to(Path::new("/dev/full")).unwrap().0);
        let long = Line::of(&entry(LEVEL_ERROR, "lost", &"x".repeat(MAX_TEXT)));
        for _ in 0..100 {
            files.write(&long, 0);
        }
        let buffered = 100 - files.lost;
        assert!(0 < buffered && buffered < 20, "{buffered}");
        files.file = kept;
        files.write(&Line::of(&entry(LEVEL_ERROR, "after", "")), 0);
        assert_eq!(files.lost, 0);
        let text = fs::read_to_string(file_path(&files.directory, &files.prefix, 1)).unwrap();
        let titles: Vec<_> = text.lines().map(|line| line.split(',').nth(3).unwrap()).collect();
        assert_eq!(titles, ["Log entries could not be written and are missing here", "after"]);
        assert!(text.contains(&format!("Count=\"{}\"", 100 - buffered)), "{text}");
    }

    /// [HARD-581] A start on a full disk: the file is made when there is room.
    #[test]
    fn a_log_can_begin_later() {
        let dir = tempfile::tempdir().unwrap();
        let mut files = LogFiles::open(dir.path().to_str().unwrap()).unwrap();
        files.file = None;
        files.size = MAX_FILE_LEN;
        files.number = 0;
        files.retry_at = Some(Instant::now() + Duration::from_secs(60));
        files.write(&Line::of(&entry(LEVEL_ERROR, "lost", "")), 0);
        files.retry_at = Some(Instant::now());
        files.write(&Line::of(&entry(LEVEL_ERROR, "after", "")), 0);
        let text = fs::read_to_string(file_path(&files.directory, &files.prefix, 1)).unwrap();
        assert!(text.contains("Count=\"1\"") && text.contains(",after,"), "{text}");
    }
}
