//! The parts of Parquet's encodings that reveal sizes, which the Parquet library does not expose.

use parquet::errors::{ParquetError, Result};
use std::io::Read;

pub(super) fn invalid(what: &str) -> ParquetError {
    ParquetError::General(format!("invalid {what}"))
}

pub(super) fn byte(input: &mut impl Read) -> Result<u8> {
    let mut byte = [0];
    input.read_exact(&mut byte).map_err(|error| match error.kind() {
        std::io::ErrorKind::UnexpectedEof => ParquetError::EOF("a page ends early".to_owned()),
        _ => error.into(),
    })?;
    Ok(byte[0])
}

pub(super) fn varint(input: &mut impl Read) -> Result<u64> {
    let mut value = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let next = byte(input)?;
        value |= u64::from(next & 0x7f) << shift;
        if next < 0x80 {
            return Ok(value);
        }
    }
    Err(invalid("integer in a page"))
}

pub(super) fn take<'a>(input: &mut &'a [u8], bytes: u64) -> Result<&'a [u8]> {
    input.split_off(..bytes as usize).ok_or_else(|| invalid("length in a page"))
}

/// Consumes a four-byte length and that many bytes.
pub(super) fn prefixed<'a>(input: &mut &'a [u8]) -> Result<&'a [u8]> {
    let mut length = [0; 4];
    length.copy_from_slice(take(input, 4)?);
    take(input, u32::from_le_bytes(length).into())
}

/// Skips DELTA_BINARY_PACKED integers. Fails if they declare more than `most`, for which the library would allocate.
pub(super) fn skip_deltas(input: &mut &[u8], most: u32) -> Result<()> {
    let (block, miniblocks, count, _first) = (varint(input)?, varint(input)?, varint(input)?, varint(input)?);
    let size = block.checked_div(miniblocks).filter(|size| *size > 0 && count <= u64::from(most));
    let size = size.ok_or_else(|| invalid("delta encoding"))?;
    let mut left = count.saturating_sub(1);
    while left > 0 {
        varint(input)?;
        for bits in take(input, miniblocks)? {
            if left > 0 {
                take(input, (size.saturating_mul(u64::from(*bits)) / 8).min(input.len() as u64))?;
                left = left.saturating_sub(size);
            }
        }
    }
    Ok(())
}

/// Decodes repetition levels in the hybrid of run-length encoding and bit packing.
pub(super) struct Repetitions<'a> {
    input: &'a [u8],
    bits: u64,
    /// The current run: its bytes, the levels left in it, and the bit offsets of the next level and between levels.
    run: &'a [u8],
    left: u64,
    offset: u64,
    step: u64,
}

impl<'a> Repetitions<'a> {
    pub(super) fn new(input: &'a [u8], bits: u64) -> Repetitions<'a> {
        Repetitions { input, bits, run: &[], left: if bits == 0 { u64::MAX } else { 0 }, offset: 0, step: 0 }
    }

    /// Levels in the deprecated BIT_PACKED encoding, which the library reads as one packed run.
    pub(super) fn packed(run: &'a [u8], bits: u64) -> Repetitions<'a> {
        Repetitions { input: &[], bits, run, left: u64::MAX, offset: 0, step: bits }
    }

    /// Consumes one level, and returns whether its value starts a row.
    pub(super) fn starts_row(&mut self) -> Result<bool> {
        while self.left == 0 {
            let header = varint(&mut self.input)?;
            let (count, is_packed) = (header >> 1, header & 1 == 1);
            let bytes = if is_packed { count.saturating_mul(self.bits) } else { self.bits.div_ceil(8) };
            let bytes = bytes.min(self.input.len() as u64);
            (self.run, self.offset) = (take(&mut self.input, bytes)?, 0);
            (self.left, self.step) = if is_packed { (count.saturating_mul(8), self.bits) } else { (count, 0) };
        }
        let mut is_zero = true;
        for bit in self.offset..self.offset + self.bits {
            let byte = self.run.get(bit as usize / 8).ok_or_else(|| invalid("repetition levels"))?;
            is_zero &= (byte >> (bit % 8)) & 1 == 0;
        }
        self.left -= 1;
        self.offset += self.step;
        Ok(is_zero)
    }
}
