//! Uploads one blob: in a single request if the body is smaller than a block, otherwise as blocks and a block list.
//!
//! Only the last request, the commit, changes the blob. It carries the condition for `create_new`, and the put's id, by
//! which a retry recognises its own blob after a lost response. Block ids are random, so concurrent writers cannot mix
//! their blocks. Azure has no abort; it discards uncommitted blocks at the next commit, or after a week.
//!
//! Memory is reserved as in the S3 store: one block for the whole put, and more only if that needs no waiting.

use super::AzureStore;
use crate::s3::parts::Sizes;
use crate::s3::splitter::{PartMemory, PartSplitter};
use crate::s3::upload::{MAX_CONCURRENT_PARTS, MIN_RESERVED_BYTES, retry_policy};
use crate::s3::{RETRY_DEADLINE, S3Store};
use crate::{ByteStream, ObjectInfo, PutOptions};
use bytes::Bytes;
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, ErrorKind, Result};
use futures::FutureExt;
use object_store::azure::MicrosoftAzure;
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::{Attribute, HeaderMap, HeaderValue, ObjectStoreExt, PutResult};
use std::collections::BTreeMap;
use tokio::task::JoinSet;
use uuid::Uuid;

/// Azure's maximum number of blocks per blob.
const MAX_BLOCKS: usize = 50_000;
/// The blob metadata that holds the put's id, and the header that sets it. Azure allows no hyphen in the key.
const PUT_ID_KEY: &str = "cofferput";
const PUT_ID_HEADER: &str = "x-ms-meta-cofferput";

pub(super) struct Upload<'a> {
    store: &'a AzureStore,
    path: &'a str,
    blob: Path,
    options: PutOptions,
    block_bytes: usize,
    put_id: String,
}

