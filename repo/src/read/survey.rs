//! Reads the objects under one label and timestamp, and collects the evidence for [`crate::read::ownership`].

use crate::format::checksum::Checksum;
use crate::format::info::{DropMarker, MAX_INFO_BYTES, SnapshotInfo, parse_json};
use crate::format::layout::{ObjectKind, PackId, PackPrefix, SnapshotId, SnapshotObject};
use crate::format::manifest_reader::ManifestReader;
use crate::format::meta::{MAX_META_BYTES, SnapshotMeta};
use crate::format::side;
use crate::read::ownership::{Evidence, Surveyed};
use crate::read::snapshots::{Folder, without_guards};
use crate::repository::Repository;
use crate::repository::objects::{Stat, unless_transient};
use crate::repository::shelf::Source;
use crate::{FORMAT_VERSION, NEWEST_SNAPSHOT_VERSION};
use coffer_stdx::{ErrorKind, Result};
use futures::FutureExt;
use std::collections::BTreeSet;

impl Repository {
    /// Reads every object with the snapshot's label and timestamp. Objects deleted concurrently are left out.
    pub(crate) async fn survey(&self, snapshot: &SnapshotId) -> Result<Vec<Surveyed>> {
        self.survey_listed(snapshot, self.folder(snapshot.label()).await?).await
    }

    /// Like [`Repository::survey`] of a `listed` folder, but without the packs and tablets of each object. If the snapshot's
    /// only info names them all, nothing else is read.
    pub(crate) async fn survey_owners(
        &self,
        id: &SnapshotId,
        listed: &[(SnapshotObject, Stat)],
    ) -> Result<Vec<Surveyed>> {
        let own = || listed.iter().filter(|(object, _)| object.timestamp == id.timestamp() && !object.is_guard());
        if let Some((info, stat)) = own().find(|(object, _)| object.kind == ObjectKind::Info)
            && let Ok(described) = unless_transient(self.describe_info(id, info, *stat, Source::Known).await)?
            && let Ok(root) = &described.root
            && root.jobs_are_complete
            && own().all(|(object, _)| object == info || root.names(object))
        {
            let evidence = |object: &SnapshotObject| match object == info {
                true => Evidence {
                    jobs: [root.own].into(),
                    shared: root.jobs.iter().copied().filter(|job| *job != root.own).collect(),
                    names: root.parts.iter().cloned().chain([root.meta.to_string()]).collect(),
                    ..Evidence::default()
                },
                false => Evidence::default(),
            };
            let surveyed = own().map(|(object, _)| Surveyed {
                object: object.clone(),
                damaged: false,
                evidence: evidence(object),
            });
            return Ok(surveyed.collect());
        }
        self.survey_listed(id, without_guards(listed.to_vec())).await
    }

    async fn survey_listed(&self, snapshot: &SnapshotId, listed: Folder) -> Result<Vec<Surveyed>> {
        let mut reads = Vec::new();
        for (object, _) in listed {
            if object.timestamp == snapshot.timestamp() {
                let (repository, snapshot) = (self.clone(), snapshot.clone());
                reads
                    .push(async move { repository.survey_object(&snapshot, object).await.map(Vec::from_iter) }.boxed());
            }
        }
        let mut folder: Vec<Surveyed> = self.gather(reads.into_iter()).await?;
        // A pack prefix recovered from a damaged object may be wrong, so keep it only if an intact object confirms it.
        let intact = folder.iter().filter(|found| !found.damaged);
        let confirmed: BTreeSet<PackPrefix> = intact.flat_map(|found| found.evidence.jobs.clone()).collect();
        for found in &mut folder {
            found.evidence.jobs.retain(|job| confirmed.contains(job));
        }
        Ok(folder)
    }

