//! The files of interrupted backups that the leader offers to an upload task. Blocking.

use crate::snapshot::bundle::bundles;
use crate::snapshot::find_in;
use crate::tablet::TabletStore;
use crate::transfer::{notes, source};
use bytes::Bytes;
use coffer_proto::v1;
use coffer_repo::TabletRecord;
use coffer_repo::reuse::{self, Rules};
use coffer_stdx::{Error, Result, fsx};
use prost::Message;
use std::collections::{BTreeMap, HashMap};
use std::path::Path;

pub(super) struct Offer {
    is_full: bool,
    records: HashMap<u64, Bytes>,
}

fn decode(record: &Bytes) -> Result<TabletRecord> {
    TabletRecord::decode(record.clone()).map_err(|error| Error::invalid(format!("read an offered record: {error}")))
}

impl Offer {
    fn new(offer: v1::OfferUploads) -> Result<Offer> {
        let records = offer.records.into_iter().map(|record| Ok((decode(&record)?.tablet_id, record)));
        Ok(Offer { is_full: offer.is_full, records: records.collect::<Result<_>>()? })
    }

    /// The offer for the task with this [`notes::result_path`], if there is one.
    pub(super) fn read(result: &Path) -> Option<Offer> {
        Offer::new(v1::OfferUploads::decode(notes::read_sealed(&result.with_extension(notes::OFFER))?).ok()?).ok()
    }

    /// Points the files of `planned` that must be uploaded at the offered blobs where possible.
    pub(super) fn apply(&self, planned: TabletRecord) -> Result<TabletRecord> {
        let Some(uploaded) = self.records.get(&planned.tablet_id) else { return Ok(planned) };
        Ok(match self.is_full {
            true => reuse::plan_full(planned, decode(uploaded)?),
            false => reuse::plan(planned, decode(uploaded)?, true, &Rules::default()),
        })
    }
}

/// Stores the first offer for a task, so that each attempt plans the same packs. Does nothing once the job is released.
pub(crate) fn store(store: &TabletStore, offer: &v1::OfferUploads) -> Result<()> {
    let path = notes::result_path(store, offer.job_id, offer.part)?.with_extension(notes::OFFER);
    if path.exists() || find_in(store, |layout| layout.snapshot_job(offer.job_id))?.is_none() {
        return Ok(());
    }
    path.parent().map_or(Ok(()), fsx::create_dir)?;
    fsx::write_durably(&path, &notes::sealed(offer.encode_to_vec()))
}

/// Adds up the offered files that have only rows which the job's own snapshots have too.
pub(crate) fn current_files(store: &TabletStore, offer: v1::OfferUploads) -> Result<v1::CurrentFiles> {
    let (job, mut offer) = (offer.job_id, Offer::new(offer)?);
    // Files with equal content share a blob, which must count once.
    let mut blobs: BTreeMap<Bytes, BTreeMap<u64, u64>> = BTreeMap::new();
    for bundle in bundles(store, job, &Vec::from_iter(offer.records.keys().copied()))? {
        for snapshot in bundle.snapshots()? {
            let Some(uploaded) = offer.records.remove(&snapshot.tablet()) else { continue };
            for file in reuse::current_files(&source::plan(&snapshot.meta()?, None)?, &decode(&uploaded)?) {
                blobs.entry(file.pack).or_default().insert(file.offset, file.length);
            }
        }
    }
    let mut current = v1::CurrentFiles::default();
    for (pack, lengths) in blobs {
        let mut share = v1::PackShare::default();
        (share.pack, share.files, share.bytes) = (pack, lengths.len() as u64, lengths.values().sum());
        current.packs.push(share);
    }
    Ok(current)
}
