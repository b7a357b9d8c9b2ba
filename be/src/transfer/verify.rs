//! Reads packs for VERIFY, and rewrites damaged ones from this backend's tablet files for REPAIR.

use crate::tablet::TabletStore;
use crate::task::context::TaskContext;
use crate::transfer::{blocking, open, or_cancelled};

use coffer_proto::v1::task_result::Output;
use coffer_proto::v1::{self, PackCheck};
use coffer_repo::verify::{Depth, Examiner, PackContents, PackDamage};
use coffer_repo::{Checksum, PackId, Repository};
use coffer_stdx::{Error, ErrorKind, Result};
use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::sync::Arc;

pub async fn run(ctx: &TaskContext, work: v1::CheckPacks) -> Result<Output> {
    or_cancelled(ctx, check(ctx, work)).await.map(Output::PacksChecked)
}

async fn check(ctx: &TaskContext, work: v1::CheckPacks) -> Result<v1::PacksChecked> {
    let unreadable = |error| Error::invalid(format!("cannot read the packs of task {}: {error}", ctx.id));
    let packs: Vec<PackContents> = serde_json::from_str(&work.packs).map_err(unreadable)?;
    let repository = open(ctx, work.storage.as_ref(), &work.repository).await?;
    let damage = match work.check() {
        PackCheck::Quick => return find_failing_packs(ctx, &repository, packs, Depth::Quick).await,
        PackCheck::Full => return find_failing_packs(ctx, &repository, packs, Depth::Full).await,
        PackCheck::Diagnose => repository.examine(packs).await?,
        PackCheck::Repair => {
            repair(ctx, &repository, &packs, serde_json::from_str(&work.damage).map_err(unreadable)?).await?
        }
    };
    let damage = serde_json::to_string(&damage).map_err(|error| Error::bug(format!("encode the damage: {error}")))?;
    Ok(v1::PacksChecked { suspects: Vec::new(), damage })
}

async fn find_failing_packs(
    ctx: &TaskContext,
    repository: &Repository,
    packs: Vec<PackContents>,
    depth: Depth,
) -> Result<v1::PacksChecked> {
    ctx.progress.set_total(packs.iter().map(|pack| pack.bytes).sum(), 0);
    let suspects = repository.check_packs(packs, depth, &|bytes| ctx.progress.add(bytes, 0)).await?;
    let suspects = suspects.iter().map(PackId::encode).collect();
    Ok(v1::PacksChecked { suspects, damage: String::new() })
}

/// Rewrite damaged packs from local files. Returns the damage that remains.
async fn repair(
    ctx: &TaskContext,
    repository: &Repository,
    packs: &[PackContents],
    damage: Vec<PackDamage>,
) -> Result<Vec<PackDamage>> {
    let pack_of = |found: &PackDamage| packs.iter().find(|pack| pack.id == found.pack);
    let damaged: Vec<_> = damage.into_iter().filter_map(|found| Some((pack_of(&found)?, found))).collect();
    let lost = damaged.iter().flat_map(|(pack, found)| pack.blobs.iter().filter(move |blob| found.loses(blob)));
    let (wanted, store) = (lost.map(|blob| blob.checksum).collect(), Arc::clone(&ctx.store));
    let sources = blocking("search for lost files", move || Ok(local_files(&store, &wanted))).await?;
    let mut remaining = Vec::new();
    for (pack, mut found) in damaged {
        let store = Arc::clone(&ctx.store);
        let spool =
            blocking("repair", move || Ok(tempfile::tempfile_in(store.disk_with_most_free_space()?.root())?)).await?;
        match repository.rebuild_pack(pack, &found, &sources, spool).await {
            Ok(true) => remaining.extend(repository.diagnose(pack).await?),
            Ok(false) => remaining.push(found),
            // The error affects only this pack, so continue with the others.
            Err(error) if matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::Conflict | ErrorKind::Invalid) => {
                found.problem = format!("the repair failed: {error}");
                remaining.push(found);
            }
            Err(error) => return Err(error),
        }
    }
    Ok(remaining)
}

/// Paths of the files with the `wanted` hashes. Searches all tablets, as a restored table has new ids. Blocking.
fn local_files(store: &TabletStore, wanted: &HashSet<Checksum>) -> HashMap<Checksum, Vec<PathBuf>> {
    let mut found: HashMap<Checksum, Vec<PathBuf>> = HashMap::new();
    for tablet in store.tablets() {
        let (meta, replaced) = tablet.with_replaced();
        for file in meta.files().chain(replaced.iter().flat_map(|rowset| &rowset.files)) {
            if let Some(checksum) = file.blake3.parse().ok().filter(|checksum| wanted.contains(checksum)) {
                found.entry(checksum).or_default().push(tablet.file_path(&file.name));
            }
        }
    }
    found
}
