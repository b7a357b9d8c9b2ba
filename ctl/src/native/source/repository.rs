//! Finds a native repository at a location, and the labels in it.

use super::listing::below;
use super::reading::Reader;
use crate::native::finding::{Fault, Finding, Findings};
use crate::native::format::info::{Backup, MAX_REPO_INFO_BYTES, Product, name_in_repo_info, printable};
use crate::native::format::layout::{self, LABEL_PREFIX, REPO_INFO};
use crate::native::meter::Meter;
use crate::native::retention::{Candidate, Extent};
use bytes::Bytes;
use coffer_repo::{Checksum, NATIVE_CLUSTER_PREFIX, is_litter};
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};
use coffer_store::{Child, Entry, ObjectInfo, Store, path};
use futures::{Stream, StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::Mutex;

/// Maximum entries directly in a location, a repository or a label.
const MAX_ENTRIES: usize = 1_000_000;
const CONCURRENT_LISTINGS: usize = 16;
/// Entries per folder that are searched for a repository below a wrong location.
const HINT_ENTRIES: usize = 50;
/// The info follows the meta within moments. A label that has had only its meta for this long is no running backup.
const LOST_INFO_MS: u64 = 86_400_000;
pub(crate) const LOST_INFO: &str =
    "the backup failed at its very end, or has lost its info; if you do not need it, run `cofferctl native drop`";

/// A native repository.
#[derive(Debug)]
pub(crate) struct Source {
    pub(crate) reader: Reader,
    /// The repository's folder.
    pub(crate) root: String,
    pub(crate) name: String,
    pub(crate) repo_info: Option<Bytes>,
    /// The labels, with the oldest info first.
    pub(crate) heads: Vec<Head>,
    /// What is wrong outside the labels.
    pub(crate) findings: Findings,
    /// An entry outside the labels that neither product writes, or `__repo_info` if that is unusable.
    pub(crate) unrecognised: Option<String>,
    /// Whether the operator has declared that segments may be encrypted.
    pub(crate) is_encrypted: bool,
    /// By database, the tables whose sampled segments have footers.
    pub(super) plain_tables: Mutex<BTreeMap<String, BTreeSet<String>>>,
}

/// A label and its info.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Head {
    pub(crate) label: String,
    /// The label's folder, below the location.
    pub(crate) folder: String,
    /// The newest info; `None` if the backup is running or has failed.
    pub(crate) info: Option<ObjectInfo>,
    pub(crate) may_have_lost_info: bool,
    /// The file name of its meta.
    pub(crate) meta: Option<String>,
    /// Whether it has a folder of an unknown kind, and so may use the files of other labels.
    pub(crate) may_need_others: bool,
}

impl Head {
    /// A label can be deleted and used again, so only this name identifies the snapshot.
    pub(crate) fn info_name(&self) -> Option<&str> {
        self.info.as_ref().map(|info| below(&self.folder, &info.path))
    }

    /// The snapshot as retention sees it, if it is sound.
    pub(crate) fn candidate<'a>(&'a self, backup: &'a Backup, extent: Extent) -> Candidate<'a> {
        let Backup { time_ms, has_data, ref tables, .. } = *backup;
        let backup = (&*self.label, self.info_name().unwrap_or_default());
        Candidate { backup, meta: self.meta.as_deref(), extent, time_ms, is_sound: true, has_data, tables }
    }

    pub(crate) fn timestamp(&self) -> Option<&str> {
        layout::info_timestamp(self.info_name()?)
    }
}

/// The folders of the native repositories at a location.
pub(crate) async fn roots_at(store: &dyn Store) -> Result<Vec<String>> {
    let entries = bounded("the location", store.entries("", false)).await?;
    let folders =
        entries.into_iter().filter_map(|entry| if let Entry::Folder(path) = entry { Some(path) } else { None });
    let roots: BTreeSet<String> = folders.filter(|folder| layout::repository_name(folder).is_some()).collect();
    Ok(roots.into_iter().collect())
}

/// A repository in one of the location's first folders, for a hint.
async fn root_below(store: &dyn Store) -> Option<String> {
    let first = async |folder: &str| {
        store.children(folder).await.ok()?.take(HINT_ENTRIES).try_collect::<Vec<Child>>().await.ok()
    };
    for folder in first("").await?.iter().filter(|child| matches!(child, Child::Folder(_))) {
        let is_root = |child: &&Child| layout::repository_name(layout::split_folder(child.path()).1).is_some();
        if let Some(root) = first(folder.path()).await.iter().flatten().find(is_root) {
            return Some(root.path().to_owned());
        }
    }
    None
}

