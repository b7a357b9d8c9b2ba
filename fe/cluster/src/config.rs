//! The frontend's TOML configuration. Every key has a default, and unknown keys are rejected by name.
//!
//! All keys are documented here, whichever component reads them.

use coffer_proto::tls::TlsConfig;
pub use coffer_stdx::options::{Flag, Live};
use coffer_stdx::options::{Options, Slot, Text};
use coffer_stdx::telemetry::LogConfig;
use coffer_stdx::{Error, Result};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The configuration of a frontend.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// The directory for the metadata: the Raft log, its snapshots and this node's identity. Default
    /// `/var/lib/coffer/fe`.
    pub meta_dir: PathBuf,
    /// The name or address under which backends, other frontends and HTTP clients reach this machine.
    /// Default `127.0.0.1`.
    pub host: String,
    /// The listen address for the MySQL protocol. Default `0.0.0.0:9030`.
    pub mysql_listen: SocketAddr,
    /// The listen address for HTTP: stream load, health and metrics. Default `0.0.0.0:8030`.
    pub http_listen: SocketAddr,
    /// The listen address for gRPC between cluster processes. Default `0.0.0.0:9010`.
    pub grpc_listen: SocketAddr,
    /// The "host:port" at which others reach the gRPC service, if it differs from `host` and the port of `grpc_listen`.
    /// Default empty.
    pub grpc_advertise: String,
    /// The gRPC address ("host:port") of a frontend in the cluster to join; used only while `meta_dir` is empty.
    /// Without it, an empty `meta_dir` starts a new cluster on loopback; on other addresses, run `coffer-fe init`.
    /// Default empty.
    pub helper: String,
    /// The file with the secret that all cluster processes share; only its owner may read it. Default empty: no secret,
    /// and gRPC listens on loopback only, unless there are certificates or `trust_network` is set.
    pub cluster_secret_file: PathBuf,
    /// The file with the key that encrypts secrets in the metadata. The key must be the same on every frontend, and is
    /// best kept outside `meta_dir`. If the file is missing or this is empty (the default), `metadata.key` in
    /// `meta_dir` is used, which a new cluster creates.
    pub metadata_key_file: PathBuf,
    /// Whether to serve calls without the cluster secret, on a trusted network or while a secret is being rolled out.
    /// Default false.
    pub trust_network: bool,
    /// Certificates: TLS between processes and on the MySQL and HTTP ports. Default: none.
    pub tls: TlsConfig,
    /// Directories below which a repository `WITH LOCAL` may live. Empty (the default) refuses such repositories.
    pub local_roots: Vec<PathBuf>,
    /// Folder with `core-site.xml` and `hdfs-site.xml` for `hdfs://` repositories without a broker. Default: none.
    pub conf_dir: Option<PathBuf>,
    /// The level and format of log lines. Default level `info,openraft=off`.
    pub log: LogConfig,

    /// Whether every statement, load and failed login is written to the audit log. Default true.
    pub audit_log: bool,
    /// The directory of the audit log. Empty (the default): `audit` below `meta_dir`.
    pub audit_dir: PathBuf,
    /// Whether `/metrics` answers without a user and a password. Default false.
    pub metrics_public: bool,

    /// Maximum concurrent MySQL connections. Default 1024.
    pub max_connections: usize,
    /// Seconds after which an idle connection is closed. Default 28800.
    pub wait_timeout_s: u64,
    /// The default replica count of a new partition, capped at the number of live backends. Default 3.
    pub default_replication_num: Live,
    /// The default bucket count of a new partition. Default 10.
    pub default_buckets: Live,

    /// The heartbeat interval of backends, in milliseconds. Default 1000.
    pub heartbeat_ms: u64,
    /// Milliseconds without a heartbeat after which a backend counts as dead. Default 5000.
    pub heartbeat_timeout_ms: u64,
    /// Seconds after which an uncommitted load is aborted, unless it sets its own timeout. Default 600.
    pub load_timeout_s: Live,
    /// Seconds after which a two-phase load that was neither committed nor aborted is aborted. Default 3600.
    pub stream_load_default_precommit_timeout_second: Live,
    /// How long a committed load waits to become visible before it answers `Publish Timeout`, milliseconds.
    /// Default 30000.
    pub publish_timeout_ms: Live,
    /// Seconds for which the labels of ended loads are remembered. Default 259200 (3 days).
    pub label_keep_s: Live,
    /// Seconds after which a backup or restore is cancelled, unless it sets its own timeout. Default 86400.
    pub job_timeout_s: Live,
    /// A job's lease in its repository expires this long after the last renewal, seconds; 5 to 604800. Default 1800.
    pub repository_lease_s: Live,
    /// Maximum tablets in one backup or restore; at most 1000000. Default 300000.
    pub max_backup_tablets_per_job: Live,

    /// Seconds for which objects dropped without FORCE, or replaced by a restore, can be recovered. Default 86400.
    pub catalog_trash_expire_second: Live,
    /// Whether dynamic partitions are created and dropped. Default true.
    pub dynamic_partition_enable: Flag,
    /// Seconds between checks of each table with dynamic partitions. Default 600.
    pub dynamic_partition_check_interval_seconds: Live,
    /// Maximum partitions that a table's dynamic partitioning may require at a time. Default 20000, the limit for any
    /// table.
    pub max_dynamic_partition_num: Live,

    /// Seconds after which the replicas of an unreachable backend are recreated on other backends, given healthy copies
    /// and space; 0 means never. If the backend returns, its surplus replicas are removed. Default 1800.
    pub tablet_repair_delay_factor_second: Live,
    /// Whether to stop moving replicas to even out the backends. Default false.
    pub disable_balance: Flag,
    /// The average rate at which balancing copies to or from one backend, MiB per second. Default 50.
    pub balance_mib_s: Live,
    /// Balancing fills no backend's disks beyond this percentage. Default 90.
    pub storage_high_watermark_usage_percent: Live,

    /// The hosts that notifications may call, each as `host` or `host:port`. Empty (the default) allows none.
    pub notification_hosts: Vec<String>,

    /// Print databases in BackupObjs as `default_cluster:db`, as old scripts expect. Default false.
    pub show_default_cluster: bool,

    /// Seconds between health checks of each repository for SHOW REPOSITORIES. Default 60.
    pub repository_check_s: u64,

    /// For testing: a directory in which a file named after a state (`UPLOADING`) pauses backup and restore jobs in
    /// that state. Default empty: no job is paused.
    pub job_hold_dir: PathBuf,

    /// Memory of all queries together, MiB. Sorts and aggregates spill; otherwise the largest query fails. Default 1024.
    pub query_memory_mb: usize,
}

