//! The cluster secret and TLS files with which a worker calls backends.
//!
//! Workers get the file contents that the frontend read at startup. Workers must not read the files again, because an
//! operator may already have replaced them for the next restart.

use coffer_fe_cluster::config::Config;
use coffer_fe_meta::error::{Context, Result};
use coffer_proto::secret;
use coffer_proto::tls::{self, TlsConfig};
use rustix::fs::{MemfdFlags, memfd_create};
use serde::{Deserialize, Serialize};
use std::fs::{File, Permissions};
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// File contents; `None` where no file is configured. Not `Debug`, so that it cannot be logged.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Credentials {
    secret: Option<Vec<u8>>,
    authority: Option<Vec<u8>>,
    certificate: Option<Vec<u8>>,
    key: Option<Vec<u8>>,
}

impl Credentials {
    pub(super) fn read(config: &Config) -> Result<Credentials> {
        let read = |path: &Path| {
            let contents = (!path.as_os_str().is_empty()).then(|| std::fs::read(path));
            contents.transpose().context(|| format!("read {}", path.display()))
        };
        Ok(Credentials {
            secret: read(&config.cluster_secret_file)?,
            authority: read(&config.tls.ca_file)?,
            certificate: read(&config.tls.cert_file)?,
            key: read(&config.tls.key_file)?,
        })
    }

    /// Installs the credentials process-wide. `secret::load` and `tls::load` take paths, so they get in-memory files.
    pub(super) fn install(self) -> Result<()> {
        let mut open = Vec::new();
        let mut path = |contents: Vec<u8>| -> io::Result<PathBuf> {
            let mut file = File::from(memfd_create("credential", MemfdFlags::CLOEXEC)?);
            file.set_permissions(Permissions::from_mode(0o600))?;
            file.write_all(&contents)?;
            let path = format!("/proc/self/fd/{}", file.as_raw_fd());
            open.push(file);
            Ok(path.into())
        };
        if let Some(secret) = self.secret {
            secret::load(&path(secret)?)?;
        }
        if let (Some(authority), Some(certificate), Some(key)) = (self.authority, self.certificate, self.key) {
            let (ca_file, cert_file, key_file) = (path(authority)?, path(certificate)?, path(key)?);
            tls::load(&TlsConfig { ca_file, cert_file, key_file, ..TlsConfig::default() })?;
        }
        Ok(())
    }
}
