//! Object Lock types, which protect objects from deletion, and their protobuf conversions.

use coffer_proto::v1;
use coffer_stdx::Error;

/// Who can lift a retention before it ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockMode {
    /// Accounts with `s3:BypassGovernanceRetention`. Coffer never uses that permission.
    Governance,
    /// No account can lift the retention.
    Compliance,
}

/// A period during which the storage refuses to delete an object version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    /// Who can lift the retention early.
    pub mode: LockMode,
    /// End of the retention, in milliseconds since the Unix epoch by the storage's clock.
    pub until_ms: u64,
}

/// The locks on the current version of an object.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LockState {
    /// The retention, if any. Still reported after it has expired.
    pub retention: Option<Retention>,
    /// Whether a legal hold, an indefinite lock, is set. Coffer respects it but never sets it.
    pub legal_hold: bool,
}

/// Whether a storage has Object Lock, as far as the credentials can tell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum LockSupport {
    /// No object can be locked.
    Absent,
    /// Objects can be locked, and their retention is shown.
    Visible,
    /// Objects may be locked, but the credentials may not read their retention.
    Hidden,
}

impl LockState {
    /// Whether the object cannot be deleted at this time.
    pub fn is_locked(&self, now_ms: u64) -> bool {
        self.legal_hold || self.retention.is_some_and(|retention| retention.until_ms > now_ms)
    }
}

pub(crate) fn unsupported(path: &str) -> Error {
    Error::not_supported(format!("'{path}' is in a storage without Object Lock, which only S3 has"))
}

impl From<Retention> for v1::ObjectRetention {
    fn from(retention: Retention) -> v1::ObjectRetention {
        v1::ObjectRetention { compliance: retention.mode == LockMode::Compliance, until_ms: retention.until_ms }
    }
}

impl From<v1::ObjectRetention> for Retention {
    fn from(retention: v1::ObjectRetention) -> Retention {
        let mode = if retention.compliance { LockMode::Compliance } else { LockMode::Governance };
        Retention { mode, until_ms: retention.until_ms }
    }
}

impl From<LockState> for v1::ObjectLocks {
    fn from(state: LockState) -> v1::ObjectLocks {
        v1::ObjectLocks { retention: state.retention.map(Into::into), legal_hold: state.legal_hold }
    }
}

impl From<v1::ObjectLocks> for LockState {
    fn from(state: v1::ObjectLocks) -> LockState {
        LockState { retention: state.retention.map(Into::into), legal_hold: state.legal_hold }
    }
}

impl From<LockSupport> for v1::LockSupport {
    fn from(support: LockSupport) -> v1::LockSupport {
        v1::LockSupport { absent: support == LockSupport::Absent, visible: support == LockSupport::Visible }
    }
}

impl From<v1::LockSupport> for LockSupport {
    fn from(support: v1::LockSupport) -> LockSupport {
        match support {
            v1::LockSupport { absent: true, .. } => LockSupport::Absent,
            v1::LockSupport { visible: true, .. } => LockSupport::Visible,
            _ => LockSupport::Hidden,
        }
    }
}
