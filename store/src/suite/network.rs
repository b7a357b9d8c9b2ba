//! Contract cases for network faults: connections that break or stall during a write or read, lost responses, and
//! corrupted bytes.
//!
//! A store may recover on its own or return an error, but must never produce a wrong or partial object.

use super::place::{ANY, Fixture, LARGE, NEW, contract_violation, ensure, ensure_same_bytes, pattern, uneven};
use super::wire::{Harm, Way, Wire};
use crate::ByteStream;
use bytes::Bytes;
use coffer_stdx::{ErrorKind, Result};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use std::sync::Arc;
use std::time::Duration;

/// Byte offsets at which faults are injected: in a `LARGE` object's first upload part, and in its second part.
const FAULT_OFFSETS: [u64; 2] = [3 << 20, (8 << 20) + 100_000];

/// Byte offsets at which the responses to a put are cut: some inside the first response, some in later ones.
const RESPONSE_CUT_OFFSETS: [u64; 8] = [0, 40, 90, 180, 300, 500, 800, 1_200];
/// A store that waits longer than this on a stalled connection counts as hung.
const HANG_TIMEOUT: Duration = Duration::from_secs(180);

type Case = fn(Fixture, Arc<Wire>) -> BoxFuture<'static, Result<()>>;

pub(super) const CASES: [(&str, Case); 6] = [
    ("cut_write", |place, wire| Box::pin(write_with_fault(place, wire, Harm::Cut))),
    ("garbled_write", |place, wire| Box::pin(write_with_fault(place, wire, Harm::Garble))),
    ("dead_write", |place, wire| Box::pin(write_with_fault(place, wire, Harm::Down))),
    ("cut_read", |place, wire| Box::pin(cut_read(place, wire))),
    ("dead_read", |place, wire| Box::pin(dead_read(place, wire))),
    ("lost_answer", |place, wire| Box::pin(lost_answer(place, wire))),
];

/// Cases with stalled connections. Each takes as long as the store's stall timeout.
pub(super) const STALL_CASES: [(&str, Case); 2] = [
    ("silent_write", |place, wire| Box::pin(with_hang_timeout(write_with_fault(place, wire, Harm::Silence)))),
    ("silent_read", |place, wire| Box::pin(with_hang_timeout(silent_read(place, wire)))),
];

async fn with_hang_timeout(case: impl Future<Output = Result<()>>) -> Result<()> {
    let hangs = |_| {
        Err(contract_violation(format!(
            "a connection that fell silent held the store up for {} s",
            HANG_TIMEOUT.as_secs()
        )))
    };
    tokio::time::timeout(HANG_TIMEOUT, case).await.unwrap_or_else(hangs)
}

async fn write_with_fault(place: Fixture, wire: Arc<Wire>, harm: Harm) -> Result<()> {
    let bytes = Bytes::from(pattern(LARGE));
    // Use fewer rounds for faults that the store detects only by timeout.
    let times = match harm {
        Harm::Cut | Harm::Garble => 4,
        Harm::Down => 2,
        Harm::Silence => 1,
    };
    let rounds =
        [("old", FAULT_OFFSETS[0]), ("new", FAULT_OFFSETS[1]), ("old", FAULT_OFFSETS[1]), ("new", FAULT_OFFSETS[0])];
    for (name, after) in rounds.into_iter().take(times) {
        place.put("old", "old").await?;
        wire.arm(Way::Up, after, harm);
        let outcome = place.store.put(&place.path(name), uneven(bytes.clone()), ANY).await;
        ensure(wire.has_harmed(), || "the put took another way than the wire".to_owned())?;
        wire.heal();
        match outcome {
            Ok(_) if harm == Harm::Down => {
                return Err(contract_violation("a put over a dead wire succeeded".to_owned()));
            }
            Ok(_) => ensure_same_bytes(&place.get(name).await?, &bytes, "an object put over a bad wire")?,
            Err(error) if !error.kind().is_transient() && error.kind() != ErrorKind::Corrupt => {
                return Err(contract_violation(format!("a bad wire is no reason for {}: {error}", error.kind())));
            }
            Err(_) => {
                place.expect_names_soon(&["old"]).await?;
                ensure_same_bytes(&place.get("old").await?, b"old", "the object there before")?;
            }
        }
        place.store.delete(&place.path("new"), false).await?;
    }
    Ok(())
}

async fn cut_read(place: Fixture, wire: Arc<Wire>) -> Result<()> {
    let bytes = Bytes::from(pattern(LARGE));
    place.put("a", bytes.clone()).await?;
    for after in FAULT_OFFSETS {
        wire.arm(Way::Down, after, Harm::Cut);
        ensure_same_bytes(&place.get("a").await?, &bytes, "an object read over a wire that broke")?;
        ensure(wire.has_harmed(), || "the get took another way than the wire".to_owned())?;
    }
    Ok(())
}

