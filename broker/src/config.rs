//! The broker's configuration: one TOML file, every option with a default. `deploy/config/broker.toml` lists them all.

use coffer_proto::tls::TlsConfig;
use coffer_stdx::options::{Live, Options, Slot};
use coffer_stdx::telemetry::LogConfig;
use coffer_stdx::{Error, Result};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// Options of a broker.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Address of the gRPC service for frontends and backends, `host:port`. Default `0.0.0.0:8000`.
    pub listen: String,
    /// Address that serves `/metrics` and `/api/health`, `host:port`. Default `0.0.0.0:8001`.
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
    /// Local directories, including mounted file systems, that may contain `file://` locations. Default: none.
    pub local_roots: Vec<PathBuf>,
    /// Folder with `core-site.xml` and `hdfs-site.xml` for `hdfs://` locations. Default: the configuration file's
    /// folder.
    pub conf_dir: Option<PathBuf>,
    /// Memory for data in transit, in MiB, shared by all streams. Streams that do not fit wait. Default 128, at least
    /// 16.
    pub memory_budget_mib: u64,
    /// Whether to serve `null://` locations, which discard all data, for benchmarks. Default false.
    pub allow_null: bool,
    /// How long a stopping broker lets running requests finish, seconds. Default 30.
    pub drain_seconds: Live,
    /// How long an idle storage connection is kept open, in seconds. Default 600.
    pub store_idle_seconds: Live,
    /// Total upload limit for all clients, in bytes per second, on top of any limits set by clusters; 0 is no limit.
    /// Default 0.
    pub max_upload_bytes_per_second: Live,
    /// Total download limit for all clients, in bytes per second, on top of any limits set by clusters; 0 is no limit.
    /// Default 0.
    pub max_download_bytes_per_second: Live,
    /// Logging options.
    pub log: LogConfig,
}

impl Default for Config {
    fn default() -> Config {
        Config {
            listen: "0.0.0.0:8000".to_owned(),
            http_listen: "0.0.0.0:8001".to_owned(),
            cluster_secret_file: PathBuf::new(),
            trust_network: false,
            tls: TlsConfig::default(),
            metrics_public: false,
            local_roots: Vec::new(),
            conf_dir: None,
            memory_budget_mib: 128,
            allow_null: false,
            drain_seconds: Live::new(30),
            store_idle_seconds: Live::new(600),
            max_upload_bytes_per_second: Live::new(0),
            max_download_bytes_per_second: Live::new(0),
            log: LogConfig::default(),
        }
    }
}

impl Options for Config {
    const PROCESS: &'static str = "broker";
    const EXAMPLE: &'static str = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/config/broker.toml"));

    fn live(&self) -> Vec<(&'static str, Slot<'_>)> {
        vec![
            ("drain_seconds", Slot::Number(&self.drain_seconds)),
            ("log.level", Slot::Text(&self.log.level)),
            ("max_download_bytes_per_second", Slot::Number(&self.max_download_bytes_per_second)),
            ("max_upload_bytes_per_second", Slot::Number(&self.max_upload_bytes_per_second)),
            ("store_idle_seconds", Slot::Number(&self.store_idle_seconds)),
        ]
    }

    fn check(&self) -> Result<()> {
        Config::check(self)
    }
}

/// Upper bound for duration options, in seconds (about 30 years).
const MAX_SECONDS: u64 = 1_000_000_000;
const MIN_BUDGET_MIB: u64 = 16;
const MAX_BUDGET_MIB: u64 = 1 << 20;

impl Config {
    /// Validates the options. The error names the invalid one.
    pub fn check(&self) -> Result<()> {
        for (option, address) in [("listen", &self.listen), ("http_listen", &self.http_listen)] {
            let port = address.rsplit_once(':').map(|(_, port)| port.parse::<u16>());
            if !matches!(port, Some(Ok(_))) {
                return Err(Error::invalid(format!("option {option} = '{address}' must be host:port")));
            }
        }
        if !(MIN_BUDGET_MIB..=MAX_BUDGET_MIB).contains(&self.memory_budget_mib) {
            return Err(Error::invalid(format!(
                "option memory_budget_mib = {} must be from {MIN_BUDGET_MIB} to {MAX_BUDGET_MIB}",
                self.memory_budget_mib
            )));
        }
        for (option, seconds) in
            [("drain_seconds", &self.drain_seconds), ("store_idle_seconds", &self.store_idle_seconds)]
        {
            if seconds.get() > MAX_SECONDS {
                return Err(Error::invalid(format!("option {option} must be at most {MAX_SECONDS}")));
            }
        }
        self.log.check()?;
        match self.local_roots.iter().find(|root| !root.is_absolute()) {
            Some(root) => Err(Error::invalid(format!("option local_roots: '{}' must be absolute", root.display()))),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_stdx::options;

    fn checked(text: &str) -> Result<()> {
        let config: Config = toml::from_str(text).map_err(|error| Error::invalid(error.to_string()))?;
        config.check()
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

    #[test]
    fn defaults_are_valid_and_errors_name_the_option() {
        checked("").unwrap();
        checked("listen = '127.0.0.1:0'\nlocal_roots = ['/backup']\n[log]\nlevel = 'debug'").unwrap();
        for (text, says) in [
            ("listen = 'nohost'", "listen"),
            ("http_listen = 'h:99999'", "http_listen"),
            ("memory_budget_mib = 1", "memory_budget_mib"),
            ("local_roots = ['here']", "'here' must be absolute"),
            ("allow_nul = true", "allow_nul"),
            ("drain_seconds = 1000000001", "drain_seconds"),
            ("log.level = 'coffer_broker=loud'", "log.level"),
        ] {
            let error = checked(text).unwrap_err();
            assert!(error.message().contains(says), "{error}");
        }
    }
}
