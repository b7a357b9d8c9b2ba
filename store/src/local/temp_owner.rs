//! Temporary file names identify the writing process, so that abandoned files can be told from active ones.
//!
//! ```text
//! .coffer-tmp-<boot>.<pid namespace>.<pid>-<random>
//! ```
//! The boot id differs per machine and per boot, and a pid is meaningful only in its namespace. So a writer is known to
//! be dead only if its boot id and namespace match ours and its pid does not exist. Files from another machine or
//! container, which may share the directory over a network, are removed once unmodified for [`ABANDONED_AFTER`].

use crate::path::TEMPORARY;
use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::sync::LazyLock;
use std::time::Duration;
use uuid::Uuid;

/// A temporary file unmodified for this long counts as abandoned, regardless of its writer.
pub(super) const ABANDONED_AFTER: Duration = Duration::from_secs(24 * 3600);

/// This process's identity; `None` if the kernel does not expose it.
static THIS_PROCESS: LazyLock<Option<Writer>> = LazyLock::new(Writer::own);

/// Identifies a process among all that may share a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Writer {
    boot: String,
    namespace: u64,
    pid: i32,
}

impl Writer {
    fn own() -> Option<Writer> {
        let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
        let boot: String = boot.chars().filter(char::is_ascii_hexdigit).collect();
        let namespace = fs::metadata("/proc/self/ns/pid").ok()?.ino();
        let pid = i32::try_from(std::process::id()).ok()?;
        (boot.len() == 32).then_some(Writer { boot, namespace, pid })
    }

    /// Parses the writer from a temporary file name; the inverse of [`Writer::text`].
    fn parse(name: &str) -> Option<Writer> {
        let (writer, _random) = name.strip_prefix(TEMPORARY)?.rsplit_once('-')?;
        let mut parts = writer.split('.');
        let boot = parts.next()?.to_owned();
        let (namespace, pid) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
        parts.next().is_none().then_some(Writer { boot, namespace, pid })
    }

    fn text(&self) -> String {
        format!("{}.{}.{}", self.boot, self.namespace, self.pid)
    }

    /// Whether this writer is known to have exited, as seen from the process `own`. Pid reuse only delays detection.
    fn is_dead(&self, own: &Writer) -> bool {
        let judged = (&self.boot, self.namespace) == (&own.boot, own.namespace);
        judged && Pid::from_raw(self.pid).is_some_and(|pid| test_kill_process(pid) == Err(Errno::SRCH))
    }
}

pub(super) fn name() -> String {
    let random = Uuid::new_v4().simple();
    match &*THIS_PROCESS {
        Some(own) => format!("{TEMPORARY}{}-{random}", own.text()),
        None => format!("{TEMPORARY}{random}"),
    }
}

/// Whether a temporary file was left by a crash, given its name and the time since its last write.
pub(super) fn is_abandoned(name: &str, age: Option<Duration>) -> bool {
    if age.is_some_and(|age| age > ABANDONED_AFTER) {
        return true;
    }
    match (Writer::parse(name), &*THIS_PROCESS) {
        (Some(writer), Some(own)) => writer.is_dead(own),
        _ => false,
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Returns a temporary file name whose writer is a local process that has exited.
    pub(in crate::local) fn name_of_a_dead_writer() -> String {
        let mut child = std::process::Command::new("true").spawn().unwrap();
        let pid = i32::try_from(child.id()).unwrap();
        child.wait().unwrap();
        named(&Writer { pid, ..THIS_PROCESS.clone().unwrap() })
    }

    fn named(writer: &Writer) -> String {
        format!("{TEMPORARY}{}-{}", writer.text(), Uuid::new_v4().simple())
    }

    #[test]
    fn a_writer_counts_as_dead_only_when_certain() {
        let own = THIS_PROCESS.clone().unwrap();
        assert_eq!(Writer::parse(&name()), Some(own.clone()));
        assert!(!is_abandoned(&name(), None), "this process lives");
        let dead = name_of_a_dead_writer();
        assert!(is_abandoned(&dead, None));
        let writer = Writer::parse(&dead).unwrap();
        let young = Some(ABANDONED_AFTER);
        // Only age counts for the same pid on another machine or boot, or in another container, and for a live pid.
        let elsewhere = Writer { boot: "0".repeat(32), ..writer.clone() };
        let container = Writer { namespace: own.namespace + 1, ..writer.clone() };
        for other in [elsewhere, container, Writer { pid: 1, ..writer.clone() }] {
            assert!(!is_abandoned(&named(&other), young), "{other:?}");
            assert!(is_abandoned(&named(&other), Some(ABANDONED_AFTER + Duration::from_secs(1))));
        }
        for strange in [".coffer-tmp-1", ".coffer-tmp-0123-4", ".coffer-tmp-a.b.c-d", ".coffer-tmp-a.1.2.3-d"] {
            assert!(!is_abandoned(strange, young), "{strange}");
        }
        assert!(name().len() < 200);
    }

    #[test]
    fn the_packaged_units_do_not_hide_the_boot_id() {
        for unit in [
            include_str!("../../../deploy/systemd/coffer-broker.service"),
            include_str!("../../../deploy/systemd/coffer-be.service"),
            include_str!("../../../deploy/systemd/coffer-fe.service"),
        ] {
            assert!(!unit.contains("ProcSubset=pid"), "{unit}");
        }
    }
}
