//! Encrypts (seals) repository secrets before they enter the metadata, with a key that is stored outside it.
//!
//! The key has its own file (option `metadata_key_file`) and is never replicated, exported or shown. All frontends need
//! the same key: a new cluster creates it, and the operator copies it to joining frontends, like the cluster secret. A
//! file may hold several keys, one per line; the first encrypts and all decrypt. The log, snapshots, traffic between
//! frontends, dumps and exports thus contain only `sealed:1:<id of the key>:<nonce and ChaCha20-Poly1305 in base64>`,
//! bound to the property's name. Plain text from before there was a key is read as is.
//!
//! The file belongs outside the metadata directory, so that a copy of that directory has no key. It is inside the
//! directory in older installations, or if the process had to create a key and could not write elsewhere. Keys from
//! both locations decrypt.
//!
//! The file is replaced atomically (write, fsync, rename). Losing every copy of the key loses only the sealed secrets,
//! which ALTER REPOSITORY can set again.

pub use crate::compat::in_keyring::*;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coffer_fe_meta::error::{Context, Error, ErrorKind, Result};
use coffer_stdx::fsx;
use coffer_stdx::secret::is_secret_key;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{SecureRandom, SystemRandom};
use std::collections::BTreeMap;
use std::fmt;
use std::io::Write;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::{PoisonError, RwLock};

pub const KEY_BYTES: usize = 32;
const MAX_KEYS: usize = 64;
const SEALED: &str = "sealed:1:";
const ID: &str = "coffer 2026-11 id of a metadata key";

pub struct Keyring {
    path: PathBuf,
    /// A second key file, read in addition to `path`.
    inner: Option<PathBuf>,
    keys: RwLock<Vec<Key>>,
}

#[derive(Clone, PartialEq, Eq)]
struct Key {
    id: String,
    bytes: [u8; KEY_BYTES],
}

/// Omits the keys.
impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Vault").field("path", &self.path).finish_non_exhaustive()
    }
}

impl Key {
    fn new(bytes: [u8; KEY_BYTES]) -> Key {
        let id = blake3::Hash::from_bytes(blake3::derive_key(ID, &bytes)).to_hex()[..8].to_owned();
        Key { id, bytes }
    }

    fn cipher(&self) -> Result<LessSafeKey> {
        let key =
            UnboundKey::new(&CHACHA20_POLY1305, &self.bytes).map_err(|_| Error::bug("a key of another length"))?;
        Ok(LessSafeKey::new(key))
    }
}

impl Keyring {
    /// A keyring for the key file at `path`. It is empty until [loaded](Self::load).
    pub fn at(path: PathBuf) -> Keyring {
        Keyring { path, inner: None, keys: RwLock::default() }
    }

    /// Also reads keys from `inner`, if that is a different file.
    pub fn or_at(self, inner: PathBuf) -> Keyring {
        Keyring { inner: Some(inner).filter(|inner| *inner != self.path), ..self }
    }

    /// Reads the key files. Returns false if there is no key.
    pub fn load(&self) -> Result<bool> {
        let mut found = read(&self.path)?;
        if let Some(inner) = &self.inner {
            found.extend(read(inner)?);
        }
        let some = !found.is_empty();
        if some {
            *self.keys.write().unwrap_or_else(PoisonError::into_inner) = found;
        }
        Ok(some)
    }

    /// Creates a key and writes it durably, for a cluster that has none.
    pub fn create(&self) -> Result<()> {
        let mut bytes = [0; KEY_BYTES];
        SystemRandom::new()
            .fill(&mut bytes)
            .map_err(|_| Error::unavailable("the system's random number generator failed"))?;
        let mut keys = self.keys.write().unwrap_or_else(PoisonError::into_inner);
        if keys.is_empty() {
            let key = Key::new(bytes);
            let path = match (write(&self.path, &key), &self.inner) {
                (Ok(()), _) => &self.path,
                (Err(error), None) => return Err(error),
                (Err(error), Some(inner)) => {
                    write(inner, &key)?;
                    let (wanted, file) = (self.path.display(), inner.display());
                    tracing::warn!(%error, "the metadata key is stored with the metadata that it protects: move \
                         {file} to {wanted}, on every frontend");
                    inner
                }
            };
            keys.push(key);
            tracing::info!(file = %path.display(), "created the metadata key, which encrypts repository secrets; \
                 keep a copy of it");
        }
        Ok(())
    }