/// Refuses a location that is, or lies in, the folder of a native repository. `option` names it in the error.
pub(crate) fn check_outside_repository(location: &str, option: &str) -> Result<()> {
    let Some(folder) = location.split('/').find(|segment| layout::repository_name(segment).is_some()) else {
        return Ok(());
    };
    Err(Error::invalid(format!(
        "cannot use {option}: it is inside the repository folder {folder}. Give a location as in CREATE REPOSITORY, which \
         ends before that folder"
    )))
}

impl Source {
    /// Opens the repository `wanted`, or the only one.
    pub(crate) async fn open(store: Arc<dyn Store>, wanted: Option<&str>, meter: Meter) -> Result<Source> {
        let roots = roots_at(&*store).await?;
        if roots.is_empty()
            && let Some(root) = root_below(&*store).await
        {
            return Err(Error::invalid(format!(
                "there is no repository of Doris or StarRocks at the location, but there is '{}' below it; add '/{}' to the location",
                printable(&root),
                printable(layout::split_folder(&root).0)
            )));
        }
        let root = choose(roots, wanted)?;
        let name = layout::repository_name(&root).unwrap_or_default().to_owned();
        let (reader, findings) = (Reader { store, meter }, Findings::default());
        let mut source = Source {
            reader,
            root,
            name,
            repo_info: None,
            heads: Vec::new(),
            findings,
            unrecognised: None,
            is_encrypted: false,
            plain_tables: Mutex::default(),
        };
        let labels = source.read_top_level().await?;
        let heads = stream::iter(labels).map(|label| source.head(label)).buffer_unordered(CONCURRENT_LISTINGS);
        let mut heads: Vec<Head> = heads.try_collect().await?;
        heads.sort_by_cached_key(|head| (head.info.is_none(), head.timestamp().map(str::to_owned), head.label.clone()));
        Ok(Source { heads, ..source })
    }

    /// Returns the labels.
    async fn read_top_level(&mut self) -> Result<Vec<String>> {
        let (store, root) = (Arc::clone(&self.reader.store), self.root.clone());
        let everything = bounded(&root, store.entries(&root, false)).await?;
        // Unlike `entries`, `children` follows no link.
        let plain: BTreeSet<String> =
            bounded(&root, store.children(&root)).await?.iter().map(|child| child.path().to_owned()).collect();
        let (mut labels, mut repo_info) = (Vec::new(), None);
        for entry in &everything {
            let name = below(&root, entry.path());
            match (entry, name.strip_prefix(LABEL_PREFIX).filter(|label| !label.is_empty())) {
                (Entry::Folder(path), Some(label)) if plain.contains(path) => labels.push(label.to_owned()),
                // Some S3 tools mark a folder with an empty object.
                (Entry::Object(object), Some(_)) if object.bytes == 0 => {}
                (Entry::Object(object), None) if name == REPO_INFO && plain.contains(&object.path) => {
                    repo_info = Some(object)
                }
                (_, None) if is_litter(name) => {}
                (Entry::Object(_), _) | (_, None) => {
                    self.reject(Fault::Extra, name, "neither Doris nor StarRocks writes it")
                }
                (_, Some(_)) => {
                    self.reject(
                        Fault::Unknown,
                        name,
                        "it is a link, cannot be listed or was just deleted, and was skipped",
                    );
                }
            }
        }
        match repo_info {
            Some(object) => self.read_repo_info(object).await?,
            None => self.reject(Fault::Missing, REPO_INFO, "a cluster needs it to attach the repository"),
        }
        Ok(labels)
    }

    async fn read_repo_info(&mut self, object: &ObjectInfo) -> Result<()> {
        let content = match object.bytes {
            0..=MAX_REPO_INFO_BYTES => self.reader.open(object.path.clone(), object.bytes).await?.content().await?.0,
            _ => Bytes::new(),
        };
        let Some(name) = name_in_repo_info(&content) else {
            self.reject(Fault::Damaged, REPO_INFO, "it is not JSON with the repository's name");
            return Ok(());
        };
        if name != self.name && Product::of_root(&self.root) == Product::Doris {
            let problem =
                format!("it names the repository '{name}', and Doris requires '{}' as in the folder", self.name);
            self.findings.add(Finding::new(Fault::Unknown, REPO_INFO, &problem));
        }
        self.repo_info = Some(content);
        Ok(())
    }

    fn reject(&mut self, kind: Fault, name: &str, problem: &str) {
        let finding = Finding::new(kind, name, problem);
        self.unrecognised.get_or_insert_with(|| finding.path.clone());
        self.findings.add(finding);
    }

