//! A real HDFS for tests, started by the script `tests/servers/hdfs`. An HDFS started for a single test always ends
//! with the test process, because the script stops everything when its standard input closes.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Error, Write};
use std::path::PathBuf;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::{Mutex, PoisonError};

/// A running HDFS.
#[derive(Debug)]
pub struct Hdfs {
    facts: BTreeMap<String, String>,
    pipes: Mutex<(ChildStdin, BufReader<ChildStdout>)>,
    child: Child,
}

fn script() -> PathBuf {
    // Read at run time, because a cached test binary may run in a different checkout.
    PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").expect("run by cargo")).join("../tests/servers/hdfs")
}

impl Hdfs {
    /// Start an HDFS for this test alone. `variant` holds the script's arguments, such as `"simple --datanodes 3"`. If
    /// HDFS is not installed, fails in CI; elsewhere reports the test as skipped and returns `None`.
    pub fn start(test: &str, variant: &str) -> std::io::Result<Option<Hdfs>> {
        if !Command::new(script()).arg("installed").status()?.success() {
            let reason = "HDFS is not installed (tests/servers/hdfs install)";
            assert!(!std::env::var("CI").is_ok_and(|ci| ci == "true"), "{test}: {reason}");
            coffer_stdx::testing::skip(test, reason);
            return Ok(None);
        }
        Hdfs::spawn(Command::new(script()).arg("run").args(variant.split(' '))).map(Some)
    }

    /// Attach to the HDFS that `tests/run` provides for all tests, or else start one with one NameNode and one DataNode.
    /// The test must use only its own folder, and cannot stop or reconfigure processes.
    pub fn shared(test: &str) -> std::io::Result<Option<Hdfs>> {
        match coffer_stdx::testing::server_variable("COFFER_TEST_HDFS") {
            Some(dir) => Hdfs::spawn(Command::new(script()).args(["attach", "--dir"]).arg(dir)).map(Some),
            None => Hdfs::start(test, "simple"),
        }
    }

    fn spawn(command: &mut Command) -> std::io::Result<Hdfs> {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let (input, output) = (child.stdin.take(), child.stdout.take());
        let (input, mut output) = (input.expect("piped"), BufReader::new(output.expect("piped")));
        let mut facts = BTreeMap::new();
        loop {
            let mut line = String::new();
            if output.read_line(&mut line)? == 0 {
                return Err(Error::other("HDFS did not start; see the output of its script above"));
            }
            match line.trim_end().split_once('=') {
                Some((name, value)) => drop(facts.insert(name.to_owned(), value.to_owned())),
                None => break,
            }
        }
        Ok(Hdfs { facts, pipes: Mutex::new((input, output)), child })
    }

    /// A value that the script printed about the cluster, such as the address of `nn1`.
    pub fn fact(&self, name: &str) -> &str {
        self.facts.get(name).unwrap_or_else(|| panic!("no {name} in {:?}", self.facts))
    }

    /// Send a command to the script's `run` loop and return its response.
    pub fn tell(&self, command: &str) -> std::io::Result<String> {
        let mut pipes = self.pipes.lock().unwrap_or_else(PoisonError::into_inner);
        let (input, output) = &mut *pipes;
        writeln!(input, "{command}")?;
        let mut answer = String::new();
        output.read_line(&mut answer)?;
        match answer.trim_end().strip_prefix("ok") {
            Some(answer) => Ok(answer.trim().to_owned()),
            None => Err(Error::other(format!("{command}: {answer}"))),
        }
    }

    /// The DataNode files of the finalized blocks whose content begins with `start`.
    pub fn block_files(&self, start: &[u8]) -> std::io::Result<Vec<PathBuf>> {
        let (mut open, mut found) = (vec![PathBuf::from(self.fact("dir")).join("data")], Vec::new());
        while let Some(path) = open.pop() {
            // Ignore read errors, because a DataNode may delete blocks and folders at any time.
            open.extend(std::fs::read_dir(&path).into_iter().flatten().flatten().map(|entry| entry.path()));
            let is_block = path.extension().is_none() && path.to_string_lossy().contains("/blk_");
            if is_block && std::fs::read(&path).is_ok_and(|bytes| bytes.starts_with(start)) {
                found.push(path);
            }
        }
        if found.is_empty() { Err(Error::other("no block starts with these bytes")) } else { Ok(found) }
    }

    /// Create a world-writable folder.
    pub fn folder(&self, path: &str) -> std::io::Result<()> {
        self.tell(&format!("web PUT {path} op=MKDIRS&permission=777")).map(drop)
    }
}

impl Drop for Hdfs {
    fn drop(&mut self) {
        // The script stops by itself when this process exits, but killing it now frees its memory earlier.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
