//! Computes the digests of a whole body: of an upload part, or of an object for a broker of Coffer 0.4.0 or earlier, which
//! needs them before [`Store::put_unbuffered`](crate::Store::put_unbuffered).

use crate::ByteStream;
use bytes::Bytes;
pub use coffer_proto::v1::{BodyDigests, DigestKinds};
use coffer_stdx::Result;
use futures::TryStreamExt;
use md5::Md5;
use sha2::{Digest as _, Sha256};

/// Computes the digests `kinds` of `body`, which has `length` bytes. If no digest is required, the body is not read.
pub async fn compute(kinds: DigestKinds, length: u64, mut body: ByteStream) -> Result<BodyDigests> {
    let mut sha256 = kinds.sha256.then(Sha256::new);
    let mut md5 = kinds.md5.then(Md5::new);
    let mut crc32 = kinds.crc32.then(crc32fast::Hasher::new);
    while kinds != DigestKinds::default()
        && let Some(chunk) = body.try_next().await?
    {
        sha256.iter_mut().for_each(|hasher| hasher.update(&chunk));
        md5.iter_mut().for_each(|hasher| hasher.update(&chunk));
        crc32.iter_mut().for_each(|hasher| hasher.update(&chunk));
        // A body that is always ready would otherwise occupy this thread.
        tokio::task::yield_now().await;
    }
    Ok(BodyDigests {
        length,
        sha256: sha256.map(|hasher| Bytes::copy_from_slice(&hasher.finalize())).unwrap_or_default(),
        md5: md5.map(|hasher| Bytes::copy_from_slice(&hasher.finalize())).unwrap_or_default(),
        crc32: crc32.map(|hasher| Bytes::copy_from_slice(&hasher.finalize().to_be_bytes())).unwrap_or_default(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_stdx::Error;
    use futures::{StreamExt, stream};

    #[tokio::test]
    async fn the_body_is_read_only_if_a_digest_is_required() {
        let failing = || stream::iter([Err(Error::conflict("read"))]).boxed();
        assert_eq!(compute(DigestKinds::default(), 3, failing()).await.unwrap().length, 3);
        let crc32 = DigestKinds { crc32: true, ..DigestKinds::default() };
        assert_eq!(compute(crc32, 3, failing()).await, Err(Error::conflict("read")));
    }
}
