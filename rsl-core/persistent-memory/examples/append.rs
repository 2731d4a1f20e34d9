//! How long it takes to make a 512-byte record durable. Argument: a directory in persistent memory, or in
//! ordinary memory such as /dev/shm, where it shows the cost of the instructions alone.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rsl_core_storage::{Disk, OpenMode};
use rsl_persistent_memory::PersistentMemory;

const RECORD: usize = 512;
const COUNT: usize = 40_000;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let directory = std::env::args().nth(1).ok_or("usage: append DIRECTORY")?;
    let path = Path::new(&directory).join("append.tmp");
    for (name, disk) in [
        ("persistent memory", PersistentMemory::new()),
        ("ordinary memory, which loses the record with the power", PersistentMemory::simulated()),
    ] {
        let measured = measure(&disk, &path);
        std::fs::remove_file(&path)?;
        match measured {
            Ok([half, most]) => println!("{name}: p50 {half:?}, p99 {most:?}"),
            Err(error) => println!("{name}: {error}"),
        }
    }
    Ok(())
}

/// The median and the 99th percentile.
fn measure(disk: &dyn Disk, path: &Path) -> std::io::Result<[Duration; 2]> {
    let file: Arc<dyn rsl_core_storage::DiskFile> = disk.open(path, OpenMode::Create)?;
    file.write_at(0, &vec![0; RECORD * COUNT])?;
    file.sync()?;
    let record = [0x5A; RECORD];
    let mut took = Vec::with_capacity(COUNT);
    for number in 0..COUNT {
        let started = Instant::now();
        file.write_at((number * RECORD) as u64, &record)?;
        file.sync()?;
        took.push(started.elapsed());
    }
    took.sort_unstable();
    Ok([took[COUNT / 2], took[COUNT * 99 / 100]])
}
