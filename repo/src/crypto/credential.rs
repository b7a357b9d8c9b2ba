//! The credentials that open or create a repository.

use super::master::MasterKey;
use coffer_stdx::error::Context;
use coffer_stdx::secret::MASK;
use coffer_stdx::{Error, Result};
use std::fmt;
use std::io::Read;
use std::path::Path;
use zeroize::Zeroizing;

/// Maximum length of a passphrase, including one in a key file.
pub const MAX_PASSPHRASE_BYTES: usize = 4 << 10;
/// Bytes read from a key file: more than the longest passphrase in UTF-16 with a byte order mark and line ending.
const KEY_FILE_READ_BYTES: usize = 2 * MAX_PASSPHRASE_BYTES + 16;
const UTF8_BOM: &[u8] = "\u{feff}".as_bytes();

type Secret = Zeroizing<Vec<u8>>;

/// A repository credential. `None` requires a plain repository, and every other variant an encrypted one.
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

/// A passphrase, or the content of a key file. It is wiped when it is dropped.
#[derive(Clone)]
pub struct Passphrase {
    /// The passphrase used to wrap a new key object.
    pub(super) bytes: Secret,
    /// Other interpretations of a key file, used only to open existing key objects.
    alternatives: Vec<Secret>,
}

impl fmt::Debug for Passphrase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(MASK)
    }
}

impl Passphrase {
    fn of_file(content: &[u8]) -> Passphrase {
        let secret = |bytes: &[u8]| Zeroizing::new(without_line_ending(bytes).to_vec());
        let decoded = match content {
            [0xff, 0xfe, units @ ..] => from_utf16(units, u16::from_le_bytes),
            [0xfe, 0xff, units @ ..] => from_utf16(units, u16::from_be_bytes),
            _ => content.strip_prefix(UTF8_BOM).map(|text| Zeroizing::new(text.to_vec())),
        };
        let bytes = secret(decoded.as_ref().map_or(content, |text| text));
        // Also try the raw bytes, which Coffer 0.1.0 used, and the trimmed text, in case retyping added white space.
        let mut alternatives = vec![secret(content), secret(bytes.trim_ascii())];
        alternatives.retain(|other| *other != bytes && !other.is_empty());
        Passphrase { bytes, alternatives }
    }

    /// The passphrase variants to try on an existing key object, in order.
    pub(super) fn variants(&self) -> impl Iterator<Item = &[u8]> {
        std::iter::once(&self.bytes).chain(&self.alternatives).map(|bytes| &bytes[..])
    }

    pub(super) fn check(&self) -> Result<()> {
        if (1..=MAX_PASSPHRASE_BYTES).contains(&self.bytes.len()) {
            return Ok(());
        }
        Err(Error::invalid(format!("an encryption passphrase or key file must have 1 to {MAX_PASSPHRASE_BYTES} bytes")))
    }
}

fn without_line_ending(bytes: &[u8]) -> &[u8] {
    bytes.strip_suffix(b"\r\n").or_else(|| bytes.strip_suffix(b"\n")).unwrap_or(bytes)
}

/// The text in UTF-8; `None` if the bytes are not UTF-16.
fn from_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Option<Secret> {
    let (pairs, []) = bytes.as_chunks() else { return None };
    let mut text = Zeroizing::new(Vec::with_capacity(3 * pairs.len()));
    for character in char::decode_utf16(pairs.iter().copied().map(unit)) {
        text.extend_from_slice(character.ok()?.encode_utf8(&mut [0; 4]).as_bytes());
    }
    Some(text)
}

impl Credential {
    /// A passphrase made of the UTF-8 bytes of `text`, without trimming or normalization.
    pub fn passphrase(text: &str) -> Credential {
        Credential::Passphrase(Passphrase { bytes: Zeroizing::new(text.as_bytes().to_vec()), alternatives: Vec::new() })
    }

    /// Reads a passphrase from a file (blocking) and strips one trailing line ending. A file with a byte order mark is
    /// decoded first, so that typing its text gives the same passphrase.
    pub fn key_file(path: &Path) -> Result<Credential> {
        let read = || {
            // Opening a FIFO would block.
            if !std::fs::metadata(path)?.is_file() {
                return Err(Error::invalid("it is not a regular file"));
            }
            let mut bytes = Zeroizing::new(Vec::with_capacity(KEY_FILE_READ_BYTES + 1));
            std::fs::File::open(path)?.take(KEY_FILE_READ_BYTES as u64).read_to_end(&mut bytes)?;
            let passphrase = Passphrase::of_file(&bytes);
            passphrase.check().map(|()| Credential::Passphrase(passphrase))
        };
        read().context(|| format!("cannot use the encryption key file '{}'", path.display()))
    }

