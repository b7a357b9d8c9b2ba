//! Carries the master key of an encrypted repository in a `StorageSpec`, from a frontend to a backend.
//!
//! A backend that predates encryption ignores the key field, and would write plaintext if `__repo_info` were missing.
//! So the location is also prefixed with `encrypted://`, which no store opens until [`split`] has removed it.

use bytes::Bytes;
use coffer_proto::v1::StorageSpec;

const SCHEME: &str = "encrypted://";

/// Returns `spec` with a master key attached.
pub fn attach(spec: StorageSpec, key: &[u8]) -> StorageSpec {
    StorageSpec { location: format!("{SCHEME}{}", spec.location), master_key: Bytes::copy_from_slice(key), ..spec }
}

/// Splits `spec` into a spec that can be opened and, for an encrypted repository, the master key.
pub fn split(spec: &StorageSpec) -> (StorageSpec, Option<Bytes>) {
    let Some(location) = spec.location.strip_prefix(SCHEME) else { return (spec.clone(), None) };
    let plain = StorageSpec { location: location.to_owned(), master_key: Bytes::new(), ..spec.clone() };
    (plain, Some(spec.master_key.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn split_returns_the_key_and_the_original_spec() {
        let plain = StorageSpec { location: "s3://b/p".to_owned(), ..StorageSpec::default() };
        assert_eq!(split(&plain), (plain.clone(), None));
        assert_eq!(split(&attach(plain.clone(), b"key")), (plain, Some(Bytes::from("key"))));
    }

    #[tokio::test]
    async fn a_spec_with_a_key_cannot_be_opened() {
        for brokers in [Vec::new(), vec!["127.0.0.1:1".to_owned()]] {
            let spec = attach(StorageSpec { location: "/r".to_owned(), brokers, ..StorageSpec::default() }, b"key");
            let error = crate::open(&spec, &crate::LocalAccess::default()).unwrap_err();
            assert!(error.message().contains("master key"), "{error}");
        }
    }
}
