//! `native vault`: stores what is new, then deletes in the source, then expires in the vault.
//!
//! Modules, bottom to top: `report` | `state` | `storing` | `cleanup`, `expiry`.

mod cleanup;
mod expiry;
mod report;
mod state;
mod storing;

pub(super) use state::Options;

use crate::native::source::{LOST_INFO, Source};
use crate::native::vault::{Catalog, ReadBack, Stored};
use crate::repository::Outcome;
use coffer_repo::Repository;
use coffer_stdx::Result;
use report::{Entry, Report};
use state::{Item, Run};
use std::collections::BTreeSet;

pub(super) async fn run(source: &Source, vault: &Repository, options: &Options) -> Result<Outcome> {
    let items = source.heads.iter().map(|head| Item {
        head,
        is_selected: options.labels.is_empty() || options.labels.contains(&head.label),
        entry: Entry::new(head),
        copy: None,
        unheld: None,
        modified_ms: None,
    });
    let mut run = Run {
        source,
        vault,
        options,
        catalog: Catalog::read(vault).await?,
        read_back: ReadBack::new(vault, &source.reader.meter),
        items: items.collect(),
        unrecognised: source.unrecognised.clone(),
        has_unlisted_label: false,
        awaited: BTreeSet::new(),
        ended_leases: BTreeSet::new(),
        report: Report::default(),
    };
    if run.catalog.stored.is_empty() && options.delete_after_ms.is_some() {
        let warning =
            "the vault had no native snapshot before this run; if that is a surprise, check that it is mounted";
        run.report.warnings.push(warning.to_owned());
    }
    run.store_all().await?;
    if let Some(why) = vault.lock_refusal() {
        run.report.fail(format!("nothing was deleted, because new snapshots lack the vault's Object Lock: {why}. Allow locking, or add --to-property object_lock.retention=PERIOD"));
    } else if let Err(error) = run.clean_up().await {
        // The error must not hide the report of what was already done.
        run.report.fail(format!("the run stopped early: {error}"));
    }
    if vault.lock_refusal().is_none() && !options.dry_run && vault.lacks_lock_settings().await.unwrap_or(false) {
        run.report.warnings.push(
            "the vault has snapshots under Object Lock, but this run locks none; add --to-property object_lock.retention=PERIOD"
                .to_owned(),
        );
    }
    Ok(run.conclude().into_outcome())
}

impl Run<'_> {
    async fn clean_up(&mut self) -> Result<()> {
        if let Some(min_age_ms) = self.options.delete_after_ms {
            self.clean_source(min_age_ms).await?;
        }
        if !self.options.policy.rules.is_empty() {
            self.expire().await?;
        }
        if self.options.dry_run { Ok(()) } else { self.prune().await }
    }

    /// Warns of what is wrong in the vault. A damaged copy beside an intact one leaves the exit code alone.
    fn report_damage(&mut self) {
        let stored = || self.catalog.stored.iter().filter(|one| !one.is_dropped);
        let is_same = |a: &Stored, b: &Stored| (&a.native.label, &a.native.info) == (&b.native.label, &b.native.info);
        for (one, damage) in stored().filter_map(|one| Some((one, one.damage.as_ref()?))) {
            let (label, intact) = (one.id.label(), stored().find(|other| other.is_intact() && is_same(one, other)));
            let advice = intact.map(|other| {
                format!(
                    ". It was stored again as {}; remove it with `cofferctl repository drop --snapshot {label}`",
                    other.id.label()
                )
            });
            self.report.is_vault_damaged |= intact.is_none();
            self.report
                .warnings
                .push(format!("snapshot {label} is damaged in the vault: {damage}{}", advice.unwrap_or_default()));
        }
        for problem in self.catalog.unreadable.iter().chain(&self.read_back.other_damage) {
            self.report.is_vault_damaged = true;
            self.report.warnings.push(format!("the vault has a damaged object: {problem}"));
        }
    }

    fn conclude(mut self) -> Report {
        self.report_damage();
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
