//! Lists packs.
//!
//! An object store returns 1,000 names per request, one request after the other, so a million packs would take minutes. Such
//! a listing is sorted. After a few pages it therefore stops at the next job, and what remains is divided into
//! [pieces](Piece) that are listed concurrently, and may be divided in turn.

use super::Repository;
use super::objects::{Packs, Stat, concurrently};
use crate::format::layout::{PackId, PackPrefix};
use coffer_stdx::error::Context;
use coffer_stdx::simulation::is_planted;
use coffer_stdx::time::now_ms;
use coffer_stdx::{ErrorKind, Result};
use coffer_store::{Entry, EntryStream, MAX_BATCH_PATHS};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, TryStreamExt};
use std::collections::{BTreeSet, VecDeque};

/// One listing of all packs replaces one listing per job if there are at most this many packs per requested job.
const PACKS_PER_LISTING: usize = 500;
/// A piece is divided after this many packs.
const PIECE_PACKS: usize = 5_000;
/// Dividing takes a listing of the jobs, so it is not done while they have fewer packs on average.
const MIN_PACKS_PER_JOB: usize = 20;
const CONCURRENT_PIECES: usize = 32;

/// The stored packs of some jobs.
#[derive(Debug, Clone, Default)]
pub(crate) struct Listing {
    pub(crate) jobs: BTreeSet<PackPrefix>,
    pub(crate) packs: Packs,
}

impl Listing {
    /// Removes the jobs of these packs, so that [`Repository::extend_listing`] lists them again.
    pub(crate) fn forget_jobs_of(&mut self, packs: &BTreeSet<PackId>) {
        let jobs = &BTreeSet::from_iter(packs.iter().map(PackId::prefix)) & &self.jobs;
        if !jobs.is_empty() {
            self.packs.retain(|pack, _| !jobs.contains(&pack.prefix()));
            self.jobs = &self.jobs - &jobs;
        }
    }
}

/// The packs that one listing covers.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Piece {
    All,
    /// Those of the jobs whose names begin with these digits.
    Jobs(String),
    Job(PackPrefix),
    /// Those in this folder of a job.
    Lane(String),
}

/// What the listing of a piece has left to further pieces.
enum Rest {
    Nothing,
    /// The jobs after the last one that it has listed.
    Jobs,
    /// Also the rest of that job, from this pack on, which is the first of its lane.
    FromLane(PackId),
}

/// Pieces that cover the sorted `later` jobs, but neither the job `listed` nor any before it. Pure.
fn divide(listed: PackPrefix, later: impl Iterator<Item = PackPrefix>) -> Vec<Piece> {
    let listed = listed.to_string();
    let start = |job: &PackPrefix| {
        let name = job.to_string();
        let shared = name.bytes().zip(listed.bytes()).take_while(|(left, right)| left == right).count();
        name[..name.len().min(shared + 1)].to_owned()
    };
    let jobs = Vec::from_iter(later.map(|job| (start(&job), job)));
    let piece = |group: &[(String, PackPrefix)]| match group {
        [(_, job)] => Piece::Job(*job),
        _ => Piece::Jobs(group[0].0.clone()),
    };
    jobs.chunk_by(|left, right| left.0 == right.0).map(piece).collect()
}

impl Repository {
    pub(crate) async fn all_packs(&self) -> Result<Packs> {
        Ok(self.packs_up_to(usize::MAX).await?.unwrap_or_default())
    }

    /// All packs. Those of the jobs that were listed at or after `since_ms` may come from that listing.
    pub(crate) async fn all_packs_since(&self, since_ms: u64) -> Result<Packs> {
        let Some(cache) = &self.summary_cache else { return self.all_packs().await };
        let mut jobs = cache.recent_packs(|all, repository| all.jobs(repository, since_ms, now_ms()));
        if jobs.is_empty() {
            return self.all_packs().await;
        }
        jobs.extend(self.jobs_with_packs().await?);
        Ok(self.extend_listing(self.listing_since(&jobs, since_ms), &jobs).await?.packs)
    }

    /// What the [recent listings](super::recent_packs) have of these jobs. A pack may have been added or lost since.
    pub(crate) fn recent_listing(&self, jobs: &BTreeSet<PackPrefix>) -> Listing {
        self.listing_since(jobs, 0)
    }

    fn listing_since(&self, jobs: &BTreeSet<PackPrefix>, since_ms: u64) -> Listing {
        let Some(cache) = &self.summary_cache else { return Listing::default() };
        let found = cache.recent_packs(|all, repository| all.get(repository, jobs, since_ms, now_ms()));
        let packs = found.iter().flat_map(|(job, listed)| listed.packs(*job)).collect();
        Listing { jobs: found.iter().map(|(job, _)| *job).collect(), packs }
    }