    /// Instructions for obtaining a missing key.
    pub fn advice(&self) -> String {
        format!(
            "copy {} from a frontend that has it (mode 600, owned by the user of the process), or append its lines if \
             the file exists; no restart is needed",
            self.path.display()
        )
    }

    /// Whether there is a key to encrypt with.
    pub fn is_ready(&self) -> bool {
        !self.keys.read().unwrap_or_else(PoisonError::into_inner).is_empty()
    }

    /// The properties with every secret encrypted. Empty values are kept as is, because they remove a property.
    pub fn seal(&self, properties: &BTreeMap<String, String>) -> Result<BTreeMap<String, String>> {
        let sealed = |(name, value): (&String, &String)| {
            let value = if is_plain_secret(name, value) { self.sealed(name, value)? } else { value.clone() };
            Ok((name.clone(), value))
        };
        properties.iter().map(sealed).collect()
    }

    /// The properties with every secret decrypted.
    pub fn open(&self, properties: &BTreeMap<String, String>) -> Result<BTreeMap<String, String>> {
        let opened = |(name, value): (&String, &String)| {
            let value = match value.strip_prefix(SEALED).filter(|_| is_secret_key(name)) {
                Some(sealed) => self.opened(name, sealed)?,
                None => value.clone(),
            };
            Ok((name.clone(), value))
        };
        properties.iter().map(opened).collect()
    }

    /// Whether any property is encrypted with a key that this keyring lacks.
    pub fn lacks_key_of(&self, properties: &BTreeMap<String, String>) -> bool {
        let keys = self.keys.read().unwrap_or_else(PoisonError::into_inner);
        let sealed = properties.iter().filter(|(name, _)| is_secret_key(name)).filter_map(|(_, value)| id_of(value));
        sealed.into_iter().any(|id| !keys.iter().any(|key| key.id == id))
    }

    /// Whether any property is encrypted with a key other than the one that now encrypts.
    pub(crate) fn has_older_key(&self, properties: &BTreeMap<String, String>) -> bool {
        let keys = self.keys.read().unwrap_or_else(PoisonError::into_inner);
        let mut sealed = properties.values().filter_map(|value| id_of(value));
        keys.first().is_some_and(|newest| sealed.any(|id| id != newest.id))
    }

    fn sealed(&self, name: &str, value: &str) -> Result<String> {
        let key = self.keys.read().unwrap_or_else(PoisonError::into_inner).first().cloned();
        let key = key.ok_or_else(|| {
            Error::unavailable(format!(
                "the leading frontend has no key for secrets in the metadata: {}. If no frontend has one, create it \
                 with `cofferctl secret new --to FILE`",
                self.advice()
            ))
        })?;
        Ok(format!(
            "{SEALED}{}:{}",
            key.id,
            STANDARD.encode(seal_bytes(&key.bytes, name.as_bytes(), value.as_bytes())?)
        ))
    }

    fn opened(&self, name: &str, sealed: &str) -> Result<String> {
        let damaged = || {
            Error::corrupt(format!(
                "property {name} of a repository is damaged and cannot be decrypted; set it again with ALTER REPOSITORY"
            ))
        };
        let (id, encoded) = sealed.split_once(':').ok_or_else(damaged)?;
        let key = self.keys.read().unwrap_or_else(PoisonError::into_inner).iter().find(|key| key.id == id).cloned();
        let key = key.ok_or_else(|| {
            Error::unavailable(format!(
                "property {name} of a repository is encrypted with metadata key {id}, which this frontend does not \
                 have: {}. If it is lost, give the property again with ALTER REPOSITORY",
                self.advice()
            ))
        })?;
        let bytes = STANDARD.decode(encoded).map_err(|_| damaged())?;
        let plain = open_bytes(&key.bytes, name.as_bytes(), bytes).ok_or_else(damaged)?;
        String::from_utf8(plain).map_err(|_| damaged())
    }
}

pub fn is_plain_secret(name: &str, value: &str) -> bool {
    is_secret_key(name) && !value.is_empty() && id_of(value).is_none()
}

fn id_of(value: &str) -> Option<&str> {
    value.strip_prefix(SEALED)?.split_once(':').map(|(id, _)| id)
}