impl Default for Config {
    fn default() -> Config {
        let any = |port: u16| SocketAddr::from(([0, 0, 0, 0], port));
        Config {
            meta_dir: PathBuf::from("/var/lib/coffer/fe"),
            host: "127.0.0.1".to_owned(),
            mysql_listen: any(9030),
            http_listen: any(8030),
            grpc_listen: any(9010),
            grpc_advertise: String::new(),
            helper: String::new(),
            cluster_secret_file: PathBuf::new(),
            metadata_key_file: PathBuf::new(),
            trust_network: false,
            tls: TlsConfig::default(),
            local_roots: Vec::new(),
            conf_dir: None,
            log: LogConfig { level: Text::new("info,openraft=off"), ..LogConfig::default() },
            audit_log: true,
            audit_dir: PathBuf::new(),
            metrics_public: false,
            max_connections: 1_024,
            wait_timeout_s: 28_800,
            default_replication_num: Live::new(3),
            default_buckets: Live::new(10),
            heartbeat_ms: 1_000,
            heartbeat_timeout_ms: 5_000,
            load_timeout_s: Live::new(600),
            stream_load_default_precommit_timeout_second: Live::new(3_600),
            publish_timeout_ms: Live::new(30_000),
            label_keep_s: Live::new(3 * 86_400),
            job_timeout_s: Live::new(86_400),
            repository_lease_s: Live::new(1_800),
            max_backup_tablets_per_job: Live::new(coffer_fe_meta::limits::MAX_TABLETS_PER_JOB as u64),
            catalog_trash_expire_second: Live::new(86_400),
            dynamic_partition_enable: Flag::new(true),
            dynamic_partition_check_interval_seconds: Live::new(600),
            max_dynamic_partition_num: Live::new(20_000),
            tablet_repair_delay_factor_second: Live::new(1_800),
            disable_balance: Flag::new(false),
            balance_mib_s: Live::new(50),
            storage_high_watermark_usage_percent: Live::new(90),
            notification_hosts: Vec::new(),
            show_default_cluster: false,
            repository_check_s: 60,
            job_hold_dir: PathBuf::new(),
            query_memory_mb: 1_024,
        }
    }
}

