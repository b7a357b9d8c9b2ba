//! Opens the files of a registered tablet for reading.
//!
//! A file's checksum is verified before the first read, and periodically afterwards. After a read error it is verified
//! again, and the tablet is marked bad only if the file is missing or its checksum differs. A transient disk or memory
//! error fails only that read.

use crate::tablet::store::TabletStore;
use crate::tablet::tablet::Pin;
use coffer_rowset::{DataFile, Origin};
use coffer_stdx::{Error, ErrorKind, Result};
use std::fs::File;
use std::sync::Arc;

#[derive(Debug)]
pub(crate) struct Pinned {
    store: Arc<TabletStore>,
    pin: Pin,
}

impl Pinned {
    pub(crate) fn origin(store: &Arc<TabletStore>, pin: Pin) -> Arc<dyn Origin> {
        Arc::new(Pinned { store: store.clone(), pin })
    }
}

impl Origin for Pinned {
    fn open(&self, file: &DataFile) -> Result<File> {
        self.pin.tablet().open_verified(file)
    }

    /// Handle a read error by verifying the file. If it is missing or corrupt, mark the tablet bad, unless the tablet
    /// was dropped or the file replaced in the meantime.
    fn failed(&self, file: &DataFile, error: Error) -> Error {
        let Pinned { store, pin } = self;
        let tablet = pin.tablet();
        let mut verdict = error;
        let doubtful = matches!(verdict.kind(), ErrorKind::Corrupt | ErrorKind::NotFound | ErrorKind::Unavailable);
        if doubtful && store.tablet(tablet.id()).is_some_and(|now| Arc::ptr_eq(&now, tablet)) {
            match tablet.verify(file) {
                Ok(()) => {}
                Err(found) if matches!(found.kind(), ErrorKind::Corrupt | ErrorKind::NotFound) => {
                    store.mark_file_bad(tablet, &file.name, found.message());
                    verdict = Error::corrupt(found.message());
                }
                Err(found) => verdict = found,
            }
        }
        Error::new(verdict.kind(), format!("tablet {}: {verdict}", tablet.id()))
    }
}
