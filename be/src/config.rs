//! The backend's configuration file. Every key has a default; unknown keys are refused by name.

use coffer_proto::tls::TlsConfig;
use coffer_stdx::options::{Live, Options, Slot};
use coffer_stdx::telemetry::LogConfig;
use coffer_stdx::{Error, Result};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// Upper bound for size and rate options, in MiB.
const MAX_MIB: u64 = 1 << 24;

/// Upper bound for duration options, in seconds (about 30 years).
const MAX_SECONDS: u64 = 1_000_000_000;

/// Separates a data directory's path from its capacity in GiB.
const CAPACITY: &str = ",capacity:";

/// A data directory as configured.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DataDir {
    /// The directory's path.
    pub path: PathBuf,
    /// The maximum bytes to use; `None` allows the whole disk.
    pub capacity_bytes: Option<u64>,
}

impl From<&Path> for DataDir {
    fn from(path: &Path) -> DataDir {
        DataDir { path: path.to_owned(), capacity_bytes: None }
    }
}

impl DataDir {
    fn parse(entry: &Path) -> Result<DataDir> {
        let Some((path, gib)) = entry.to_str().and_then(|text| text.rsplit_once(CAPACITY)) else {
            return Ok(DataDir::from(entry));
        };
        let gib = gib.trim().parse().ok().filter(|gib| (1..=MAX_MIB).contains(gib));
        let gib: u64 = gib.ok_or_else(|| {
            let example = "/disk2/coffer,capacity:500";
            Error::invalid(format!(
                "config: data_dirs: '{}' must give its capacity in whole GiB, as in {example}",
                entry.display()
            ))
        })?;
        Ok(DataDir { path: PathBuf::from(path.trim_end()), capacity_bytes: Some(gib << 30) })
    }
}

/// The options in `be.toml`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Directories that hold tablets, ideally one per disk. `/disk2/coffer,capacity:500` limits one to 500 GiB.
    /// Default: `["/var/lib/coffer/be"]`.
    pub data_dirs: Vec<PathBuf>,
    /// Address of the gRPC service, for frontends and other backends. Default: `0.0.0.0:9050`.
    pub grpc_listen: String,
    /// Address of the HTTP service: stream load, metrics, health. Default: `0.0.0.0:8040`.
    pub http_listen: String,
    /// File with the secret shared by all processes of the cluster; only its owner may read it. Default: none, in which
    /// case gRPC may listen only on loopback unless certificates or `trust_network` are set.
    pub cluster_secret_file: PathBuf,
    /// Whether to serve calls without the cluster secret, on a trusted network or while rolling out a secret. Default
    /// false.
    pub trust_network: bool,
    /// Certificates for TLS between processes and on the HTTP port. Default: none.
    pub tls: TlsConfig,
    /// Whether `/metrics` is served without the cluster's metrics token. Default false.
    pub metrics_public: bool,
    /// Directories that may contain `file://` repositories accessed without a broker. Default: none.
    pub local_roots: Vec<PathBuf>,
    /// Folder with `core-site.xml` and `hdfs-site.xml` for `hdfs://` repositories without a broker. Default: none.
    pub conf_dir: Option<PathBuf>,
    /// Options for logging to standard error.
    pub log: LogConfig,
    /// Memory for the buffered rows of all running loads, in MiB. Rows beyond it are spilled to disk. Default: 64.
    pub load_memory_mib: u64,
    /// Loads that may run at the same time; more are refused. Default: 64.
    pub max_loads: usize,
    /// Largest body of one stream load, MiB. Default: 10240.
    pub stream_load_max_mib: Live,
    /// Maximum concurrent publish, discard, drop and other short tablet tasks. Default: 4.
    pub publish_workers: usize,
    /// Snapshot tasks that run at the same time. Default: 4.
    pub snapshot_workers: usize,
    /// Upload tasks that run at the same time. Default: 4.
    pub upload_workers: usize,
    /// Download tasks that run at the same time. Default: 4.
    pub download_workers: usize,
    /// Replicas copied from other backends at the same time. Default: 2.
    pub clone_workers: usize,
    /// Maximum concurrent merges, plus one extra for the smallest files; 0 disables compaction. Default: 1.
    pub compaction_workers: usize,
    /// Maximum combined read and write rate of one merge, in MiB per second; 0 is no limit. Default: 32.
    pub compaction_mib_s: Live,
    /// Seconds that files replaced by a merge stay readable for backups and queries of older versions. Default: 600.
    pub replaced_keep_s: Live,
    /// Disk space for files of attached snapshots, in MiB. Default: 4096.
    pub snapshot_cache_mb: Live,
    /// Maximum read rate of the background file check (scrub), in MiB per second; 0 disables it. Default: 8.
    pub scrub_mib_s: Live,
    /// Seconds from the start of one scrub of all files to the next. Default: 604800.
    pub scrub_every_s: Live,
    /// Seconds that dropped tablets stay in the trash. Default: 86400.
    pub trash_keep_s: Live,
    /// Seconds that SIGTERM waits for running loads and tasks. Default: 20.
    pub stop_wait_s: Live,
}