impl Options for Config {
    const PROCESS: &'static str = "frontend";
    const EXAMPLE: &'static str = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/config/fe.toml"));

    fn live(&self) -> Vec<(&'static str, Slot<'_>)> {
        let looks = &self.dynamic_partition_check_interval_seconds;
        vec![
            ("balance_mib_s", Slot::Number(&self.balance_mib_s)),
            ("catalog_trash_expire_second", Slot::Number(&self.catalog_trash_expire_second)),
            ("default_buckets", Slot::Number(&self.default_buckets)),
            ("default_replication_num", Slot::Number(&self.default_replication_num)),
            ("disable_balance", Slot::Flag(&self.disable_balance)),
            ("dynamic_partition_check_interval_seconds", Slot::Number(looks)),
            ("dynamic_partition_enable", Slot::Flag(&self.dynamic_partition_enable)),
            ("job_timeout_s", Slot::Number(&self.job_timeout_s)),
            ("label_keep_s", Slot::Number(&self.label_keep_s)),
            ("load_timeout_s", Slot::Number(&self.load_timeout_s)),
            ("log.level", Slot::Text(&self.log.level)),
            ("max_backup_tablets_per_job", Slot::Number(&self.max_backup_tablets_per_job)),
            ("max_dynamic_partition_num", Slot::Number(&self.max_dynamic_partition_num)),
            ("publish_timeout_ms", Slot::Number(&self.publish_timeout_ms)),
            ("repository_lease_s", Slot::Number(&self.repository_lease_s)),
            ("storage_high_watermark_usage_percent", Slot::Number(&self.storage_high_watermark_usage_percent)),
            (
                "stream_load_default_precommit_timeout_second",
                Slot::Number(&self.stream_load_default_precommit_timeout_second),
            ),
            ("tablet_repair_delay_factor_second", Slot::Number(&self.tablet_repair_delay_factor_second)),
        ]
    }

    fn check(&self) -> Result<()> {
        Config::check(self)
    }
}

impl Config {
    /// Read and check a file.
    pub fn load(path: &Path) -> Result<Config> {
        let config: Config = coffer_stdx::config::load(path)?;
        config.check()?;
        Ok(config)
    }