/// Encrypts `plain` with `about` as associated data. Returns the nonce followed by the ciphertext.
fn seal_bytes(key: &[u8; KEY_BYTES], about: &[u8], plain: &[u8]) -> Result<Vec<u8>> {
    let mut nonce = [0; NONCE_LEN];
    SystemRandom::new()
        .fill(&mut nonce)
        .map_err(|_| Error::unavailable("the system's random number generator failed"))?;
    let mut sealed = plain.to_vec();
    let cipher = Key::new(*key).cipher()?;
    cipher
        .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(about), &mut sealed)
        .map_err(|_| Error::limit("a secret is too long to be encrypted"))?;
    Ok([&nonce[..], &sealed].concat())
}

/// Decrypts the output of [`seal_bytes`]; `None` if it is malformed or the key or `about` differs.
fn open_bytes(key: &[u8; KEY_BYTES], about: &[u8], sealed: Vec<u8>) -> Option<Vec<u8>> {
    let (nonce, rest) = sealed.split_first_chunk::<NONCE_LEN>()?;
    let mut rest = rest.to_vec();
    let cipher = Key::new(*key).cipher().ok()?;
    let plain = cipher.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(about), &mut rest).ok()?;
    Some(plain.to_vec())
}

/// Reads the keys in a file; empty if the file does not exist.
fn read(path: &Path) -> Result<Vec<Key>> {
    let shown = path.display();
    let seen = match std::fs::metadata(path) {
        Ok(seen) => seen,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error).context(|| format!("metadata key {shown}")),
    };
    if seen.permissions().mode() & 0o077 != 0 {
        return Err(Error::invalid(format!("metadata key {shown}: others can read it; chmod 600 {shown}")));
    }
    let text = std::fs::read_to_string(path).context(|| format!("metadata key {shown}")).map_err(|error| {
        match error.kind() {
            // Report a permission error as `Invalid`, with advice, because retrying would not help.
            ErrorKind::Denied => {
                let advice = "it must belong to the user that this process runs as";
                Error::invalid(format!("{}; {advice}: chown coffer: {shown}", error.message()))
            }
            _ => error,
        }
    })?;
    parse(&text).ok_or_else(|| {
        Error::corrupt(format!("metadata key {shown}: each line must be {} hexadecimal digits", KEY_BYTES * 2))
    })
}

fn parse(text: &str) -> Option<Vec<Key>> {
    let lines = text.split(['\n', '\r']).map(|line| line.trim_start_matches('\u{feff}').trim());
    let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    let keys: Option<Vec<Key>> =
        lines.take(MAX_KEYS).map(|line| Some(Key::new(*blake3::Hash::from_hex(line).ok()?.as_bytes()))).collect();
    keys.filter(|keys| !keys.is_empty())
}

