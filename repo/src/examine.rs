//! Gathers the evidence for the [verdict](crate::verdict) on one snapshot. Writes nothing.

use crate::format::layout::{PackId, PackPrefix, SnapshotId, SnapshotObject, checksum_in};
use crate::format::part_summary::Summarizer;
use crate::format::root::Root;
use crate::protect::lease::Remover;
use crate::read::health::{Health, Wanted};
use crate::read::part_summaries::IntactLayers;
use crate::repository::Repository;
use crate::repository::objects::{Packs, Stat, concurrently, unless_transient};
use crate::repository::pack_listing::Listing;
use crate::verdict::{Damage, DamageKind, Depth, Folder, Verdict};
use crate::write::references::References;
use coffer_stdx::simulation::is_planted;
use coffer_stdx::{Error, Result};
use futures::FutureExt;
use futures::future::BoxFuture;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum damaged packs that one examination describes.
const MAX_DESCRIBED_PACKS: usize = 10_000;
/// This many examinations list the jobs that they need. Then one lists all packs.
const OWN_LISTINGS: usize = 2;
/// The same once they have listed [`MANY_PACKS`]. The next snapshot of a large database needs only a few more jobs.
const OWN_LISTINGS_IF_LARGE: usize = 32;
const MANY_PACKS: usize = 5_000;

/// What the caller has just read, which saves requests. It can make a snapshot whole, but damage is always confirmed anew.
#[derive(Default)]
pub(crate) struct Prior<'a> {
    pub(crate) folder: Option<Folder>,
    /// The content of the info, if it was read after `folder` was listed.
    pub(crate) root: Option<Root>,
    pub(crate) packs: Option<&'a Packs>,
    pub(crate) shared: Option<&'a Shared>,
    pub(crate) health: Option<&'a Health>,
    /// With this, packs that were overwritten since their first use are read in full.
    pub(crate) first_uses: Option<&'a FirstUses>,
}

/// What several examinations in a row read only once.
#[derive(Default)]
pub(crate) struct Shared {
    layers: IntactLayers,
    packs: futures::lock::Mutex<SharedListing>,
}

#[derive(Default)]
struct SharedListing {
    listing: Arc<Listing>,
    /// How many examinations have listed their own jobs.
    turns: usize,
    has_all: bool,
}

/// For each job, when the first snapshot that uses its packs was committed, by the store's clock.
#[derive(Debug)]
pub(crate) struct FirstUses(BTreeMap<PackPrefix, u64>);

impl FirstUses {
    /// Takes the jobs of each snapshot, and the time of its commit.
    pub(crate) fn of(commits: Vec<(Arc<[PackPrefix]>, u64)>) -> FirstUses {
        let mut first = BTreeMap::<PackPrefix, u64>::new();
        for (jobs, committed_ms) in commits {
            for job in jobs.iter() {
                first.entry(*job).and_modify(|ms| *ms = committed_ms.min(*ms)).or_insert(committed_ms);
            }
        }
        FirstUses(first)
    }

    fn is_rewritten(&self, pack: &PackId, stat: Stat) -> bool {
        self.0.get(&pack.prefix()).is_some_and(|ms| stat.modified_ms > *ms)
    }
}

impl Repository {
    /// Tells whether a snapshot is whole, damaged, being dropped or gone. Fails if the storage cannot tell.
    pub async fn verdict(&self, id: &SnapshotId, depth: Depth) -> Result<Verdict> {
        Ok(self.examine_with(id, depth, Prior::default()).await?.0)
    }

