//! Decrypts the objects of an encrypted repository. Written from `repo/FORMAT.md`.

use argon2::{Algorithm, Argon2, Block, Params, Version};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};

/// The passphrase with which the repository is created.
pub(crate) const FIRST_PASSPHRASE: &str = "simulated secret";
const CHUNK_BYTES: usize = 65_536;

#[derive(Debug)]
pub(super) struct MasterKey(Vec<u8>);

fn open(key: UnboundKey, number: u64, associated: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
    let nonce = Nonce::try_assume_unique_for_key(&u128::from(number).to_le_bytes()[..12]).ok()?;
    Some(LessSafeKey::new(key).open_in_place(nonce, Aad::from(associated), &mut sealed.to_vec()).ok()?.to_vec())
}

impl MasterKey {
    pub(super) fn from_key_object(content: &[u8]) -> Option<MasterKey> {
        let json: serde_json::Value = serde_json::from_slice(content).ok()?;
        let bytes = |field: &str| hex::decode(json[field].as_str()?).ok();
        let cost = |field: &str| u32::try_from(json["cost"][field].as_u64()?).ok();
        let params = Params::new(cost("memory_kib")?, cost("passes")?, cost("lanes")?, None).ok()?;
        let (mut memory, mut key) = (vec![Block::default(); params.block_count()], [0; 32]);
        let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
        argon2
            .hash_password_into_with_memory(
                FIRST_PASSPHRASE.as_bytes(),
                &bytes("salt")?,
                &mut key,
                memory.as_mut_slice(),
            )
            .ok()?;
        open(UnboundKey::new(&AES_256_GCM, &key).ok()?, 0, &[], &bytes("wrapped")?).map(MasterKey)
    }

    pub(super) fn decrypt(&self, path: &str, content: &[u8]) -> Option<Vec<u8>> {
        let mut plain = Vec::new();
        for (number, chunk) in (0..).zip(content.chunks(CHUNK_BYTES)) {
            let (head, sealed) = chunk.split_at_checked(32)?;
            let (secret, purpose) =
                (Salt::new(HKDF_SHA256, &head[8..]).extract(&self.0), [b"coffer object ", path.as_bytes()]);
            plain.extend(open(secret.expand(&purpose, &AES_256_GCM).ok()?.into(), number, head, sealed)?);
        }
        Some(plain)
    }
}
