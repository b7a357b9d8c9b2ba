//! Test helpers for external dependencies: the servers that `tests/run` provides and describes in variables.
//!
//! A test whose server is missing is skipped, and reported on standard error and in the file named by
//! `COFFER_TEST_SKIPS`, which `tests/run` prints at the end. With `CI=true` the test fails instead.

use std::io::Write;
use std::process::{Command, Stdio};

/// A variable that describes a server, such as `COFFER_TEST_S3_KEY`. If the environment lacks it, it comes from the script
/// that `tests/run` names in `COFFER_TEST_SERVERS`, which starts each server when a test first asks for it.
pub fn server_variable(name: &str) -> Option<String> {
    let from_script = || {
        let mut script = Command::new(std::env::var_os("COFFER_TEST_SERVERS")?);
        String::from_utf8(script.args(["get", name]).stderr(Stdio::inherit()).output().ok()?.stdout).ok()
    };
    std::env::var(name).ok().or_else(from_script).filter(|value| !value.is_empty())
}

/// Returns a [`server_variable`]. If there is none, reports `test` as skipped.
///
/// # Panics
/// With `CI=true`, if the variable is not set.
pub fn server(variable: &str, test: &str) -> Option<String> {
    if let Some(value) = server_variable(variable) {
        return Some(value);
    }
    skip_outside_ci(test, &format!("no server: {variable} is not set (tests/run starts the servers)"));
    None
}

/// The Python interpreter with the drivers that `tests/run` installs, or else the system's.
pub fn python() -> String {
    std::env::var("COFFER_TEST_PYTHON").unwrap_or_else(|_| "python3".to_owned())
}

/// Report the running test as skipped because a program or package is missing.
///
/// # Panics
/// With `CI=true`.
#[track_caller]
pub fn not_installed(what: &str) {
    let file = std::panic::Location::caller().file();
    let test = format!("{file} {}", std::thread::current().name().unwrap_or_default());
    skip_outside_ci(&test, &format!("{what} is not installed (tests/run installs it)"));
}

fn skip_outside_ci(test: &str, reason: &str) {
    assert!(!std::env::var("CI").is_ok_and(|ci| ci == "true"), "{test}: {reason}");
    skip(test, reason);
}

/// Report a test as skipped.
pub fn skip(test: &str, reason: &str) {
    // A failure to report the skip must not fail the test.
    let _ = writeln!(std::io::stderr(), "SKIPPED {test}: {reason}");
    if let Some(path) = std::env::var_os("COFFER_TEST_SKIPS")
        && let Ok(mut file) = std::fs::OpenOptions::new().create(true).append(true).open(path)
    {
        let _ = file.write_all(format!("{test}: {reason}\n").as_bytes());
    }
}

/// The seeds of a seeded test: `0..count`, a tenth of them under `tests/run --quick`, or `COFFER_SIMULATION_SEEDS=FROM..TO`.
///
/// # Panics
/// When that variable is malformed.
pub fn seeds(count: u64) -> std::ops::Range<u64> {
    if let Ok(wanted) = std::env::var("COFFER_SIMULATION_SEEDS") {
        let range = wanted.split_once("..").and_then(|(from, to)| Some(from.parse().ok()?..to.parse().ok()?));
        return range.expect("COFFER_SIMULATION_SEEDS is FROM..TO");
    }
    0..if std::env::var_os("COFFER_TEST_QUICK").is_some() { count.div_ceil(10) } else { count }
}
