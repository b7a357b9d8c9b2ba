//! Every object that the repositories have had, by its path below the repository's folder.

use super::Model;
use super::cipher::MasterKey;
use super::format::{self, Info, Part, Record};
use super::snapshots::Sharing;
use anyhow::{Context, Result};
use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub(crate) struct Object {
    /// Decrypted, and without the test's damage.
    content: Vec<u8>,
    /// If it is a record of the archive.
    pub(crate) record: Option<Record>,
    pub(crate) written_ms: u64,
    pub(crate) removed_ms: Option<u64>,
    /// Of the current version, or of an intact one with the same content below it.
    pub(crate) locked_until_ms: u64,
}

impl Object {
    pub(crate) fn existed_since(&self, since_ms: u64) -> bool {
        self.removed_ms.is_none_or(|removed_ms| removed_ms >= since_ms)
    }
}

/// The part of an archive from one run of its schedule to the next.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Segment<'a> {
    /// `archive/PREFIX/`
    pub(crate) folder: &'a str,
    /// Its first record.
    pub(crate) head: &'a Record,
    pub(crate) object: &'a Object,
}

impl Model {
    /// Fails if the object does not follow the format.
    pub(crate) fn observe_write(
        &mut self,
        repository: &'static str,
        path: &str,
        stored: &[u8],
        at_ms: u64,
    ) -> Result<()> {
        if path.starts_with("keys/") && self.master_key.is_none() {
            self.master_key = Some(MasterKey::from_key_object(stored).context("the passphrase does not open it")?);
        }
        let content = match self.master_key.as_ref().filter(|_| stored.starts_with(b"CFRE")) {
            Some(key) => key.decrypt(path, stored).context("the master key does not open it")?,
            None => stored.to_vec(),
        };
        let record = path.contains("/records/").then(|| format::record(&content)).transpose()?;
        let info = path.contains("/__info_").then(|| self.read_info(repository, path, &content)).transpose()?;
        if format::is_health_record(path) {
            for label in format::verified(&content)? {
                self.verified_ms.entry((repository, label)).or_insert(at_ms);
            }
        }
        // A delayed request can store the same bytes again. The locked version still has them.
        let is_intact = self.damage_in(repository, at_ms).all(|damage| damage.path != path);
        let same =
            self.object(repository, path).filter(|old| is_intact && old.removed_ms.is_none() && old.content == content);
        let locked_until_ms = same.map_or(0, |old| old.locked_until_ms);
        let object = Object { content, record, written_ms: at_ms, removed_ms: None, locked_until_ms };
        self.objects.entry(repository).or_default().insert(path.to_owned(), object);
        self.end_damage(repository, path, at_ms);
        self.observe_snapshot(repository, path, true, at_ms);
        if let Some((read, snapshot)) = info.zip(self.snapshot_at(repository, path)) {
            (snapshot.info, snapshot.needs, snapshot.sharing) = read;
        }
        Ok(())
    }

    /// An info, all objects that its snapshot needs, and what it shares with its bases.
    fn read_info(&self, repository: &str, path: &str, content: &[u8]) -> Result<(Info, BTreeSet<String>, Sharing)> {
        let (info, files) = format::info(content)?;
        let (mut needs, mut sharing) = (BTreeSet::from([path.to_owned()]), Sharing::default());
        let uploaded = self.uploaded_tablets(repository, path)?;
        for file in files.iter().filter(|file| file.contains("/__manifest_")) {
            let part = self.read_part(repository, file)?;
            sharing.has_carried_tablets |= !part.tablets.is_subset(&uploaded);
            sharing.layer_packs.extend(part.layer_packs.iter().cloned());
            needs.extend(part.packs.into_iter().chain(part.layer_packs));
        }
        needs.extend(files);
        Ok((info, needs, sharing))
    }

    fn read_part(&self, repository: &str, path: &str) -> Result<Part> {
        let content = |path: &str| self.object(repository, path).map(|object| &object.content[..]);
        format::part(path, content(path).with_context(|| format!("{path} was never written"))?, content)
    }

    /// The tablets in the plain parts beside an info. Backends upload those, and layered parts may replace them.
    fn uploaded_tablets(&self, repository: &str, info: &str) -> Result<BTreeSet<u64>> {
        let (folder, mut tablets) = (String::from_iter(info.split_inclusive('/').take(1)), BTreeSet::new());
        for (path, _) in self.objects_in(repository, &folder).filter(|(_, one)| format::is_plain_part(&one.content)) {
            tablets.extend(self.read_part(repository, path)?.tablets);
        }
        Ok(tablets)
    }

