//! The ids of packs, and the prefix that the packs of one job share.

use crate::format::checksum::{Checksum, parse_hex, write_hex};
use coffer_stdx::{Error, Result};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

/// The folder of a job's packs of manifest layers. Their mirrors are in the next one.
const METADATA_LANE: u8 = 0xfe;

fn random() -> u64 {
    // XOR the halves so that the UUID's fixed bits (48..52 and 62..64) line up with random bits of the other half.
    let (high, low) = uuid::Uuid::new_v4().as_u64_pair();
    high ^ low.rotate_left(32)
}

/// The id prefix shared by all packs of one backup job: 16 hex digits.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PackPrefix([u8; 8]);

impl PackPrefix {
    /// A random prefix for a new job.
    pub fn random() -> PackPrefix {
        PackPrefix(random().to_be_bytes())
    }

    /// Every possible id of this job's packs.
    pub(crate) fn pack_ids(self) -> RangeInclusive<PackId> {
        let first = u128::from(u64::from_be_bytes(self.0)) << 64;
        PackId::new(first.to_be_bytes())..=PackId::new((first | u128::from(u64::MAX)).to_be_bytes())
    }
}

impl fmt::Display for PackPrefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_hex(f, &self.0)
    }
}

impl fmt::Debug for PackPrefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_hex(f, &self.0)
    }
}

impl FromStr for PackPrefix {
    type Err = Error;

    fn from_str(text: &str) -> Result<PackPrefix> {
        parse_hex(text).map(PackPrefix).ok_or_else(|| {
            Error::invalid(format!("pack prefix '{}' is not 16 lower-case hex digits", text.escape_debug()))
        })
    }
}

/// Follows the id of a pack that is in the archive, in its binary and its text form.
const ARCHIVED: u8 = b'a';

/// The name of a pack: 32 hex digits, followed by `a` if the pack is in the archive.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PackId {
    id: [u8; 16],
    is_archived: bool,
}

impl PackId {
    fn new(id: [u8; 16]) -> PackId {
        PackId { id, is_archived: false }
    }

    /// The id of a snapshot's pack with this prefix and [suffix](PackId::suffix).
    pub(crate) fn joined(prefix: PackPrefix, suffix: [u8; 8]) -> PackId {
        PackId::new(std::array::from_fn(|at| if at < 8 { prefix.0[at] } else { suffix[at - 8] }))
    }

    /// The bytes that tell the packs of one job apart.
    pub(crate) fn suffix(&self) -> [u8; 8] {
        std::array::from_fn(|at| self.id[8 + at])
    }

    /// A new id for a pack of the archive's `segment`.
    pub fn archived(segment: PackPrefix, lane: u8) -> PackId {
        PackId { is_archived: true, ..PackId::random(segment, lane) }
    }

    /// Whether the pack belongs to the archive, and thus to no snapshot.
    pub fn is_archived(&self) -> bool {
        self.is_archived
    }

    /// The form that [`PackId::from_slice`] reads.
    pub fn encode(&self) -> bytes::Bytes {
        self.id.into_iter().chain(self.is_archived.then_some(ARCHIVED)).collect()
    }

    /// A new pack id. `lane` selects one of the job's 256 folders, and the last 56 bits are random.
    pub fn random(prefix: PackPrefix, lane: u8) -> PackId {
        let mut id = [0; 16];
        id[..8].copy_from_slice(&prefix.0);
        id[8..].copy_from_slice(&random().to_be_bytes());
        id[8] = lane;
        PackId::new(id)
    }

    /// The id of a pack of manifest layers.
    pub(crate) fn for_metadata(prefix: PackPrefix, content: Checksum) -> PackId {
        let mut id = [METADATA_LANE; 16];
        id[..8].copy_from_slice(&prefix.0);
        id[9..].copy_from_slice(&content.as_bytes()[..7]);
        PackId::new(id)
    }

    /// Whether the pack is in one of the two folders for manifest layers. Large jobs also put data there.
    pub(crate) fn may_have_mirror(&self) -> bool {
        !self.is_archived && self.id[8] >= METADATA_LANE
    }

    /// The other copy of a pack of manifest layers.
    pub(crate) fn mirror(mut self) -> PackId {
        self.id[8] ^= 1;
        self
    }

    /// Reads an id from its 16 bytes in a manifest.
    pub fn from_slice(bytes: &[u8]) -> Result<PackId> {
        if let Some((id, [ARCHIVED])) = bytes.split_first_chunk() {
            return Ok(PackId { id: *id, is_archived: true });
        }

        let bytes =
            bytes.try_into().map_err(|_| Error::corrupt(format!("a pack id has 16 bytes, not {}", bytes.len())))?;
        Ok(PackId::new(bytes))
    }

    /// The 16 bytes, as stored in manifests.
    pub fn as_bytes(&self) -> &[u8; 16] {
        &self.id
    }

    /// The prefix of the job that wrote the pack.
    pub fn prefix(&self) -> PackPrefix {
        let mut prefix = [0; 8];
        prefix.copy_from_slice(&self.id[..8]);
        PackPrefix(prefix)
    }
}

impl FromStr for PackId {
    type Err = Error;

    fn from_str(text: &str) -> Result<PackId> {
        let archived = text.strip_suffix(char::from(ARCHIVED)).filter(|digits| digits.len() == 32);
        parse_hex(archived.unwrap_or(text))
            .map(|id| PackId { id, is_archived: archived.is_some() })
            .ok_or_else(|| Error::invalid(format!("pack id '{}' is not 32 lower-case hex digits", text.escape_debug())))
    }
}

impl fmt::Display for PackId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_hex(f, &self.id)?;
        if self.is_archived { write!(f, "{}", char::from(ARCHIVED)) } else { Ok(()) }
    }
}

impl fmt::Debug for PackId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Implements `Serialize` and `Deserialize` for an id type, using its hexadecimal text.
macro_rules! serde_as_text {
    ($name:ident) => {
        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<$name, D::Error> {
                String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
            }
        }
    };
}

serde_as_text!(PackPrefix);
serde_as_text!(PackId);
