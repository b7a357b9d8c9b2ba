//! The audit log: one JSON line per statement, in dedicated files.
//!
//! At its size limit `audit.log` is rotated to `audit.log.1`, that file to `.2`, and so on; the oldest is deleted. A
//! dedicated thread writes the lines, so a slow disk does not slow statements. When its queue is full, lines are
//! dropped and counted (`coffer_fe_audit_dropped_total`). Lines are flushed immediately but not synced: a machine crash
//! may lose the last ones, and a process crash loses the queued ones.
//!
//! Secrets in statements are masked here. Failed logins are rate-limited, so that an unauthenticated client cannot push
//! out other lines.

use crate::metrics::Metrics;
use coffer_fe_meta::error::{Context, Error, Result};
use coffer_fe_sql::mask::{masked_head, masked_statement};
use coffer_stdx::time::now_ms;
use coffer_table::calendar;
use serde_json::json;
use std::fs::{File, OpenOptions};
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

const FILE_BYTES: u64 = 64 << 20;
const OLD_FILES: usize = 9;
const QUEUE_LINES: usize = 4_096;
/// Maximum bytes logged of a statement.
const STATEMENT_BYTES: usize = 4_096;
/// Maximum bytes logged of a user or database name.
const NAME_BYTES: usize = 256;
/// Maximum failed logins logged per minute. Further ones are dropped and counted.
const LOGINS_PER_MINUTE: u32 = 120;
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, Default)]
pub struct Record<'a> {
    /// `statement`, `login` or `load`.
    pub kind: &'a str,
    pub user: &'a str,
    /// The address of the client.
    pub host: &'a str,
    /// The connection id; 0 for HTTP.
    pub connection: u32,
    pub database: Option<&'a str>,
    /// The statement as received. The audit log masks its secrets.
    pub statement: &'a str,
    /// Time from the statement's arrival to its completion.
    pub took: Duration,
    pub error: Option<&'a Error>,
    /// Rows sent or written.
    pub rows: u64,
}

/// A handle to the audit log. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Audit {
    lines: Option<SyncSender<String>>,
    metrics: Option<Metrics>,
    logins: Arc<Mutex<LoginRateLimit>>,
}

#[derive(Debug, Default)]
struct LoginRateLimit {
    minute: u64,
    taken: u32,
}

impl LoginRateLimit {
    fn take(&mut self, now_ms: u64) -> bool {
        let minute = now_ms / 60_000;
        let taken = if minute == self.minute { self.taken.saturating_add(1) } else { 1 };
        *self = LoginRateLimit { minute, taken };
        taken <= LOGINS_PER_MINUTE
    }
}

impl Audit {
    /// An audit log that discards every record.
    pub fn off() -> Audit {
        Audit { lines: None, metrics: None, logins: Arc::default() }
    }

    /// Starts writing to files in `dir`. The writer thread ends when the last clone is dropped.
    #[expect(clippy::disallowed_methods, reason = "simulations turn the audit log off")]
    pub fn start(dir: &Path, metrics: Metrics) -> Result<Audit> {
        let files = Files::open(dir, FILE_BYTES)?;
        let (sender, receiver) = sync_channel(QUEUE_LINES);
        std::thread::Builder::new()
            .name("audit".to_owned())
            .spawn(move || write_all(files, &receiver))
            .context(|| "start the writer of the audit log")?;
        Ok(Audit { lines: Some(sender), metrics: Some(metrics), logins: Arc::default() })
    }

    /// Queues a record, or drops and counts it if it exceeds the queue or the login rate limit.
    pub fn write(&self, record: &Record<'_>) {
        let Some(lines) = &self.lines else { return };
        let now_ms = now_ms();
        let is_wanted =
            record.kind != "login" || self.logins.lock().unwrap_or_else(PoisonError::into_inner).take(now_ms);
        let is_queued = is_wanted && lines.try_send(line(record, now_ms)).is_ok();
        if !is_queued && let Some(metrics) = &self.metrics {
            metrics.audit_dropped.inc();
        }
    }
}