    /// Rejects invalid values with an error that names the key.
    pub fn check(&self) -> Result<()> {
        let wrong = |key: &str, why: &str| Err(Error::invalid(format!("config {key}: {why}")));
        if self.host.is_empty() || self.host.contains([':', '/', ' ']) {
            return wrong("host", "a host name or an IPv4 address is needed, without a port");
        }
        for (key, address) in [("grpc_advertise", &self.grpc_advertise), ("helper", &self.helper)] {
            let good =
                address.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
            if !address.is_empty() && !good {
                return wrong(key, "must be host:port");
            }
        }
        if self.meta_dir.as_os_str().is_empty() {
            return wrong("meta_dir", "must not be empty");
        }
        if self.max_connections == 0 {
            return wrong("max_connections", "must be at least 1");
        }
        if self.wait_timeout_s == 0 {
            return wrong("wait_timeout_s", "must be at least 1");
        }
        let replicas = self.default_replication_num.get();
        if replicas == 0 || replicas > u64::from(coffer_fe_meta::limits::MAX_REPLICAS) {
            return wrong("default_replication_num", &format!("must be 1 to {}", coffer_fe_meta::limits::MAX_REPLICAS));
        }
        let buckets = self.default_buckets.get();
        if buckets == 0 || buckets > u64::from(coffer_fe_meta::limits::MAX_BUCKETS) {
            return wrong("default_buckets", &format!("must be 1 to {}", coffer_fe_meta::limits::MAX_BUCKETS));
        }
        if self.heartbeat_ms == 0 || self.heartbeat_timeout_ms <= self.heartbeat_ms {
            return wrong("heartbeat_timeout_ms", "must be more than heartbeat_ms, and heartbeat_ms more than 0");
        }
        if [&self.load_timeout_s, &self.label_keep_s, &self.job_timeout_s].iter().any(|seconds| seconds.get() == 0) {
            return wrong("load_timeout_s, label_keep_s, job_timeout_s", "must be at least 1");
        }
        if !(5..=604_800).contains(&self.repository_lease_s.get()) {
            return wrong("repository_lease_s", "must be from 5 to 604800");
        }
        if self.stream_load_default_precommit_timeout_second.get() == 0 {
            return wrong("stream_load_default_precommit_timeout_second", "must be at least 1");
        }
        if self.dynamic_partition_check_interval_seconds.get() == 0 {
            return wrong("dynamic_partition_check_interval_seconds", "must be at least 1");
        }
        let partitions = self.max_dynamic_partition_num.get();
        if partitions == 0 || partitions > coffer_fe_meta::limits::MAX_PARTITIONS_PER_TABLE as u64 {
            let most = coffer_fe_meta::limits::MAX_PARTITIONS_PER_TABLE;
            return wrong("max_dynamic_partition_num", &format!("must be 1 to {most}"));
        }
        let ceiling = coffer_fe_meta::limits::TABLETS_PER_JOB_CEILING as u64;
        if self.max_backup_tablets_per_job.get() > ceiling {
            return wrong("max_backup_tablets_per_job", &format!("must be at most {ceiling}"));
        }
        if self.repository_check_s == 0 {
            return wrong("repository_check_s", "must be at least 1");
        }
        if self.query_memory_mb < 16 {
            return wrong("query_memory_mb", "must be at least 16");
        }
        if self.balance_mib_s.get() == 0 {
            return wrong("balance_mib_s", "must be at least 1; set disable_balance to stop balancing");
        }
        if !(1..=100).contains(&self.storage_high_watermark_usage_percent.get()) {
            return wrong("storage_high_watermark_usage_percent", "must be 1 to 100");
        }
        if !self.notification_hosts.iter().all(|entry| host_and_port(entry).is_some()) {
            return wrong(
                "notification_hosts",
                "each entry must be host or host:port, without scheme, path or wildcard",
            );
        }
        self.log.check()
    }

    /// Whether `notification_hosts` lists this host, without a port or with this one.
    pub fn allows_notification_to(&self, host: &str, port: u16) -> bool {
        let mut entries = self.notification_hosts.iter().filter_map(|entry| host_and_port(entry));
        entries.any(|(listed, only)| listed.eq_ignore_ascii_case(host) && only.is_none_or(|only| only == port))
    }

    /// Refuse a backup or restore of more tablets than `max_backup_tablets_per_job`.
    pub fn check_job_tablets(&self, tablets: usize) -> Result<()> {
        let limit = self.max_backup_tablets_per_job.get();
        if tablets as u64 <= limit {
            return Ok(());
        }
        Err(Error::limit(format!(
            "the num involved tablets {tablets} exceeds the limit {limit}; select fewer tables or partitions, or raise \
             max_backup_tablets_per_job with ADMIN SET FRONTEND CONFIG"
        )))
    }

    /// The directory of the audit log.
    pub fn audit_path(&self) -> PathBuf {
        if self.audit_dir.as_os_str().is_empty() { self.meta_dir.join("audit") } else { self.audit_dir.clone() }
    }

    /// The configured path of the metadata key, and its fallback path in `meta_dir`.
    pub fn metadata_key_paths(&self) -> (PathBuf, PathBuf) {
        let inner = self.meta_dir.join("metadata.key");
        match self.metadata_key_file.as_os_str().is_empty() {
            true => (inner.clone(), inner),
            false => (self.metadata_key_file.clone(), inner),
        }
    }

