//! The plain reads and copies of files, with which the operations are compared.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use rustix::fs::{Advice, fadvise};

const BUFFER_LEN: usize = 256 << 10;

/// The bytes that an operation moves: some files, each without the zeroes at its end, which a log has in
/// advance.
pub(super) struct Files(Vec<(PathBuf, u64)>);

impl Files {
    /// The file at `path`, or those in that directory whose names end with one of `suffixes`.
    pub(super) fn at(path: &Path, suffixes: &[&str]) -> Result<Files> {
        let mut paths = vec![path.to_owned()];
        if path.is_dir() {
            paths = fs::read_dir(path)?.map(|entry| Ok(entry?.path())).collect::<Result<_>>()?;
            paths.retain(|path| suffixes.iter().any(|suffix| path.to_string_lossy().ends_with(suffix)));
        }
        ensure!(!paths.is_empty(), "{} has no file with {suffixes:?}", path.display());
        paths.into_iter().map(|path| Ok((path.clone(), used_len(&path)?))).collect::<Result<_>>().map(Files)
    }

    pub(super) fn len(&self) -> u64 {
        self.0.iter().map(|(_, len)| len).sum()
    }

    fn copy_into(&self, into: &mut impl Write) -> io::Result<()> {
        self.0.iter().try_for_each(|(path, len)| copy(File::open(path)?.take(*len), into))
    }

    /// Reads the bytes into a buffer.
    pub(super) fn read(&self) -> Result<Duration> {
        time(|| Ok(self.copy_into(&mut io::sink())?))
    }

    /// Copies the bytes into a new file, and syncs that.
    pub(super) fn copy(&self) -> Result<Duration> {
        time_new_file(|file| self.copy_into(file))
    }

    /// Like [`copy`](Self::copy), through a TCP connection between two threads.
    pub(super) fn send(&self) -> Result<Duration> {
        time_new_file(|file| {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
            let mut connection = TcpStream::connect(listener.local_addr()?)?;
            thread::scope(|scope| {
                let sender = scope.spawn(move || self.copy_into(&mut connection));
                copy(listener.accept()?.0, file)?;
                sender.join().expect("a copy does not panic")
            })
        })
    }
}

/// The length of a file without the zeroes at its end, in whole pages of a log.
fn used_len(path: &Path) -> Result<u64> {
    const ZEROES: [u8; 512] = [0; 512];
    let bytes = fs::read(path)?;
    let last_used = bytes.chunks(ZEROES.len()).rposition(|page| *page != ZEROES[..page.len()]);
    Ok(last_used.map_or(0, |page| bytes.len().min((page + 1) * ZEROES.len())) as u64)
}

/// Unlike `io::copy`, this never lets the file system share the blocks in place of copying them.
fn copy(mut from: impl Read, into: &mut impl Write) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_LEN];
    loop {
        match from.read(&mut buffer)? {
            0 => return Ok(()),
            count => into.write_all(&buffer[..count])?,
        }
    }
}

pub(super) fn time(work: impl FnOnce() -> Result<()>) -> Result<Duration> {
    let begun = Instant::now();
    work()?;
    Ok(begun.elapsed())
}

/// The time until a new file that `fill` writes is durable.
fn time_new_file(fill: impl FnOnce(&mut File) -> io::Result<()>) -> Result<Duration> {
    let directory = tempfile::tempdir()?;
    time(|| {
        let mut file = File::create(directory.path().join("copy"))?;
        fill(&mut file)?;
        file.sync_data()?;
        Ok(File::open(&directory)?.sync_all()?)
    })
}

/// Syncs all files below a directory, and drops them from the page cache. So every reader begins at the disk.
pub(super) fn evict(directory: &Path) -> Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            evict(&path)?;
        } else if let Ok(file) = File::open(&path) {
            // What does not open is a socket, or a file that a member has just deleted.
            file.sync_data()?;
            fadvise(&file, 0, None, Advice::DontNeed)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_floor_moves_a_log_without_the_zeroes_at_its_end() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("1.log"), [&[0; 512][..], &[1; 600], &[0; 4096]].concat()).unwrap();
        fs::write(directory.path().join("2.log"), [1; 3]).unwrap();
        fs::write(directory.path().join("other"), [1; 9]).unwrap();
        let files = Files::at(directory.path(), &[".log"]).unwrap();
        let mut moved = Vec::new();
        files.copy_into(&mut moved).unwrap();
        assert_eq!((files.len(), moved.len()), (1539, 1539));
        files.send().unwrap();
        assert!(Files::at(directory.path(), &[".codex"]).is_err());
    }
}
