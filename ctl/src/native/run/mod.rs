//! `native vault`: finishes interrupted drops, stores what is new, reads back a share of the vault, then deletes in the
//! source, then expires in the vault.
//!
//! Modules, bottom to top: `report` | `state` | `freshness`, `succession`, `upkeep` | `storing`, `cleanup`, `expiry`.

mod cleanup;
mod expiry;
mod freshness;
mod report;
mod state;
mod storing;
mod succession;
mod upkeep;

pub(super) use report::{Report, Taken};
pub(super) use state::Options;

use crate::native::finding::Status;
use crate::native::retention::Extent;
use crate::native::source::{LOST_INFO, Source};
use crate::native::vault::{Catalog, ReadBack, markers};
use coffer_repo::Repository;
use coffer_stdx::Result;
use report::{Action, Entry};
use state::{Item, Run};
use std::collections::BTreeSet;

const UNCONFIRMED: &str = "nothing is deleted or expired, because the vault is unconfirmed: a run with --delete-source had to \
    create it, so it may lie under an unmounted mount point. Check that its folder is on the intended disk, and then run \
    `cofferctl native confirm --location VAULT`";
const UNDECLARED: &str = "no partition is released, because no backup is known to have all partitions of its tables. If your \
    BACKUP statements have no PARTITION clause, declare that with --whole-tables or --whole-databases";

pub(super) async fn run(source: &Source, vault: &Repository, options: &Options) -> Result<Report> {
    let items = source.heads.iter().map(|head| Item {
        head,
        is_selected: options.labels.is_empty() || options.labels.contains(&head.label),
        entry: Entry::new(head),
        copy: None,
        unheld: None,
        modified_ms: None,
        is_verified: false,
    });
    let mut run = Run {
        source,
        vault,
        options,
        catalog: Catalog::read(vault).await?,
        markers: vault.vault_markers().await?,
        read_back: ReadBack::new(vault, &source.reader.meter),
        items: items.collect(),
        unrecognised: source.unrecognised.clone(),
        has_unlisted_label: false,
        awaited: BTreeSet::new(),
        ended_leases: BTreeSet::new(),
        report: Report::default(),
    };
    if run.markers.contains(markers::UNCONFIRMED) {
        run.report.warn(UNCONFIRMED.to_owned());
    } else if run.catalog.stored.is_empty() && options.delete_after_ms.is_some() {
        let warning =
            "the vault had no native snapshot before this run; if that is a surprise, check that it is mounted";
        run.report.warn(warning.to_owned());
    }
    run.finish_drops().await?;
    options.declared.apply(&mut run.catalog);
    run.check_newest_copies().await?;
    run.repair_or_report(0).await;
    let first_new = run.catalog.stored.len();
    run.recheck_successors(first_new).await?;
    run.store_all().await?;
    run.recheck_successors(first_new).await?;
    run.warn_of_namesakes(first_new);
    run.check_taken().await?;
    if let Err(error) = run.read_back_share().await {
        run.report
            .fail(format!("cannot read back the vault: {error}. The next run tries again; see --read-back-every"));
    }
    let damaged = run.damaged_copies();
    if let Some(why) = vault.lock_refusal() {
        run.report.fail(format!("nothing was deleted, because new snapshots lack the vault's Object Lock: {why}. Allow locking, or add --to-property object_lock.retention=PERIOD"));
    } else if let Err(error) = run.clean_up().await {
        // The error must not hide the report of what was already done.
        run.report.fail(format!("the run stopped early: {error}"));
    }
    run.repair_or_report(damaged).await;
    if vault.lock_refusal().is_none() && !options.dry_run && vault.lacks_lock_settings().await.unwrap_or(false) {
        run.report.warnings.push(
            "the vault has snapshots under Object Lock, but this run locks none; add --to-property object_lock.retention=PERIOD"
                .to_owned(),
        );
    }
    Ok(run.conclude())
}

