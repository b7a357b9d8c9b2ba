//! Simulated disks that lose unsynced data on a power cut. `tests/powercut/powercut.c` describes the model.

use anyhow::{Context, ensure};
use std::collections::HashMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// Which unsynced changes a power cut loses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    /// All unsynced changes are lost.
    All,
    /// Unsynced file contents are lost, but all directory entries survive, as after a periodic journal commit.
    Bytes,
}

/// Treats each folder of a directory as a simulated disk.
#[derive(Debug)]
pub struct Power {
    disks: PathBuf,
    /// A temporary directory for the `LD_PRELOAD` library and, per disk, its record of the synced files and
    /// directories.
    records_dir: TempDir,
}

impl Power {
    /// Make each existing folder in `disks` a simulated disk whose current contents are durable.
    pub fn new(disks: &Path) -> anyhow::Result<Power> {
        let power =
            Power { disks: disks.to_owned(), records_dir: tempfile::Builder::new().prefix("coffer-power-").tempdir()? };
        let source = crate::crate_dir().join("powercut/powercut.c");
        let mut cc = Command::new("cc");
        cc.args(["-Wall", "-Wextra", "-Werror", "-O1", "-shared", "-fPIC", "-o"]).arg(power.library()).arg(source);
        ensure!(cc.status().context("cc, which Rust links with")?.success(), "{cc:?}");
        for entry in fs::read_dir(disks)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                power.begin(&entry.file_name().to_string_lossy())?;
            }
        }
        Ok(power)
    }

    fn library(&self) -> PathBuf {
        self.records_dir.path().join("powercut.so")
    }

    pub fn environment(&self) -> Vec<(&'static str, PathBuf)> {
        let records = self.records_dir.path().to_owned();
        vec![("LD_PRELOAD", self.library()), ("POWERCUT_DISKS", self.disks.clone()), ("POWERCUT_RECORDS", records)]
    }

    /// Run a shell command on a disk.
    pub fn shell(&self, disk: &str, command: &str) -> anyhow::Result<()> {
        let mut shell = Command::new("sh");
        shell.args(["-ec", command]).current_dir(self.disks.join(disk)).envs(self.environment());
        ensure!(shell.status()?.success(), "{command}");
        Ok(())
    }

    /// Create the record of a disk's synced state, starting with the disk's current contents.
    fn begin(&self, disk: &str) -> anyhow::Result<()> {
        fs::create_dir(self.records_dir.path().join(disk))?;
        self.shell(disk, "sync -f .")
    }

    /// Cut the power of these disks simultaneously. `kill` must kill every process that uses them.
    pub fn cut(&self, disks: &[&str], loss: Loss, kill: impl FnOnce()) -> anyhow::Result<()> {
        let records = disks.iter().map(|disk| File::open(self.records_dir.path().join(disk)));
        let records: Vec<File> = records.collect::<Result<_, _>>()?;
        // Lock each disk's record. This blocks further syncs, so no write is acknowledged while processes are killed.
        records.iter().try_for_each(File::lock)?;
        kill();
        drop(records);
        for disk in disks {
            if loss == Loss::Bytes {
                self.shell(disk, "find . -type d -exec sync {} +")?;
            }
            let (record, place) = (self.records_dir.path().join(disk), self.disks.join(disk));
            fs::remove_dir_all(&place)?;
            recreate(&record, &fs::read_link(record.join("top"))?, &place, &mut HashMap::new())?;
            fs::remove_dir_all(&record)?;
            self.begin(disk)?;
        }
        Ok(())
    }
}

/// Recreate the synced file or directory `key` of `record` at `place`. Files in `put_before` become hard links.
fn recreate(record: &Path, key: &Path, place: &Path, put_before: &mut HashMap<PathBuf, PathBuf>) -> anyhow::Result<()> {
    let kept = record.join(key);
    if let Some(first) = put_before.get(key) {
        fs::hard_link(first, place)?;
    } else if kept.is_dir() {
        fs::create_dir(place)?;
        for entry in fs::read_dir(&kept)? {
            let entry = entry?;
            recreate(record, &fs::read_link(entry.path())?, &place.join(entry.file_name()), put_before)?;
        }
    } else {
        // A file that was never synced keeps its name but is empty.
        if kept.exists() {
            fs::rename(&kept, place)?
        } else {
            fs::write(place, "")?
        }
        put_before.insert(key.to_owned(), place.to_owned());
    }
    Ok(())
}