impl<'a> Upload<'a> {
    pub(super) fn new(store: &'a AzureStore, path: &'a str, options: PutOptions) -> Result<Upload<'a>> {
        let block_bytes = Sizes::new(options.length_hint, store.scale.smallest_part, store.parts.total()).of(1);
        let put_id = Uuid::new_v4().simple().to_string();
        Ok(Upload { store, path, blob: store.blob(path)?, options, block_bytes, put_id })
    }

    pub(super) async fn run(&self, body: ByteStream) -> Result<ObjectInfo> {
        let (size, hint) = (self.block_bytes, self.options.length_hint);
        self.check_length(hint.unwrap_or(0))?;
        let expected = hint.map_or(size, |hint| hint.max(MIN_RESERVED_BYTES).min(size as u64) as usize);
        let mut memory = PartMemory::take(&self.store.parts, expected).await;
        let mut splitter = PartSplitter::new(body);
        let first = splitter.part(size, expected).await?;
        if first.len() > expected {
            // The body is longer than its hint. Waiting could deadlock, so the budget may be exceeded by one block.
            memory.grow(&self.store.parts, size);
        }
        let client = self.commit_client()?;
        let bytes = if first.len() < size {
            let (policy, limit) = retry_policy(first.len());
            policy.run_within(limit, || self.commit(client.put(&self.blob, first.clone().into()))).await?;
            first.len() as u64
        } else {
            let (blocks, bytes) = self.put_blocks(first, splitter).await?;
            let no_id = String::new();
            S3Store::UPLOAD_RETRY
                .run(|| self.commit(client.complete_multipart(&self.blob, &no_id, blocks.clone())))
                .await?;
            bytes
        };
        Ok(ObjectInfo { path: self.path.to_owned(), bytes, modified_ms: now_ms() })
    }

    fn check_length(&self, bytes: u64) -> Result<()> {
        if bytes.div_ceil(self.block_bytes as u64) <= MAX_BLOCKS as u64 {
            return Ok(());
        }
        Err(Error::not_supported(format!(
            "object '{}' exceeds Azure's limit of {MAX_BLOCKS} blocks at {} bytes each; for larger blocks, back up through \
             a broker with a larger memory_budget_mib",
            self.path, self.block_bytes
        )))
    }

    fn commit_client(&self) -> Result<MicrosoftAzure> {
        let mut headers = HeaderMap::new();
        headers.insert(PUT_ID_HEADER, self.put_id.parse().map_err(|_| Error::bug("a put's id is not ASCII"))?);
        if self.options.create_new {
            headers.insert("if-none-match", HeaderValue::from_static("*"));
        }
        self.store.service.client(headers)
    }

    /// One attempt to commit. After a conflict, the blob's metadata tells whether an earlier attempt stored it.
    async fn commit(&self, sent: impl Future<Output = object_store::Result<PutResult>>) -> Result<()> {
        let Err(failure) = sent.await.map_err(super::Failure::from) else { return Ok(()) };
        let lost_blocks = failure.code() == "InvalidBlockList";
        let error = self.store.error("put", &self.blob, failure);
        if !lost_blocks && error.kind() != ErrorKind::AlreadyExists {
            return Err(error);
        }
        let key = Attribute::Metadata(PUT_ID_KEY.into());
        match S3Store::RETRY.run_within(RETRY_DEADLINE, || self.store.head(&self.blob)).await {
            Ok(found) if found.attributes.get(&key).is_some_and(|id| id.as_ref() == self.put_id) => Ok(()),
            Ok(_) if self.options.create_new => {
                Err(Error::already_exists(format!("object '{}' exists already", self.path)))
            }
            Err(other) if other.kind() != ErrorKind::NotFound => Err(other),
            Ok(_) | Err(_) => Err(error),
        }
    }

    /// Uploads `block` and the rest of the body. Returns the block ids in order, and the total size.
    async fn put_blocks(&self, mut block: Bytes, mut splitter: PartSplitter) -> Result<(Vec<PartId>, u64)> {
        let (mut blocks, mut number, mut bytes) = (Blocks::default(), 0, 0);
        while !block.is_empty() {
            bytes += block.len() as u64;
            self.check_length(bytes)?;
            if blocks.in_flight.len() >= MAX_CONCURRENT_PARTS {
                blocks.join_next().await?;
            }
            let permit = loop {
                let permit = self.store.parts.try_take(self.block_bytes as u64);
                if permit.is_some() || !blocks.join_next().await? {
                    break permit;
                }
            };
            let uses_own_memory = permit.is_none();
            let sent = put_block(self.store.clone(), self.blob.clone(), number, block);
            blocks.in_flight.spawn(coffer_stdx::retry::carried(sent.inspect(move |_| drop(permit))));
            if uses_own_memory {
                blocks.join_next().await?;
            }
            number += 1;
            block = splitter.part(self.block_bytes, self.block_bytes).await?;
        }
        while blocks.join_next().await? {}
        Ok((blocks.stored.into_values().collect(), bytes))
    }
}

async fn put_block(store: AzureStore, blob: Path, number: usize, block: Bytes) -> Result<(usize, PartId)> {
    let attempt = || async {
        let sent = store.client.put_part(&blob, &String::new(), number, block.clone().into()).await;
        sent.map_err(|error| store.error("put a block of", &blob, error))
    };
    Ok((number, S3Store::UPLOAD_RETRY.run(attempt).await?))
}

#[derive(Default)]
struct Blocks {
    in_flight: JoinSet<Result<(usize, PartId)>>,
    stored: BTreeMap<usize, PartId>,
}

impl Blocks {
    /// Waits for one block to be stored. Returns false if none is in flight.
    async fn join_next(&mut self) -> Result<bool> {
        let Some(done) = self.in_flight.join_next().await else { return Ok(false) };
        let (number, id) = done.map_err(|error| Error::bug(format!("a block's upload ended early: {error}")))??;
        self.stored.insert(number, id);
        Ok(true)
    }
}
