//! `--promote`: makes a standby writable after its source is lost, and reports its recovery point.

use super::compared;
use super::link::alter;
use super::lost_source::{self, PATIENCE, Reply};
use super::marks::{self, BY_PROMOTION, CUTOVER, Change, Claim, Phase, Role};
use super::recovery_point::RecoveryPoint;
use crate::cli::MigrateArgs;
use crate::migrate::command::{check_name, in_parallel};
use crate::migrate::database::{Properties, READ_ONLY, STANDBY, is_on};
use crate::migrate::report;
use crate::migrate::side::{Cluster, denied_to_invalid, random_id};
use crate::screen;
use coffer_stdx::{Error, Result};
use futures::FutureExt;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;
use tokio::sync::OnceCell;

/// Time allowed for a running restore to finish and improve the recovery point. It is bounded because the repository
/// may have been lost with the source.
const RESTORE_GRACE: Duration = Duration::from_secs(30);
/// Exit code of `--all-databases` if some standbys have nothing to open.
const EXIT_SOME_LEFT: u8 = 3;

/// The cluster that `--from` names.
struct Source {
    cluster: Cluster,
    /// Decided once, so that many databases wait only once for a silent cluster.
    is_lost: OnceCell<Result<bool>>,
}

pub(in crate::migrate) async fn run(
    args: &MigrateArgs,
    source: Option<Cluster>,
    mut target: Cluster,
    dir: &Path,
) -> Result<ExitCode> {
    let mut names = BTreeSet::from_iter(args.databases.iter().filter(|_| !args.is_for_all()).cloned());
    let mut left_behind = Vec::new();
    if args.is_for_all() {
        for name in target.databases().await.map_err(denied_to_invalid)? {
            check_name(&name)?;
            let properties = target.properties(&name).await?;
            match recovery_point(&properties, &name) {
                Err(error) => left_behind.extend(is_on(&properties, STANDBY).then(|| error.message().to_owned())),
                Ok(_) => names.extend((is_on(&properties, STANDBY) || marks::is_opened(&properties)).then_some(name)),
            }
        }
    }
    if names.is_empty() && !left_behind.is_empty() {
        return Err(Error::invalid(left_behind.join("\n")));
    }
    if names.is_empty() {
        return Err(Error::invalid("there is nothing to promote: the target has no standby; check --to"));
    }
    let source = source.map(|cluster| Source { cluster, is_lost: OnceCell::new() });
    let each = |dry_run| {
        let work = names.iter().map(|name| promote(name, source.as_ref(), target.clone(), dry_run).boxed());
        in_parallel(args, work.collect()).map(Result::<(Vec<_>, Vec<_>)>::from_iter)
    };
    // None is opened if the checks refuse one.
    if args.has_many() && !args.dry_run {
        each(true).await?;
    }
    let (all, texts): (Vec<Value>, Vec<String>) = each(args.dry_run).await?;
    let result =
        all.iter().map(|one| &one["result"]).find(|result| *result != "already_open").unwrap_or(&all[0]["result"]);
    let json = report::json(&if args.has_many() {
        json!({"result": result, "databases": all, "left_behind": left_behind})
    } else {
        all[0].clone()
    })?;
    let text = format!(
        "{}\nLater loads are missing; sending them again with their labels is safe. Keep clients away from the old source if it returns.",
        [texts, left_behind.clone()].concat().join("\n")
    );
    report::print(args.output, &json, &text);
    if result == "promoted" {
        report::save(dir, &json, &text)?;
    }
    Ok(if left_behind.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(EXIT_SOME_LEFT) })
}

/// Returns the database's part of the report.
async fn promote(name: &str, source: Option<&Source>, mut target: Cluster, dry_run: bool) -> Result<(Value, String)> {
    let standby = target.properties(name).await.map_err(denied_to_invalid)?;
    let is_standby = is_on(&standby, STANDBY);
    if !is_standby && !marks::is_opened(&standby) {
        return Err(Error::invalid(format!("cannot promote {name}: the target has no standby of that name")));
    }
    let mut point = recovery_point(&standby, name)?;
    let comparisons = compared::load(&mut target, name).await?.unwrap_or_default();
    let warning =
        compared::differing(comparisons.values()).map(|text| format!("at the last comparison with the source, {text}"));
    if is_standby {
        if let Some(source) = source {
            check_source(source, name, &standby, dry_run).await?;
        }
        if !dry_run {
            open(&mut target, name, &standby).await?;
            point = recovery_point(&target.properties(name).await?, name)?;
        }
    }
    let (result, headline) = match (is_standby, dry_run) {
        (true, true) => ("possible", "would be opened for writes"),
        (true, false) => ("promoted", "is open for writes"),
        (false, _) => ("already_open", "was already open for writes"),
    };
    let mut text = format!(
        "Database {name} {headline} on the target.\nRecovery point: {} ({} s ago), snapshot {}.",
        point.time, point.lag_seconds, point.snapshot
    );
    text.extend(warning.iter().map(|warning| format!("\nwarning: {warning}")));
    Ok((json!({ "result": result, "database": name, "recovery_point": point, "warning": warning }), text))
}

