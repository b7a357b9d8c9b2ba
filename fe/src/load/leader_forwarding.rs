//! A follower forwards load calls to the leader, at most one hop.

use coffer_fe_meta::error::{Error, Result};
use coffer_fe_raft::{Leader, Meta};
use coffer_proto::channel::MAX_MESSAGE_BYTES;
use coffer_proto::v1::frontend_client::FrontendClient;
use std::time::Duration;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Extensions, Request};

/// Timeout for a forwarded call whose caller set none.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(60);
const FORWARDED_HEADER: &str = "coffer-passed-on";

/// A client for the leader, or `None` if this frontend is the leader.
pub(super) fn leader<T>(meta: &Meta, request: &Request<T>) -> Result<Option<FrontendClient<Channel>>> {
    let address = match meta.leader() {
        Leader::Here => return Ok(None),
        Leader::At(_, address) if request.metadata().get(FORWARDED_HEADER).is_none() => address,
        Leader::At(_, address) => return Err(Error::not_leader(format!("the leader is {address}"))),
        Leader::Unknown => return Err(Error::not_leader("no frontend leads, try again")),
    };
    let peers = meta.peers().ok_or_else(|| Error::bug("this frontend has no way to others"))?;
    let client = FrontendClient::new(peers.channel(&address)?)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    Ok(Some(client))
}

/// Marks a request as forwarded and gives it a default timeout.
pub(super) fn marked<T>(request: Request<T>) -> Request<T> {
    let (metadata, _, message) = request.into_parts();
    let mut marked = Request::from_parts(metadata, Extensions::default(), message);
    if marked.metadata().get("grpc-timeout").is_none() {
        marked.set_timeout(FORWARD_TIMEOUT);
    }
    marked.metadata_mut().insert(FORWARDED_HEADER, MetadataValue::from_static("1"));
    marked
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_leader_does_not_forward_and_the_forwarded_mark_is_kept() {
        let meta = Meta::in_memory();
        assert!(leader(&meta, &Request::new(1)).unwrap().is_none());
        let mut request = Request::new(1);
        request.metadata_mut().insert("own", MetadataValue::from_static("x"));
        let marked = marked(request);
        assert!(marked.metadata().get("own").is_some() && marked.metadata().get("grpc-timeout").is_some());
        assert!(marked.metadata().get(FORWARDED_HEADER).is_some());
        assert!(leader(&meta, &marked).unwrap().is_none());
    }
}
