//! The broker's fixed limits.

pub use crate::compat::in_limits::*;
use std::time::Duration;

/// Memory per read stream: two read-ahead buffers, one gRPC message, and the connection's unsent data.
pub const READ_STREAM_BYTES: u64 = 2 << 20;
/// Maximum payload of a read message. A backend's receive buffer for it must stay below 1 MiB, because its allocator does not
/// reuse larger blocks.
pub(crate) const READ_MESSAGE_BYTES: usize = 448 << 10;
/// Memory per write stream: one buffer being filled, one being written, and one gRPC message.
pub const WRITE_STREAM_BYTES: u64 = 4 << 20;
/// The HTTP/2 window of a write stream. An unbuffered upload reserves only this much, because its store reserves the rest.
pub(crate) const WRITE_WINDOW_BYTES: u32 = 1 << 20;
/// The HTTP/2 window of a connection. It has room for all uploads of a backend, so that slow ones do not hold up the others.
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = 48 * WRITE_WINDOW_BYTES;
/// Reads borrow from the share for upload parts only while half of it, and at least this much, stays free.
pub(crate) const MIN_FREE_PART_BYTES: u64 = 8 << 20;
/// Minimum memory reserved by a write stream, however small its length hint.
pub const SMALLEST_WRITE_BYTES: u64 = 64 << 10;
/// Extra memory that SQL statements may use when jobs have exhausted the budget. Reads and writes each get this much.
pub const RESERVE_BYTES: u64 = 4 << 20;
pub const OPEN_STORES: usize = 256;
pub const SWEEP_INTERVAL: Duration = Duration::from_secs(30);
/// A client that sends nothing for this long during a write is considered dead.
pub const WRITE_IDLE_TIMEOUT: Duration = Duration::from_secs(300);

/// The division of the memory budget. Reads and writes have separate shares, so that a client copying from one stream
/// to another cannot deadlock. S3 uploads also need a share for whole parts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shares {
    pub reads: u64,
    pub writes: u64,
    pub parts: u64,
}

impl Shares {
    pub fn of(mib: u64) -> Shares {
        let total = mib << 20;
        Shares { reads: total / 4, writes: total / 4, parts: total / 2 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_proto::v1::StorageSpec;
    use coffer_stdx::{Error, ErrorKind};
    use coffer_store::s3::S3Store;
    use coffer_store::{Budget, PutOptions, Store};
    use futures::{StreamExt, stream};

    /// Starts a 5 TiB put to S3 with a body that fails immediately, and returns the error.
    async fn put_largest(budget_mib: u64) -> Error {
        let properties = [("s3.region", "r"), ("s3.access_key", "a"), ("s3.secret_key", "b")];
        let properties = properties.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let spec = StorageSpec { location: "s3://bucket".to_owned(), properties, ..StorageSpec::default() };
        let store = S3Store::open(&spec, &Budget::new(Shares::of(budget_mib).parts)).unwrap();
        let body = stream::iter([Err(Error::conflict("the body was asked for"))]).boxed();
        store.put("a", body, PutOptions { create_new: false, length_hint: Some(5 << 40) }).await.unwrap_err()
    }

    #[tokio::test]
    async fn the_budget_advised_for_an_oversized_object_is_sufficient() {
        let refused = put_largest(128).await;
        assert_eq!(refused.kind(), ErrorKind::NotSupported);
        let advised = refused.message().split_once("memory_budget_mib = ").unwrap().1;
        let advised: u64 = advised.split(' ').next().unwrap().parse().unwrap();
        assert_eq!(put_largest(advised - 4).await.kind(), ErrorKind::NotSupported);
        assert_eq!(put_largest(advised).await, Error::conflict("the body was asked for"));
    }
}
