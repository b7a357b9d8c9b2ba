//! Services that reject `If-None-Match` or require `Content-MD5`.

use super::*;

const NEW: PutOptions = PutOptions { create_new: true, length_hint: None };
const CONDITION: &str = "if-none-match: *";
pub(super) const MD5_ON_DEMAND: [(&str, &str); 1] = [("s3.content_md5", "false")];
/// The header with the MD5 of "abc" from RFC 1321, in base64. Lowercase, as the mock server records requests.
pub(super) const MD5: &str = "content-md5: kafqmdzst7dwlj99kof/cg==";

fn absent() -> String {
    answer("404 Not Found", "", "")
}

pub(super) fn stored() -> String {
    answer("200 OK", "etag: \"e\"\r\n", "")
}

pub(super) fn md5_required() -> String {
    let body = "<Error><Code>InvalidRequest</Code><Message>Object Lock needs Content-MD5</Message></Error>";
    answer("400 Bad Request", "", body)
}

/// The indexes of the recorded requests that contain `header`.
pub(super) fn with_header(requests: &Requests, header: &str) -> Vec<usize> {
    let requests = requests.lock().unwrap_or_else(PoisonError::into_inner);
    (0..requests.len()).filter(|at| requests[*at].contains(header)).collect()
}

#[tokio::test]
async fn a_single_put_adapts_to_the_service_and_later_puts_remember() -> Result<()> {
    for status in ["400 Bad Request", "501 Not Implemented"] {
        let rejected = refusal(status, "NotImplemented");
        let script = vec![absent(), rejected, md5_required(), stored(), absent(), stored(), stored()];
        let (store, requests) = scripted_with(script, &MD5_ON_DEMAND).await?;
        store.put("a", from_bytes("abc"), NEW).await?;
        store.put("b", from_bytes("abc"), NEW).await?;
        assert_eq!(store.put("b", from_bytes("abc"), NEW).await.unwrap_err().kind(), ErrorKind::AlreadyExists);
        assert_eq!(with_header(&requests, CONDITION), [1]);
        assert_eq!(with_header(&requests, MD5), [3, 5]);
    }
    Ok(())
}

#[tokio::test]
async fn a_multipart_upload_adapts_to_the_service() -> Result<()> {
    let (begun, completed) = (answer("200 OK", "", BEGUN), answer("200 OK", "", COMPLETED));
    let rejected = refusal("501 Not Implemented", "NotImplemented");
    let (spec, requests) =
        start_mock_server(vec![absent(), begun, md5_required(), stored(), rejected, completed], &MD5_ON_DEMAND).await?;
    let store = S3Store::open_with(&spec, &Budget::new(64 << 20), Scale { smallest_part: 3, ..Scale::default() })?;
    store.put("a", from_bytes("abc"), NEW).await?;
    assert_eq!(with_header(&requests, MD5), [3]);
    assert_eq!(with_header(&requests, CONDITION), [4]);
    Ok(())
}

#[tokio::test]
async fn an_unrelated_rejection_keeps_writes_conditional() -> Result<()> {
    let rejected = refusal("501 Not Implemented", "NotImplemented");
    let (store, requests) = scripted(vec![absent(), rejected.clone(), rejected, absent(), stored()]).await?;
    assert_eq!(store.put("a", from_bytes("abc"), NEW).await.unwrap_err().kind(), ErrorKind::NotSupported);
    store.put("a", from_bytes("abc"), NEW).await?;
    assert_eq!(with_header(&requests, CONDITION), [1, 4]);
    Ok(())
}

#[tokio::test]
async fn properties_set_the_headers_from_the_start() -> Result<()> {
    let properties = [("s3.conditional_writes", "false"), ("s3.content_md5", "true")];
    let (store, requests) = scripted_with(vec![absent(), stored()], &properties).await?;
    store.put("a", from_bytes("abc"), NEW).await?;
    assert!(with_header(&requests, CONDITION).is_empty());
    assert_eq!(with_header(&requests, MD5), [1]);
    Ok(())
}

#[tokio::test]
async fn a_retention_is_put_with_its_md5() -> Result<()> {
    use coffer_store::lock::{LockMode, Retention};
    let (store, requests) = scripted(vec![stored(); 3]).await?;
    store.lock("a", Retention { mode: LockMode::Compliance, until_ms: 1_000 }).await?;
    store.stat("a").await?;
    assert_eq!(with_header(&requests, "content-md5: "), [1]);
    Ok(())
}

#[tokio::test]
async fn metadata_does_not_get_the_storage_class() -> Result<()> {
    let (store, requests) = scripted_with(vec![stored(); 2], &[("s3.storage_class", "STANDARD_IA")]).await?;
    store.put("pack", from_bytes("abc"), PutOptions::default()).await?;
    store.put_metadata("lease", from_bytes("abc"), PutOptions::default()).await?;
    assert_eq!(with_header(&requests, "x-amz-storage-class"), [0]);
    Ok(())
}
