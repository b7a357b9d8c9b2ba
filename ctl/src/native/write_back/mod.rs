//! `native restore`: writes a snapshot from the vault into a native repository.
//!
//! The order is a marker, the files, the meta, `__repo_info` if there is none, the info, and the removal of the marker.
//! After a crash the label is complete or has no info, and the marker lets the same command continue.

mod files;
mod statements;

use super::finding::Status;
use super::format::info::{Product, printable};
use super::format::layout::{self, DORIS_ROOT, LABEL_PREFIX, REPO_INFO, RESTORING, STARROCKS_ROOT};
use super::meter::Meter;
use super::source::{Digest, Listing, roots_at};
use super::vault::{Catalog, Held, Stored};
use crate::repository::{Outcome, Verdict, size};
use coffer_repo::{FileRecord, Repository};
use coffer_stdx::error::Context;
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_store::{PutOptions, Store, from_bytes, path};
use files::Writer;
use futures::{StreamExt, TryStreamExt, stream};
use serde_json::json;
use statements::Place;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const MARKER: &str = "cofferctl native restore is writing this snapshot. Run it again to finish.\n";

#[derive(Debug)]
pub(super) struct Target {
    pub(super) store: Arc<dyn Store>,
    pub(super) location: String,
    pub(super) properties: BTreeMap<String, String>,
    /// By default, the name of the repository that the snapshot came from.
    pub(super) repository: Option<String>,
}

/// The best copy of the one snapshot with this native or vault label.
pub(super) async fn choose(vault: &Repository, label: &str, timestamp: Option<&str>) -> Result<Stored> {
    let Catalog { mut stored, unreadable, .. } = Catalog::read(vault).await?;
    let has_time =
        |one: &Stored| timestamp.is_none_or(|time| time == one.native.timestamp() || time == one.id.timestamp());
    stored.retain(|one| (one.native.label == label || one.id.label() == label) && has_time(one));
    let identity = |one: &Stored| (one.native.label.clone(), one.native.info.clone());
    if let Some(exact) = stored.iter().find(|one| timestamp.is_some() && one.id.label() == label).map(identity) {
        stored.retain(|one| identity(one) == exact);
    }
    if BTreeSet::from_iter(stored.iter().map(identity)).len() > 1 {
        let times =
            BTreeSet::from_iter(stored.iter().map(|one| format!("{} ({})", one.native.timestamp(), one.id.label())));
        let times = Vec::from_iter(times).join(", ");
        return Err(Error::invalid(format!("label '{label}' has several snapshots; choose with --timestamp: {times}")));
    }
    // An unreadable snapshot may be another one of this label.
    let may_be_meant =
        |problem: &&String| problem.starts_with(&format!("{label}:")) && (timestamp.is_none() || stored.is_empty());
    if let Some(problem) = unreadable.iter().find(may_be_meant) {
        return Err(Error::corrupt(format!("the vault cannot read {problem}")));
    }
    stored.into_iter().min_by_key(Stored::rank).ok_or_else(|| {
        let of = timestamp.map(|time| format!(" of {time}")).unwrap_or_default();
        Error::invalid(format!(
            "vault '{}' has no snapshot '{label}'{of} from Doris or StarRocks; see `cofferctl repository list`",
            vault.info().name
        ))
    })
}

/// The folder in which the product looks for the repository `name`.
fn root_for(stored: &Stored, name: &str, existing: &[String]) -> String {
    let (doris, starrocks) = (format!("{DORIS_ROOT}{name}"), format!("{STARROCKS_ROOT}{name}"));
    let was_starrocks = Product::of_root(&stored.native.root) == Product::StarRocks;
    let takes_own = !existing.contains(&doris) && (was_starrocks || existing.contains(&starrocks));
    if stored.native.product == Product::StarRocks && takes_own { starrocks } else { doris }
}

pub(super) async fn run(vault: &Repository, stored: &Stored, target: &Target, meter: &Meter) -> Result<Outcome> {
    let original = layout::repository_name(&stored.native.root).unwrap_or_default();
    let name = target.repository.as_deref().unwrap_or(original);
    if name != original {
        coffer_repo::layout::check_name(name)?;
    }
    let place = Place { location: &target.location, properties: &target.properties, repository: name };
    let root = root_for(stored, name, &roots_at(&*target.store).await?);
    let folder = path::join(&root, &format!("{LABEL_PREFIX}{}", stored.native.label));
    let staging = (place.is_folder() || place.is_hdfs()).then(|| path::join(&folder, RESTORING));
    let writer =
        Writer { vault: vault.clone(), store: Arc::clone(&target.store), folder, staging, meter: meter.clone() };
    let repo_info = stored.native.repo_info.clone().filter(|_| name == original).unwrap_or_else(|| {
        json!({"name": name, "create_time": jiff::Zoned::now().strftime("%Y-%m-%d %H:%M:%S").to_string()})
            .to_string()
            .into()
    });
    // The vault may be read-only or full.
    let lease = Held::take(vault, vec![stored.id.clone()], None).await.ok();
    let written = write(&writer, stored, &path::join(&root, REPO_INFO), repo_info).await;
    if let Some(lease) = lease {
        lease.release().await;
    }
    written?;
    Ok(outcome(stored, place, &writer.folder))
}