    /// Like [`Repository::verdict`], and also returns all damage that it has found.
    pub(crate) fn examine_with<'a>(
        &'a self,
        id: &'a SnapshotId,
        depth: Depth,
        mut prior: Prior<'a>,
    ) -> BoxFuture<'a, Result<(Verdict, Vec<Damage>)>> {
        Box::pin(async move {
            let folder = if let Some(folder) = prior.folder.take() { folder } else { self.names_in_folder(id).await? };
            if depth == Depth::Folder || folder.infos.is_empty() {
                return Ok((self.verdict_by_names(id, folder).await?, Vec::new()));
            }
            let found = unless_transient(self.find_damage(id, &folder.infos, depth, prior).await)?;
            if let Some(verdict) = folder.verdict().filter(|_| found.as_ref().is_ok_and(Vec::is_empty)) {
                return Ok((verdict, Vec::new()));
            }
            let later = self.names_in_folder(id).await?;
            if later.infos.is_empty() {
                return Ok((self.verdict_by_names(id, later).await?, Vec::new()));
            }
            let found = self.check_there().await.and(found)?;
            Ok((Damage::worst(found.iter().cloned()).map_or(Verdict::Whole, Verdict::Damaged), found))
        })
    }

    async fn names_in_folder(&self, id: &SnapshotId) -> Result<Folder> {
        Ok(Folder::of(id, &self.objects_of(id).await?))
    }

    /// The verdict at [`Depth::Folder`], for a `folder` that was just listed.
    pub(crate) async fn verdict_by_names(&self, id: &SnapshotId, mut folder: Folder) -> Result<Verdict> {
        // A listing is not atomic, so it may have a concurrent drop's info and lack its marker. A sorted one cannot: it
        // reaches `__drop_` before `__info_`, and a drop deletes them in the other order.
        if let Some(info) = folder.infos.first().filter(|_| !folder.has_marker && self.store.has_folders())
            && !self.exists(&self.layout.path_of(id, info)).await?
        {
            folder = self.names_in_folder(id).await?;
        }
        if folder.may_have_lost_info() {
            // A job writes its info before it releases its lease, so the folder is listed again after the leases.
            let mut leases = self.leases(&Remover::default(), &mut Some(0)).await?;
            self.discount_verified(&mut leases, [id.clone()].into()).boxed().await?;
            if leases.iter().any(|lease| lease.writes(id)) {
                return Ok(Verdict::Gone);
            }
            folder = self.names_in_folder(id).await?;
        }
        if folder.infos.is_empty() {
            self.check_there().await?;
        }
        let object = self.layout.lost_info(id);
        let lost = Damage { object: Some(object), ..Damage::new(DamageKind::LostInfo, "it has lost its info") };
        Ok(folder.verdict().unwrap_or(Verdict::Damaged(lost)))
    }

    async fn find_damage(
        &self,
        id: &SnapshotId,
        infos: &[SnapshotObject],
        depth: Depth,
        prior: Prior<'_>,
    ) -> Result<Vec<Damage>> {
        let root = match (prior.root, infos) {
            (Some(root), _) => root,
            (None, [info]) => match self.read_listed(id, info).await.and_then(|stored| Root::of(&stored.info)) {
                Ok(root) => root,
                Err(error) => return Ok(vec![Damage::of_read(self.layout.path_of(id, info), error)?]),
            },
            (None, _) => return Err(self.several_infos(id, infos.len())),
        };
        let own_layers = IntactLayers::default();
        let layers = prior.shared.map_or(&own_layers, |shared| &shared.layers);
        let (of_meta, (references, mut found)) =
            futures::try_join!(self.damage_in_meta(id, &root), self.read_references(id, &root, layers))?;
        found.extend(of_meta);
        let listing = match prior.shared.filter(|_| prior.packs.is_none()) {
            Some(shared) => Some(self.shared_listing(shared, &references.jobs()).boxed().await?),
            None => None,
        };
        let listed = prior.packs.or(listing.as_ref().map(|listing| &listing.packs));
        let (mut bad, relisted) = self.bad_packs(&references, depth, listed).await?;
        if let Some(first_uses) = prior.first_uses.filter(|_| found.is_empty()) {
            let stat = |pack| relisted.get_key_value(pack).or_else(|| listed?.get_key_value(pack));
            let present = references.packs.keys().filter(|pack| !bad.contains_key(pack)).filter_map(stat);
            let rewritten = present.filter(|(pack, stat)| first_uses.is_rewritten(pack, **stat));
            let rewritten = Packs::from_iter(rewritten.map(|(pack, stat)| (*pack, *stat)));
            let damaged = self.damaged_by_rewrite(id, &root.parts, rewritten).boxed().await?;
            bad.extend(damaged.into_iter().map(|pack| (pack, DamageKind::Corrupt)));
        }
        if depth >= Depth::Records {
            let ids = [id.clone()].into();
            let health =
                if let Some(known) = prior.health { known } else { &self.health_of(Wanted::Only(&ids)).await? };
            for pack in references.packs.keys().filter(|pack| health.packs.contains_key(pack)) {
                bad.entry(*pack).or_insert(DamageKind::RecordedPack);
            }
            found.extend(health.snapshots.get(id).and_then(|known| known.recorded()));
            found.extend(self.unrecorded_damage_of(id));
        }
        let describe = |(pack, kind): (&PackId, &DamageKind)| {
            let (path, is_recorded) = (self.layout.pack(pack), *kind == DamageKind::RecordedPack);
            let problem = format!("'{path}' is {}", if is_recorded { "damaged" } else { "missing or truncated" });
            let has_mirror = references.packs[pack].is_metadata && !bad.contains_key(&pack.mirror());
            Damage { object: Some(path), has_mirror, ..Damage::new(*kind, problem) }
        };
        let mut of_packs = Vec::from_iter(bad.iter().map(describe));
        of_packs.sort_by_key(|damage| (damage.has_mirror, damage.kind));
        Ok(found.into_iter().chain(of_packs.into_iter().take(MAX_DESCRIBED_PACKS)).collect())
    }

    async fn damage_in_meta(&self, id: &SnapshotId, root: &Root) -> Result<Option<Damage>> {
        let meta = checksum_in(&root.meta, "the meta of a snapshot")?;
        let path = self.layout.path_of(id, &meta);
        let Err(error) = self.check_hash(&path, meta.checksum).await else { return Ok(None) };
        Damage::of_read(path.clone(), error.while_doing(&format!("read '{path}'"))).map(Some)
    }

    /// The packs that the snapshot's manifest parts name, and the damage to those parts.
    async fn read_references(
        &self,
        id: &SnapshotId,
        root: &Root,
        layers: &IntactLayers,
    ) -> Result<(References, Vec<Damage>)> {
        let read = |name: String| {
            async move {
                let error = match self.check_part(id, &name, layers).await {
                    Ok(summary) => return Ok((summary, None)),
                    Err(error) => error,
                };
                let damage = Damage::of_read(self.layout.snapshot_object(id.label(), &name), error)?;
                // A part whose layers are lost still names their packs.
                let mut named = Summarizer::default();
                if let Ok(open) = unless_transient(self.open_part(id, &name).await)? {
                    open.layered.iter().for_each(|part| named.add_layers(&part.layers));
                }
                Ok((Arc::new(named.finish()), Some(damage)))
            }
            .boxed()
        };
        let (mut all, mut found) = (References::default(), Vec::new());
        for (summary, damage) in concurrently(root.parts.to_vec(), read).await? {
            all.add_part(&summary);
            found.extend(damage);
        }
        Ok((all, found))
    }

    /// The packs that are absent or too short, or at [`Depth::Footers`] lack their footer. Also returns what it has listed.
    async fn bad_packs(
        &self,
        references: &References,
        depth: Depth,
        listed: Option<&Packs>,
    ) -> Result<(BTreeMap<PackId, DamageKind>, Packs)> {
        let mut doubtful = Vec::from_iter(references.packs.keys().copied());
        if let Some(listed) = listed {
            // That listing may be older than the snapshot, or than a repair.
            doubtful = self.bad_among(doubtful, references, depth, listed).await?.into_keys().collect();
        }
        let stored = self.packs_of(&doubtful.iter().map(PackId::prefix).collect()).await?;
        Ok((self.bad_among(doubtful, references, depth, &stored).await?, stored))
    }

    /// A listing that has the packs of these jobs, unless they are better listed by each examination itself.
    async fn shared_listing(&self, shared: &Shared, jobs: &BTreeSet<PackPrefix>) -> Result<Arc<Listing>> {
        let mut shared = shared.packs.lock().await;
        let missing = jobs - &shared.listing.jobs;
        let max_turns = if shared.listing.packs.len() > MANY_PACKS { OWN_LISTINGS_IF_LARGE } else { OWN_LISTINGS };
        if shared.has_all || missing.is_empty() {
            return Ok(Arc::clone(&shared.listing));
        }
        if shared.turns < max_turns {
            let old =
                if is_planted("checks-take-old-listings") { self.recent_listing(&missing) } else { Listing::default() };
            let mut packs = self.extend_listing(old, &missing).await?.packs;
            let listing = Arc::make_mut(&mut shared.listing);
            listing.packs.append(&mut packs);
            listing.jobs.extend(missing);
            shared.turns += 1;
        } else if !self.lists_by_folder {
            let packs = self.all_packs().await?;
            (shared.listing, shared.has_all) = (Arc::new(Listing { packs, jobs: BTreeSet::new() }), true);
        }
        Ok(Arc::clone(&shared.listing))
    }

    async fn bad_among(
        &self,
        packs: Vec<PackId>,
        references: &References,
        depth: Depth,
        stored: &Packs,
    ) -> Result<BTreeMap<PackId, DamageKind>> {
        let (mut bad, mut long_enough) = (BTreeMap::new(), Vec::new());
        for pack in packs {
            let usage = references.packs[&pack];
            match stored.get(&pack) {
                None => _ = bad.insert(pack, DamageKind::Missing),
                Some(stat) if !usage.fits(stat.bytes) => _ = bad.insert(pack, DamageKind::Corrupt),
                Some(stat) => long_enough.push((pack, *stat, usage.end)),
            }
        }
        if depth >= Depth::Footers {
            bad.extend(
                self.lacking_footers(long_enough).boxed().await?.into_iter().map(|pack| (pack, DamageKind::Corrupt)),
            );
        }
        Ok(bad)
    }

    /// Fails with `Conflict` while the snapshot is being dropped, and with `NotFound` if it has no info.
    pub async fn check_not_dropped(&self, snapshot: &SnapshotId) -> Result<()> {
        match self.verdict(snapshot, Depth::Folder).await? {
            Verdict::Whole => Ok(()),
            Verdict::BeingDropped { .. } => Err(Error::conflict(format!(
                "snapshot {snapshot} is being dropped. If that was interrupted, run DROP SNAPSHOT again to complete it"
            ))),
            Verdict::Damaged(_) | Verdict::Gone => Err(Error::not_found(format!(
                "snapshot {snapshot} does not exist or is not complete: see SHOW SNAPSHOT"
            ))),
        }
    }

    /// Fails if the snapshot [was removed](Verdict::is_removed), has lost its info, or the repository is unmounted. Call it
    /// before reporting an unreadable object as damage.
    pub async fn check_snapshot_there(&self, snapshot: &SnapshotId) -> Result<()> {
        let verdict = self.verdict(snapshot, Depth::Folder).await?;
        if !verdict.is_removed() && !verdict.is(DamageKind::LostInfo) {
            return Ok(());
        }
        Err(Error::not_found(format!(
            "snapshot {snapshot} does not exist any more, because it was removed while it was being read; see SHOW SNAPSHOT"
        )))
    }
}
