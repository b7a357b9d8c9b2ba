//! Streaming decompression of load bodies. Pure.

use super::options::Compression;
use bytes::{Buf, Bytes};
use coffer_stdx::{Error, Result};
use flate2::read::MultiGzDecoder;
use lz4_flex::frame::{Error as Lz4Error, FrameDecoder};
use std::io::{self, Read};

/// Maximum size of one decompressed slice.
const SLICE_BYTES: usize = 64 << 10;
/// Log2 of the largest zstd window that a body may request: 32 MiB, the window of compression level 20.
const ZSTD_WINDOW_LOG: u32 = 25;
/// Size of the shortest LZ4 frame header, excluding the magic number.
const LZ4_HEADER_REST: usize = 3;

/// Decompress the chunks from `next` and pass the output to `take` in slices. Fails with `Invalid` if the body is
/// truncated or has a different compression format.
pub fn unpack(
    compression: Compression,
    mut next: impl FnMut() -> Option<Bytes>,
    mut take: impl FnMut(&[u8]) -> Result<()>,
) -> Result<()> {
    let name = match compression {
        Compression::Plain => {
            while let Some(chunk) = next() {
                take(&chunk)?;
            }
            return Ok(());
        }
        Compression::Gzip => "gzip",
        Compression::Lz4 => "lz4",
        Compression::Zstd => "zstd",
    };
    let broken = |error: io::Error| {
        Error::invalid(format!("compress_type says {name}, but the body is not {name} or is cut short: {error}"))
    };
    let mut body = Body { next, chunk: Bytes::new(), trailing_zeros: 0 };
    // Flink probes a label with an empty body and its usual headers.
    if body.is_at_end() {
        return Ok(());
    }
    let mut reader: Box<dyn Read + '_> = match compression {
        Compression::Plain | Compression::Gzip => Box::new(MultiGzDecoder::new(body)),
        Compression::Lz4 => Box::new(Lz4 { frames: FrameDecoder::new(body) }),
        Compression::Zstd => {
            let mut decoder = zstd::stream::read::Decoder::new(body).map_err(broken)?;
            decoder.window_log_max(ZSTD_WINDOW_LOG).map_err(broken)?;
            Box::new(decoder)
        }
    };
    let mut plain = vec![0; SLICE_BYTES];
    loop {
        match reader.read(&mut plain) {
            Ok(0) => return Ok(()),
            Ok(read) => take(&plain[..read])?,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(broken(error)),
        }
    }
}

/// Adapts the body's chunks to `Read`.
struct Body<F> {
    next: F,
    chunk: Bytes,
    /// Number of zero bytes to supply after the end of the body; see [`Lz4`].
    trailing_zeros: usize,
}

impl<F: FnMut() -> Option<Bytes>> Body<F> {
    fn is_at_end(&mut self) -> bool {
        while self.chunk.is_empty() {
            match (self.next)() {
                Some(chunk) => self.chunk = chunk,
                None => return true,
            }
        }
        false
    }
}

impl<F: FnMut() -> Option<Bytes>> Read for Body<F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if !self.is_at_end() {
            let count = buffer.len().min(self.chunk.len());
            self.chunk.copy_to_slice(&mut buffer[..count]);
            return Ok(count);
        }
        let zeros = buffer.len().min(self.trailing_zeros);
        if zeros == 0 && buffer.len() == LZ4_HEADER_REST {
            // Only the header read after an LZ4 magic number has this size. Fail it, because the LZ4 decoder would
            // mistake EOF here for a clean end of input.
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        buffer[..zeros].fill(0);
        self.trailing_zeros -= zeros;
        Ok(zeros)
    }
}

/// An LZ4 frame decoder that detects truncation. `FrameDecoder` treats EOF between two blocks as a clean end, so it is
/// fed zeros after the body: inside a frame they parse as an end mark, and between frames as a wrong magic number.
struct Lz4<F: FnMut() -> Option<Bytes>> {
    frames: FrameDecoder<Body<F>>,
}

