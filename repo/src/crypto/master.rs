//! The master key of a repository, and everything that HKDF-SHA256 derives from it.

use crate::format::checksum::parse_hex;
use coffer_stdx::secret::MASK;
use coffer_stdx::{Error, Result};
use ring::aead::{AES_256_GCM, LessSafeKey, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::hmac;
use ring::rand::{SecureRandom, SystemRandom};
use std::fmt;
use zeroize::Zeroizing;

pub(super) const KEY_BYTES: usize = 32;

/// A repository's master key: 32 random bytes generated at its creation and never changed. Each copy is wiped on drop.
#[derive(Clone)]
pub struct MasterKey(Box<Zeroizing<[u8; KEY_BYTES]>>);

impl fmt::Debug for MasterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(MASK)
    }
}

impl MasterKey {
    /// The key is boxed so that moving it leaves no copies behind.
    fn new(bytes: [u8; KEY_BYTES]) -> MasterKey {
        MasterKey(Box::new(Zeroizing::new(bytes)))
    }

    pub(crate) fn generate() -> Result<MasterKey> {
        random().map(MasterKey::new)
    }

    /// Rebuilds a key from the output of [`MasterKey::reveal`].
    pub fn from_bytes(bytes: &[u8]) -> Result<MasterKey> {
        let wrong = |_| Error::invalid(format!("a master key has {KEY_BYTES} bytes, not {}", bytes.len()));
        bytes.try_into().map(MasterKey::new).map_err(wrong)
    }

    /// Rebuilds a key from the output of [`MasterKey::reveal_hex`].
    pub fn from_hex(text: &str) -> Result<MasterKey> {
        parse_hex(text).map(MasterKey::new).ok_or_else(|| Error::invalid("a master key is 64 lower-case hex digits"))
    }

    /// The raw key bytes, which must never be logged or sent to a broker.
    pub fn reveal(&self) -> &[u8] {
        &self.0[..]
    }

    /// Like [`MasterKey::reveal`], as hex text.
    pub fn reveal_hex(&self) -> String {
        hex(self.reveal())
    }

    /// A public fingerprint, used to distinguish a wrong key from damaged data.
    pub(crate) fn id(&self) -> Result<String> {
        Ok(hex(&self.derive(&[], &[b"coffer key id"])?[..16]))
    }

    /// The encryption key for one write of one object. `path` is relative to the repository's folder.
    pub(super) fn object_key(&self, salt: &[u8], path: &str) -> Result<LessSafeKey> {
        cipher(&*self.derive(salt, &[b"coffer object ", path.as_bytes()])?)
    }

    /// The key that authenticates key objects.
    pub(super) fn mac_key(&self) -> Result<hmac::Key> {
        Ok(hmac::Key::new(hmac::HMAC_SHA256, &self.derive(&[], &[b"coffer key object"])?[..]))
    }

    fn derive(&self, salt: &[u8], info: &[&[u8]]) -> Result<Zeroizing<[u8; KEY_BYTES]>> {
        let mut key = Zeroizing::new([0; KEY_BYTES]);
        let secret = Salt::new(HKDF_SHA256, salt).extract(self.reveal());
        let filled = secret.expand(info, HKDF_SHA256).and_then(|output| output.fill(&mut key[..]));
        filled.map(|()| key).map_err(|_| Error::bug("HKDF refused to derive a key"))
    }
}

pub(super) fn cipher(key: &[u8; KEY_BYTES]) -> Result<LessSafeKey> {
    UnboundKey::new(&AES_256_GCM, key).map(LessSafeKey::new).map_err(|_| Error::bug("AES-256-GCM refused its key"))
}

pub(super) fn random<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0; N];
    SystemRandom::new()
        .fill(&mut bytes)
        .map_err(|_| Error::unavailable("the system's random number generator failed"))?;
    Ok(bytes)
}

pub(super) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
