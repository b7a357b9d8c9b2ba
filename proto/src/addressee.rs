//! Call metadata that says which backend a call is for.
//!
//! A stale IP address can lead to another backend of the same cluster, which must not act as the intended one. A backend's
//! identity is its "host:port" in the catalog. Releases up to 0.3.0 send no such metadata, and ignore it.

use tonic::metadata::{MetadataMap, MetadataValue};

/// A metadata entry whose value is the address of a backend.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Header(&'static str);

/// In a request: the backend that the caller wants to reach.
pub const INTENDED: Header = Header("coffer-intended-backend-bin");
/// In a refusal: the backend that was reached instead.
pub const REACHED: Header = Header("coffer-reached-backend-bin");
/// In the leader's request: a backend that has left the catalog or its address, and so may become the intended one.
pub const DROPPED: Header = Header("coffer-dropped-backend-bin");

impl Header {
    /// Adds the entry.
    pub fn set(self, metadata: &mut MetadataMap, address: &str) {
        metadata.insert_bin(self.0, MetadataValue::from_bytes(address.as_bytes()));
    }

    /// The entry's address, if there is one.
    pub fn get(self, metadata: &MetadataMap) -> Option<String> {
        String::from_utf8(metadata.get_bin(self.0)?.to_bytes().ok()?.into()).ok()
    }
}

/// A request for the backend that the catalog lists at `address`.
pub fn request_for<T>(address: &str, message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    INTENDED.set(request.metadata_mut(), address);
    request
}
