//! Notices that a repository is attached with less protection than it had, as after a recovery with an outdated CREATE
//! REPOSITORY. [`locks`] adopts what the storage confirms; the operator decides the rest.

pub(crate) mod locks;

use super::exposure::{IN_GLOBAL_SNAPSHOTS, is_kept_out};
use crate::context::Context;
use coffer_fe_cluster::protection::{LOCK_MODE, LOCK_RETENTION, object_lock};
use coffer_fe_cluster::repositories::within;
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::feature_version::CLAIMS;
use coffer_repo::ObjectLock;
use coffer_store::lock::LockMode;
use futures::FutureExt;

/// A snapshot's lock may begin this long before or after its info is written.
const LOCKING_MS: u64 = 60_000;
const UNITS: [(u64, char); 4] = [(86_400_000, 'd'), (3_600_000, 'h'), (60_000, 'm'), (1_000, 's')];

/// What `current` lacks of the definition that a global snapshot has `saved`.
pub(crate) fn against_definition(current: &Repository, saved: &Repository, adopted: Option<ObjectLock>) -> Vec<String> {
    let earlier = object_lock(&saved.properties).ok().flatten();
    let lock = earlier
        .filter(|earlier| !adopted.is_some_and(|lock| lock.covers(*earlier)))
        .and_then(|earlier| weaker_lock(current, earlier, 0));
    let key = (is_kept_out(&saved.properties) && !is_kept_out(&current.properties)).then(|| {
        format!(
            "Global snapshots will hold its key, which was kept out before. To keep it out: ALTER REPOSITORY `{}` SET \
             PROPERTIES (\"{IN_GLOBAL_SNAPSHOTS}\" = \"false\")",
            current.name
        )
    });
    lock.into_iter().chain(key).collect()
}

/// Adopts the lock of a repository that is in the catalog. Returns a warning if new snapshots get a weaker one than its
/// policy asks for, or than the newest one in the storage has.
pub(crate) async fn against_storage(context: &Context, current: &Repository) -> Option<String> {
    if !locks::may_lock(current) {
        return None;
    }
    let check = async {
        let open = locks::refresh(context, current.id, &context.open(current).await?, true).await?;
        let follows_policy =
            context.meta.view(|state| state.rules >= CLAIMS) && !current.properties.contains_key(LOCK_RETENTION);
        let (adopted, shortfall) = locks::known(context, current.id);
        let shortfall = shortfall.map(|why| format!("New backups lack the repository's Object Lock, because {why}. Set {LOCK_RETENTION} with ALTER REPOSITORY"));
        if follows_policy && (adopted.is_some() || shortfall.is_none()) {
            // Anyone who may write objects can weaken the policy.
            let is_weaker = shortfall.is_none()
                && match open.has_stronger_lock().await {
                    Err(error) if error.kind().is_transient() => return Err(error),
                    found => found.unwrap_or(false),
                };
            return Ok(shortfall.or(is_weaker.then(|| {
                format!(
                    "New backups get {}. The repository's policy was weakened since earlier ones were \
                 locked. If that was not intended, set {LOCK_RETENTION} with ALTER REPOSITORY",
                    adopted
                        .map_or("no Object Lock".to_owned(), |lock| format!("the repository's Object Lock ({lock})"))
                )
            })));
        }
        Ok(open.newest_lock().await?.and_then(|earlier| weaker_lock(current, earlier, LOCKING_MS)).or(shortfall))
    };
    within("the repository", check.boxed()).await.unwrap_or_else(|error| {
        Some(format!(
            "Cannot tell whether new backups get the same Object Lock as earlier ones: {error}. Check {LOCK_RETENTION}"
        ))
    })
}

