//! The backend's metrics, in the Prometheus text format.

use coffer_stdx::{Error, Result};
use prometheus::{IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry, TextEncoder};

/// The task kinds: the prefixes of the task ids that the leader assigns.
const TASK_KINDS: [&str; 14] = [
    "activate", "check", "clone", "discard", "download", "drop", "prepare", "publish", "release", "snapshot",
    "surplus", "trash", "unlink", "upload",
];
/// The possible values of `Status` in a stream load's reply.
const LOAD_STATUSES: [&str; 4] = ["Success", "Publish Timeout", "Label Already Exists", "Fail"];

/// All metrics; names begin with `coffer_be_`.
#[derive(Debug)]
pub struct Metrics {
    registry: Registry,
    /// Tablets that are served.
    pub tablets: IntGauge,
    /// Tablets that are marked bad and not served.
    pub bad_tablets: IntGauge,
    /// Bytes by directory and kind (total, available, data, trash).
    pub disk_bytes: IntGaugeVec,
    /// Per data directory: 1 if it is usable, else 0.
    pub disk_usable: IntGaugeVec,
    /// Stream loads by status.
    pub loads: IntCounterVec,
    /// Rows loaded by stream load.
    pub load_rows: IntCounter,
    /// Bytes received by stream load.
    pub load_bytes: IntCounter,
    /// Memory used by the buffered rows of running loads.
    pub load_memory_bytes: IntGauge,
    /// Rows written to data files by loads of any kind, counted before the load commits.
    pub written_rows: IntCounter,
    /// Bytes of data files written by loads of any kind, counted before the load commits.
    pub written_bytes: IntCounter,
    pub scans: IntCounter,
    pub scan_rows: IntCounter,
    pub compactions: IntCounter,
    /// Bytes of files that were merged.
    pub compaction_bytes: IntCounter,
    tasks: IntCounterVec,
}

impl Metrics {
    pub fn new() -> Metrics {
        let make = MetricFactory { registry: Registry::new() };
        let metrics = Metrics {
            tablets: make.gauge("tablets", "Tablets that are served"),
            bad_tablets: make.gauge("bad_tablets", "Tablets that are not served because their bytes are wrong"),
            disk_bytes: make.gauges("disk_bytes", "Bytes by data directory and kind", &["path", "kind"]),
            disk_usable: make.gauges(
                "disk_usable",
                "1 for a data directory that works, 0 for one that does not",
                &["path"],
            ),
            loads: make.counters("stream_loads_total", "Stream loads by status", &["status"]),
            load_rows: make.counter("stream_load_rows_total", "Rows loaded by stream load"),
            load_bytes: make.counter("stream_load_bytes_total", "Bytes received by stream load"),
            load_memory_bytes: make.gauge("load_memory_bytes", "Memory of rows of running loads"),
            written_rows: make.counter("written_rows_total", "Rows written to files by loads"),
            written_bytes: make.counter("written_bytes_total", "Bytes of files written by loads"),
            scans: make.counter("scans_total", "Scans begun"),
            scan_rows: make.counter("scan_rows_total", "Rows sent by scans"),
            compactions: make.counter("compactions_total", "Merges of small rowsets into one"),
            compaction_bytes: make.counter("compaction_bytes_total", "Bytes of files that were merged"),
            tasks: make.counters("tasks_total", "Tasks of the leader that ended", &["kind", "outcome"]),
            registry: make.registry,
        };
        // Create each series at 0, or Prometheus' `rate`, which needs an earlier sample, would miss the first failure.
        for (kind, outcome) in TASK_KINDS.into_iter().flat_map(|kind| [(kind, "ok"), (kind, "failed")]) {
            metrics.tasks.with_label_values(&[kind, outcome]);
        }
        for status in LOAD_STATUSES {
            metrics.loads.with_label_values(&[status]);
        }
        metrics
    }

    pub fn task_ended(&self, kind: &str, ok: bool) {
        self.tasks.with_label_values(&[kind, if ok { "ok" } else { "failed" }]).inc();
    }

    /// The response body of `/metrics`.
    pub fn text(&self) -> Result<String> {
        let sampled = MetricFactory { registry: Registry::new() };
        let requests = sampled.counters(
            "storage_requests_total",
            "Storage requests by repository, kind and activity",
            &["repository", "kind", "activity"],
        );
        coffer_store::requests::for_each(|labels, count| requests.with_label_values(&labels).inc_by(count));
        let encoded =
            TextEncoder::new().encode_to_string(&[self.registry.gather(), sampled.registry.gather()].concat());
        encoded.map_err(|error| Error::bug(format!("metrics: {error}")))
    }
}

impl Default for Metrics {
    fn default() -> Metrics {
        Metrics::new()
    }
}

struct MetricFactory {
    registry: Registry,
}

impl MetricFactory {
    fn register<T: prometheus::core::Collector + Clone + 'static>(&self, made: prometheus::Result<T>) -> T {
        // These cannot fail at run time: the names are literals in this file, and a test creates all metrics.
        let metric = made.expect("metric names and labels are valid");
        self.registry.register(Box::new(metric.clone())).expect("metric names are different");
        metric
    }

    fn options(name: &str, help: &str) -> Opts {
        Opts::new(format!("coffer_be_{name}"), help)
    }

    fn gauge(&self, name: &str, help: &str) -> IntGauge {
        self.register(IntGauge::with_opts(MetricFactory::options(name, help)))
    }

    fn gauges(&self, name: &str, help: &str, labels: &[&str]) -> IntGaugeVec {
        self.register(IntGaugeVec::new(MetricFactory::options(name, help), labels))
    }

    fn counter(&self, name: &str, help: &str) -> IntCounter {
        self.register(IntCounter::with_opts(MetricFactory::options(name, help)))
    }

    fn counters(&self, name: &str, help: &str, labels: &[&str]) -> IntCounterVec {
        self.register(IntCounterVec::new(MetricFactory::options(name, help), labels))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_metrics_have_valid_names() {
        let metrics = Metrics::new();
        assert!(metrics.text().unwrap().contains(r#"coffer_be_tasks_total{kind="upload",outcome="failed"} 0"#));
        metrics.task_ended("upload", false);
        assert!(metrics.text().unwrap().contains(r#"coffer_be_tasks_total{kind="upload",outcome="failed"} 1"#));
    }
}