impl<F: FnMut() -> Option<Bytes>> Read for Lz4<F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let read = self.frames.read(buffer)?;
            if read > 0 {
                return Ok(read);
            }
            if self.frames.get_mut().is_at_end() {
                break;
            }
        }
        self.frames.get_mut().trailing_zeros = size_of::<u32>() + LZ4_HEADER_REST;
        let between_frames = |error: &io::Error| {
            let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<Lz4Error>());
            matches!(inner, Some(Lz4Error::WrongMagicNumber))
        };
        match self.frames.read(buffer) {
            Err(error) if between_frames(&error) => Ok(0),
            Ok(_) | Err(_) => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    const PACKED: [Compression; 3] = [Compression::Gzip, Compression::Lz4, Compression::Zstd];

    fn pack(compression: Compression, plain: &[u8]) -> Vec<u8> {
        match compression {
            Compression::Plain => plain.to_vec(),
            Compression::Gzip => {
                let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
                encoder.write_all(plain).unwrap();
                encoder.finish().unwrap()
            }
            Compression::Lz4 => {
                let blocks = lz4_flex::frame::FrameInfo::new().block_size(lz4_flex::frame::BlockSize::Max64KB);
                let mut encoder = lz4_flex::frame::FrameEncoder::with_frame_info(blocks, Vec::new());
                encoder.write_all(plain).unwrap();
                encoder.finish().unwrap()
            }
            Compression::Zstd => zstd::stream::encode_all(plain, 1).unwrap(),
        }
    }

    /// Decompress `body`. Returns the output and the length of its longest slice.
    fn plain(compression: Compression, body: &[u8], chunk: usize) -> Result<(Vec<u8>, usize)> {
        let (mut plain, mut longest) = (Vec::new(), 0);
        let mut chunks = body.chunks(chunk).map(Bytes::copy_from_slice);
        unpack(
            compression,
            || chunks.next(),
            |bytes| {
                plain.extend_from_slice(bytes);
                longest = longest.max(bytes.len());
                Ok(())
            },
        )?;
        Ok((plain, longest))
    }

    #[test]
    fn bodies_decompress_with_any_chunk_size() {
        let text: Vec<u8> = (0..50_000_u32).flat_map(|n| n.wrapping_mul(2_654_435_761).to_le_bytes()).collect();
        let wanted = [text.as_slice(), b"more"].concat();
        for compression in PACKED {
            // Concatenated files, as `cat a.gz b.gz` produces.
            let body = [&text[..], b"", b"more"].map(|part| pack(compression, part)).concat();
            for chunk in [1, 7, 4_096, body.len()] {
                assert!(plain(compression, &body, chunk).unwrap().0 == wanted, "{compression:?} {chunk}");
            }
        }
        assert_eq!(plain(Compression::Plain, b"abc", 2).unwrap().0, b"abc");
    }

    #[test]
    fn a_highly_compressed_body_is_decompressed_in_slices() {
        for compression in PACKED {
            let body = pack(compression, &vec![b'x'; 8 << 20]);
            let (plain, longest) = plain(compression, &body, body.len()).unwrap();
            assert!(plain.len() == 8 << 20 && longest <= SLICE_BYTES, "{compression:?} {longest}");
        }
    }

    #[test]
    fn truncated_bodies_and_other_formats_are_rejected() {
        // Enough data for more than one LZ4 block.
        let mut random = 7_u64;
        let text: Vec<u8> = std::iter::repeat_with(|| {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (random >> 56) as u8
        })
        .take(80_000)
        .collect();
        for compression in PACKED {
            let (short, long) = (pack(compression, b"some text that is long enough"), pack(compression, &text));
            let two = [short.as_slice(), &short].concat();
            for end in (1..two.len()).filter(|end| *end != short.len()) {
                assert!(plain(compression, &two[..end], 5).is_err(), "{compression:?} {end}");
            }
            for end in (1..long.len()).step_by(997).chain(long.len() - 12..long.len()) {
                assert!(plain(compression, &long[..end], 1_000).is_err(), "{compression:?} {end}");
            }
            let error = plain(compression, b"1|a|2\n1|a|2\n", 5).unwrap_err();
            assert!(error.message().contains("but the body is not"), "{error}");
            assert!(plain(compression, &[short.as_slice(), b"rest of it"].concat(), 5).is_err());
        }
        // Truncate around the first LZ4 block boundary: 7 header bytes, a 4-byte length, 64 KiB of random data.
        let (body, between) = (pack(Compression::Lz4, &text), 7 + 4 + (64 << 10));
        for end in between - 8..between + 8 {
            assert!(plain(Compression::Lz4, &body[..end], body.len()).is_err(), "{end}");
        }
    }
}
