//! The frontend's Prometheus metrics.

pub use crate::compat::in_metrics::*;
use coffer_fe_backup::LastJobs;
use coffer_fe_backup::status::cause::Cause;
use coffer_fe_backup::status::coverage::Health;
use coffer_fe_cluster::links::BadLink;
use coffer_fe_cluster::replica::balance;
use coffer_fe_meta::catalog::job_condition::Activity;
use coffer_fe_meta::catalog::notification::Notifications;
use coffer_fe_meta::catalog::verify::RepositoryHealth;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::job_summary::Kind;
use coffer_fe_meta::jobs::JobKind;
use coffer_fe_meta::state::State;
use coffer_fe_raft::Figures;
use prometheus::{
    Encoder, GaugeVec, Histogram, HistogramOpts, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry,
    TextEncoder,
};
use std::collections::BTreeMap;
use std::time::Duration;

/// The metrics of one frontend. Clones share them.
#[derive(Debug, Clone)]
pub struct Metrics {
    registry: Registry,
    /// MySQL connections open now.
    pub connections: IntGauge,
    statements: IntCounterVec,
    statement_seconds: Histogram,
    logins: IntCounterVec,
    /// Number of dropped audit log lines.
    pub audit_dropped: IntCounter,
    applied: IntGauge,
    leading: IntGauge,
    objects: IntGaugeVec,
    nodes_alive: IntGaugeVec,
    meta: IntGaugeVec,
    last_backup: IntGaugeVec,
    last_job_failed: IntGaugeVec,
    last_backup_age: IntGaugeVec,
    schedule_failed: IntGaugeVec,
    backup_health: IntGaugeVec,
    verification_age: IntGaugeVec,
    damaged_snapshots: IntGaugeVec,
    jobs: IntGaugeVec,
    upkeep: Upkeep,
}

fn opts(name: &str, help: &str) -> Opts {
    Opts::new(format!("coffer_fe_{name}"), help)
}

/// A registry with the current counts of this process's storage requests.
fn storage_requests() -> prometheus::Result<Registry> {
    let requests = IntCounterVec::new(
        opts("storage_requests_total", "Storage requests by repository, kind and activity."),
        &["repository", "kind", "activity"],
    )?;
    coffer_store::requests::for_each(|labels, count| requests.with_label_values(&labels).inc_by(count));
    let registry = Registry::new();
    registry.register(Box::new(requests)).map(|()| registry)
}

/// The metrics of balancing, notifications and links.
#[derive(Debug, Clone)]
struct Upkeep {
    deviation: GaugeVec,
    links: IntGaugeVec,
    moved: IntGaugeVec,
    events: IntGaugeVec,
}

impl Upkeep {
    fn register(registry: &Registry) -> prometheus::Result<Upkeep> {
        let deviation = GaugeVec::new(
            opts(
                "balance_deviation_ratio",
                "On the leader, the largest distance of a backend from its fair share of replicas or bytes.",
            ),
            &["measure"],
        )?;
        let moved = IntGaugeVec::new(
            opts(
                "balance_moved",
                "Replicas and bytes that this frontend has moved to balance backends since it started.",
            ),
            &["measure"],
        )?;
        let events = IntGaugeVec::new(
            opts(
                "notification_events",
                "Events of all notifications that are pending, delivered, or dropped from a full outbox.",
            ),
            &["state"],
        )?;
        let links = IntGaugeVec::new(
            opts("link_failing", "On the leader, 1 for each bad link to a running node or to a repository."),
            &["from", "to"],
        )?;
        registry.register(Box::new(links.clone()))?;
        registry.register(Box::new(deviation.clone()))?;
        registry.register(Box::new(moved.clone()))?;
        registry.register(Box::new(events.clone()))?;
        Ok(Upkeep { deviation, links, moved, events })
    }
}