    pub(crate) async fn survey_object(
        &self,
        snapshot: &SnapshotId,
        object: SnapshotObject,
    ) -> Result<Option<Surveyed>> {
        let mut salvaged = Evidence::default();
        let read = if let ObjectKind::Manifest(_) = object.kind {
            self.survey_part(snapshot, &object.name()).await.map(Some)
        } else {
            let path = self.layout.snapshot_object(snapshot.label(), &object.name());
            let limit = match object.kind {
                ObjectKind::Meta => MAX_META_BYTES,
                ObjectKind::Drop => side::DROP_MARKER.max_bytes,
                _ => MAX_INFO_BYTES,
            };
            let read = match self.summary_cache.as_ref().and_then(|cache| cache.take_marker(&object.checksum)) {
                Some(written) => Ok(written),
                None => self.read_small(&path, limit).await,
            };
            read.and_then(|bytes| {
                if Checksum::of(&bytes) == object.checksum {
                    return evidence_of_json(snapshot, object.kind, &bytes, &path);
                }
                salvaged = salvage(&bytes);
                Ok(None)
            })
        };
        let intact = match read {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) if error.kind() == ErrorKind::Corrupt => None,
            read => read?,
        };
        Ok(Some(Surveyed { object, damaged: intact.is_none(), evidence: intact.unwrap_or(salvaged) }))
    }

    /// Like [`Repository::evidence_of_part`], but a part whose layers are lost or already deleted still names its job.
    pub(crate) async fn survey_part(&self, snapshot: &SnapshotId, name: &str) -> Result<Evidence> {
        let mut reader = self.manifest(snapshot, name).await?;
        match evidence_of_records(&mut reader).await {
            Err(error) if error.kind() == ErrorKind::Corrupt && !reader.layers().is_empty() => {
                let jobs = reader.job().into_iter().collect();
                Ok(Evidence { jobs, packs: reader.metadata_packs().collect(), ..Evidence::default() })
            }
            read => read,
        }
    }

    pub(crate) async fn evidence_of_part(&self, snapshot: &SnapshotId, name: &str) -> Result<Evidence> {
        evidence_of_records(&mut self.manifest(snapshot, name).await?).await
    }
}

async fn evidence_of_records(reader: &mut ManifestReader) -> Result<Evidence> {
    let mut evidence = Evidence { packs: reader.metadata_packs().collect(), ..Evidence::default() };
    while let Some(tablet) = reader.next().await? {
        evidence.tablets.insert(tablet.tablet_id);
        for file in tablet.files() {
            evidence.packs.insert(file.pack_id()?);
        }
    }
    evidence.jobs = match reader.job() {
        Some(job) => [job].into(),
        None => evidence.packs.iter().map(PackId::prefix).collect(),
    };
    Ok(evidence)
}

/// Extracts ownership evidence from a JSON object; `None` for an `__info_` object copied here from another snapshot.
fn evidence_of_json(snapshot: &SnapshotId, kind: ObjectKind, bytes: &[u8], path: &str) -> Result<Option<Evidence>> {
    let shared;
    let (prefixes, names) = match kind {
        ObjectKind::Info => {
            let info: SnapshotInfo = parse_json(bytes, path, NEWEST_SNAPSHOT_VERSION)?;
            if info.label != snapshot.label() || info.timestamp != snapshot.timestamp() {
                return Ok(None);
            }
            shared = info.shared_prefixes.iter().flatten().map(|prefix| prefix.parse()).collect::<Result<_>>()?;
            (vec![info.pack_prefix], info.manifests.into_iter().map(|part| part.name).chain([info.meta.name]).collect())
        }
        ObjectKind::Drop => {
            let marker: DropMarker = parse_json(bytes, path, FORMAT_VERSION)?;
            shared = marker.shared_prefixes;
            (marker.pack_prefixes, marker.objects)
        }
        _ => return Ok(Some(evidence_of_meta(&parse_json(bytes, path, NEWEST_SNAPSHOT_VERSION)?))),
    };
    let jobs = prefixes.iter().map(|prefix| prefix.parse()).collect::<Result<_>>()?;
    Ok(Some(Evidence { jobs, shared, names, ..Evidence::default() }))
}

pub(crate) fn evidence_of_meta(meta: &SnapshotMeta) -> Evidence {
    let partitions = meta.tables.iter().flat_map(|table| &table.partitions);
    Evidence {
        jobs: meta.pack_prefix.parse::<PackPrefix>().into_iter().collect(),
        tablets: partitions.flat_map(|partition| partition.tablets.iter().copied()).collect(),
        ..Evidence::default()
    }
}

/// Finds the pack prefix and the object names that are still legible in damaged JSON. Both are random, so damage does not
/// turn them into another job's.
fn salvage(bytes: &[u8]) -> Evidence {
    let text = String::from_utf8_lossy(bytes);
    let prefixes = text.split("\"pack_prefix\":\"").skip(1);
    Evidence {
        jobs: prefixes.filter_map(|rest| rest.split('"').next()?.parse().ok()).collect(),
        names: text.split('"').filter_map(SnapshotObject::parse).map(|object| object.name()).collect(),
        ..Evidence::default()
    }
}
