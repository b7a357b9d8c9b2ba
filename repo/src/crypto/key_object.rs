//! A key object: the master key, wrapped under a key that Argon2id derives from a passphrase.

use super::credential::Passphrase;
use super::master::{KEY_BYTES, MasterKey, cipher, hex, random};
use crate::ENCRYPTED_VERSION;
use crate::format::checksum::parse_hex;
use crate::format::info::parse_json;
use argon2::{Algorithm, Argon2, Block, Params, Version};
use coffer_stdx::per_process::PerProcess;
use coffer_stdx::{Error, Result};
use ring::aead::{Aad, LessSafeKey, NONCE_LEN, Nonce};
use ring::hmac;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use zeroize::{Zeroize, Zeroizing};

/// Maximum size of a key object.
pub const MAX_KEY_OBJECT_BYTES: u64 = 4 << 10;
const KDF: &str = "argon2id";
/// The Argon2id cost of new key objects: the second recommended setting of RFC 9106.
const DEFAULT_COST: Cost = Cost { memory_kib: 64 << 10, passes: 3, lanes: 4 };
/// The highest Argon2 cost that a reader accepts in a key object.
const MAX_COST: Cost = Cost { memory_kib: 256 << 10, passes: 16, lanes: 16 };
const SALT_BYTES: usize = 16;
const WRAPPED_BYTES: usize = KEY_BYTES + 16;

/// Allows one Argon2 run at a time, to bound the memory that the process uses for key derivation.
static ARGON2: PerProcess<Semaphore> = PerProcess::new(|| Semaphore::new(1));

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Cost {
    memory_kib: u32,
    passes: u32,
    lanes: u32,
}

/// The content of `keys/<BLAKE3>`: the master key, encrypted under a passphrase. It need not be kept secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyObject {
    format: u32,
    key_id: String,
    kdf: String,
    cost: Cost,
    salt: String,
    wrapped: String,
    mac: String,
}

impl KeyObject {
    /// Parses a key object and checks its bounds, without running Argon2. `path` is for error texts.
    pub fn parse(bytes: &[u8], path: &str) -> Result<KeyObject> {
        let damaged = |why: &str| Err(Error::corrupt(format!("key object '{path}' {why}")));
        if bytes.len() as u64 > MAX_KEY_OBJECT_BYTES {
            return damaged(&format!("has more than {MAX_KEY_OBJECT_BYTES} bytes"));
        }
        let key: KeyObject = parse_json(bytes, path, ENCRYPTED_VERSION)?;
        if key.kdf != KDF {
            return Err(Error::not_supported(format!("key object '{path}' uses another key derivation than {KDF}")));
        }
        let Cost { memory_kib, passes, lanes } = key.cost;
        let is_bounded = (1..=MAX_COST.lanes).contains(&lanes)
            && (1..=MAX_COST.passes).contains(&passes)
            && (8 * lanes..=MAX_COST.memory_kib).contains(&memory_kib);
        if !is_bounded {
            return damaged(&format!(
                "asks for Argon2id with {memory_kib} KiB, {passes} passes and {lanes} lanes; the limits are {}, {} and {}",
                MAX_COST.memory_kib, MAX_COST.passes, MAX_COST.lanes
            ));
        }
        let is_hex = parse_hex::<16>(&key.key_id).is_some()
            && parse_hex::<SALT_BYTES>(&key.salt).is_some()
            && parse_hex::<WRAPPED_BYTES>(&key.wrapped).is_some()
            && parse_hex::<32>(&key.mac).is_some();
        if is_hex { Ok(key) } else { damaged("has a field that is not hex of the right length") }
    }

    /// Wraps `master` under a fresh salt. The wrapping key is used once, so the nonce can be zero.
    pub(crate) async fn wrap(master: &MasterKey, passphrase: &Passphrase) -> Result<KeyObject> {
        let salt = random::<SALT_BYTES>()?;
        passphrase.check()?;
        let mut wrapped = Zeroizing::new(Vec::with_capacity(WRAPPED_BYTES));
        wrapped.extend_from_slice(master.reveal());
        derive_wrapping_key(&passphrase.bytes, salt, DEFAULT_COST)
            .await?
            .seal_in_place_append_tag(Nonce::assume_unique_for_key([0; NONCE_LEN]), Aad::empty(), &mut *wrapped)
            .map_err(|_| Error::bug("AES-256-GCM refused to wrap the master key"))?;
        let key = KeyObject {
            format: ENCRYPTED_VERSION,
            key_id: master.id()?,
            kdf: KDF.to_owned(),
            cost: DEFAULT_COST,
            salt: hex(&salt),
            wrapped: hex(&wrapped),
            mac: String::new(),
        };
        Ok(KeyObject { mac: hex(hmac::sign(&master.mac_key()?, key.mac_input().as_bytes()).as_ref()), ..key })
    }

    /// Unwraps the master key; `None` if the passphrase is wrong.
    pub(crate) async fn unwrap_with(&self, passphrase: &Passphrase) -> Result<Option<MasterKey>> {
        let (Some(salt), Some(wrapped)) = (parse_hex(&self.salt), parse_hex::<WRAPPED_BYTES>(&self.wrapped)) else {
            return Err(Error::bug("a key object was used without being parsed"));
        };
        passphrase.check()?;
        for spelling in passphrase.variants() {
            let (key, mut opened) = (derive_wrapping_key(spelling, salt, self.cost).await?, Zeroizing::new(wrapped));
            if let Ok(bytes) =
                key.open_in_place(Nonce::assume_unique_for_key([0; NONCE_LEN]), Aad::empty(), &mut opened[..])
            {
                return MasterKey::from_bytes(bytes).map(Some);
            }
        }
        Ok(None)
    }

    /// The fingerprint of the master key that this object claims to hold.
    pub(crate) fn key_id(&self) -> &str {
        &self.key_id
    }

    /// Whether this object's MAC was made with `master`.
    pub(crate) fn is_signed_by(&self, master: &MasterKey) -> Result<bool> {
        let key = master.mac_key()?;
        Ok(parse_hex::<32>(&self.mac).is_some_and(|mac| hmac::verify(&key, self.mac_input().as_bytes(), &mac).is_ok()))
    }

    fn mac_input(&self) -> String {
        let KeyObject { format, key_id, kdf, cost: Cost { memory_kib, passes, lanes }, salt, wrapped, mac: _ } = self;
        format!("{format}\n{key_id}\n{kdf}\n{memory_kib}\n{passes}\n{lanes}\n{salt}\n{wrapped}\n")
    }
}

async fn derive_wrapping_key(passphrase: &[u8], salt: [u8; SALT_BYTES], cost: Cost) -> Result<LessSafeKey> {
    let (secret, turn) = (Zeroizing::new(passphrase.to_vec()), ARGON2.acquire().await);
    let run = move || {
        let _turn = turn;
        let params = Params::new(cost.memory_kib, cost.passes, cost.lanes, Some(KEY_BYTES))?;
        let (mut memory, mut key) = (vec![Block::default(); params.block_count()], Zeroizing::new([0; KEY_BYTES]));
        let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
        let hashed = argon2.hash_password_into_with_memory(&secret, &salt, &mut key[..], memory.as_mut_slice());
        memory.iter_mut().for_each(Zeroize::zeroize);
        hashed.map(|()| cipher(&key))
    };
    let key = tokio::task::spawn_blocking(run).await.map_err(|error| Error::bug(format!("Argon2id: {error}")))?;
    key.map_err(|error| Error::bug(format!("Argon2id: {error}")))?
}