    fn remember_listing(&self, jobs: &BTreeSet<PackPrefix>, packs: &Packs, begun_ms: u64) {
        let Some(cache) = self.summary_cache.as_ref().filter(|_| !jobs.is_empty()) else { return };
        cache.recent_packs(|all, repository| all.record(repository, (jobs, packs), begun_ms, now_ms()));
    }

    /// Adds the packs of those `jobs` that `listing` does not cover yet.
    pub(crate) async fn extend_listing(&self, mut listing: Listing, jobs: &BTreeSet<PackPrefix>) -> Result<Listing> {
        listing.packs.append(&mut self.packs_of(&(jobs - &listing.jobs)).await?);
        listing.jobs.extend(jobs);
        Ok(listing)
    }

    /// The packs that these jobs wrote, from a new listing.
    pub(crate) async fn packs_of(&self, jobs: &BTreeSet<PackPrefix>) -> Result<Packs> {
        if jobs.len() > 2
            && !self.lists_by_folder
            && self.summary_cache.as_ref().is_none_or(|cache| cache.pack_count() <= jobs.len() * PACKS_PER_LISTING)
            && let Some(mut packs) = self.packs_up_to(jobs.len() * PACKS_PER_LISTING).await?
        {
            packs.retain(|pack, _| jobs.contains(&pack.prefix()));
            return Ok(packs);
        }
        let begun_ms = now_ms();
        let packs = if self.store.has_folders() {
            self.packs_in(jobs.iter().map(|job| self.layout.job_packs(job)).collect()).await?
        } else {
            let pieces = jobs.iter().copied().map(Piece::Job).collect();
            self.list_pieces(pieces, usize::MAX).boxed().await?.unwrap_or_default()
        };
        self.remember_listing(jobs, &packs, begun_ms);
        Ok(packs)
    }

    pub(crate) async fn packs_in(&self, folders: Vec<String>) -> Result<Packs> {
        // One call walks many directories. Elsewhere, each folder is a request to the storage in any case.
        let groups = folders.chunks(if self.may_be_mount_point() { MAX_BATCH_PATHS } else { 1 }).collect();
        let listed = concurrently(groups, |group| self.packs_below(group).boxed()).await?;
        Ok(listed.into_iter().flatten().collect())
    }

    /// All packs; `None` if there are more than `limit`.
    async fn packs_up_to(&self, limit: usize) -> Result<Option<Packs>> {
        let begun_ms = now_ms();
        let packs = self.list_pieces([Piece::All].into(), limit).boxed().await?;
        if let Some((cache, packs)) = self.summary_cache.as_ref().zip(packs.as_ref()) {
            // The jobs that have lost all their packs are covered too.
            let mut jobs = cache.recent_packs(|all, repository| all.jobs(repository, 0, now_ms()));
            jobs.extend(packs.keys().map(PackId::prefix));
            self.remember_listing(&jobs, packs, begun_ms);
        }
        let count = packs.as_ref().map_or(limit.saturating_add(1), Packs::len);
        self.summary_cache.iter().for_each(|cache| cache.record_pack_count(count));
        Ok(packs)
    }

    async fn packs_below(&self, folders: &[String]) -> Result<Vec<(PackId, Stat)>> {
        let listing = match folders {
            [folder] => self.store.entries(folder, true).await,
            _ => self.store.scan(&Vec::from_iter(folders.iter().map(|folder| format!("{folder}/")))).await,
        };
        let read = async { self.read_piece(listing?, false, usize::MAX).await };
        Ok(read.await.context(|| format!("list '{}'", folders[0]))?.0)
    }

    /// `None` if the pieces have more than `limit` packs.
    async fn list_pieces(&self, mut waiting: VecDeque<Piece>, limit: usize) -> Result<Option<Packs>> {
        let jobs = futures::lock::Mutex::new(None);
        let (mut running, mut packs) = (FuturesUnordered::new(), Vec::new());
        loop {
            while running.len() < CONCURRENT_PIECES
                && let Some(piece) = waiting.pop_front()
            {
                running.push(self.list_piece(piece, limit - packs.len(), &jobs).boxed());
            }
            let Some((found, rest)) = running.try_next().await? else { return Ok(Some(Packs::from_iter(packs))) };
            packs.extend(found);
            if packs.len() > limit {
                return Ok(None);
            }
            waiting.extend(rest);
        }
    }

