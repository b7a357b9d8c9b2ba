//! `native restore`: writes snapshots from the vault into a native repository.
//!
//! Modules, bottom to top: `files`, `plan` | `label`, `statements`.

mod files;
mod label;
mod plan;
mod statements;

pub(super) use plan::{Plan, Wanted};

use super::finding::Status;
use super::format::info::{self, MAX_INFO_BYTES, Product, printable};
use super::format::layout::{self, DORIS_ROOT, LABEL_PREFIX, REPO_INFO, RESTORING, STARROCKS_ROOT};
use super::meter::Meter;
use super::source::roots_at;
use super::vault::{Catalog, Files, Held, Packs, ReadBack, Stored};
use crate::repository::backups::{self, Choice};
use crate::repository::{Outcome, size};
use coffer_repo::{Checksum, Repository};
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_store::{Store, path, read_all};
use files::Writer;
use label::Contents;
use plan::Pick;
use serde_json::{Value, json};
use statements::Place;
use std::collections::BTreeMap;
use std::sync::Arc;

/// How much of the original repository's name a new name keeps. Both products allow 64 characters.
const MAX_STEM_CHARS: usize = 40;

#[derive(Debug)]
pub(super) struct Target {
    pub(super) store: Arc<dyn Store>,
    pub(super) location: String,
    pub(super) properties: BTreeMap<String, String>,
    pub(super) repository: Option<String>,
    /// Whether to leave out the tablets that the printed statements do not read.
    pub(super) only_needed: bool,
    pub(super) dry_run: bool,
}

/// The best copy of the one backup with this native or vault label.
pub(super) async fn choose(vault: &Repository, catalog: &Catalog, choice: Choice<'_>) -> Result<Stored> {
    let copies = backups::equal_copies(vault, choice).await?;
    let is_copy = |one: &&Stored| {
        copies.iter().any(|copy| (&*copy.entry.label, &*copy.entry.timestamp) == (one.id.label(), one.id.timestamp()))
    };
    if let Some(best) = catalog.stored.iter().filter(is_copy).min_by_key(|one| one.rank()) {
        return Ok(best.clone());
    }
    let (label, of) = (choice.label, choice.timestamp.map(|time| format!(" of {time}")).unwrap_or_default());
    if catalog.half_dropped.iter().any(|one| is_copy(&one)) {
        return Err(Error::conflict(format!(
            "cannot restore snapshot '{label}'{of}: it is being dropped, or its drop was interrupted. Run `cofferctl native \
             vault`, which finishes the drop, and stores the snapshot again if the source has it and retention keeps it"
        )));
    }
    let labels = || copies.iter().map(|copy| &*copy.entry.label).chain([label]);
    Err(
        match catalog.unreadable.iter().find(|problem| labels().any(|label| problem.starts_with(&format!("{label}:"))))
        {
            Some(problem) => Error::corrupt(format!("the vault cannot read {problem}")),
            None => Error::invalid(format!(
                "vault '{}' has no snapshot '{label}'{of} from Doris or StarRocks; see `cofferctl repository list`",
                vault.info().name
            )),
        },
    )
}

/// The folder in which the product looks for the repository `name`.
fn root_for(stored: &Stored, name: &str, existing: &[String]) -> String {
    let (doris, starrocks) = (format!("{DORIS_ROOT}{name}"), format!("{STARROCKS_ROOT}{name}"));
    let was_starrocks = Product::of_root(&stored.native.root) == Product::StarRocks;
    let takes_own = !existing.contains(&doris) && (was_starrocks || existing.contains(&starrocks));
    if stored.native.product == Product::StarRocks && takes_own { starrocks } else { doris }
}

fn original_name(stored: &Stored) -> &str {
    layout::repository_name(&stored.native.root).unwrap_or_default()
}

