//! The on-disk format of the log: encoding, decoding and torn write detection. No I/O.
//!
//! ```text
//! file     head, then batch, acknowledgement, batch, acknowledgement ... then zeros
//! head     "COFFERLG" | version (4) | salt (8) | number of the first batch (8) | CRC32C of these (4)
//! mark     "BTCH" or "ACKN" | number (8) | body length (4) | CRC32C of the body (4) | CRC32C of salt and these (4)
//! batch    a mark and its body: records back to back
//! record   kind (1) | length (4) | CRC32C of kind and payload (4) | payload
//! ```
//!
//! All numbers are little-endian. A batch is the data of one fsync. Its acknowledgement is written after the fsync and
//! before any caller is notified, so any mark after a batch proves that the batch was durable. Invalid bytes are a torn
//! tail if no such proof follows them, and corruption otherwise. The salt keeps marks of another file from being
//! accepted.

use coffer_fe_meta::error::{Error, Result};

pub(crate) const VERSION: u32 = 1;
pub(crate) const HEAD_BYTES: usize = 32;
pub(crate) const MARK_BYTES: usize = 24;
pub(crate) const RECORD_HEAD_BYTES: usize = 9;
const MAX_RECORD_BYTES: usize = 1 << 30;
const MAGIC: &[u8; 8] = b"COFFERLG";
const BATCH: &[u8; 4] = b"BTCH";
const ACKNOWLEDGED: &[u8; 4] = b"ACKN";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Head {
    pub(crate) salt: u64,
    /// The number of the first batch.
    pub(crate) first: u64,
}

/// The record type. The discriminants are part of the file format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Kind {
    /// Index of an entry (8 bytes), then its JSON.
    Entry = 1,
    /// The vote, JSON.
    Vote = 2,
    /// Discards the entries from this index (8 bytes) on.
    Truncate = 3,
    /// The id of the last entry discarded because a snapshot covers it, as JSON.
    Purge = 4,
    /// JSON of the id of an entry known to be committed.
    Committed = 5,
}

impl Kind {
    fn of(byte: u8) -> Option<Kind> {
        [Kind::Entry, Kind::Vote, Kind::Truncate, Kind::Purge, Kind::Committed].into_iter().find(|k| *k as u8 == byte)
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Record<'a> {
    pub(crate) kind: Kind,
    pub(crate) offset: u64,
    pub(crate) payload: &'a [u8],
}

#[derive(Debug)]
pub(crate) struct Scanned<'a> {
    pub(crate) records: Vec<Record<'a>>,
    /// Offset for the next batch.
    pub(crate) end: u64,
    pub(crate) next: u64,
    /// Whether bytes of an unacknowledged batch follow `end`.
    pub(crate) torn: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Damage {
    pub(crate) offset: u64,
    pub(crate) why: &'static str,
}

pub(crate) fn head(head: Head) -> [u8; HEAD_BYTES] {
    let mut out = [0; HEAD_BYTES];
    out[..8].copy_from_slice(MAGIC);
    out[8..12].copy_from_slice(&VERSION.to_le_bytes());
    out[12..20].copy_from_slice(&head.salt.to_le_bytes());
    out[20..28].copy_from_slice(&head.first.to_le_bytes());
    let sum = crc32c::crc32c(&out[..28]);
    out[28..].copy_from_slice(&sum.to_le_bytes());
    out
}

pub(crate) fn read_head(bytes: &[u8], name: &str) -> Result<Head> {
    let broken = |why: &str| Error::corrupt(format!("metadata log {name} is damaged at byte 0: {why}"));
    let head = bytes.get(..HEAD_BYTES).ok_or_else(|| broken("it is shorter than its head"))?;
    if &head[..8] != MAGIC {
        return Err(broken("it does not start as a log does"));
    }
    if crc32c::crc32c(&head[..28]) != u32_at(head, 28) {
        return Err(broken("its head does not match its checksum"));
    }
    let version = u32_at(head, 8);
    if version != VERSION {
        return Err(Error::not_supported(format!(
            "metadata log {name} has format {version}, this program reads {VERSION}"
        )));
    }
    Ok(Head { salt: u64_at(head, 12), first: u64_at(head, 20) })
}

/// Records that one fsync makes durable.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    /// Space for the batch header, followed by the records.
    bytes: Vec<u8>,
}

