//! The contract test suite that every store must pass. Tests run it against each store, directly and through brokers.
//!
//! A [`Suite`] works below a folder that must be empty, and leaves it empty. It reports the first violation with the
//! name of its case. Cases that need extra setup (credentials without permissions, a faulty network) run only if the
//! caller provides it.
//!
//! Modules, bottom to top: `place` | `objects`, `folders`, `load`, `wire` | `gateway`, `network`.

mod folders;
mod gateway;
mod load;
mod network;
mod objects;
mod place;
pub mod wire;

use crate::{ObjectInfo, Store};
use coffer_stdx::Result;
use coffer_stdx::error::Context;
use futures::TryStreamExt;
use futures::future::BoxFuture;
use place::{Fixture, ensure};
use std::sync::Arc;
use std::time::Instant;
use wire::Wire;

/// Number of objects in the `long_listing` case, enough for several listing pages of 1,000 on every store.
const NAMES: usize = 2_400;
/// Default object size for the `big` case: many upload parts, and larger than any buffer that the data passes through.
const BIG: u64 = (64 << 20) + 4_321;
const STREAMS: usize = 200;

/// A configurable run of the contract suite.
#[derive(Debug)]
pub struct Suite {
    store: Arc<dyn Store>,
    folder: String,
    sizes: Sizes,
    wire: Option<Arc<Wire>>,
    reads_checked: bool,
    silence: bool,
    is_http: bool,
    denied: Option<Denied>,
    only: Option<&'static str>,
}

#[derive(Debug, Clone, Copy)]
struct Sizes {
    names: usize,
    big: u64,
    streams: usize,
}

/// The store under test, opened with credentials that lack permissions.
#[derive(Debug, Clone)]
struct Denied {
    store: Arc<dyn Store>,
    reads: bool,
}

type Case = fn(Fixture) -> BoxFuture<'static, Result<()>>;

const CASES: [(&str, Case); 18] = [
    ("put_and_get", |place| Box::pin(objects::put_and_get(place))),
    ("whole", |place| Box::pin(objects::whole(place))),
    ("overwrite", |place| Box::pin(objects::overwrite(place))),
    ("create_new", |place| Box::pin(objects::create_new(place))),
    ("empty", |place| Box::pin(objects::empty(place))),
    ("large", |place| Box::pin(objects::large(place))),
    ("ranges", |place| Box::pin(objects::ranges(place))),
    ("failing_body", |place| Box::pin(objects::failing_body(place))),
    ("cancelled", |place| Box::pin(objects::cancelled(place))),
    ("odd_names", |place| Box::pin(folders::odd_names(place))),
    ("children", |place| Box::pin(folders::children(place))),
    ("rename", |place| Box::pin(folders::rename(place))),
    ("delete", |place| Box::pin(folders::delete(place))),
    ("batches", |place| Box::pin(folders::batches(place))),
    ("missing_and_bad", |place| Box::pin(folders::missing_and_bad(place))),
    ("long_listing", |place| Box::pin(load::long_listing(place))),
    ("big", |place| Box::pin(load::big(place))),
    ("at_once", |place| Box::pin(load::at_once(place))),
];

/// Runs all cases that need no extra setup, below `folder`.
pub async fn run(store: Arc<dyn Store>, folder: &str) -> Result<()> {
    Suite::new(store, folder).run().await
}

impl Suite {
    /// Creates a suite that runs below `folder`, with the cases that need no extra setup.
    pub fn new(store: Arc<dyn Store>, folder: &str) -> Suite {
        let sizes = Sizes { names: NAMES, big: BIG, streams: STREAMS };
        let (wire, denied, only) = (None, None, None);
        Suite {
            store,
            folder: folder.to_owned(),
            sizes,
            wire,
            reads_checked: false,
            silence: false,
            is_http: false,
            denied,
            only,
        }
    }

    /// Sets the size of the object that the `big` case writes.
    pub fn big(mut self, bytes: u64) -> Suite {
        self.sizes.big = bytes;
        self
    }

    /// Runs only the named case from `CASES`. If `case` names a network case, the other network cases are skipped too.
    pub fn only(mut self, case: &'static str) -> Suite {
        self.only = Some(case);
        self
    }

    /// Adds the network fault cases. All of the store's traffic must pass through `wire`. `reads_checked` requires the
    /// store to detect a corrupted byte in a read.
    pub fn wire(mut self, wire: Arc<Wire>, reads_checked: bool) -> Suite {
        self.wire = Some(wire);
        self.reads_checked = reads_checked;
        self
    }

    /// Adds the cases of a gateway that answers itself, for a store that speaks plain HTTP through the wire.
    pub fn http(mut self) -> Suite {
        self.is_http = true;
        self
    }

    /// Adds the stalled connection cases, which take as long as the store's stall timeout.
    pub fn silence(mut self) -> Suite {
        self.silence = true;
        self
    }

    /// Adds the permission cases. `store` is the same location without write access and, if `reads` is set, without
    /// read access.
    pub fn denied(mut self, store: Arc<dyn Store>, reads: bool) -> Suite {
        self.denied = Some(Denied { store, reads });
        self
    }

    /// Runs the selected cases.
    pub async fn run(self) -> Result<()> {
        let wanted: Vec<_> = CASES.iter().filter(|(name, _)| self.only.is_none_or(|only| only == *name)).collect();
        let silent = if self.silence { &network::STALL_CASES[..] } else { &[] };
        let mut of_wire: Vec<_> = network::CASES.iter().chain(silent).collect();
        if wanted.is_empty() {
            of_wire.retain(|(name, _)| Some(*name) == self.only);
            ensure(!of_wire.is_empty(), || format!("there is no case {:?}", self.only))?;
        }
        for (name, case) in wanted {
            self.case(name, *case).await?;
        }
        if let Some(denied) = &self.denied {
            let place = self.place("denied");
            objects::denied(place, &denied.store, denied.reads).await.context(|| "case denied")?;
        }
        if let Some(wire) = &self.wire {
            for (name, case) in of_wire {
                let (place, begun) = (self.place(name), Instant::now());
                let outcome = case(place, Arc::clone(wire)).await;
                wire.heal();
                tracing::debug!(case = name, ms = begun.elapsed().as_millis() as u64, "contract");
                outcome.context(|| format!("case {name}"))?;
            }
            if self.is_http {
                gateway::run(self.place("gateway"), wire).await.context(|| "case gateway")?;
            }
            if self.reads_checked {
                let place = self.place("garbled_read");
                network::garbled_read(place, Arc::clone(wire)).await.context(|| "case garbled_read")?;
            }
        }
        self.store.delete(&self.folder, true).await?;
        let left: Vec<ObjectInfo> = self.store.list(&self.folder).await?.try_collect().await?;
        ensure(left.is_empty(), || format!("{} objects are left after a recursive delete", left.len()))
    }

    async fn case(&self, name: &str, case: Case) -> Result<()> {
        let begun = Instant::now();
        let outcome = case(self.place(name)).await.context(|| format!("case {name}"));
        tracing::debug!(case = name, ms = begun.elapsed().as_millis() as u64, "contract");
        outcome
    }

    fn place(&self, case: &str) -> Fixture {
        Fixture { store: Arc::clone(&self.store), folder: format!("{}/{case}", self.folder), sizes: self.sizes }
    }
}
