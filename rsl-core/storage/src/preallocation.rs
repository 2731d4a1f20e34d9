//! Preallocated space after the records of a log. A sync is faster if the append allocates no disk blocks and
//! does not extend the file.

use std::io;

use super::disk::DiskFile;
use crate::types::MemberId;

/// The least disk space, in bytes, to reserve for a log at a time. The amount grows with the file, so that a
/// thousand idle sets do not reserve gigabytes.
const MIN_RESERVATION: u64 = 64 * 1024;
/// The most disk space to reserve at a time.
const MAX_RESERVATION: u64 = 4 * 1024 * 1024;

/// The minimum number of zero bytes to preallocate once a log holds a linked vote (one that identifies its
/// predecessor). The amount grows with the file, so that idle sets use little disk space.
const MIN_ZEROES: u64 = 16 * 1024;

/// In a large log, the usual step is multiplied by this factor. Each step costs a commit of the file system's
/// journal. A still larger one would gain no throughput, and its writes would wait longer.
const GROWTH: u64 = 4;
/// The factor for records of 1 to 4 KiB, so that far fewer than 1% of the writes wait for zeroing. Shorter
/// records reach that share with [`GROWTH`], and longer ones with no step that is worth its wait.
pub(super) const MAX_GROWTH: u64 = 32;

/// The least and the most bytes of zeroes in one write.
const MIN_PIECE: u64 = 32 * 1024;
const MAX_PIECE: usize = 256 * 1024;

/// The number of flushes for which the log stops preallocating zeroes after several records have queued up
/// for writing. The pause should not be short, because removing and rewriting the zeroes costs as much as
/// several syncs. It should not be long either: records queue up at every disk stall, so a busy log would
/// rarely get the faster syncs that zeroes allow.
const PAUSE_FLUSHES: u32 = 16;

/// Tracks the space that is preallocated at the end of a log file.
///
/// By default the file system only reserves blocks, and the file still ends with its last record [STOR-10].
/// Filling the space with zeroes makes syncs even faster, because the file size does not change.
///
/// Zeroes are safe only in clusters without legacy members [DEC-20]. A legacy replica that took over the
/// directory after a crash would send the zeroes to its peers, and those peers would fail. A file with a
/// linked vote gets zeroes by default, because a legacy replica cannot read that file anyway.
#[derive(Debug)]
pub struct Preallocation {
    /// The file offset up to which disk blocks are reserved.
    reserved_until: u64,
    /// The file offset at which the preallocated zeroes end.
    zeroed_until: u64,
    /// Whether the file holds a durable linked vote. Such a vote tells a restarting replica that later
    /// records may have been written over preallocated zeroes.
    is_linked: bool,
    /// The number of flushes left until zeroes are preallocated again.
    paused_flushes: u32,
    /// Whether zeroes of this file were removed unused. Records can queue up behind a large step, which would
    /// then be removed and written again and again, so the file gets no further one.
    has_wasted_zeroes: bool,
    /// The number of zero bytes to preallocate at a time. With 0, disk blocks are only reserved, until the
    /// file holds a linked vote.
    zeroes: usize,
    /// A value derived from the member id, so that the members preallocate at different times. In a long log,
    /// the number of zeroes written at a time is reduced by the fraction `stagger / 32`.
    stagger: u64,
}

impl Preallocation {
    /// The number of zero bytes that a replica preallocates at a time while the log file is still short.
    pub const ZEROES: usize = 128 * 1024;

    /// Creates the preallocation state of a file that ends at `end`.
    #[must_use]
    pub const fn new(end: u64, zeroes: usize) -> Preallocation {
        Preallocation {
            reserved_until: end,
            zeroed_until: end,
            is_linked: false,
            paused_flushes: 0,
            has_wasted_zeroes: false,
            zeroes,
            stagger: 0,
        }
    }

    /// Derives the size of the preallocation step from the member id. The members then preallocate zeroes at
    /// different log entries. While one member is busy zeroing, the others can still form a majority.
    pub(super) fn stagger(&mut self, member: MemberId) {
        self.stagger = member.as_bytes().iter().map(|byte| u64::from(*byte)).sum::<u64>() % 8;
    }

    /// Resets the preallocation state for a new log file.
    pub(super) const fn start_file(&mut self) {
        self.reserved_until = 0;
        self.zeroed_until = 0;
        self.is_linked = false;
        self.has_wasted_zeroes = false;
    }

    /// Suspends the preallocation of zeroes for [`PAUSE_FLUSHES`] flushes.
    pub(super) const fn pause(&mut self) {
        self.paused_flushes = PAUSE_FLUSHES;
    }

    /// Notes that all records are durable. `is_linked` says whether the last record is a linked vote.
    pub(super) const fn flushed(&mut self, is_linked: bool) {
        self.is_linked |= is_linked;
        self.paused_flushes = self.paused_flushes.saturating_sub(1);
    }

    /// Returns whether records are written over preallocated zeroes. In that mode a power failure may keep
    /// any subset of the last record's pages, not just a prefix.
    pub(super) const fn is_zeroed(&self) -> bool {
        (self.zeroes > 0 || self.is_linked) && self.paused_flushes == 0
    }

    /// Preallocates space before a write from `start` to `end`.
    ///
    /// # Errors
    /// When the device fails while it writes zeroes.
    pub fn reserve(&mut self, file: &dyn DiskFile, start: u64, end: u64) -> io::Result<()> {
        if self.is_zeroed() {
            return self.zero(file, start, end);
        }
        if self.zeroed_until > start {
            self.has_wasted_zeroes = true;
            self.release(file, start)?;
        }
        self.reserve_blocks(file, end);
        Ok(())
    }