fn write(path: &Path, key: &Key) -> Result<()> {
    let line = blake3::Hash::from_bytes(key.bytes).to_hex();
    let text = format!("# Opens the secrets in the metadata. Keep a copy.\n{line}\n");
    let mut aside = path.as_os_str().to_owned();
    aside.push(format!(".{}", fsx::TMP_SUFFIX));
    let aside = PathBuf::from(aside);
    let written = std::fs::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&aside);
    let written = written.and_then(|mut file| file.write_all(text.as_bytes()).and_then(|()| file.sync_all()));
    written.context(|| format!("write metadata key {}", path.display()))?;
    fsx::rename_durably(&aside, path)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn properties(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn secrets_are_sealed_and_opened_and_nothing_else_is_touched() {
        let dir = tempfile::tempdir().unwrap();
        let keyring = Keyring::at(dir.path().join("metadata.key"));
        let plain = properties(&[("s3.secret_key", "hunter2"), ("s3.region", "sealed:1:x"), ("password", "")]);
        assert!(!keyring.load().unwrap() && keyring.seal(&plain).unwrap_err().message().contains("metadata.key"));
        keyring.create().unwrap();
        let mode = std::fs::metadata(&keyring.path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let sealed = keyring.seal(&plain).unwrap();
        assert!(sealed["s3.secret_key"].starts_with(SEALED) && !format!("{sealed:?}").contains("hunter2"));
        assert_eq!((sealed["s3.region"].as_str(), sealed["password"].as_str()), ("sealed:1:x", ""));
        assert_ne!(keyring.seal(&plain).unwrap(), sealed, "a nonce is used once");
        assert_eq!(keyring.seal(&sealed).unwrap(), sealed, "what is sealed stays");
        assert_eq!(keyring.open(&sealed).unwrap(), plain);
        assert_eq!(keyring.open(&plain).unwrap(), plain, "from before there was a key");
        let again = Keyring::at(keyring.path.clone());
        assert!(again.load().unwrap() && again.open(&sealed).unwrap() == plain);
        let text = std::fs::read_to_string(&keyring.path).unwrap();
        assert!(!format!("{keyring:?}").contains(text.lines().last().unwrap()));
        keyring.create().unwrap();
        assert_eq!(std::fs::read_to_string(&keyring.path).unwrap(), text, "a key is made once");
    }

    #[test]
    fn a_wrong_key_name_or_ciphertext_fails_to_decrypt() {
        let dir = tempfile::tempdir().unwrap();
        let [one, other] = ["one", "other"].map(|name| Keyring::at(dir.path().join(name)));
        one.create().unwrap();
        other.create().unwrap();
        let sealed = one.seal(&properties(&[("token", "hunter2")])).unwrap();
        assert!(other.lacks_key_of(&sealed) && !one.lacks_key_of(&sealed));
        let error = other.open(&sealed).unwrap_err();
        assert!(error.kind() == ErrorKind::Unavailable && error.message().contains("does not have"), "{error}");
        let text = sealed["token"].clone();
        let (head, encoded) = text.rsplit_once(':').unwrap();
        let mut bytes = STANDARD.decode(encoded).unwrap();
        *bytes.last_mut().unwrap() ^= 1;
        let flipped = format!("{head}:{}", STANDARD.encode(bytes));
        for wrong in [("password", text.as_str()), ("token", flipped.as_str())] {
            assert_eq!(one.open(&properties(&[wrong])).unwrap_err().kind(), ErrorKind::Corrupt, "{wrong:?}");
        }
        let cut = properties(&[("token", &format!("{}{}", &text[..18], "AAAA"))]);
        assert_eq!(one.open(&cut).unwrap_err().kind(), ErrorKind::Corrupt);
        let both = [&other, &one].map(|keyring| std::fs::read_to_string(&keyring.path).unwrap()).concat();
        std::fs::write(&other.path, both).unwrap();
        assert!(other.load().unwrap() && !other.lacks_key_of(&sealed));
        assert_eq!(other.open(&sealed).unwrap(), properties(&[("token", "hunter2")]));
        let own = other.seal(&properties(&[("token", "hunter3")])).unwrap();
        assert!(one.lacks_key_of(&own), "the first key of a file seals");
    }

    #[test]
    fn a_key_in_the_old_location_still_decrypts() {
        let dir = tempfile::tempdir().unwrap();
        let [outside, inner] = ["etc/metadata.key", "metadata.key"].map(|name| dir.path().join(name));
        let keyring = || Keyring::at(outside.clone()).or_at(inner.clone());
        // The operator provided no key, and the process cannot write outside the metadata directory.
        let first = keyring();
        assert!(!first.load().unwrap());
        first.create().unwrap();
        assert!(inner.exists() && !outside.exists());
        let sealed = first.seal(&properties(&[("token", "hunter2")])).unwrap();
        let again = keyring();
        assert!(again.load().unwrap() && !again.lacks_key_of(&sealed));
        // The operator adds a key at the configured path. The new key encrypts, and both decrypt.
        std::fs::create_dir(dir.path().join("etc")).unwrap();
        Keyring::at(outside.clone()).create().unwrap();
        let both = keyring();
        assert!(both.load().unwrap() && !both.lacks_key_of(&sealed));
        let new = both.seal(&properties(&[("token", "hunter3")])).unwrap();
        assert!(first.lacks_key_of(&new));
        // Alternatively, the operator moves the old key to the configured path.
        std::fs::rename(&inner, &outside).unwrap();
        let moved = keyring();
        assert!(moved.load().unwrap() && !moved.lacks_key_of(&sealed) && moved.lacks_key_of(&new));
    }

    #[test]
    fn a_key_file_must_be_private_and_well_formed() {
        let dir = tempfile::tempdir().unwrap();
        let keyring = Keyring::at(dir.path().join("k"));
        keyring.create().unwrap();
        std::fs::set_permissions(&keyring.path, std::fs::Permissions::from_mode(0o640)).unwrap();
        assert!(keyring.load().unwrap_err().message().contains("chmod 600"));
        std::fs::set_permissions(&keyring.path, std::fs::Permissions::from_mode(0o600)).unwrap();
        for text in ["", "# x\n", "abc\n"] {
            std::fs::write(&keyring.path, text).unwrap();
            assert_eq!(keyring.load().unwrap_err().kind(), ErrorKind::Corrupt, "{text:?}");
        }
    }
}
