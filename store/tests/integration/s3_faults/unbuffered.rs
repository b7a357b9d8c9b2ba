//! Unbuffered puts: each carries a digest, and services that do not know `aws-chunked` get parts instead.

use super::dialects::{MD5, MD5_ON_DEMAND, md5_required, stored, with_header};
use super::*;
use coffer_store::digest::{self, DigestKinds};

const SIGNED_CHUNKS: &str = "x-amz-content-sha256: streaming-aws4-hmac-sha256-payload\r\n";
/// The SHA-256 of "abc" from FIPS 180.
const SHA256: &str = "x-amz-content-sha256: ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";

fn has_size(bytes: u64) -> String {
    format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {bytes}\r\n\r\n")
}

fn in_parts() -> Vec<String> {
    vec![answer("200 OK", "", BEGUN), stored(), answer("200 OK", "", COMPLETED)]
}

/// A store for which three bytes are too many for a single buffered request.
async fn with_small_parts(script: Vec<String>, more: &[(&str, &str)]) -> Result<(S3Store, Requests)> {
    let (spec, requests) = start_mock_server(script, more).await?;
    let scale = Scale { smallest_part: 2, ..Scale::default() };
    Ok((S3Store::open_with(&spec, &Budget::new(64 << 20), scale)?, requests))
}

/// Puts `text` as an object of `length` bytes.
async fn put(store: &dyn Store, text: &'static str, length: u64) -> Result<()> {
    let kinds = store.required_digests().await?.unwrap();
    assert_eq!(kinds, DigestKinds::default(), "the caller would have to read the body twice");
    let digests = digest::compute(kinds, length, stream::empty().boxed()).await?;
    store.put_unbuffered("a", from_bytes(text), digests, PutOptions::default()).await.map(drop)
}

#[tokio::test]
async fn the_digest_travels_in_the_body() -> Result<()> {
    for (property, text) in [
        (("s3.checksums", "never"), SIGNED_CHUNKS),
        (("s3.checksums", "never"), "\r\n\r\n3;chunk-signature="),
        (("s3.checksums", "always"), "\r\nx-amz-checksum-crc32:nsrbwg==\r\n"),
        (("s3.storage_class", "STANDARD_IA"), "x-amz-storage-class: standard_ia"),
        (("s3.server_side_encryption", "AES256"), "x-amz-server-side-encryption: aes256"),
    ] {
        let (store, requests) = scripted_with(vec![stored(), has_size(3)], &[property, MD5_ON_DEMAND[0]]).await?;
        put(&*store, "abc", 3).await?;
        for text in [text, "x-amz-decoded-content-length: 3\r\n", "\r\nabc\r\n0;chunk-signature="] {
            assert_eq!(with_header(&requests, text), [0], "{text}");
        }
    }
    Ok(())
}

#[tokio::test]
async fn a_service_that_refuses_or_stores_the_encoding_gets_parts_with_digests() -> Result<()> {
    let deleted = answer("204 No Content", "", "");
    for first in [
        vec![refusal("400 Bad Request", "XAmzContentSHA256Mismatch")],
        vec![refusal("403 Forbidden", "SignatureDoesNotMatch")],
        vec![refusal("501 Not Implemented", "NotImplemented")],
        vec![String::new()],
        vec![stored(), has_size(180), deleted],
    ] {
        let (store, requests) = with_small_parts([first.clone(), in_parts()].concat(), &MD5_ON_DEMAND).await?;
        assert_eq!(put(&store, "abc", 3).await.unwrap_err().kind(), ErrorKind::Unavailable);
        put(&store, "abc", 3).await?;
        assert_eq!(with_header(&requests, SIGNED_CHUNKS), [0]);
        assert_eq!(with_header(&requests, SHA256), [first.len() + 1]);
        assert_eq!(with_header(&requests, "delete /bucket/p/a").len(), usize::from(first.len() > 1));
    }
    Ok(())
}

#[tokio::test]
async fn a_service_that_needs_an_md5_gets_one_with_each_part() -> Result<()> {
    let script = [vec![md5_required(), md5_required(), stored()], in_parts()].concat();
    let (store, requests) = with_small_parts(script, &MD5_ON_DEMAND).await?;
    assert_eq!(put(&store, "ab", 2).await.unwrap_err().kind(), ErrorKind::Unavailable);
    store.put("a", from_bytes("a"), PutOptions::default()).await?;
    put(&store, "abc", 3).await?;
    assert_eq!(with_header(&requests, MD5), [4]);
    Ok(())
}

#[tokio::test]
async fn parts_of_a_body_with_another_length_are_never_completed() -> Result<()> {
    for (text, length) in [("ab", 6), ("abcabcd", 6)] {
        let script = [vec![answer("200 OK", "", BEGUN)], vec![stored(); 3]].concat();
        let (store, requests) = with_small_parts(script, &[("s3.content_md5", "true")]).await?;
        assert_eq!(put(&store, text, length).await.unwrap_err().kind(), ErrorKind::Invalid);
        assert!(with_header(&requests, "<completemultipartupload").is_empty());
    }
    Ok(())
}

#[tokio::test]
async fn puts_are_buffered_under_an_upload_limit() -> Result<()> {
    let limit = Arc::new(coffer_store::rate::Pair::default());
    let store = coffer_store::Limited::new(scripted(Vec::new()).await?.0, [Arc::clone(&limit)]);
    limit.set(0, 1);
    assert!(store.required_digests().await?.is_some());
    limit.set(1, 0);
    assert!(store.required_digests().await?.is_none());
    Ok(())
}