    /// "host:port" of the gRPC service as others reach it.
    pub fn grpc_address(&self) -> String {
        if !self.grpc_advertise.is_empty() {
            return self.grpc_advertise.clone();
        }
        format!("{}:{}", self.host, self.grpc_listen.port())
    }

    /// How long a silent backend counts as alive.
    pub fn heartbeat_timeout(&self) -> Duration {
        Duration::from_millis(self.heartbeat_timeout_ms)
    }
}

/// Parses `host` or `host:port`. An IPv6 address must be in brackets, which the result keeps.
fn host_and_port(entry: &str) -> Option<(&str, Option<u16>)> {
    let (host, port) = match entry.rsplit_once(':').filter(|_| !entry.ends_with(']')) {
        Some((host, port)) => (host, Some(port.parse().ok()?)),
        None => (entry, None),
    };
    let is_valid = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => !host.is_empty() && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte)),
    };
    is_valid.then_some((host, port))
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_stdx::options;

    #[test]
    fn the_defaults_are_valid_and_every_wrong_value_is_named() {
        assert_eq!(Config::default().check(), Ok(()));
        type Spoil = fn(&mut Config);
        let cases: [(&str, Spoil); 16] = [
            ("balance_mib_s", |c| c.balance_mib_s = Live::new(0)),
            ("storage_high_watermark_usage_percent", |c| c.storage_high_watermark_usage_percent = Live::new(101)),
            ("notification_hosts", |c| c.notification_hosts = vec!["https://hooks.example".to_owned()]),
            ("notification_hosts", |c| c.notification_hosts = vec!["*.example".to_owned()]),
            ("grpc_advertise", |c| c.grpc_advertise = "h".to_owned()),
            ("helper", |c| c.helper = ":1".to_owned()),
            ("host", |c| c.host = "h:1".to_owned()),
            ("meta_dir", |c| c.meta_dir = PathBuf::new()),
            ("max_connections", |c| c.max_connections = 0),
            ("wait_timeout_s", |c| c.wait_timeout_s = 0),
            ("default_replication_num", |c| c.default_replication_num = Live::new(0)),
            ("default_buckets", |c| c.default_buckets = Live::new(0)),
            ("heartbeat_timeout_ms", |c| c.heartbeat_timeout_ms = 1),
            ("label_keep_s", |c| c.label_keep_s = Live::new(0)),
            ("repository_check_s", |c| c.repository_check_s = 0),
            ("heartbeat_ms", |c| c.heartbeat_ms = 0),
        ];
        for (key, spoil) in cases {
            let mut config = Config::default();
            spoil(&mut config);
            assert!(config.check().unwrap_err().message().contains(key), "{key}");
        }
    }

    #[test]
    fn options_are_documented_and_some_change_at_runtime() {
        let config = Config::default();
        let shown = options::list(&config).unwrap();
        assert!(shown.iter().all(|option| !option.comment.is_empty()), "{shown:?}");
        for (key, slot) in config.live() {
            let value = match slot {
                Slot::Text(_) => "warn",
                Slot::Flag(_) => "false",
                Slot::Number(_) => "7",
            };
            options::change(&config, &[(key.to_owned(), value.to_owned())].into()).unwrap();
            let shown = options::list(&config).unwrap();
            assert!(shown.iter().any(|option| option.key == key && option.value == value && option.mutable), "{key}");
        }
        assert!(options::change(&config, &[("default_buckets".to_owned(), "0".to_owned())].into()).is_err());
        assert_eq!((config.default_buckets.get_u32(), config.clone().label_keep_s.get()), (7, 7));
        assert_eq!(config.audit_path(), PathBuf::from("/var/lib/coffer/fe/audit"));
    }

    #[test]
    fn a_file_overrides_defaults() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("fe.toml");
        std::fs::write(&path, "host = \"10.0.0.1\"\ngrpc_listen = \"0.0.0.0:7\"\nlog.level = \"debug\"\n").unwrap();
        let config = Config::load(&path).unwrap();
        assert_eq!(config.grpc_address(), "10.0.0.1:7");
        assert_eq!(config.mysql_listen.port(), 9030);
    }
}