impl Batch {
    /// Appends a record whose payload is two concatenated slices. Returns its offset in the batch.
    pub(crate) fn add(&mut self, kind: Kind, payload: (&[u8], &[u8])) -> usize {
        if self.bytes.is_empty() {
            self.bytes.resize(MARK_BYTES, 0);
        }
        let offset = self.bytes.len();
        let length = payload.0.len() + payload.1.len();
        let sum = crc32c::crc32c_append(crc32c::crc32c_append(crc32c::crc32c(&[kind as u8]), payload.0), payload.1);
        self.bytes.push(kind as u8);
        self.bytes.extend_from_slice(&(length as u32).to_le_bytes());
        self.bytes.extend_from_slice(&sum.to_le_bytes());
        self.bytes.extend_from_slice(payload.0);
        self.bytes.extend_from_slice(payload.1);
        offset
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Fills in the batch header and returns the encoded batch.
    pub(crate) fn seal(mut self, salt: u64, number: u64) -> Vec<u8> {
        let body = self.bytes.get(MARK_BYTES..).unwrap_or_default();
        let mark = mark(BATCH, salt, number, body);
        self.bytes.splice(..MARK_BYTES.min(self.bytes.len()), mark);
        self.bytes
    }
}

/// The marker that is written after a batch's fsync, as proof that the batch is durable.
pub(crate) fn acknowledgement(salt: u64, number: u64) -> [u8; MARK_BYTES] {
    mark(ACKNOWLEDGED, salt, number, &[])
}

fn mark(magic: &[u8; 4], salt: u64, number: u64, body: &[u8]) -> [u8; MARK_BYTES] {
    let mut out = [0; MARK_BYTES];
    out[..4].copy_from_slice(magic);
    out[4..12].copy_from_slice(&number.to_le_bytes());
    out[12..16].copy_from_slice(&(body.len() as u32).to_le_bytes());
    out[16..20].copy_from_slice(&crc32c::crc32c(body).to_le_bytes());
    let sum = crc32c::crc32c_append(crc32c::crc32c(&salt.to_le_bytes()), &out[..20]);
    out[20..].copy_from_slice(&sum.to_le_bytes());
    out
}

struct Mark {
    acknowledges: bool,
    number: u64,
    length: usize,
    sum: u32,
}

fn read_mark(bytes: &[u8], salt: u64) -> Option<Mark> {
    let mark = bytes.get(..MARK_BYTES)?;
    let acknowledges = &mark[..4] == ACKNOWLEDGED;
    if !acknowledges && &mark[..4] != BATCH {
        return None;
    }
    let sum = crc32c::crc32c_append(crc32c::crc32c(&salt.to_le_bytes()), &mark[..20]);
    (sum == u32_at(mark, 20)).then(|| Mark {
        acknowledges,
        number: u64_at(mark, 4),
        length: u32_at(mark, 12) as usize,
        sum: u32_at(mark, 16),
    })
}

/// Scans a segment. `last` is true for the newest segment, the only one that may end in a torn batch.
pub(crate) fn scan(bytes: &[u8], head: Head, last: bool) -> std::result::Result<Scanned<'_>, Damage> {
    let mut scanned = Scanned { records: Vec::new(), end: HEAD_BYTES as u64, next: head.first, torn: false };
    let mut at = HEAD_BYTES;
    // Whether the previous batch has its acknowledgement.
    let mut acknowledged = true;
    loop {
        let rest = bytes.get(at..).unwrap_or_default();
        match read_mark(rest, head.salt) {
            Some(mark) if mark.acknowledges && !acknowledged && mark.number + 1 == scanned.next => {
                acknowledged = true;
                at += MARK_BYTES;
                scanned.end = at as u64;
                continue;
            }
            Some(mark) if !mark.acknowledges && mark.number == scanned.next => {
                let body = rest.get(MARK_BYTES..MARK_BYTES + mark.length);
                if let Some(body) = body.filter(|body| crc32c::crc32c(body) == mark.sum) {
                    records(body, at + MARK_BYTES, &mut scanned.records)?;
                    (acknowledged, scanned.next) = (false, scanned.next + 1);
                    at += MARK_BYTES + mark.length;
                    scanned.end = at as u64;
                    continue;
                }
            }
            _ => {}
        }
        let empty = rest.iter().all(|byte| *byte == 0);
        if !empty && proven_durable(rest, head.salt, scanned.next) {
            return Err(Damage {
                offset: at as u64,
                why: "a record that was already synced does not match its checksum",
            });
        }
        // An older segment must have no torn tail. Its last batch may lack the acknowledgement marker after a crash,
        // which is fine: the next segment's name proves that no batch is missing.
        if !(last || empty) {
            return Err(Damage { offset: at as u64, why: "it is truncated, although a later log file exists" });
        }
        scanned.torn = !empty;
        return Ok(scanned);
    }
}

/// Whether `rest`, which starts with invalid bytes, acknowledges batch `expected` or has a marker of a later batch.
fn proven_durable(rest: &[u8], salt: u64, expected: u64) -> bool {
    let starts = (0..rest.len().saturating_sub(MARK_BYTES - 1)).filter(|at| matches!(rest[*at], b'A' | b'B'));
    starts
        .filter_map(|at| read_mark(&rest[at..], salt))
        .any(|mark| if mark.acknowledges { mark.number >= expected } else { mark.number > expected })
}

fn records<'a>(body: &'a [u8], base: usize, out: &mut Vec<Record<'a>>) -> std::result::Result<(), Damage> {
    let mut at = 0;
    while at < body.len() {
        let offset = (base + at) as u64;
        let (kind, payload) = read_record(&body[at..]).map_err(|why| Damage { offset, why })?;
        at += RECORD_HEAD_BYTES + payload.len();
        out.push(Record { kind, offset, payload });
    }
    Ok(())
}

pub(crate) fn read_record(bytes: &[u8]) -> std::result::Result<(Kind, &[u8]), &'static str> {
    let head = bytes.get(..RECORD_HEAD_BYTES).ok_or("a record is cut off")?;
    let length = u32_at(head, 1) as usize;
    if length > MAX_RECORD_BYTES {
        return Err("a record is too long");
    }
    let payload = bytes.get(RECORD_HEAD_BYTES..RECORD_HEAD_BYTES + length).ok_or("a record is cut off")?;
    if crc32c::crc32c_append(crc32c::crc32c(&head[..1]), payload) != u32_at(head, 5) {
        return Err("a record does not match its checksum");
    }
    Ok((Kind::of(head[0]).ok_or("a record is of an unknown kind")?, payload))
}

/// Splits a payload into its leading 8-byte number and the rest.
pub(crate) fn numbered(payload: &[u8]) -> std::result::Result<(u64, &[u8]), &'static str> {
    let (number, rest) = payload.split_first_chunk::<8>().ok_or("a record is too short")?;
    Ok((u64::from_le_bytes(*number), rest))
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    bytes.get(at..at + 4).and_then(|four| four.try_into().ok()).map_or(0, u32::from_le_bytes)
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    bytes.get(at..at + 8).and_then(|eight| eight.try_into().ok()).map_or(0, u64::from_le_bytes)
}

#[cfg(test)]
mod tests;