impl Run<'_> {
    /// A repair that fails must not keep new backups out of the vault.
    async fn repair_or_report(&mut self, known: usize) {
        if let Err(error) = self.repair(known).await {
            self.report.fail(format!("cannot repair the vault: {error}"));
        }
    }

    /// A backup that the cluster calls finished counts only once the vault has it, and it is sound.
    async fn check_taken(&mut self) -> Result<()> {
        for mut taken in self.options.taken.clone() {
            if let Some(label) = taken.snapshot.as_ref().filter(|_| taken.error.is_none()) {
                let at = self.items.iter().position(|item| item.head.label == *label && item.head.info.is_some());
                let is_sound = |item: &Item<'_>| item.entry.status == Status::Ok && item.entry.action != Action::Failed;
                if let Some(at) = at.filter(|at| self.options.verifies_taken && is_sound(&self.items[*at])) {
                    self.verify_in_source(at).await?;
                }
                taken.error = match at {
                    None => Some(format!(
                        "its job has finished, but the repository has no snapshot {label}; check that --location is the cluster's"
                    )),
                    Some(at) => (!is_sound(&self.items[at]))
                        .then(|| format!("snapshot {label} is not sound, or was not stored")),
                };
            }
            self.report.backups.push(taken);
        }
        Ok(())
    }

    async fn clean_up(&mut self) -> Result<()> {
        let is_confirmed = !self.markers.contains(markers::UNCONFIRMED);
        let is_whole = |at: &usize| self.catalog.stored[*at].extent > Extent::Unknown;
        if self.options.policy.release_after_ms.is_some() && !self.stored_series().values().flatten().any(is_whole) {
            self.report.warn(UNDECLARED.to_owned());
        }
        let deletes = self.options.delete_after_ms.is_some() || !self.options.policy.rules.is_empty();
        if deletes && let Some(error) = self.vault.marks_of_wrong_rows().await?.unreadable {
            self.report.fail(format!(
                "nothing is deleted or expired, because the vault's verification results cannot be read, so a copy may have \
                 known damage: {error}. Replace them with `cofferctl repository verify --record`"
            ));
            return Ok(());
        }
        if let Some(min_age_ms) = self.options.delete_after_ms.filter(|_| is_confirmed) {
            self.clean_source(min_age_ms).await?;
        }
        if is_confirmed && !self.options.policy.rules.is_empty() {
            self.expire().await?;
        }
        if self.options.dry_run { Ok(()) } else { self.prune().await }
    }

    /// Warns of what is wrong in the vault. A damaged copy beside an intact one leaves the exit code alone.
    fn report_damage(&mut self) {
        for one in self.catalog.stored.iter().filter(|one| !one.is_dropped) {
            let Some(damage) = &one.damage else { continue };
            let (label, intact) = (one.id.label(), self.catalog.siblings(one).find(|other| other.is_intact()));
            let advice = match intact.map(|other| other.id.label()) {
                Some(other) => format!(
                    "It was stored again as {other}; remove it with `cofferctl repository drop --snapshot {label}`"
                ),
                None => {
                    "If you have a second copy of the vault, run `cofferctl native repair --from` with it".to_owned()
                }
            };
            self.report.is_vault_damaged |= intact.is_none();
            self.report.warnings.push(format!("snapshot {label} is damaged in the vault: {damage}. {advice}"));
        }
        for problem in self.catalog.unreadable.iter().chain(&self.read_back.other_damage) {
            self.report.is_vault_damaged = true;
            self.report.warnings.push(format!("the vault has a damaged object: {problem}"));
        }
    }

    fn conclude(mut self) -> Report {
        self.report_damage();
        self.report_ages();
        let lost = self.items.iter().filter(|item| item.is_selected && item.head.may_have_lost_info);
        self.report.warnings.extend(lost.map(|item| format!("{} was not stored: {LOST_INFO}", item.entry.snapshot)));
        let snapshots: Vec<Entry> =
            self.items.into_iter().filter(|item| item.is_selected).map(|item| item.entry).collect();
        Report {
            repository: self.source.name.clone(),
            vault: self.vault.info().name.clone(),
            dry_run: self.options.dry_run,
            read_bytes: self.source.reader.meter.source_bytes(),
            stored_bytes: snapshots.iter().map(|entry| entry.stored_bytes).sum(),
            findings: self.source.findings.clone(),
            snapshots,
            ..self.report
        }
    }
}