    pub(crate) fn observe_lock(&mut self, repository: &'static str, path: &str, until_ms: u64) {
        self.objects.entry(repository).or_default().entry(path.to_owned()).or_default().locked_until_ms = until_ms;
    }

    pub(crate) fn observe_removal(&mut self, repository: &'static str, path: &str, at_ms: u64) {
        // The drop of a snapshot without an info deletes none, so it takes effect with the first other object.
        if let Some(info) = self.lost_info_dropped_with(repository, path) {
            self.observe_removal(repository, &info, at_ms);
        }
        let object = self.objects.entry(repository).or_default().entry(path.to_owned()).or_default();
        object.removed_ms = Some(at_ms);
        // A replaced key object has a locked copy.
        if object.locked_until_ms > at_ms && !path.starts_with("keys/") && !path.starts_with("__probe_") {
            self.deleted_under_lock = Some(format!("{path} in {repository}"));
        }
        self.end_damage(repository, path, at_ms);
        self.observe_snapshot(repository, path, false, at_ms);
        let whole = self.snapshots.iter_mut().filter(|one| one.repository == repository && one.is_whole());
        whole.filter(|one| one.needs.contains(path)).for_each(|one| one.deleted_need = Some(path.to_owned()));
    }

    /// The lost info of a snapshot that needs this other object, and that the operator has asked to drop.
    fn lost_info_dropped_with(&self, repository: &str, path: &str) -> Option<String> {
        let mut lost = self.damage_in(repository, u64::MAX).filter(|one| one.is_lost && one.is_in_info());
        let is_dropped = |info: &String| {
            let mut dropped = self.snapshots.iter().filter(|one| one.repository == repository && one.drop_sent());
            info != path && dropped.any(|one| one.needs.contains(info) && one.needs.contains(path))
        };
        lost.find(|damage| is_dropped(&damage.path)).map(|damage| damage.path.clone())
    }

    /// The health records that a repository has now.
    pub(crate) fn health_records(&self, repository: &str) -> Vec<String> {
        let stored = self.objects_in(repository, "verification/").filter(|(_, one)| one.removed_ms.is_none());
        stored.map(|(path, _)| path.clone()).filter(|path| format::is_health_record(path)).collect()
    }

    /// When the first of the objects whose paths begin with `start` was written.
    pub(super) fn first_written_ms(&self, repository: &str, start: &str) -> Option<u64> {
        self.objects_in(repository, start).map(|(_, one)| one.written_ms).filter(|ms| *ms > 0).min()
    }

    pub(crate) fn object(&self, repository: &str, path: &str) -> Option<&Object> {
        self.objects.get(repository)?.get(path)
    }

    /// The present and past objects whose paths begin with `start`.
    pub(crate) fn objects_in<'a, 'b>(
        &'a self,
        repository: &str,
        start: &'b str,
    ) -> impl Iterator<Item = (&'a String, &'a Object)> + use<'a, 'b> {
        let from = self.objects.get(repository).into_iter().flat_map(|objects| objects.range(start.to_owned()..));
        from.take_while(move |(path, _)| path.starts_with(start))
    }

    /// Whether an object whose path contains `part` has existed at any time since `since_ms`.
    pub(crate) fn has_had(&self, repository: &str, part: &str, since_ms: u64) -> bool {
        self.objects_in(repository, "").any(|(path, object)| object.existed_since(since_ms) && path.contains(part))
    }

    /// Whether a lease has named a snapshot at any time since `since_ms`.
    pub(super) fn was_leased(&self, repository: &str, label: &str, since_ms: u64) -> bool {
        let mut leases = self.objects_in(repository, "leases/").filter(|(_, lease)| lease.existed_since(since_ms));
        leases.any(|(_, lease)| String::from_utf8_lossy(&lease.content).contains(&format!("\"{label}\"")))
    }

    /// The present and past segments, in the order of their dates.
    pub(crate) fn segments(&self, repository: &str) -> Vec<Segment<'_>> {
        let mut all = Vec::from_iter(self.objects_in(repository, "archive/").filter_map(|(path, object)| {
            Some(Segment { folder: path.strip_suffix("records/0000000000")?, head: object.record.as_ref()?, object })
        }));
        all.sort_by_key(|segment| segment.head.start_ms);
        all
    }
}