    /// Why retyping the text shown by an editor would not reproduce this passphrase; `None` if retyping works or the
    /// passphrase is binary.
    pub fn typing_hazard(&self) -> Option<&'static str> {
        const QUOTES: [char; 13] = ['"', '\'', '`', '“', '”', '„', '‘', '’', '‚', '«', '»', '‹', '›'];
        let Credential::Passphrase(Passphrase { bytes, .. }) = self else { return None };
        let is_invisible = |c: char| c.is_control() || matches!(c, '\u{a0}' | '\u{200b}'..='\u{200f}' | '\u{feff}');
        match std::str::from_utf8(bytes) {
            Ok(text) if text.trim() != text => Some("begins or ends with white space or an empty line"),
            Ok(text) if text.starts_with(QUOTES) && text.trim_end_matches([',', ';', ')', ' ']).ends_with(QUOTES) => {
                Some("is enclosed in quotes")
            }
            Ok(text) if text.contains(|c| matches!(c, '\u{300}'..='\u{36f}')) => {
                Some("has accents that are stored apart from their letters")
            }
            Ok(text) if text.contains(is_invisible) => Some("contains line breaks or invisible characters"),
            Err(_) if !bytes.trim_ascii().iter().any(u8::is_ascii_control) => Some("is not UTF-8 text"),
            Ok(_) | Err(_) => None,
        }
    }

    /// A credential made from the 32 bytes of a master key.
    pub fn master_key(bytes: &[u8]) -> Result<Credential> {
        MasterKey::from_bytes(bytes).map(Credential::MasterKey)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crypto::KeyObject;

    const TEXT: &str = "grüne wiese";

    fn saved_by_editors() -> [Vec<u8>; 3] {
        let marked = format!("\u{feff}{TEXT}\r\n");
        let utf16 = |bytes: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(bytes).collect();
        [marked.as_bytes().to_vec(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)]
    }

    #[test]
    fn a_key_file_with_a_byte_order_mark_holds_its_text() {
        for content in saved_by_editors() {
            assert_eq!(*Passphrase::of_file(&content).bytes, TEXT.as_bytes());
        }
        let binary = [0xff, 0xfe, 0x00, 0xd8, 0x01, 0x00];
        assert_eq!(*Passphrase::of_file(&binary).bytes, binary);
    }

    #[tokio::test]
    async fn a_key_that_was_wrapped_with_the_undecoded_file_still_opens() {
        let master = MasterKey::generate().unwrap();
        for content in &saved_by_editors()[..2] {
            let old = Passphrase { bytes: without_line_ending(content).to_vec().into(), alternatives: Vec::new() };
            let key = KeyObject::wrap(&master, &old).await.unwrap();
            let opened = key.unwrap_with(&Passphrase::of_file(content)).await.unwrap();
            assert_eq!(opened.unwrap().reveal(), master.reveal());
        }
    }

    #[test]
    fn white_space_in_a_key_file_counts_but_is_also_tried_without() {
        let spellings =
            |content: &[u8]| Passphrase::of_file(content).variants().map(<[u8]>::to_vec).collect::<Vec<_>>();
        assert_eq!(spellings(b"key \n\n"), [&b"key \n"[..], b"key"]);
        assert_eq!(spellings(b"key\r\n"), [b"key"]);
    }

    #[test]
    fn text_that_cannot_be_typed_as_it_looks_is_pointed_out() {
        let hazard = |content: &[u8]| Credential::Passphrase(Passphrase::of_file(content)).typing_hazard();
        for content in [&b"key \n"[..], b"key\n\n", b" key", b"key\r", b"k\0e\0y\0", b"gr\xfcn\n"] {
            assert!(hazard(content).is_some(), "{content:?}");
        }
        for content in ["'key'", "“key”", "`key`", "\"key\",", "„key“;", "ho\u{308}rse"] {
            assert!(hazard(content.as_bytes()).is_some(), "{content}");
        }
        for content in [&b"two words\r\n"[..], b"\x01\xfc\x80"] {
            assert_eq!(hazard(content), None, "{content:?}");
        }
    }
}
