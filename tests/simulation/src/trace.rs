//! The trace of a run: the test's actions, changes in storage and the processes' logs, each with its virtual time.
//! Also counts outcomes.

use crate::lock;
use crate::os::events;
use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::sync::Mutex;
use tracing::field::Field;
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer};

struct Sink {
    file: File,
    /// The temporary directory, whose name differs from run to run.
    root: String,
}

static SINK: Mutex<Option<Sink>> = Mutex::new(None);
static COUNTS: Mutex<BTreeMap<String, u64>> = Mutex::new(BTreeMap::new());

/// `RUST_LOG` selects the log lines.
pub(crate) fn start(path: &Path, root: &Path) -> std::io::Result<()> {
    *lock(&SINK) = Some(Sink { file: File::create(path)?, root: root.display().to_string() });
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("info,openraft=off"));
    tracing_subscriber::registry().with(filter).with(Logs).init();
    Ok(())
}

pub(crate) fn note(text: fmt::Arguments<'_>) {
    let (now, text) = (events::now(), text.to_string());
    if let Some(sink) = lock(&SINK).as_mut() {
        let line = format!("{}.{:03} {}\n", now / 1_000, now % 1_000, text.replace(&sink.root, ""));
        sink.file.write_all(line.as_bytes()).expect("write the trace");
    }
}

pub(crate) fn count(outcome: impl Into<String>) {
    *lock(&COUNTS).entry(outcome.into()).or_default() += 1;
}

pub(crate) fn counts() -> BTreeMap<String, u64> {
    lock(&COUNTS).clone()
}

struct Logs;

impl<S: tracing::Subscriber> Layer<S> for Logs {
    fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, S>) {
        let mut text = String::new();
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            // Writing to a string cannot fail.
            let _ = match field.name() {
                "message" => write!(text, " {value:?}"),
                name => write!(text, " {name}={value:?}"),
            };
        });
        note(format_args!("{} {}{text}", events::running().machine, event.metadata().level()));
    }
}