fn line(record: &Record<'_>, now_ms: u64) -> String {
    let micros = i64::try_from(now_ms.saturating_mul(1_000)).unwrap_or(i64::MAX);
    let outcome = record.error.map_or("ok", |error| error.kind().name());
    let mut fields = json!({
        "time": calendar::format_datetime(micros, 3),
        "kind": record.kind,
        "user": name(record.user),
        "host": record.host,
        "outcome": outcome,
    });
    if let Some(error) = record.error {
        fields["error"] = masked_head(error.message(), STATEMENT_BYTES).into();
        fields["code"] = error.number().into();
    }
    if record.kind != "login" {
        fields["connection"] = record.connection.into();
        fields["database"] = record.database.map(name).into();
        let parses = || record.error.is_none() || coffer_fe_sql::parse_to_run(record.statement).is_ok();
        fields["statement"] = masked_statement(record.statement, STATEMENT_BYTES, parses).into();
        fields["ms"] = (record.took.as_micros() as f64 / 1_000.0).into();
        fields["rows"] = record.rows.into();
    }
    fields.to_string()
}

fn name(name: &str) -> &str {
    &name[..name.floor_char_boundary(NAME_BYTES)]
}

struct Files {
    dir: PathBuf,
    file: BufWriter<File>,
    bytes: u64,
    limit: u64,
}

impl Files {
    fn open(dir: &Path, limit: u64) -> Result<Files> {
        std::fs::create_dir_all(dir).context(|| format!("make the directory of the audit log {}", dir.display()))?;
        let path = dir.join("audit.log");
        let open = OpenOptions::new().create(true).append(true).open(&path);
        let file = open.context(|| format!("open the audit log {}", path.display()))?;
        let bytes = file.metadata().context(|| format!("look at {}", path.display()))?.len();
        Ok(Files { dir: dir.to_owned(), file: BufWriter::new(file), bytes, limit })
    }

    fn put(&mut self, line: &str) -> Result<()> {
        let is_full = self.bytes > 0 && self.bytes + line.len() as u64 >= self.limit;
        let rotated = if is_full { self.rotate() } else { Ok(()) };
        // If rotation failed, keep appending to the old file rather than lose the line.
        self.bytes += line.len() as u64 + 1;
        writeln!(self.file, "{line}").context(|| "write the audit log")?;
        rotated
    }

    fn rotate(&mut self) -> Result<()> {
        self.flush()?;
        let path = |n: usize| match n {
            0 => self.dir.join("audit.log"),
            n => self.dir.join(format!("audit.log.{n}")),
        };
        // If `audit.log` is missing, an earlier rotation renamed it but failed to create a new one. Do not rename the
        // older files again.
        let is_there = path(0).try_exists().context(|| format!("look at {}", path(0).display()))?;
        for n in (0..OLD_FILES).rev().filter(|_| is_there) {
            match std::fs::rename(path(n), path(n + 1)) {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                    return Err(error).context(|| format!("rename {}", path(n).display()));
                }
                _ => {}
            }
        }
        *self = Files::open(&self.dir.clone(), self.limit)?;
        Ok(())
    }

    fn flush(&mut self) -> Result<()> {
        self.file.flush().context(|| "write the audit log")
    }
}