/// For a restore by time, the default is a name that the original cluster does not have yet. A repeated command gets the same.
fn repository_name(plan: &Plan, target: &Target) -> String {
    let original = original_name(&plan.picks[0].stored);
    let fresh = || {
        let contents = Vec::from_iter(plan.picks.iter().map(|pick| (&pick.stored.native.info, &pick.tables)));
        let hash = Checksum::of(json!([target.location, target.only_needed, contents]).to_string().as_bytes());
        format!("{}_restore_{}", String::from_iter(original.chars().take(MAX_STEM_CHARS)), &hash.to_string()[..8])
    };
    target.repository.clone().unwrap_or_else(|| if plan.is_by_time { fresh() } else { original.to_owned() })
}

/// One `native restore`, and what it has to say so far.
struct WriteBack<'a> {
    vault: &'a Repository,
    plan: &'a Plan,
    target: &'a Target,
    meter: &'a Meter,
    /// The repositories that the target had before.
    roots: Vec<String>,
    lines: Vec<String>,
    warnings: Vec<String>,
    statements: Vec<String>,
    snapshots: Vec<Value>,
}

/// Marks a snapshot of the plan as unsound if it has lost a file since an earlier one, and returns whether there was one.
/// Storing makes the same comparison, but the earlier snapshot may have reached the vault later.
pub(super) async fn mark_incomplete(vault: &Repository, catalog: &mut Catalog, plan: &Plan) -> Result<bool> {
    for picked in plan.picks.iter().map(|pick| &pick.stored).filter(|one| one.is_sound()) {
        if let Some((path, problem)) = catalog.lost_file(vault, &picked.info, Files::Vault(vault, picked)).await?
            && let Some(one) = catalog.stored.iter_mut().find(|one| one.id == picked.id && one.is_sound())
        {
            (one.native.status, one.native.problem) = (Status::Unknown, Some(format!("{path}: {problem}")));
            return Ok(true);
        }
    }
    Ok(false)
}

pub(super) async fn run(vault: &Repository, plan: &Plan, target: &Target, meter: &Meter) -> Result<Outcome> {
    let (roots, (lines, statements, snapshots)) = (roots_at(&*target.store).await?, Default::default());
    let mut work =
        WriteBack { vault, plan, target, meter, roots, lines, warnings: plan.warnings.clone(), statements, snapshots };
    let reads = plan.picks.iter().map(|pick| pick.stored.id.clone()).collect();
    // The vault may be read-only or full.
    let lease = if target.dry_run { None } else { Held::take(vault, reads, None).await.ok() };
    let written = work.write_all().await;
    if let Some(lease) = lease {
        lease.release().await;
    }
    written.map(|()| work.outcome())
}

