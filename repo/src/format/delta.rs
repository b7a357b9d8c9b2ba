//! Zstandard frames that encode content as a delta against earlier content.

use coffer_stdx::{Error, Result};
use zstd::zstd_safe::{self, CCtx, CParameter, DCtx};

/// Large enough for two metas of the maximum size. Zstandard lowers it to fit the input.
const WINDOW_LOG: u32 = 30;
/// The default match finder indexes only the end of a dictionary that is larger than this.
const LONG_DICTIONARY_BYTES: usize = 128 << 10;

/// Compresses `content` with `earlier`, which may be empty, as the dictionary.
pub(crate) fn encode(earlier: &[u8], content: &[u8]) -> Result<Vec<u8>> {
    let failed = |code| Error::bug(format!("compress metadata: {}", zstd_safe::get_error_name(code)));
    let mut context = CCtx::create();
    if earlier.len() > LONG_DICTIONARY_BYTES {
        context.set_parameter(CParameter::WindowLog(WINDOW_LOG)).map_err(failed)?;
        context.set_parameter(CParameter::EnableLongDistanceMatching(true)).map_err(failed)?;
    }
    context.ref_prefix(earlier).map_err(failed)?;
    let mut frame = Vec::with_capacity(zstd_safe::compress_bound(content.len()));
    context.compress2(&mut frame, content).map_err(failed)?;
    frame.shrink_to_fit();
    Ok(frame)
}

/// The size of a frame's content.
pub(crate) fn content_bytes(frame: &[u8]) -> Option<u64> {
    zstd_safe::get_frame_content_size(frame).ok().flatten()
}

/// Reverses [`encode`]. `Corrupt` if the frame is invalid or its content exceeds `limit`.
pub(crate) fn decode(earlier: &[u8], frame: &[u8], limit: u64) -> Result<Vec<u8>> {
    let failed = |code| Error::corrupt(format!("invalid compressed data: {}", zstd_safe::get_error_name(code)));
    let Some(bytes) = content_bytes(frame).filter(|bytes| *bytes <= limit) else {
        return Err(Error::corrupt(format!("compressed data does not declare a size of at most {limit} bytes")));
    };
    let (mut context, mut content) = (DCtx::create(), Vec::with_capacity(bytes as usize));
    context.ref_prefix(earlier).map_err(failed)?;
    context.decompress(&mut content, frame).map_err(failed)?;
    Ok(content)
}

/// Decodes a chain of frames, each a delta against the content of the one before.
pub(crate) fn decode_chain(frames: impl IntoIterator<Item = impl AsRef<[u8]>>, limit: u64) -> Result<Vec<u8>> {
    frames.into_iter().try_fold(Vec::new(), |earlier, frame| decode(&earlier, frame.as_ref(), limit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_change_to_large_content_is_a_small_frame() {
        let mut earlier = vec![0; 6 << 20];
        blake3::Hasher::new().finalize_xof().fill(&mut earlier);
        let content = [&earlier[..100], b"new", &earlier[100..]].concat();
        let frame = encode(&earlier, &content).unwrap();
        assert!(frame.len() < content.len() / 200, "{}", frame.len());
        assert!(decode(&earlier, &frame, content.len() as u64).unwrap() == content);
        assert!(decode(&earlier, &frame, content.len() as u64 - 1).is_err());
        assert!(decode(&earlier, &frame[..frame.len() - 1], u64::MAX).is_err());
        assert!(decode(&[], &frame, u64::MAX).is_err());
    }
}