fn recovery_point(standby: &Properties, name: &str) -> Result<RecoveryPoint> {
    RecoveryPoint::of(standby, report::now()).ok_or_else(|| {
        Error::invalid(format!(
            "cannot promote {name}: no pass has finished; restore it from a backup instead. If you have done so, run \
             ALTER DATABASE `{name}` SET PROPERTIES ('standby' = 'false')"
        ))
    })
}

impl Source {
    /// `None` if the cluster counts as lost.
    async fn properties(&self, name: &str) -> Result<Option<Properties>> {
        let question = || {
            let mut cluster = self.cluster.clone();
            async move { cluster.properties(name).await }.boxed()
        };
        let refused = |why: String| {
            Error::invalid(format!(
                "cannot promote {name}: the source may still take writes, because {why}. Run this again, or omit --from if \
                 the source is beyond repair"
            ))
        };
        let with_error = |error: Error| refused(format!("it answers with an error ({})", error.message()));
        let decide = || async {
            match lost_source::ask(question).await {
                Reply::Answer(_) => Ok(false),
                Reply::Refusal(error) => Err(with_error(error)),
                Reply::Silence(reason) => {
                    screen::stderr_line(&format!("the source counts as lost after {} s: {reason}", PATIENCE.as_secs()));
                    Ok(true)
                }
            }
        };
        if self.is_lost.get_or_init(decide).await.clone()? {
            return Ok(None);
        }
        match question().await {
            Ok(properties) => Ok(Some(properties)),
            Err(error) => Err(refused(format!("it has answered just now, and then failed ({})", error.message()))),
        }
    }
}

/// Fails if the source is reachable and either accepts writes or was cut over to another cluster. Unless `dry_run`,
/// aborts a paused cutover and leaves the source read-only, so that a rollback cannot make it writable again.
async fn check_source(source: &Source, name: &str, standby: &Properties, dry_run: bool) -> Result<()> {
    let Some(properties) = source.properties(name).await? else { return Ok(()) };
    if properties.is_empty() && !source.cluster.clone().databases().await?.contains(name) {
        return Err(Error::invalid(format!(
            "cannot promote {name}: the source answers, but has no database of that name. If it was dropped or renamed by \
             mistake, RECOVER or rename it there; to open the standby instead, omit --from"
        )));
    }
    if !is_on(&properties, READ_ONLY) {
        return Err(Error::invalid(format!(
            "cannot promote {name}: the source answers and is not read-only. Use --cutover, which loses nothing; or omit \
             --from if the source is beyond repair"
        )));
    }
    if let Some(address) = marks::moved_elsewhere(&properties, standby) {
        return Err(Error::invalid(format!(
            "cannot promote {name}: the source was cut over to another cluster, at {address}, which takes the writes now. If \
             that cluster is lost too, omit --from"
        )));
    }
    if marks::phase(&properties).0 == Phase::Paused && !dry_run {
        let keep_read_only = Change::new(&properties, &[CUTOVER], &[(CUTOVER, &Phase::Aborted.mark(&random_id()))]);
        alter(&mut source.cluster.clone(), name, &keep_read_only).await?;
    }
    Ok(())
}

async fn open(target: &mut Cluster, name: &str, standby: &Properties) -> Result<()> {
    // Claim the standby whoever owns it now, because a `--follow` process changes the owner before every backup.
    let mut claim = marks::set_owner(standby, &Claim::new(Role::Cutover, random_id()).next_owner());
    claim.expected.retain(|key, _| !claim.set.contains_key(key));
    alter(target, name, &claim).await?;
    if tokio::time::timeout(RESTORE_GRACE, target.wait_until_idle(name)).await.is_err() {
        // If the restore has just ended there is nothing to cancel. If it still runs, the next statement fails.
        let _ = target.query(&format!("CANCEL RESTORE FROM `{name}`")).await;
    }
    let standby = target.properties(name).await?;
    alter(target, name, &marks::open(&standby, BY_PROMOTION)).await
}
