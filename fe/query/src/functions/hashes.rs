//! Hash functions: `crc32`, `sha1`, `sha2` and `murmur_hash3_32`. Pure.

use super::scalar::Definition;
use super::scalar::Parameter::{Bytes, Integer};
use datafusion::arrow::array::{ArrayRef, AsArray, Int32Array, Int64Array, StringArray};
use datafusion::arrow::datatypes::{DataType, Int64Type};
use datafusion::common::Result;
use sha2::{Digest, Sha224, Sha256, Sha384, Sha512};
use std::sync::Arc;

/// The seed that Doris and StarRocks use.
const MURMUR_SEED: u32 = 104_729;

pub(crate) static FUNCTIONS: [Definition; 4] = [
    Definition { name: "crc32", parameters: &[Bytes], arity: 1..=1, returns: |_| DataType::Int64, kernel: crc32 },
    Definition { name: "sha1", parameters: &[Bytes], arity: 1..=1, returns: |_| DataType::Utf8, kernel: sha1 },
    Definition { name: "sha2", parameters: &[Bytes, Integer], arity: 2..=2, returns: |_| DataType::Utf8, kernel: sha2 },
    Definition {
        name: "murmur_hash3_32",
        parameters: &[Bytes],
        arity: 1..=usize::MAX,
        returns: |_| DataType::Int32,
        kernel: murmur,
    },
];

fn crc32(args: &[ArrayRef]) -> Result<ArrayRef> {
    let sums = args[0].as_binary::<i32>().iter().map(|bytes| Some(i64::from(crc32fast::hash(bytes?))));
    Ok(Arc::new(sums.collect::<Int64Array>()))
}

fn sha1(args: &[ArrayRef]) -> Result<ArrayRef> {
    Ok(Arc::new(
        args[0].as_binary::<i32>().iter().map(|bytes| bytes.map(digest::<sha1::Sha1>)).collect::<StringArray>(),
    ))
}

fn sha2(args: &[ArrayRef]) -> Result<ArrayRef> {
    let rows = args[0].as_binary::<i32>().iter().zip(args[1].as_primitive::<Int64Type>());
    let digests = rows.map(|(bytes, bits)| match bits? {
        224 => bytes.map(digest::<Sha224>),
        0 | 256 => bytes.map(digest::<Sha256>),
        384 => bytes.map(digest::<Sha384>),
        512 => bytes.map(digest::<Sha512>),
        _ => None,
    });
    Ok(Arc::new(digests.collect::<StringArray>()))
}

fn digest<D: Digest>(bytes: &[u8]) -> String {
    hex::encode(D::digest(bytes))
}

/// Implements `murmur_hash3_32`. The hash of each argument is the seed for the next one.
fn murmur(args: &[ArrayRef]) -> Result<ArrayRef> {
    let mut hashes = vec![Some(MURMUR_SEED); args[0].len()];
    for column in args {
        for (hash, bytes) in hashes.iter_mut().zip(column.as_binary::<i32>()) {
            *hash = bytes.zip(*hash).map(|(bytes, seed)| murmur3(bytes, seed));
        }
    }
    Ok(Arc::new(hashes.into_iter().map(|hash| hash.map(u32::cast_signed)).collect::<Int32Array>()))
}

/// MurmurHash3, the x86 variant with 32 bits.
fn murmur3(bytes: &[u8], seed: u32) -> u32 {
    let scramble = |block: u32| block.wrapping_mul(0xcc9e_2d51).rotate_left(15).wrapping_mul(0x1b87_3593);
    let (blocks, tail) = bytes.as_chunks::<4>();
    let mut hash = blocks.iter().fold(seed, |hash, block| {
        (hash ^ scramble(u32::from_le_bytes(*block))).rotate_left(13).wrapping_mul(5).wrapping_add(0xe654_6b64)
    });
    hash ^= scramble(tail.iter().rfold(0, |block, byte| block << 8 | u32::from(*byte)));
    hash ^= bytes.len() as u32;
    hash = (hash ^ hash >> 16).wrapping_mul(0x85eb_ca6b);
    hash = (hash ^ hash >> 13).wrapping_mul(0xc2b2_ae35);
    hash ^ hash >> 16
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn murmur3_matches_the_reference_for_every_tail_length() {
        assert_eq!(murmur3(b"", 1), 0x514e_28b7);
        for (text, expected) in [("a", 0x7fa0_9ea6), ("ab", 0x7487_5592), ("abc", 0xc84a_62dd), ("abcd", 0xf047_8627)] {
            assert_eq!(murmur3(text.as_bytes(), 0x9747_b28c), expected, "{text}");
        }
    }
}