impl Default for Config {
    fn default() -> Config {
        Config {
            data_dirs: vec![PathBuf::from("/var/lib/coffer/be")],
            grpc_listen: "0.0.0.0:9050".to_owned(),
            http_listen: "0.0.0.0:8040".to_owned(),
            cluster_secret_file: PathBuf::new(),
            trust_network: false,
            tls: TlsConfig::default(),
            metrics_public: false,
            local_roots: Vec::new(),
            conf_dir: None,
            log: LogConfig::default(),
            load_memory_mib: 64,
            max_loads: 64,
            stream_load_max_mib: Live::new(10_240),
            publish_workers: 4,
            snapshot_workers: 4,
            upload_workers: 4,
            download_workers: 4,
            clone_workers: 2,
            compaction_workers: 1,
            compaction_mib_s: Live::new(32),
            replaced_keep_s: Live::new(600),
            snapshot_cache_mb: Live::new(4_096),
            scrub_mib_s: Live::new(8),
            scrub_every_s: Live::new(604_800),
            trash_keep_s: Live::new(86_400),
            stop_wait_s: Live::new(20),
        }
    }
}

impl Options for Config {
    const PROCESS: &'static str = "backend";
    const EXAMPLE: &'static str = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/config/be.toml"));

    fn live(&self) -> Vec<(&'static str, Slot<'_>)> {
        vec![
            ("compaction_mib_s", Slot::Number(&self.compaction_mib_s)),
            ("log.level", Slot::Text(&self.log.level)),
            ("replaced_keep_s", Slot::Number(&self.replaced_keep_s)),
            ("scrub_every_s", Slot::Number(&self.scrub_every_s)),
            ("scrub_mib_s", Slot::Number(&self.scrub_mib_s)),
            ("snapshot_cache_mb", Slot::Number(&self.snapshot_cache_mb)),
            ("stop_wait_s", Slot::Number(&self.stop_wait_s)),
            ("stream_load_max_mib", Slot::Number(&self.stream_load_max_mib)),
            ("trash_keep_s", Slot::Number(&self.trash_keep_s)),
        ]
    }

    fn check(&self) -> Result<()> {
        Config::check(self)
    }
}

impl Config {
    /// The data directories.
    pub fn directories(&self) -> Result<Vec<DataDir>> {
        self.data_dirs.iter().map(|entry| DataDir::parse(entry)).collect()
    }

    /// Validates the options.
    pub fn check(&self) -> Result<()> {
        if self.data_dirs.is_empty() {
            return Err(Error::invalid("config: data_dirs is empty; name at least one directory"));
        }
        self.directories()?;
        if self.load_memory_mib < 16 {
            return Err(Error::invalid("config: load_memory_mib is below 16"));
        }
        for (key, most, value) in [
            ("compaction_mib_s", MAX_MIB, &self.compaction_mib_s),
            ("scrub_mib_s", MAX_MIB, &self.scrub_mib_s),
            ("snapshot_cache_mb", MAX_MIB, &self.snapshot_cache_mb),
            ("stream_load_max_mib", MAX_MIB, &self.stream_load_max_mib),
            ("replaced_keep_s", MAX_SECONDS, &self.replaced_keep_s),
            ("scrub_every_s", MAX_SECONDS, &self.scrub_every_s),
            ("stop_wait_s", MAX_SECONDS, &self.stop_wait_s),
            ("trash_keep_s", MAX_SECONDS, &self.trash_keep_s),
        ] {
            if value.get() > most {
                return Err(Error::invalid(format!("config: {key} is above {most}")));
            }
        }
        for (key, value) in [
            ("max_loads", self.max_loads),
            ("publish_workers", self.publish_workers),
            ("snapshot_workers", self.snapshot_workers),
            ("upload_workers", self.upload_workers),
            ("download_workers", self.download_workers),
            ("clone_workers", self.clone_workers),
        ] {
            if value == 0 {
                return Err(Error::invalid(format!("config: {key} is 0; it must be at least 1")));
            }
        }
        self.log.check()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_stdx::options;

    #[test]
    fn defaults_are_valid_and_bad_values_are_rejected() {
        assert!(Config::default().check().is_ok());
        for broken in [
            Config { data_dirs: vec![], ..Config::default() },
            Config { data_dirs: vec!["/d,capacity:much".into()], ..Config::default() },
            Config { load_memory_mib: 1, ..Config::default() },
            Config { upload_workers: 0, ..Config::default() },
            Config { trash_keep_s: Live::new(MAX_SECONDS + 1), ..Config::default() },
            Config { stream_load_max_mib: Live::new(u64::MAX), ..Config::default() },
        ] {
            assert!(broken.check().is_err());
        }
    }

    #[test]
    fn a_directory_may_have_a_capacity() {
        let data_dirs = vec!["/a".into(), "/b c,capacity:2".into()];
        let found = Config { data_dirs, ..Config::default() }.directories().unwrap();
        let wanted = [("/a", None), ("/b c", Some(2 << 30))];
        assert_eq!(found, wanted.map(|(path, capacity_bytes)| DataDir { path: path.into(), capacity_bytes }));
    }

    #[test]
    fn options_are_documented_and_some_change_at_runtime() {
        let config = Config::default();
        let shown = options::list(&config).unwrap();
        assert!(shown.iter().all(|option| !option.comment.is_empty()), "{shown:?}");
        for (key, slot) in config.live() {
            let value = if matches!(slot, Slot::Text(_)) { "warn" } else { "7" };
            options::change(&config, &[(key.to_owned(), value.to_owned())].into()).unwrap();
            let shown = options::list(&config).unwrap();
            assert!(shown.iter().any(|option| option.key == key && option.value == value && option.mutable), "{key}");
        }
    }
}
