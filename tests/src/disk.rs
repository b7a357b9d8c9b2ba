//! Small disks that can be filled or made to fail. Requires permission to mount file systems.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A file system in memory, unmounted when dropped.
#[derive(Debug)]
pub struct SmallDisk(pub PathBuf);

impl SmallDisk {
    /// Mount a disk of `mib` MiB. `None` if this user may not mount.
    pub fn mount(at: &Path, mib: u32) -> Option<SmallDisk> {
        std::fs::create_dir_all(at).ok()?;
        let size = format!("size={mib}m");
        mount(&["-t", "tmpfs", "-o", &size, "none"], at).then(|| SmallDisk(at.to_owned()))
    }

    /// Remount the disk read-only, as the kernel does with a broken disk, or writable again.
    pub fn set_read_only(&self, on: bool) -> anyhow::Result<()> {
        let option = if on { "remount,ro" } else { "remount,rw" };
        anyhow::ensure!(mount(&["-o", option], &self.0), "cannot {option} {}", self.0.display());
        Ok(())
    }

    /// Fill all remaining space.
    pub fn fill(&self) -> anyhow::Result<()> {
        let mut file = std::fs::File::create(self.0.join("filler"))?;
        let refused = loop {
            if let Err(error) = file.write_all(&[7; 4096]) {
                break error;
            }
        };
        anyhow::ensure!(refused.kind() == std::io::ErrorKind::StorageFull, "{refused}");
        Ok(())
    }

    /// Free the space that [`SmallDisk::fill`] used.
    pub fn empty(&self) -> anyhow::Result<()> {
        Ok(std::fs::remove_file(self.0.join("filler"))?)
    }
}

fn mount(arguments: &[&str], at: &Path) -> bool {
    Command::new("mount").args(arguments).arg(at).status().is_ok_and(|status| status.success())
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}
