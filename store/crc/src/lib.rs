//! Hardware-accelerated CRC32 and CRC32C behind the API of the `crc` crate.
//!
//! hdfs-native checksums every byte with `crc`, whose table-based code took a quarter of an upload's CPU time. Only the
//! API that hdfs-native uses is provided; anything else fails to compile.

use std::marker::PhantomData;

/// The algorithm of Hadoop's `CHECKSUM_CRC32`.
pub const CRC_32_ISO_HDLC: Algorithm = Algorithm::Crc32;
/// The algorithm of Hadoop's `CHECKSUM_CRC32C`.
pub const CRC_32_ISCSI: Algorithm = Algorithm::Crc32c;

/// A CRC algorithm.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Algorithm {
    /// Polynomial 0x04c11db7.
    Crc32,
    /// Polynomial 0x1edc6f41.
    Crc32c,
}

/// Placeholder for the `crc` crate's lookup table parameter. This implementation has no tables.
#[derive(Debug, Clone, Copy)]
pub struct Table<const LANES: usize>;

/// Computes checksums of type `W`.
#[derive(Debug)]
pub struct Crc<W, I> {
    algorithm: Algorithm,
    of: PhantomData<(W, I)>,
}

/// An incremental checksum computation.
#[derive(Debug, Clone)]
pub struct Digest {
    algorithm: Algorithm,
    sum: u32,
}

impl<const LANES: usize> Crc<u32, Table<LANES>> {
    /// Creates a calculator for `algorithm`.
    pub const fn new(algorithm: &'static Algorithm) -> Self {
        Crc { algorithm: *algorithm, of: PhantomData }
    }

    /// Returns the checksum of `bytes`.
    pub fn checksum(&self, bytes: &[u8]) -> u32 {
        let mut digest = self.digest();
        digest.update(bytes);
        digest.finalize()
    }

    /// Starts an incremental checksum.
    pub const fn digest(&self) -> Digest {
        Digest { algorithm: self.algorithm, sum: 0 }
    }
}

impl Digest {
    /// Adds `bytes` to the checksum.
    pub fn update(&mut self, bytes: &[u8]) {
        self.sum = match self.algorithm {
            Algorithm::Crc32 => {
                let mut hasher = crc32fast::Hasher::new_with_initial(self.sum);
                hasher.update(bytes);
                hasher.finalize()
            }
            Algorithm::Crc32c => crc32c::crc32c_append(self.sum, bytes),
        };
    }

    /// Returns the final checksum.
    pub const fn finalize(self) -> u32 {
        self.sum
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Uses the check values from the Catalogue of Parametrised CRC Algorithms.
    #[test]
    fn one_shot_and_incremental_checksums_match_the_standard_values() {
        for (algorithm, check) in [(&CRC_32_ISO_HDLC, 0xcbf4_3926), (&CRC_32_ISCSI, 0xe306_9283)] {
            let crc = Crc::<u32, Table<16>>::new(algorithm);
            assert_eq!(crc.checksum(b"123456789"), check);
            let mut digest = crc.digest();
            ["1234", "", "56789"].iter().for_each(|part| digest.update(part.as_bytes()));
            assert_eq!(digest.finalize(), check);
        }
    }
}