/// A stalled read must resume on another connection or fail.
async fn silent_read(place: Fixture, wire: Arc<Wire>) -> Result<()> {
    let bytes = Bytes::from(pattern(LARGE));
    place.put("a", bytes.clone()).await?;
    wire.arm(Way::Down, FAULT_OFFSETS[0], Harm::Silence);
    let outcome = place.get("a").await;
    ensure(wire.has_harmed(), || "the get took another way than the wire".to_owned())?;
    match outcome {
        Ok(read) => ensure_same_bytes(&read, &bytes, "an object read over a wire that fell silent"),
        Err(error) if error.kind().is_transient() => Ok(()),
        Err(error) => Err(contract_violation(format!("silence is no reason for {}: {error}", error.kind()))),
    }
}

/// After a lost response, a put may retry or fail transiently, but must not report its own object as a conflict.
async fn lost_answer(place: Fixture, wire: Arc<Wire>) -> Result<()> {
    for (length, options) in [(1_000, NEW), (1_000, ANY), (LARGE, NEW), (LARGE, ANY)] {
        let bytes = Bytes::from(pattern(length));
        let mut lost = 0;
        let every = if length == LARGE { 3 } else { 1 };
        for after in RESPONSE_CUT_OFFSETS.into_iter().step_by(every) {
            let armed = Arc::clone(&wire);
            // Runs once the store has read the whole body.
            let end = async move {
                armed.arm(Way::Down, after, Harm::Cut);
                stream::empty()
            };
            let body: ByteStream = uneven(bytes.clone()).chain(end.flatten_stream()).boxed();
            let outcome = place.store.put(&place.path("a"), body, options).await;
            lost += u32::from(wire.has_harmed());
            wire.heal();
            match outcome {
                Ok(_) => ensure_same_bytes(&place.get("a").await?, &bytes, "an object whose answer got lost")?,
                Err(error) if !error.kind().is_transient() => {
                    return Err(contract_violation(format!(
                        "a lost answer is no reason for {}: {error}",
                        error.kind()
                    )));
                }
                Err(_) => match place.get("a").await {
                    Err(error) if error.kind() == ErrorKind::NotFound => {}
                    there => ensure_same_bytes(&there?, &bytes, "an object whose answer got lost")?,
                },
            }
            place.store.delete(&place.path("a"), false).await?;
        }
        ensure(lost > 0, || "the answers took another way than the wire".to_owned())?;
    }
    Ok(())
}

async fn dead_read(place: Fixture, wire: Arc<Wire>) -> Result<()> {
    let bytes = Bytes::from(pattern(LARGE));
    place.put("a", bytes.clone()).await?;
    wire.arm(Way::Down, FAULT_OFFSETS[0], Harm::Down);
    let mut read = Vec::new();
    let outcome = async {
        let mut body = place.store.get(&place.path("a"), None).await?;
        while let Some(chunk) = body.try_next().await? {
            read.extend_from_slice(&chunk);
        }
        Ok(())
    };
    let outcome: Result<()> = outcome.await;
    ensure(wire.has_harmed(), || "the get took another way than the wire".to_owned())?;
    match outcome {
        Ok(()) => Err(contract_violation("a get over a dead wire ended well".to_owned())),
        Err(error) if !error.kind().is_transient() => {
            Err(contract_violation(format!("a dead wire is no reason for {}: {error}", error.kind())))
        }
        Err(_) => ensure_same_bytes(&read, &bytes[..read.len().min(bytes.len())], "what came before the wire died"),
    }
}

/// A store that verifies reads must fail or recover on a corrupted byte, and never return it.
pub(super) async fn garbled_read(place: Fixture, wire: Arc<Wire>) -> Result<()> {
    let bytes = Bytes::from(pattern(LARGE));
    place.put("a", bytes.clone()).await?;
    for after in FAULT_OFFSETS {
        wire.arm(Way::Down, after, Harm::Garble);
        let outcome = place.get("a").await;
        ensure(wire.has_harmed(), || "the get took another way than the wire".to_owned())?;
        match outcome {
            Ok(read) => ensure_same_bytes(&read, &bytes, "an object read over a wire that changed a byte")?,
            Err(error) if error.kind() == ErrorKind::Corrupt || error.kind().is_transient() => {}
            Err(error) => {
                return Err(contract_violation(format!("a changed byte is no reason for {}: {error}", error.kind())));
            }
        }
    }
    Ok(())
}