/// Values sampled at scrape time.
#[derive(Debug, Clone, Default)]
pub struct ScrapeSample {
    /// Index of the last Raft log entry applied.
    pub applied: u64,
    pub leading: bool,
    /// Counts of databases, tables, tablets, running jobs and open transactions.
    pub objects: [(&'static str, u64); 5],
    /// Counts of live backends and brokers.
    pub nodes_alive: [(&'static str, u64); 2],
    /// Statistics of the metadata log and its snapshots.
    pub meta: Figures,
    /// How the newest jobs of each database ended.
    pub last_jobs: BTreeMap<String, LastJobs>,
    /// Whether each backup schedule has an error, by name.
    pub schedules_failed: BTreeMap<String, bool>,
    /// The latest verification results of each repository, by name.
    pub repositories: BTreeMap<String, RepositoryHealth>,
    pub now_ms: u64,
}

impl Metrics {
    pub fn new() -> Result<Metrics> {
        Metrics::build().map_err(|error| Error::bug(format!("metrics: {error}")))
    }

    fn build() -> prometheus::Result<Metrics> {
        let registry = Registry::new();
        let metrics = Metrics {
            upkeep: Upkeep::register(&registry)?,
            registry,
            connections: IntGauge::with_opts(opts("mysql_connections", "MySQL connections open now."))?,
            statements: IntCounterVec::new(opts("statements_total", "Statements by outcome."), &["outcome"])?,
            statement_seconds: Histogram::with_opts(HistogramOpts::from(opts(
                "statement_seconds",
                "Time of statements until their answer, or the start of their rows.",
            )))?,
            logins: IntCounterVec::new(opts("logins_total", "Logins over MySQL and HTTP by outcome."), &["outcome"])?,
            audit_dropped: IntCounter::with_opts(opts(
                "audit_dropped_total",
                "Lines of the audit log that were dropped: the disk was too slow, or too many logins failed.",
            ))?,
            applied: IntGauge::with_opts(opts("raft_applied_index", "Last metadata log entry applied."))?,
            leading: IntGauge::with_opts(opts("raft_leading", "1 when this frontend leads."))?,
            objects: IntGaugeVec::new(opts("objects", "Objects in the metadata."), &["kind"])?,
            jobs: IntGaugeVec::new(opts("jobs", "Jobs that have not ended."), &["kind", "activity"])?,
            nodes_alive: IntGaugeVec::new(opts("nodes_alive", "Nodes that answer heartbeats."), &["role"])?,
            meta: IntGaugeVec::new(opts("meta", "The metadata log and its snapshots since the start."), &["what"])?,
            last_backup: IntGaugeVec::new(
                opts("last_backup_timestamp_seconds", "When the newest BACKUP of a database finished."),
                &["database"],
            )?,
            last_job_failed: IntGaugeVec::new(
                opts("last_job_failed", "1 when the newest BACKUP or RESTORE of a database that ended was cancelled."),
                &["database", "kind"],
            )?,
            last_backup_age: IntGaugeVec::new(
                opts("last_backup_age_seconds", "Seconds since the last successful backup of a database."),
                &["database"],
            )?,
            schedule_failed: IntGaugeVec::new(
                opts("backup_schedule_failed", "1 while a backup schedule has a LastError."),
                &["schedule"],
            )?,
            backup_health: IntGaugeVec::new(
                opts(
                    "backup_health",
                    "1 while a database has this cause of unhealthy backups. Only the leader reports it.",
                ),
                &["database", "cause"],
            )?,
            verification_age: IntGaugeVec::new(
                opts("last_verification_age_seconds", "Seconds since the last verification of a repository finished."),
                &["repository", "coverage"],
            )?,
            damaged_snapshots: IntGaugeVec::new(
                opts(
                    "damaged_snapshots",
                    "Snapshots and archive segments with known damage after the last verification.",
                ),
                &["repository"],
            )?,
        };
        let registry = &metrics.registry;
        registry.register(Box::new(metrics.connections.clone()))?;
        registry.register(Box::new(metrics.statements.clone()))?;
        registry.register(Box::new(metrics.statement_seconds.clone()))?;
        registry.register(Box::new(metrics.logins.clone()))?;
        registry.register(Box::new(metrics.audit_dropped.clone()))?;
        registry.register(Box::new(metrics.applied.clone()))?;
        registry.register(Box::new(metrics.leading.clone()))?;
        registry.register(Box::new(metrics.objects.clone()))?;
        registry.register(Box::new(metrics.jobs.clone()))?;
        registry.register(Box::new(metrics.nodes_alive.clone()))?;
        registry.register(Box::new(metrics.meta.clone()))?;
        registry.register(Box::new(metrics.last_backup.clone()))?;
        registry.register(Box::new(metrics.last_job_failed.clone()))?;
        registry.register(Box::new(metrics.last_backup_age.clone()))?;
        registry.register(Box::new(metrics.schedule_failed.clone()))?;
        registry.register(Box::new(metrics.backup_health.clone()))?;
        registry.register(Box::new(metrics.verification_age.clone()))?;
        registry.register(Box::new(metrics.damaged_snapshots.clone()))?;
        Ok(metrics)
    }

    pub fn statement(&self, error: Option<&Error>, took: Duration) {
        self.statements.with_label_values(&[error.map_or("ok", |error| error.kind().name())]).inc();
        self.statement_seconds.observe(took.as_secs_f64());
    }

    /// Records a login with its outcome: ok, denied or blocked.
    pub fn login(&self, outcome: &str) {
        self.logins.with_label_values(&[outcome]).inc();
    }

    /// Sets the health of every database, given by name, for the next [`Metrics::render`].
    pub(crate) fn set_backup_health<'a>(&self, databases: impl Iterator<Item = (&'a str, &'a Health)>) {
        self.backup_health.reset();
        for (database, health) in databases {
            let causes = health.causes();
            for cause in Cause::all() {
                let labels = [database, &cause.name().to_ascii_lowercase()];
                self.backup_health.with_label_values(&labels).set(i64::from(causes.contains(&cause)));
            }
        }
    }

    pub(crate) fn observe_jobs(&self, state: &State) {
        let active = state.all_jobs().filter(|job| job.is_active && job.parent.is_none());
        let active: Vec<_> = active.map(|job| (job.kind, job.activity())).collect();
        for kind in Kind::ALL {
            for activity in Activity::UNFINISHED {
                let count = active.iter().filter(|one| **one == (*kind, *activity)).count();
                self.jobs.with_label_values(&[kind.name(), &activity.name().to_ascii_lowercase()]).set(count as i64);
            }
        }
    }

    pub(crate) fn observe_upkeep(&self, balance: &balance::Status, notifications: &Notifications) {
        let Upkeep { deviation, moved, events, .. } = &self.upkeep;
        deviation.with_label_values(&["replicas"]).set(balance.replica_deviation);
        deviation.with_label_values(&["bytes"]).set(balance.byte_deviation);
        moved.with_label_values(&["replicas"]).set(balance.moved_replicas.cast_signed());
        moved.with_label_values(&["bytes"]).set(balance.moved_bytes.cast_signed());
        let hooks = || notifications.hooks.values();
        events.with_label_values(&["pending"]).set(hooks().map(|hook| hook.outbox.len() as i64).sum());
        events.with_label_values(&["delivered"]).set(hooks().map(|hook| hook.delivered.cast_signed()).sum());
        events.with_label_values(&["dropped"]).set(hooks().map(|hook| hook.dropped.cast_signed()).sum());
    }

    pub(crate) fn observe_links(&self, links: &[BadLink]) {
        /// A partition of a large cluster has many thousands of bad links.
        const MAX_SERIES: usize = 200;
        self.upkeep.links.reset();
        for link in links.iter().filter(|link| link.reached_by.is_some() || link.to.0 == "repository").take(MAX_SERIES)
        {
            self.upkeep
                .links
                .with_label_values(&[&link.from, &link.to].map(|(role, name)| format!("{role} {name}")))
                .set(1);
        }
    }

    /// Renders the metrics in the Prometheus text format.
    pub fn render(&self, seen: &ScrapeSample) -> Result<String> {
        let number = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
        self.applied.set(number(seen.applied));
        self.leading.set(i64::from(seen.leading));
        for (kind, count) in seen.objects {
            self.objects.with_label_values(&[kind]).set(number(count));
        }
        for (role, count) in seen.nodes_alive {
            self.nodes_alive.with_label_values(&[role]).set(number(count));
        }
        let snapshots = &seen.meta.snapshots;
        for (what, value) in [
            ("log_fsyncs", seen.meta.fsyncs),
            ("log_entries", seen.meta.entries),
            ("log_bytes", seen.meta.bytes),
            ("snapshots", snapshots.written),
            ("snapshot_bytes", snapshots.bytes),
            ("snapshot_microseconds", snapshots.took.as_micros() as u64),
            ("snapshot_hold_up_microseconds", snapshots.held_up.as_micros() as u64),
            ("snapshot_running", u64::from(snapshots.running)),
        ] {
            self.meta.with_label_values(&[what]).set(number(value));
        }
        self.show_last_jobs(&seen.last_jobs, seen.now_ms);
        self.show_health(&seen.repositories, seen.now_ms);
        self.schedule_failed.reset();
        for (schedule, failed) in &seen.schedules_failed {
            self.schedule_failed.with_label_values(&[schedule]).set(i64::from(*failed));
        }
        let mut text = Vec::new();
        let encoded = storage_requests().and_then(|sampled| {
            TextEncoder::new().encode(&[self.registry.gather(), sampled.gather()].concat(), &mut text)
        });
        encoded.map_err(|error| Error::bug(format!("metrics: {error}")))?;
        Ok(String::from_utf8_lossy(&text).into_owned())
    }

    fn show_health(&self, repositories: &BTreeMap<String, RepositoryHealth>, now_ms: u64) {
        self.verification_age.reset();
        self.damaged_snapshots.reset();
        for (repository, health) in repositories {
            self.damaged_snapshots.with_label_values(&[repository]).set(health.damaged_snapshots.cast_signed());
            for (coverage, at_ms) in [("any", Some(health.checked_ms)), ("full", health.verified_ms)] {
                let Some(age_s) = at_ms.map(|at_ms| now_ms.abs_diff(at_ms) / 1_000) else { continue };
                self.verification_age.with_label_values(&[repository.as_str(), coverage]).set(age_s.cast_signed());
            }
        }
    }

    fn show_last_jobs(&self, last: &BTreeMap<String, LastJobs>, now_ms: u64) {
        // Clear the old series, because databases may have been dropped or renamed.
        self.last_backup.reset();
        self.last_backup_age.reset();
        self.last_job_failed.reset();
        for (database, jobs) in last {
            if let Some(at_ms) = jobs.backed_up_ms {
                self.last_backup.with_label_values(&[database]).set((at_ms / 1_000).cast_signed());
                // Use `abs_diff`, so that a backup dated in the future after a clock reset does not look fresh.
                let age_s = now_ms.abs_diff(at_ms) / 1_000;
                self.last_backup_age.with_label_values(&[database]).set(age_s.cast_signed());
            }
            for kind in JobKind::ALL {
                if let Some(cancelled) = jobs.cancelled(kind) {
                    self.last_job_failed.with_label_values(&[database.as_str(), kind.name()]).set(i64::from(cancelled));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_shows_recorded_metrics() {
        let metrics = Metrics::new().unwrap();
        metrics.connections.inc();
        metrics.statement(None, Duration::from_millis(2));
        metrics.statement(Some(&Error::not_found("x")), Duration::from_millis(2));
        let meta = Figures { fsyncs: 9, ..Figures::default() };
        let jobs = LastJobs { backed_up_ms: Some(7_999), backup_cancelled: Some(true), restore_cancelled: None };
        let last_jobs = BTreeMap::from([("d".to_owned(), jobs)]);
        let schedules_failed = BTreeMap::from([("s".to_owned(), true)]);
        let seen = ScrapeSample {
            applied: 7,
            leading: true,
            meta,
            last_jobs,
            schedules_failed,
            now_ms: 20_000,
            ..ScrapeSample::default()
        };
        let page = metrics.render(&seen).unwrap();
        for line in [
            "coffer_fe_mysql_connections 1",
            "coffer_fe_statements_total{outcome=\"NOT_FOUND\"} 1",
            "coffer_fe_statements_total{outcome=\"ok\"} 1",
            "coffer_fe_statement_seconds_count 2",
            "coffer_fe_raft_applied_index 7",
            "coffer_fe_raft_leading 1",
            "coffer_fe_last_backup_age_seconds{database=\"d\"} 12",
            "coffer_fe_backup_schedule_failed{schedule=\"s\"} 1",
            "coffer_fe_meta{what=\"log_fsyncs\"} 9",
            "coffer_fe_meta{what=\"snapshots\"} 0",
            "coffer_fe_last_backup_timestamp_seconds{database=\"d\"} 7",
            "coffer_fe_last_job_failed{database=\"d\",kind=\"backup\"} 1",
        ] {
            assert!(page.contains(line), "{line} in {page}");
        }
        assert!(!metrics.render(&ScrapeSample::default()).unwrap().contains("database=\"d\""));
    }
}
