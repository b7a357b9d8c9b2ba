//! What a caller presents to open or create a repository.

use super::master::MasterKey;
use coffer_stdx::error::Context;
use coffer_stdx::secret::MASK;
use coffer_stdx::{Error, Result};
use std::fmt;
use std::io::Read;
use std::path::Path;

/// Longest passphrase, and largest key file.
pub const MAX_PASSPHRASE_BYTES: usize = 4 << 10;

/// Anything but `None` demands an encrypted repository, and `None` a plain one.
#[derive(Debug, Clone, Default)]
pub enum Credential {
    /// The repository is not encrypted.
    #[default]
    None,
    /// Unwraps the master key from a key object, which takes one Argon2id run.
    Passphrase(Passphrase),
    /// The master key itself, from [`crate::Repository::master_key`].
    MasterKey(MasterKey),
}

/// A passphrase, or the content of a key file.
#[derive(Clone)]
pub struct Passphrase(pub(super) Vec<u8>);

impl fmt::Debug for Passphrase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(MASK)
    }
}

impl Passphrase {
    pub(super) fn check(&self) -> Result<()> {
        if (1..=MAX_PASSPHRASE_BYTES).contains(&self.0.len()) {
            return Ok(());
        }
        Err(Error::invalid(format!("an encryption passphrase or key file must have 1 to {MAX_PASSPHRASE_BYTES} bytes")))
    }
}

impl Credential {
    /// The UTF-8 bytes of `text`, without trimming or normalization.
    pub fn passphrase(text: &str) -> Credential {
        Credential::Passphrase(Passphrase(text.as_bytes().to_vec()))
    }

    /// The content of a file as the passphrase, without one trailing line ending. Blocks while it reads.
    pub fn key_file(path: &Path) -> Result<Credential> {
        let read = || {
            // Opening a FIFO would block.
            if !std::fs::metadata(path)?.is_file() {
                return Err(Error::invalid("it is not a regular file"));
            }
            let mut bytes = Vec::new();
            std::fs::File::open(path)?.take(MAX_PASSPHRASE_BYTES as u64 + 3).read_to_end(&mut bytes)?;
            let content = bytes.strip_suffix(b"\r\n").or_else(|| bytes.strip_suffix(b"\n")).unwrap_or(&bytes);
            let passphrase = Passphrase(content.to_vec());
            passphrase.check().map(|()| Credential::Passphrase(passphrase))
        };
        read().context(|| format!("cannot use the encryption key file '{}'", path.display()))
    }

    /// The 32 bytes of a master key.
    pub fn master_key(bytes: &[u8]) -> Result<Credential> {
        MasterKey::from_bytes(bytes).map(Credential::MasterKey)
    }
}