async fn write(writer: &Writer, stored: &Stored, repo_info_path: &str, repo_info: Vec<u8>) -> Result<()> {
    let (store, folder, native) = (&*writer.store, &writer.folder, &stored.native);
    let (markers, existing) = (path::join(folder, RESTORING), Listing::read(store, folder).await?);
    let marker = path::join(&markers, &native.listing);
    if !existing.is_empty() && existing.markers.iter().all(|found| found.path != marker) {
        return Err(Error::invalid(format!(
            "cannot write snapshot {}: '{folder}' already exists at the target, and is never overwritten. Choose another \
             location or --to-repository",
            native.label
        )));
    }
    store
        .put_metadata(&marker, from_bytes(MARKER), PutOptions::default())
        .await
        .context(|| format!("write '{marker}'"))?;
    let unfinished = |error: Error| {
        let advice = match error.kind() {
            ErrorKind::Corrupt => {
                "see `cofferctl repository verify`, and restore another snapshot or from a copy of the vault"
            }
            _ => "run the command again to continue",
        };
        Error::new(error.kind(), format!("{error}. '{folder}' has no info, so no cluster restores it; {advice}"))
    };
    let info = write_all_but_info(writer, stored, existing).await.map_err(unfinished)?;
    let finish = async {
        match store
            .put_metadata(repo_info_path, from_bytes(repo_info), PutOptions { create_new: true, length_hint: None })
            .await
        {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            written => written.map(drop).context(|| format!("write '{repo_info_path}'"))?,
        }
        writer.write_all(stream::iter([Ok(info)])).await
    };
    finish.await.map_err(unfinished)?;
    store
        .delete(&markers, true)
        .await
        .context(|| format!("the snapshot is complete, but '{markers}' cannot be deleted"))
}

/// Returns the record of the info, unless that exists already.
async fn write_all_but_info(writer: &Writer, stored: &Stored, existing: Listing) -> Result<Vec<FileRecord>> {
    let (native, mut top) = (&stored.native, Vec::new());
    writer
        .meter
        .begin(format!("writing {}", native.label), Some(stored.info.totals.bytes.saturating_sub(existing.bytes())));
    let is_there =
        |file: &FileRecord| existing.find(&file.name).is_some_and(|at| existing.files[at].bytes == file.length);
    let parts = stream::iter(&stored.info.manifests).then(|part| stored.records(&writer.vault, &part.name));
    let batches = parts.map_ok(|records| {
        let files = records.into_iter().flat_map(|record| record.rowsets).flat_map(|rowset| rowset.files);
        let (below, own): (Vec<_>, Vec<_>) =
            files.filter(|file| !is_there(file)).partition(|file| file.name.contains('/'));
        top.extend(own);
        below
    });
    writer.write_all(batches).await?;
    let (infos, metas): (Vec<_>, _) = top.into_iter().partition(|file| layout::info_timestamp(&file.name).is_some());
    writer.write_all(stream::iter([Ok(metas)])).await?;
    let mut digest: Digest = Listing::digest_now(&*writer.store, &writer.folder).await?;
    infos.iter().for_each(|info| digest.add(&info.name, info.length));
    if digest.to_string() != native.listing {
        return Err(Error::conflict(
            "the target does not list exactly the snapshot's files; check that nothing else writes there",
        ));
    }
    Ok(infos)
}

fn outcome(stored: &Stored, place: Place<'_>, folder: &str) -> Outcome {
    let (native, totals, statements) = (&stored.native, stored.info.totals, statements::statements(stored, place));
    let mut warnings = Vec::from_iter(native.problem.as_ref().filter(|_| native.status != Status::Ok).map(|problem| {
        format!(
            "the snapshot's status was {} when it was stored, and it is written back as it was: {problem}",
            native.status.name()
        )
    }));
    warnings.extend(place.is_folder().then(|| {
        format!(
            "{:?} cannot read a local folder; serve it over S3 or HDFS, and fill in that location below",
            native.product
        )
    }));
    let mut lines = vec![format!("wrote {} files ({}) to {}", totals.files, size(totals.bytes), printable(folder))];
    lines.extend(warnings.iter().map(|warning| format!("warning: {warning}")));
    lines.push(format!(
        "In {:?}, fill in the placeholders and run this. Skip CREATE if it has the repository.",
        native.product
    ));
    lines.extend(statements.iter().map(|statement| format!("\n{statement}")));
    let json = json!({
        "snapshot": native.label, "timestamp": native.timestamp(), "status": native.status, "product": native.product,
        "repository": place.repository, "folder": folder, "files": totals.files, "bytes": totals.bytes,
        "statements": statements, "warnings": warnings,
    });
    Outcome { text: lines.join("\n"), json, verdict: Verdict::Done }
}