    /// The first packs of a piece, and the pieces that cover the others. `jobs` keeps the listing of all jobs.
    async fn list_piece(
        &self,
        piece: Piece,
        limit: usize,
        jobs: &futures::lock::Mutex<Option<BTreeSet<PackPrefix>>>,
    ) -> Result<(Vec<(PackId, Stat)>, Vec<Piece>)> {
        let path = match &piece {
            Piece::All => self.layout.packs(),
            Piece::Jobs(start) => format!("{}/{start}", self.layout.packs()),
            Piece::Job(job) => self.layout.job_packs(job),
            Piece::Lane(folder) => folder.clone(),
        };
        let read = async {
            let listing = match &piece {
                Piece::Jobs(_) => self.store.scan(std::slice::from_ref(&path)).await?,
                _ => self.store.entries(&path, true).await?,
            };
            self.read_piece(listing, !self.store.has_folders(), limit).await
        };
        let (packs, rest) = match read.await {
            // A broker of an older release lists only whole folders.
            Err(error) if error.kind() == ErrorKind::NotSupported && matches!(piece, Piece::Jobs(_)) => {
                (Vec::new(), Rest::Jobs)
            }
            read => read.context(|| format!("list '{path}'"))?,
        };
        let mut pieces = Vec::new();
        if let Rest::FromLane(next) = rest {
            let (lanes, first) =
                (self.folders_in(&self.layout.job_packs(&next.prefix())).await?, self.layout.pack_folder(&next));
            pieces.extend(lanes.into_iter().filter(|lane| *lane >= first).map(Piece::Lane));
        }
        let start = match &piece {
            Piece::All if !matches!(rest, Rest::Nothing) => "",
            Piece::Jobs(start) if !matches!(rest, Rest::Nothing) => start,
            _ => return Ok((packs, pieces)),
        };
        let mut jobs = jobs.lock().await;
        if jobs.is_none() {
            *jobs = Some(self.jobs_with_packs().await?);
        }
        let within = jobs.iter().flatten().copied().filter(|job| job.to_string().starts_with(start));
        match packs.last().map(|(pack, _)| pack.prefix()) {
            Some(listed) => pieces.extend(divide(listed, within.filter(|job| *job > listed))),
            None => pieces.extend(within.map(Piece::Job)),
        }
        Ok((packs, pieces))
    }

    /// Reads a listing until it has more than `limit` packs, or until one that `is_sorted` is long enough to be divided.
    async fn read_piece(
        &self,
        mut listing: EntryStream,
        is_sorted: bool,
        limit: usize,
    ) -> Result<(Vec<(PackId, Stat)>, Rest)> {
        // The simulation's small repositories need lower thresholds to divide anything.
        let (enough, per_job) =
            if is_planted("divide-small-listings") { (3, 1) } else { (PIECE_PACKS, MIN_PACKS_PER_JOB) };
        let (mut packs, mut jobs, mut of_job) = (Vec::<(PackId, Stat)>::new(), 1, 0);
        while packs.len() <= limit
            && let Some(entry) = listing.try_next().await?
        {
            let Entry::Object(object) = entry else { continue };
            let Some(pack) = self.layout.parse_pack(&object.path) else { continue };
            match packs.last().filter(|_| is_sorted) {
                Some((last, _)) if last.prefix() != pack.prefix() => {
                    if packs.len() >= enough.max(jobs * per_job) {
                        return Ok((packs, Rest::Jobs));
                    }
                    (jobs, of_job) = (jobs + 1, 0);
                }
                Some((last, _)) if of_job >= enough && last.as_bytes()[8] != pack.as_bytes()[8] => {
                    return Ok((packs, Rest::FromLane(pack)));
                }
                _ => {}
            }
            packs.push((pack, Stat::from(&object)));
            of_job += 1;
        }
        Ok((packs, Rest::Nothing))
    }

    async fn jobs_with_packs(&self) -> Result<BTreeSet<PackPrefix>> {
        let folders = self.folders_in(&self.layout.packs()).await?;
        Ok(folders.iter().filter_map(|folder| folder.rsplit('/').next()?.parse().ok()).collect())
    }

    async fn folders_in(&self, folder: &str) -> Result<Vec<String>> {
        let if_folder = |entry| async move { Ok(if let Entry::Folder(path) = entry { Some(path) } else { None }) };
        let listing = async { self.store.entries(folder, false).await?.try_filter_map(if_folder).try_collect().await };
        listing.await.context(|| format!("list '{folder}'"))
    }
}