fn write_all(mut files: Files, lines: &Receiver<String>) {
    let mut complained: Option<Instant> = None;
    let mut note = |result: Result<()>| {
        if let Err(error) = result
            && complained.is_none_or(|last| last.elapsed() > WARNING_INTERVAL)
        {
            tracing::warn!(%error, "cannot write the audit log");
            complained = Some(Instant::now());
        }
    };
    loop {
        let line = match lines.try_recv() {
            Ok(line) => Ok(line),
            Err(TryRecvError::Empty) => {
                note(files.flush());
                lines.recv()
            }
            Err(TryRecvError::Disconnected) => return note(files.flush()),
        };
        let Ok(line) = line else { return note(files.flush()) };
        note(files.put(&line));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_records_user_statement_and_outcome() {
        let error = coffer_fe_meta::error::unknown_table("t");
        let record = Record {
            kind: "statement",
            user: "eve",
            host: "10.0.0.1",
            connection: 7,
            database: Some("d"),
            statement: "SET PASSWORD = 'hunter2'",
            took: Duration::from_micros(1_500),
            error: Some(&error),
            rows: 3,
        };
        let text = line(&record, 1_709_168_523_999);
        let fields: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(fields["time"], "2024-02-29 01:02:03.999");
        assert_eq!((&fields["user"], &fields["outcome"]), (&json!("eve"), &json!("NOT_FOUND")));
        assert_eq!((&fields["code"], &fields["ms"], &fields["rows"]), (&json!(1051), &json!(1.5), &json!(3)));
        assert_eq!(fields["statement"], "SET PASSWORD = '*XXX'");
        let login = line(&Record { kind: "login", user: "eve", ..Record::default() }, 1);
        assert!(login.contains("\"outcome\":\"ok\"") && !login.contains("statement"), "{login}");
    }

    #[test]
    fn files_are_rotated_and_the_oldest_is_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let mut files = Files::open(dir.path(), 100).unwrap();
        for n in 0..60 {
            files.put(&format!("{n:040}")).unwrap();
        }
        files.flush().unwrap();
        let count = std::fs::read_dir(dir.path()).unwrap().count();
        assert_eq!(count, OLD_FILES + 1);
        let last = std::fs::read_to_string(dir.path().join("audit.log")).unwrap();
        assert!(last.ends_with(&format!("{:040}\n", 59)), "{last}");
        let again = Files::open(dir.path(), 100).unwrap();
        assert_eq!(again.bytes, last.len() as u64);
    }

    #[test]
    fn old_files_are_not_shifted_again_after_a_failed_rotation() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        let mut files = Files::open(dir.path(), 10).unwrap();
        files.put("a long first line").unwrap();
        files.flush().unwrap();
        // Simulate a rotation whose last step failed.
        std::fs::rename(path("audit.log"), path("audit.log.1")).unwrap();
        files.put("next").unwrap();
        files.flush().unwrap();
        assert_eq!(std::fs::read_to_string(path("audit.log.1")).unwrap(), "a long first line\n");
        assert_eq!(std::fs::read_to_string(path("audit.log")).unwrap(), "next\n");
        assert!(!path("audit.log.2").exists());
    }

    #[test]
    fn no_line_is_lost_while_no_new_file_can_be_made() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        let mut files = Files::open(dir.path(), 10).unwrap();
        files.put("a long first line").unwrap();
        // Point the directory at a regular file, so that no log file can be created.
        files.dir = path("file");
        std::fs::write(&files.dir, "").unwrap();
        for line in ["second", "third"] {
            assert!(files.put(line).is_err(), "it says so");
        }
        files.dir = dir.path().to_owned();
        files.put("fourth").unwrap();
        files.flush().unwrap();
        assert_eq!(std::fs::read_to_string(path("audit.log.1")).unwrap(), "a long first line\nsecond\nthird\n");
        assert_eq!(std::fs::read_to_string(path("audit.log")).unwrap(), "fourth\n");
    }

    #[test]
    fn queued_lines_are_written_before_the_writer_ends() {
        let dir = tempfile::tempdir().unwrap();
        let files = Files::open(dir.path(), 1 << 20).unwrap();
        let (sender, receiver) = sync_channel(8);
        sender.send("one".to_owned()).unwrap();
        sender.send("two".to_owned()).unwrap();
        drop(sender);
        write_all(files, &receiver);
        assert_eq!(std::fs::read_to_string(dir.path().join("audit.log")).unwrap(), "one\ntwo\n");
        Audit::off().write(&Record::default());
    }

    #[test]
    fn failed_logins_are_rate_limited_and_truncated() {
        let (sender, lines) = sync_channel(QUEUE_LINES);
        let audit = Audit { lines: Some(sender), ..Audit::off() };
        let user = "x".repeat(100_000);
        (0..1_000).for_each(|_| audit.write(&Record { kind: "login", user: &user, ..Record::default() }));
        audit.write(&Record { kind: "statement", statement: "SELECT 1", ..Record::default() });
        let lines: Vec<String> = lines.try_iter().collect();
        // Allow twice the per-minute limit, since the minute may roll over during the test.
        assert!(lines.len() <= 2 * LOGINS_PER_MINUTE as usize + 1 && lines.iter().all(|line| line.len() < 500));
        assert!(lines.last().unwrap().contains("SELECT 1"));
        let mut used_up = LoginRateLimit { minute: 0, taken: LOGINS_PER_MINUTE };
        assert!(!used_up.take(59_999) && used_up.take(60_000));
    }
}