/// With a `tolerance_ms`, the `earlier` period was measured. A renewed lock makes that too long, so it is not advised.
fn weaker_lock(current: &Repository, earlier: ObjectLock, tolerance_ms: u64) -> Option<String> {
    let now = object_lock(&current.properties).ok().filter(|_| !current.read_only)?;
    let is_compliance = |lock: ObjectLock| lock.mode == LockMode::Compliance;
    let is_shorter = now.is_none_or(|now| now.period_ms + tolerance_ms < earlier.period_ms);
    if !is_shorter && (now.is_some_and(is_compliance) || !is_compliance(earlier)) {
        return None;
    }
    let mode = |is_compliance| if is_compliance { "compliance" } else { "governance" };
    let describe = |lock: ObjectLock, tolerance_ms| {
        format!("{} in {} mode", period_text(lock.period_ms, tolerance_ms), mode(is_compliance(lock)))
    };
    let period = match now.filter(|_| !is_shorter) {
        Some(now) => period_text(now.period_ms, 0),
        None if tolerance_ms > 0 => "...".to_owned(),
        None => period_text(earlier.period_ms, 0),
    };
    Some(format!(
        "New backups get {}, but earlier ones were locked for {}{}. To lock them as before: ALTER REPOSITORY `{}` SET \
         PROPERTIES (\"{LOCK_RETENTION}\" = \"{period}\", \"{LOCK_MODE}\" = \"{}\")",
        now.map_or("no Object Lock".to_owned(), |now| format!("an Object Lock of {}", describe(now, 0))),
        if tolerance_ms > 0 { "up to about " } else { "" },
        describe(earlier, tolerance_ms),
        current.name,
        mode(is_compliance(earlier) || now.is_some_and(is_compliance)),
    ))
}

/// The period in the largest unit that is off by at most `tolerance_ms`.
fn period_text(period_ms: u64, tolerance_ms: u64) -> String {
    let rounded = UNITS.map(|(unit_ms, unit)| (((period_ms + unit_ms / 2) / unit_ms), unit_ms, unit));
    let fits =
        |(count, unit_ms, _): &(u64, u64, char)| *count > 0 && (count * unit_ms).abs_diff(period_ms) <= tolerance_ms;
    rounded.into_iter().find(fits).map_or("1s".to_owned(), |(count, _, unit)| format!("{count}{unit}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_fe_meta::catalog::cluster::Access;
    use coffer_fe_meta::fixtures::repository;

    fn locked(period: &str, mode: &str) -> Repository {
        repository(Access::S3, "s3://b", &[(LOCK_RETENTION, period), (LOCK_MODE, mode)])
    }

    #[test]
    fn the_advice_is_at_least_as_strong_as_both_locks() {
        for (current, saved, advice) in [
            (("", ""), ("30d", ""), Some(("30d", "governance"))),
            (("1d", "compliance"), ("36h", "governance"), Some(("36h", "compliance"))),
            (("90d", "governance"), ("30d", "compliance"), Some(("90d", "compliance"))),
            (("24h", "compliance"), ("1d", "governance"), None),
            (("1d", ""), ("", ""), None),
        ] {
            let warnings = against_definition(&locked(current.0, current.1), &locked(saved.0, saved.1), None);
            let shown = warnings.iter().map(|text| text.split_once("PROPERTIES ").unwrap().1.to_owned());
            let wanted = advice.map(|(period, mode)| {
                format!(r#"("object_lock.retention" = "{period}", "object_lock.mode" = "{mode}")"#)
            });
            assert_eq!(Vec::from_iter(shown), Vec::from_iter(wanted), "{current:?} after {saved:?}");
        }
        assert_eq!(
            against_definition(&Repository { read_only: true, ..locked("", "") }, &locked("1d", ""), None),
            [""; 0]
        );
    }

    #[test]
    fn a_measured_period_is_rounded() {
        let measured = ObjectLock { mode: LockMode::Governance, period_ms: 30 * 86_400_000 + 7_000 };
        assert_eq!(weaker_lock(&locked("30d", ""), measured, LOCKING_MS), None);
        assert!(
            weaker_lock(&locked("29d", ""), measured, LOCKING_MS).unwrap().contains("locked for up to about 30d in")
        );
        assert_eq!([0, 10_400, 901_000].map(|ms| period_text(ms, LOCKING_MS)), ["1s", "10s", "15m"]);
    }
}