    fn reserve_blocks(&mut self, file: &dyn DiskFile, end: u64) {
        if end > self.reserved_until {
            let step = end.next_power_of_two().clamp(MIN_RESERVATION, MAX_RESERVATION);
            self.reserved_until = end.next_multiple_of(step);
            file.reserve(self.reserved_until);
        }
    }

    /// The factor of the step in a large log.
    const fn growth(&self, record_length: u64, usual_step: u64) -> u64 {
        if record_length > usual_step / 4 {
            1
        } else if record_length > usual_step / 32
            || record_length <= usual_step / 128
            || self.has_wasted_zeroes
        {
            GROWTH
        } else {
            MAX_GROWTH
        }
    }

    /// Writes more zeroes after the record at `start..end`, if that record passes the end of the present
    /// ones.
    fn zero(&mut self, file: &dyn DiskFile, start: u64, end: u64) -> io::Result<()> {
        if end <= self.zeroed_until {
            return Ok(());
        }
        let (min_step, usual_step) = match self.zeroes as u64 {
            // No amount is configured. The zeroes are used because the file has a linked vote.
            0 => (MIN_ZEROES, Preallocation::ZEROES as u64),
            configured => (configured, configured),
        };
        let record_length = end - start;
        let is_large_file = start >= usual_step;
        // The number of zeroes to write grows with the file.
        let mut step = if is_large_file {
            (self.growth(record_length, usual_step) * usual_step).min(GROWTH * start)
        } else {
            start.max(min_step)
        };

        if record_length > step / 4 {
            // For a long record, writing the bytes takes most of the time. Writing zeroes first would double
            // that time.
            self.reserve_blocks(file, end);
            self.zeroed_until = end;
            return Ok(());
        }

        // Each member zeroes a slightly different amount, so that they run out at different entries.
        if is_large_file {
            step -= step / 32 * self.stagger;
        }
        match write_zeroes_in_pieces(file, end, step, 8 * record_length) {
            Ok(()) => self.zeroed_until = end + step,
            // The zeroes do not fit on the disk, but the record alone may fit. Continue without the zeroes.
            Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                self.has_wasted_zeroes = true;
                file.set_len(start)?;
                self.zeroed_until = end;
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Releases the preallocated space after `end`. If that space was filled with zeroes, the truncation is
    /// synced.
    ///
    /// # Errors
    /// When the device fails.
    pub(super) fn release(&mut self, file: &dyn DiskFile, end: u64) -> io::Result<()> {
        let has_zeroes = self.zeroed_until > end;
        if self.reserved_until <= end && !has_zeroes {
            return Ok(());
        }
        file.set_len(end)?;
        self.reserved_until = end;
        self.zeroed_until = end;
        // Sync only if zeroes were cut off. Releasing blocks that were only reserved does not change the file
        // size, and needs no sync.
        if has_zeroes { file.sync() } else { Ok(()) }
    }
}

/// Writes `count` zeroes at `offset`, for short records.
pub(super) fn write_zeroes(file: &dyn DiskFile, offset: u64, count: u64) -> io::Result<()> {
    write_zeroes_in_pieces(file, offset, count, MIN_PIECE)
}

/// Writes `count` zeroes at `offset`, about `piece` bytes at a time. Linux caches the range in units of that
/// size. Large units are quicker to fill, but each later write or sync has to visit every block of its unit.
fn write_zeroes_in_pieces(file: &dyn DiskFile, offset: u64, count: u64, piece: u64) -> io::Result<()> {
    static ZEROES: [u8; MAX_PIECE] = [0; _];
    let piece = usize::try_from(piece.max(MIN_PIECE).next_power_of_two()).unwrap_or(MAX_PIECE).min(MAX_PIECE);
    for written in (0..count).step_by(piece) {
        let remaining = usize::try_from(count - written).unwrap_or(usize::MAX);
        file.write_at(offset + written, &ZEROES[..remaining.min(piece)])?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;
    use crate::format::ReadAt;

    /// Notes up to where blocks are reserved, in KiB.
    #[derive(Default)]
    struct Reservations(Mutex<Vec<u64>>);

    impl ReadAt for Reservations {
        fn size(&self) -> io::Result<u64> {
            unreachable!()
        }

        fn read_at(&self, _: u64, _: &mut [u8]) -> io::Result<usize> {
            unreachable!()
        }
    }

    impl DiskFile for Reservations {
        fn write_at(&self, _: u64, _: &[u8]) -> io::Result<()> {
            unreachable!()
        }

        fn set_len(&self, _: u64) -> io::Result<()> {
            unreachable!()
        }

        fn sync(&self) -> io::Result<()> {
            unreachable!()
        }

        fn reserve(&self, end: u64) {
            self.0.lock().unwrap().push(end / 1024);
        }
    }

    /// A short log takes little space, and a long one is rarely extended.
    #[test]
    fn reserved_space_grows_with_the_log() {
        let (file, mut preallocation) = (Reservations::default(), Preallocation::new(0, 0));
        for start in (0..12 << 20).step_by(512) {
            preallocation.reserve(&file, start, start + 512).unwrap();
        }
        assert_eq!(*file.0.lock().unwrap(), [64, 128, 256, 512, 1024, 2048, 4096, 8192, 12_288]);
    }
}
