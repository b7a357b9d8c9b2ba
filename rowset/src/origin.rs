//! The trait through which a tablet's files are opened.

use crate::meta::DataFile;
use coffer_stdx::{Error, Result};
use std::fmt::Debug;
use std::fs::File;
use std::path::PathBuf;

/// Opens the files of one tablet.
pub trait Origin: Debug + Send + Sync {
    /// Open a file whose bytes have been checked against its hash.
    fn open(&self, file: &DataFile) -> Result<File>;

    /// Called when reading `file` failed. Returns the error to report.
    fn failed(&self, _file: &DataFile, error: Error) -> Error {
        error
    }
}

/// A directory whose files were verified as they were downloaded.
#[derive(Debug)]
pub struct Directory(pub PathBuf);

impl Origin for Directory {
    fn open(&self, file: &DataFile) -> Result<File> {
        Ok(File::open(self.0.join(&file.name))?)
    }
}
