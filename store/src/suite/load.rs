//! Contract cases under load: many objects, one big object, many concurrent streams.

use super::folders::entries;
use super::place::{ANY, Fixture, NEW, ensure, ensure_same_bytes, pattern, uneven};
use crate::{ObjectInfo, PutOptions, body};
use bytes::{Bytes, BytesMut};
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};
use futures::future::{BoxFuture, join_all};
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

/// Concurrent puts while creating many objects. With many more, the last in a busy server's queue would time out.
const CONCURRENT_PUTS: usize = 16;
/// Number of writers that race to create the same object.
const RACING_WRITERS: usize = 16;
const FOLDERS: usize = 7;
/// Block size of the `big` case's object. Each block starts with its index.
const BLOCK: u64 = 1 << 20;
const STREAM_BYTES: usize = 300_000;

pub(super) async fn long_listing(place: Fixture) -> Result<()> {
    let many = place.sizes.names;
    // Half of the objects are in one folder, so that its listing has several pages too.
    let folder = |at: usize| if at.is_multiple_of(2) { 3 } else { at % FOLDERS };
    let names: BTreeSet<String> = (0..many).map(|at| format!("l/{}/{at:05}", folder(at))).collect();
    let puts: Vec<BoxFuture<'_, Result<ObjectInfo>>> = names.iter().map(|name| place.put(name, "x").boxed()).collect();
    stream::iter(puts).buffer_unordered(CONCURRENT_PUTS).try_for_each(|_| async { Ok(()) }).await?;
    let found = place.names("l").await?;
    ensure(found == names, || format!("{} of {many} objects are listed", found.len()))?;
    let part = place.names("l/3").await?;
    let in_part = names.iter().filter(|name| name.starts_with("l/3/")).count();
    ensure(part.iter().all(|name| name.starts_with("l/3/")), || "a listing leaves its folder".to_owned())?;
    ensure(part.len() == in_part, || format!("{} of {in_part} objects of a folder are listed", part.len()))?;
    let folders = entries(&place, "l").await?;
    ensure(folders.len() == FOLDERS, || format!("{} folders instead of {FOLDERS}: {folders:?}", folders.len()))?;
    let inside = entries(&place, "l/3").await?.len();
    ensure(inside == in_part, || format!("{inside} of {in_part} entries of a folder are shown"))?;
    place.store.delete(&place.path("l"), true).await?;
    place.expect_names("", &[]).await
}

/// Generates the content of the `big` case's object on demand.
struct BigObject {
    base: Bytes,
    length: u64,
}

impl BigObject {
    fn new(length: u64) -> BigObject {
        BigObject { base: pattern(BLOCK as usize).into(), length }
    }

    fn block(&self, number: u64) -> Bytes {
        let mut block = BytesMut::from(&self.base[..]);
        block[..8].copy_from_slice(&number.to_le_bytes());
        let length = (self.length - number * BLOCK).min(BLOCK);
        block.freeze().slice(..length as usize)
    }

    fn range(&self, range: Range<u64>) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut at = range.start;
        while at < range.end {
            let (block, from) = (self.block(at / BLOCK), (at % BLOCK) as usize);
            let to = block.len().min(from + (range.end - at) as usize);
            bytes.extend_from_slice(&block[from..to]);
            at += (to - from) as u64;
        }
        bytes
    }
}

/// Writes and verifies a multipart object without holding it in memory.
pub(super) async fn big(place: Fixture) -> Result<()> {
    let length = place.sizes.big;
    let big = Arc::new(BigObject::new(length));
    let blocks = Arc::clone(&big);
    let body = stream::iter((0..length.div_ceil(BLOCK)).map(move |number| Ok(blocks.block(number)))).boxed();
    // No length hint, so the store must size its parts without one.
    let put = place.store.put(&place.path("big"), body, ANY).await?;
    let stat = place.store.stat(&place.path("big")).await?;
    ensure(put.bytes == length && stat.bytes == length, || format!("{length} bytes became {put:?} and {stat:?}"))?;
    let mut at = 0;
    let mut read = place.store.get(&place.path("big"), None).await?;
    while let Some(chunk) = read.try_next().await? {
        let end = at + chunk.len() as u64;
        ensure(end <= length, || format!("more than the {length} bytes stored came back"))?;
        ensure_same_bytes(&chunk, &big.range(at..end), &format!("bytes {at}..{end} of the big object"))?;
        at = end;
    }
    ensure(at == length, || format!("{at} of {length} bytes came back"))?;
    for edge in [BLOCK, 8 << 20, 16 << 20, length / 2, length] {
        let edge = edge.min(length);
        for range in [edge.saturating_sub(1)..edge + 1, edge.saturating_sub(70_000)..edge + 70_000] {
            let inside = range.start..range.end.min(length);
            ensure_same_bytes(
                &place.range("big", range.clone()).await?,
                &big.range(inside),
                &format!("range {range:?}"),
            )?;
        }
    }
    place.store.delete(&place.path("big"), false).await
}

pub(super) async fn at_once(place: Fixture) -> Result<()> {
    let bytes = Bytes::from(pattern(STREAM_BYTES + place.sizes.streams));
    let one = |at: usize| {
        let (bytes, place) = (bytes.slice(at..at + STREAM_BYTES), place.clone());
        tokio::spawn(async move {
            let name = format!("{at}/x");
            let options =
                PutOptions { create_new: false, length_hint: at.is_multiple_of(2).then_some(STREAM_BYTES as u64) };
            let put = place.store.put(&place.path(&name), uneven(bytes.clone()), options).await;
            put.context(|| format!("stream {at}"))?;
            ensure_same_bytes(&place.get(&name).await?, &bytes, &name)
        })
    };
    for stream in join_all((0..place.sizes.streams).map(one)).await {
        stream.map_err(|error| Error::bug(format!("a stream ended early: {error}")))??;
    }
    create_race(&place).await
}

/// Exactly one of many concurrent `create_new` puts of an object succeeds.
async fn create_race(place: &Fixture) -> Result<()> {
    let contested = |at: usize| {
        let (store, path) = (Arc::clone(&place.store), place.path("contested"));
        async move { store.put(&path, body::from_bytes(format!("winner {at}")), NEW).await.map(|_| at) }
    };
    let outcomes = join_all((0..RACING_WRITERS).map(contested)).await;
    let winners: Vec<usize> = outcomes.into_iter().flatten().collect();
    ensure(winners.len() == 1, || format!("{} of {RACING_WRITERS} puts created the same new object", winners.len()))?;
    ensure_same_bytes(
        &place.get("contested").await?,
        format!("winner {}", winners[0]).as_bytes(),
        "the contested object",
    )
}