impl WriteBack<'_> {
    async fn write_all(&mut self) -> Result<()> {
        let (name, picks) = (repository_name(self.plan, self.target), &self.plan.picks);
        let mut placed = Vec::new();
        for (at, pick) in picks.iter().enumerate() {
            // A repository has room for one snapshot of each label.
            let name = match picks[..at]
                .iter()
                .filter(|other| other.stored.native.label == pick.stored.native.label)
                .count()
            {
                0 => name.clone(),
                before => format!("{name}_{}", before + 1),
            };
            let written = self.write(pick, &name).await;
            if !self.target.dry_run && written.as_ref().is_err_and(|error| error.kind() == ErrorKind::Corrupt) {
                // Record the damage if the vault allows that, so that later commands repair or avoid it.
                ReadBack::new(self.vault, self.meter).check(&mut pick.stored.clone(), Packs::All).await.ok();
            }
            written?;
            placed.push((pick, name));
        }
        self.statements.extend(statements::restores(&placed));
        Ok(())
    }

    async fn write(&mut self, pick: &Pick, name: &str) -> Result<()> {
        let (target, native, is_renamed) = (self.target, &pick.stored.native, name != original_name(&pick.stored));
        if is_renamed {
            coffer_repo::layout::check_name(name)?;
        }
        let place = Place { location: &target.location, properties: &target.properties, repository: name };
        let root = root_for(&pick.stored, name, &self.roots);
        let folder = path::join(&root, &format!("{LABEL_PREFIX}{}", native.label));
        let staging = (place.is_folder() || place.is_hdfs()).then(|| path::join(&folder, RESTORING));
        let writer = Writer {
            vault: self.vault.clone(),
            store: Arc::clone(&target.store),
            folder,
            staging,
            meter: self.meter.clone(),
        };
        let repo_info = native.repo_info.clone().filter(|_| !is_renamed).unwrap_or_else(|| {
            json!({"name": name, "create_time": jiff::ZonedDateTime::now().strftime("%Y-%m-%d %H:%M:%S").to_string()})
                .to_string()
                .into()
        });
        let contents = Contents::of(self.vault, pick, target.only_needed).await?;
        let is_there = self.plan.is_by_time && contents.is_written(&writer).await?;
        if !target.dry_run && !is_there {
            label::write(&writer, &contents, &path::join(&root, REPO_INFO), repo_info).await?;
        }
        if !target.dry_run && native.product == Product::StarRocks && has_expired(&writer, &native.info).await? {
            let name = plan::name_of(&pick.stored);
            self.warnings.push(format!(
                "the ttl of {name} has passed, so StarRocks deletes it unless its repository is READ ONLY"
            ));
        }
        if self.snapshots.is_empty() {
            let product = native.product;
            self.warnings.extend(place.is_folder().then(|| {
                format!(
                    "{product:?} cannot read a local folder; serve it over S3 or HDFS, and fill in that location below"
                )
            }));
            self.warnings.extend((self.roots.len() == 1 && self.roots[0] != root).then(|| {
                "the location now has two repositories, so `cofferctl native` needs --repository there".to_owned()
            }));
        }
        let create = statements::create(native.product, place);
        self.statements.extend(Some(create).filter(|create| !self.statements.contains(create)));
        let (Contents { files, bytes, .. }, folder) = (contents, writer.folder);
        let verb = if is_there {
            "already wrote"
        } else if target.dry_run {
            "would write"
        } else {
            "wrote"
        };
        self.lines.push(format!("{verb} {files} files ({}) to {}", size(bytes), printable(&folder)));
        self.snapshots.push(json!({
            "snapshot": native.label, "timestamp": native.timestamp(), "status": native.status, "product": native.product,
            "repository": name, "folder": folder, "files": files, "bytes": bytes,
        }));
        Ok(())
    }

    /// The JSON has the newest snapshot's fields at its top level too.
    fn outcome(self) -> Outcome {
        let WriteBack { plan, mut lines, warnings, statements, snapshots, .. } = self;
        let (newest, mut json) = (&plan.picks[0].stored, snapshots[0].clone());
        lines.extend(warnings.iter().map(|warning| format!("warning: {warning}")));
        lines.push(format!(
            "In {:?}, fill in the placeholders and run this. Skip CREATE only if SHOW REPOSITORIES has this name with this location.",
            newest.native.product
        ));
        lines.extend((json["repository"] == original_name(newest)).then(|| {
            "If it has the name for another location, write the snapshot again with --to-repository NEW_NAME."
                .to_owned()
        }));
        lines.extend(
            (snapshots.len() > 1)
                .then(|| "Start each RESTORE once SHOW RESTORE says FINISHED for the one before.".to_owned()),
        );
        let notes = statements::notes(newest.native.product);
        lines.extend(notes.map(str::to_owned));
        json["notes"] = json!(notes);
        lines.extend(statements.iter().map(|statement| format!("\n{statement}")));
        (json["snapshots"], json["statements"], json["warnings"]) =
            (json!(snapshots), json!(statements), json!(warnings));
        Outcome { text: lines.join("\n"), json, verdict: plan.verdict }
    }
}

async fn has_expired(writer: &Writer, info: &str) -> Result<bool> {
    let content = read_all(&*writer.store, &path::join(&writer.folder, info), MAX_INFO_BYTES).await?;
    Ok(info::expiry_ms(content.into()).is_some_and(|expiry_ms| expiry_ms <= coffer_stdx::time::now_ms()))
}
