//! `--metrics-file`: the result of a run in Prometheus' text format, for the node exporter's textfile collector.

use super::run::Report;
use crate::repository::Verdict;
use coffer_stdx::Result;
use coffer_stdx::error::Context;
use std::fs::Permissions;
use std::io::{Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

const NEWEST_BACKUP: &str = "coffer_native_newest_backup_timestamp_seconds";
const LAST_RUN: &str = "coffer_native_last_run_timestamp_seconds";
const EXIT_CODE: &str = "coffer_native_last_run_exit_code";
const MAX_FILE_BYTES: u64 = 16 << 20;

fn label(name: &str, value: &str) -> String {
    format!("{name}=\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"))
}

/// Replaces the file in one step. A run that ended without a `report` keeps the backup times of the one before.
pub(super) fn write(path: &Path, report: Option<&Report>, verdict: Verdict) -> Result<()> {
    let run = label("run", &path.file_stem().unwrap_or_default().to_string_lossy());
    let backups = report.map_or_else(
        || earlier_backups(path),
        |report| {
            let sample = |(database, time_ms): (&String, &Option<u64>)| {
                let (source, database) = (label("source", &report.repository), label("database", database));
                format!("{NEWEST_BACKUP}{{{run},{source},{database}}} {}\n", time_ms.unwrap_or(0) / 1_000)
            };
            report.newest_backup_ms.iter().map(sample).collect()
        },
    );
    let gauges = [
        (NEWEST_BACKUP, "When the newest sound backup in the vault was taken; 0 if there is none.", backups),
        (
            LAST_RUN,
            "When the last run ended.",
            format!("{LAST_RUN}{{{run}}} {}\n", coffer_stdx::time::now_ms() / 1_000),
        ),
        (EXIT_CODE, "The exit code of the last run.", format!("{EXIT_CODE}{{{run}}} {}\n", verdict as u8)),
    ];
    let text =
        gauges.map(|(name, help, samples)| format!("# HELP {name} {help}\n# TYPE {name} gauge\n{samples}")).concat();
    replace(path, &text).context(|| format!("write --metrics-file {}", path.display()))
}

/// Empty if the file cannot be read.
fn earlier_backups(path: &Path) -> String {
    let text = std::fs::File::open(path).and_then(|file| std::io::read_to_string(file.take(MAX_FILE_BYTES)));
    text.unwrap_or_default()
        .split_inclusive('\n')
        .filter(|line| line.starts_with(NEWEST_BACKUP) && line.ends_with('\n'))
        .collect()
}

fn replace(path: &Path, text: &str) -> std::io::Result<()> {
    if path.metadata().is_ok_and(|found| !found.is_file()) {
        return Err(std::io::Error::other("it is not a regular file"));
    }
    let mut file = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(path))?;
    file.as_file().set_permissions(Permissions::from_mode(0o644))?;
    file.write_all(text.as_bytes())?;
    file.as_file().sync_all()?;
    Ok(file.persist(path).map(drop)?)
}
