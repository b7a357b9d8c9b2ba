//! Server-side copy within the bucket.

use super::{Inner, S3Store, SLOW_REQUEST_TIMEOUT, await_response};
use coffer_stdx::Result;

impl Inner {
    /// Copies an object with a single request, which services accept for up to 5 GiB.
    pub(super) async fn copy(&self, from: &str, to: &str) -> Result<()> {
        let request = self.request("copy to", to);
        let source = encoded(&self.settings.bucket, from);
        let send = || async {
            let settings = &self.settings;
            let copy = self.client().await.copy_object().copy_source(&source).bucket(&settings.bucket).key(to);
            let copy = copy.set_server_side_encryption(settings.encryption.clone());
            let copy = copy.set_ssekms_key_id(settings.kms_key.clone());
            let copy = copy.set_storage_class(settings.storage_class.clone());
            await_response(&request, SLOW_REQUEST_TIMEOUT, copy.send()).await
        };
        let attempt = || async { Ok(self.client.send(&send).await?) };
        S3Store::UPLOAD_RETRY.run_within(SLOW_REQUEST_TIMEOUT, attempt).await.map(|_| ())
    }
}

/// Formats "bucket/key", percent-encoded, for the copy source header.
fn encoded(bucket: &str, key: &str) -> String {
    let mut source = format!("{bucket}/");
    for byte in key.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' | b'/' => source.push(byte.into()),
            other => source.push_str(&format!("%{other:02X}")),
        }
    }
    source
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sources_are_encoded() {
        assert_eq!(encoded("b", "a b/ü%~x"), "b/a%20b/%C3%BC%25~x");
    }
}
