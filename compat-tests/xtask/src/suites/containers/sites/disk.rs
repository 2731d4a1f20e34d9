//! A file system of the witness's own, which the check can fill. It needs root.

use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;
use tempfile::TempDir;

use crate::suites::containers::output_of;

/// Its image file is sparse. A disk with less than 1 GB of free space raises an alert.
const SIZE: u64 = 2 << 30;

pub(super) struct Disk {
    directory: TempDir,
}

impl Disk {
    pub(super) fn new() -> Result<Disk> {
        let disk = Disk { directory: tempfile::tempdir()? };
        let image = disk.directory.path().join("image");
        File::create(&image)?.set_len(SIZE)?;
        output_of(Command::new("mkfs.ext4").args(["-q", "-m", "0"]).arg(&image))?;
        fs::create_dir(disk.mount_point())?;
        output_of(Command::new("mount").args(["-o", "loop"]).arg(image).arg(disk.mount_point()))?;
        fs::create_dir(disk.volume())?;
        Ok(disk)
    }

    fn mount_point(&self) -> PathBuf {
        self.directory.path().join("mounted")
    }

    fn filler(&self) -> PathBuf {
        self.mount_point().join("filler")
    }

    /// The directory of the volume.
    pub(super) fn volume(&self) -> PathBuf {
        self.mount_point().join("volume")
    }

    pub(super) fn wipe(&self) -> Result<()> {
        fs::remove_dir_all(self.volume())?;
        Ok(fs::create_dir(self.volume())?)
    }

    /// Takes all free space. A further call takes what has become free since.
    pub(super) fn fill(&self) -> Result<()> {
        // This fails when it has taken nearly all.
        Command::new("fallocate").args(["--length", &SIZE.to_string()]).arg(self.filler()).output()?;
        let mut filler = File::options().append(true).open(self.filler())?;
        loop {
            match filler.write_all(&[0; 4096]) {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::StorageFull => return Ok(()),
                Err(error) => return Err(error.into()),
            }
        }
    }

    pub(super) fn free(&self) -> Result<()> {
        Ok(fs::remove_file(self.filler())?)
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if let Err(error) = output_of(Command::new("umount").arg(self.mount_point())) {
            println!("{error:#}");
        }
    }
}
