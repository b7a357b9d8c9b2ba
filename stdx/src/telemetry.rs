//! Logging: one line per event on standard error, filtered by `COFFER_LOG` or the configured level. Control characters,
//! which user data may contain, are escaped. Under systemd each line starts with its priority, so that `journalctl -p
//! err` finds errors.

pub use crate::compat::in_telemetry::*;
use crate::options::Text;
use crate::{Error, Result};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::sync::OnceLock;
use tracing::{Level, Metadata};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::MakeWriter;

/// Replaces the active log filter. Set once logging has started.
static RELOAD_FILTER: OnceLock<Box<dyn Fn(EnvFilter) -> bool + Send + Sync>> = OnceLock::new();

/// Where and how to log. All fields have defaults.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LogConfig {
    /// `error`, `warn`, `info`, `debug`, `trace`, or a filter such as `info,coffer_be=debug`.
    pub level: Text,
    /// `text` or `json`.
    pub format: LogFormat,
}

impl Default for LogConfig {
    fn default() -> LogConfig {
        LogConfig { level: Text::new("info"), format: LogFormat::Text }
    }
}

/// The format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

impl LogConfig {
    /// Validates the log level.
    pub fn check(&self) -> Result<()> {
        filter(&self.level.get()).map(|_| ())
    }

    /// Applies the currently configured level, overriding any `COFFER_LOG` from startup.
    pub fn apply(&self) -> Result<()> {
        let filter = filter(&self.level.get())?;
        match RELOAD_FILTER.get() {
            Some(refilter) if !refilter(filter) => Err(Error::bug("nobody writes logs any more")),
            _ => Ok(()),
        }
    }
}

/// Suppresses hdfs-native's warning about a file close whose response was lost; the HDFS store handles that case.
const QUIET: &str = "hdfs_native::file=error";

fn filter(level: &str) -> Result<EnvFilter> {
    EnvFilter::try_new(format!("{QUIET},{level}"))
        .map_err(|error| Error::invalid(format!("option 'log.level' = '{level}': {error}")))
}

/// Start logging. The environment variable `COFFER_LOG` overrides the configured level.
pub fn start(config: &LogConfig) {
    let level = std::env::var("COFFER_LOG").unwrap_or_else(|_| config.level.get());
    let filter = filter(&level).unwrap_or_else(|_| EnvFilter::new("info"));
    let output = Output { journal: is_journal() };
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(output).with_ansi(false);
    // If tests initialise twice in one process, the first subscriber stays.
    match config.format {
        LogFormat::Text => {
            let builder = builder.with_filter_reloading();
            let handle = builder.reload_handle();
            if builder.try_init().is_ok() {
                let _ = RELOAD_FILTER.set(Box::new(move |filter| handle.reload(filter).is_ok()));
            }
        }
        LogFormat::Json => {
            let builder = builder.json().with_filter_reloading();
            let handle = builder.reload_handle();
            if builder.try_init().is_ok() {
                let _ = RELOAD_FILTER.set(Box::new(move |filter| handle.reload(filter).is_ok()));
            }
        }
    }
}

/// Prints a fatal error to standard error, whether or not logging has started.
pub fn print_fatal(text: &str) {
    let priority = if is_journal() { priority(Level::ERROR) } else { "" };
    // There is nowhere to report a failure to write to standard error.
    let _ = writeln!(io::stderr(), "{priority}{text}");
}

/// Whether standard error goes to the systemd journal, whose device and inode are in `JOURNAL_STREAM`.
fn is_journal() -> bool {
    let Ok(stream) = std::env::var("JOURNAL_STREAM") else { return false };
    std::fs::metadata("/proc/self/fd/2").is_ok_and(|seen| stream == format!("{}:{}", seen.dev(), seen.ino()))
}

/// The journal's priority prefix for a level (sd-daemon(3)).
fn priority(level: Level) -> &'static str {
    match level {
        Level::ERROR => "<3>",
        Level::WARN => "<4>",
        Level::INFO => "<6>",
        Level::DEBUG | Level::TRACE => "<7>",
    }
}

struct Output {
    journal: bool,
}

impl<'a> MakeWriter<'a> for Output {
    type Writer = Lines<io::Stderr>;

    fn make_writer(&'a self) -> Self::Writer {
        Lines(io::stderr(), "")
    }

    fn make_writer_for(&'a self, event: &Metadata<'_>) -> Self::Writer {
        Lines(io::stderr(), if self.journal { priority(*event.level()) } else { "" })
    }
}

/// A writer that outputs each log event (one `write` call) as a single line, prefixed with the second field.
struct Lines<W>(W, &'static str);

impl<W: Write> Write for Lines<W> {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        match self.1 {
            "" => self.0.write_all(&one_line(event)),
            // Use a single write, so that lines from other threads do not interleave.
            priority => self.0.write_all(&[priority.as_bytes(), &one_line(event)].concat()),
        }
        .map(|()| event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Escapes an event's control characters, except tabs and the final newline.
fn one_line(event: &[u8]) -> Cow<'_, [u8]> {
    let (text, end) = event.strip_suffix(b"\n").map_or((event, &b""[..]), |text| (text, b"\n"));
    let control = |byte: &u8| byte.is_ascii_control() && *byte != b'\t';
    if !text.iter().any(control) {
        return Cow::Borrowed(event);
    }
    let mut line = Vec::with_capacity(event.len() + 16);
    for byte in text {
        if control(byte) { line.extend(byte.escape_ascii()) } else { line.push(*byte) }
    }
    line.extend(end);
    Cow::Owned(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_level_is_rejected() {
        let at = |level: &str| LogConfig { level: Text::new(level), ..LogConfig::default() };
        assert_eq!(at("info,coffer_be=debug").check(), Ok(()));
        assert!(at("coffer_be=loud").check().unwrap_err().message().contains("'log.level' = 'coffer_be=loud'"));
        // Applying a level works both before and after logging starts.
        assert_eq!(at("debug").apply(), Ok(()));
        assert!(at("coffer_be=loud").apply().is_err());
        start(&at("warn"));
        assert_eq!(at("debug").apply(), Ok(()));
        assert!(tracing::enabled!(tracing::Level::DEBUG) && !tracing::enabled!(tracing::Level::TRACE));
    }

    #[test]
    fn journal_lines_carry_their_priority() {
        let mut out = Lines(Vec::new(), priority(Level::ERROR));
        out.write_all(b"broken\n").unwrap();
        assert_eq!(out.0, b"<3>broken\n");
    }

    #[test]
    fn control_characters_cannot_break_a_log_line() {
        let mut out = Lines(Vec::new(), "");
        for event in ["plain \u{fc}\ttext\n", "'\0\u{1b}[1m' is\nnot a value\r\n"] {
            out.write_all(event.as_bytes()).unwrap();
        }
        let wanted = "plain \u{fc}\ttext\n'\\x00\\x1b[1m' is\\nnot a value\\r\n";
        assert_eq!(String::from_utf8(out.0).unwrap(), wanted);
    }
}