    /// Looks at a label as it is now.
    pub(crate) async fn head(&self, label: String) -> Result<Head> {
        let folder = path::join(&self.root, &format!("{LABEL_PREFIX}{label}"));
        let children = bounded(&folder, self.reader.store.children(&folder)).await?;
        let files =
            || children.iter().filter_map(|child| if let Child::Object(file) = child { Some(file) } else { None });
        let infos = files().filter(|file| layout::info_timestamp(below(&folder, &file.path)).is_some());
        let info = infos.max_by_key(|file| &file.path).cloned();
        let is_old = |file: &ObjectInfo| coffer_stdx::time::now_ms().saturating_sub(file.modified_ms) > LOST_INFO_MS;
        let may_have_lost_info = info.is_none()
            && files().any(|file| layout::is_meta(below(&folder, &file.path)) && is_old(file))
            && children.iter().all(|child| below(&folder, child.path()) != layout::DELETING);
        let meta = files().map(|file| below(&folder, &file.path)).find(|name| layout::is_meta(name)).map(str::to_owned);
        let may_need_others = children
            .iter()
            .any(|child| matches!(child, Child::Folder(path) if layout::is_unknown_folder(below(&folder, path))));
        Ok(Head { label, folder, info, may_have_lost_info, meta, may_need_others })
    }

    /// Whether the label has lost the info that it had in `head`. Whatever a check then found is no damage.
    pub(crate) async fn was_deleted(&self, head: &Head) -> Result<bool> {
        Ok(self.head(head.label.clone()).await?.info_name() != head.info_name())
    }

    /// The heads with these labels, or all if there are none. Fails for a label without a finished snapshot.
    pub(crate) fn select(&self, labels: &[String]) -> Result<Vec<&Head>> {
        let is_finished = |label: &&String| self.heads.iter().any(|head| head.label == **label && head.info.is_some());
        if let Some(label) = labels.iter().find(|label| !is_finished(label)) {
            return Err(Error::invalid(format!(
                "repository '{}' has no snapshot '{label}', or it is unfinished; see `cofferctl native list`",
                self.name
            )));
        }
        Ok(self.heads.iter().filter(|head| labels.is_empty() || labels.contains(&head.label)).collect())
    }

    /// Whether a snapshot with this `cluster_id` came from here. While `__repo_info` is unusable, the name has to do.
    pub(crate) fn is_origin_of(&self, cluster_id: &str) -> bool {
        match self.repo_info {
            Some(_) => cluster_id == self.id(),
            None => cluster_id.starts_with(&format!("{NATIVE_CLUSTER_PREFIX}{}:", self.name)),
        }
    }

    /// The `cluster_id` of its snapshots in a vault. The time in `__repo_info` tells repositories of one name apart.
    pub(crate) fn id(&self) -> String {
        let hash = Checksum::of(self.repo_info.as_deref().unwrap_or_default()).to_string();
        format!("{NATIVE_CLUSTER_PREFIX}{}:{}", self.name, &hash[..16])
    }
}

async fn bounded<T, S: Stream<Item = Result<T>>>(
    what: &str,
    listing: impl Future<Output = Result<S>>,
) -> Result<Vec<T>> {
    let all = async { listing.await?.take(MAX_ENTRIES + 1).try_collect::<Vec<T>>().await };
    let all = all.await.context(|| format!("list {what}"))?;
    if all.len() > MAX_ENTRIES {
        return Err(Error::invalid(format!("{what} has more than {MAX_ENTRIES} entries; check the location")));
    }
    Ok(all)
}

/// `wanted` is a repository's name or its whole folder name.
fn choose(roots: Vec<String>, wanted: Option<&str>) -> Result<String> {
    let is_wanted =
        |root: &&String| wanted.is_none_or(|name| *root == name || layout::repository_name(root) == Some(name));
    let all = roots.join(", ");
    match roots.iter().filter(is_wanted).collect::<Vec<_>>()[..] {
        [root] => Ok(root.clone()),
        _ if roots.is_empty() => Err(Error::invalid(
            "there is no repository of Doris or StarRocks at the location. It is the folder that contains \
             __palo_repository_<name> or __starrocks_repository_<name>; check that it is spelled right and mounted. For a \
             vault, use `cofferctl repository`",
        )),
        [] => Err(Error::invalid(format!(
            "the location has no repository '{}'; it has: {all}",
            wanted.unwrap_or_default()
        ))),
        _ => Err(Error::invalid(format!("the location has several repositories; choose one with --repository: {all}"))),
    }
}
