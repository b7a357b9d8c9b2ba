//! Runs external tools that transfer files to the same storage, for comparison.

mod hdfs;
mod local;
pub(crate) mod restic;
mod s3;

use crate::files::Amount;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};
use coffer_store::Store;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use tempfile::NamedTempFile;
use tokio::process::Command;

/// The default of s5cmd's `--numworkers`.
const S5CMD_WORKERS: usize = 256;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    Up,
    Down,
}

type Arguments = fn(call: &Call<'_>) -> Vec<String>;

#[derive(Debug, Clone, Copy)]
pub(crate) struct PeerOptions<'a> {
    pub(crate) location: &'a str,
    pub(crate) properties: &'a [(String, String)],
    /// Directories to search for tools before PATH.
    pub(crate) peers_dir: &'a [PathBuf],
}

/// An external tool.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) name: String,
    program: PathBuf,
    /// The tool's environment variables. Credentials go here, because other local users can read command arguments.
    environment: Vec<(String, String)>,
    /// The storage location in the tool's syntax.
    location: String,
    arguments: Arguments,
    /// Whether the files are so few that the tool should move several parts of each at a time.
    pub(crate) splits_files: bool,
}

#[derive(Debug)]
struct Call<'a> {
    way: Direction,
    local: &'a Path,
    /// The remote folder, including the location.
    remote: String,
    streams: usize,
    splits_files: bool,
}

/// Set up the named tools for the location's storage type.
pub(crate) fn find(names: &[String], args: &PeerOptions<'_>) -> Result<Vec<Peer>> {
    let scheme = args.location.split("://").next().unwrap_or_default();
    names
        .iter()
        .filter(|name| !name.is_empty())
        .map(|name| match scheme {
            "s3" => s3::peer(name, args),
            "file" => local::peer(name, args),
            "hdfs" => hdfs::peer(name, args),
            _ => Err(Error::not_supported(format!("no peer is known for the location '{}'", args.location))),
        })
        .collect()
}

fn program(name: &str, args: &PeerOptions<'_>) -> Result<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let dirs = args.peers_dir.iter().cloned().chain(std::env::split_paths(&path));
    let found = dirs.map(|dir| dir.join(name)).find(|file| file.is_file()).ok_or_else(|| {
        Error::not_found(format!(
            "program {name} is not there: tests/servers/peers DIR installs those of Python, tests/servers/hdfs up --dir DIR \
             makes hdfs; --peers-dir DIR/bin"
        ))
    })?;
    // The program runs in another working directory, so its path must be absolute.
    std::path::absolute(&found).context(|| found.display().to_string())
}

/// Arguments for rclone. They are the same for every storage type, which is configured through the environment.
fn rclone(call: &Call<'_>) -> Vec<String> {
    let local = call.local.display().to_string();
    let paths = match call.way {
        Direction::Up => [local, call.remote.clone()],
        Direction::Down => [call.remote.clone(), local],
    };
    let transfers = call.streams.to_string();
    let options = ["copy", "--transfers", &transfers, "--checkers", &transfers];
    let parts = ["--multi-thread-streams", &transfers, "--s3-upload-concurrency", &transfers];
    let parts = parts.into_iter().chain(["--multi-thread-chunk-size=8M", "--s3-chunk-size=8M"]);
    options.into_iter().chain(parts.filter(|_| call.splits_files)).map(str::to_owned).chain(paths).collect()
}

impl Peer {
    /// The numbers of parallel transfers to try, in ascending order.
    pub(crate) fn stream_choices(&self, offered: &[usize]) -> Vec<usize> {
        let offered = offered.iter().map(|streams| (*streams).max(1));
        let mut choices: Vec<usize> = match self.name.as_str() {
            // A disk may be fastest with few writers.
            "cp" => offered.chain([1, 2, 4]).collect(),
            "rclone" if self.local_storage().is_some() => offered.chain([4]).collect(),
            "s5cmd" => offered.chain([S5CMD_WORKERS]).collect(),
            _ => offered.collect(),
        };
        choices.sort_unstable();
        choices.dedup();
        choices
    }

    /// The storage's directory if it is local, where an upload is durable only after a sync.
    pub(crate) fn local_storage(&self) -> Option<&Path> {
        self.location.starts_with('/').then_some(Path::new(&self.location))
    }

    /// Run the setup that the first upload to a folder needs. It is not timed.
    pub(crate) async fn prepare(&self, folder: &str) -> Result<()> {
        if self.name == "restic" {
            self.execute(restic::init(&self.remote(folder)), Path::new(".")).await?;
        }
        Ok(())
    }

    /// Uploads the directory `local` to `folder`, or downloads `folder` into `local`. Returns the standard output.
    pub(crate) async fn call(&self, way: Direction, local: &Path, folder: &str, streams: usize) -> Result<String> {
        let local = std::path::absolute(local).context(|| local.display().to_string())?;
        let call = Call { way, local: &local, remote: self.remote(folder), streams, splits_files: self.splits_files };
        if self.name == "cp" && streams > 1 {
            return local::parallel_cp(self, &call).await.map(|()| String::new());
        }
        let mut command = self.command((self.arguments)(&call), &local);
        let is_awscli = matches!(self.name.as_str(), "awscli" | "aws");
        let config: Option<NamedTempFile> = is_awscli.then(|| s3::awscli_config(streams)).transpose()?;
        if let Some(config) = &config {
            command.env("AWS_CONFIG_FILE", config.path());
        }
        self.output(command).await
    }

    /// Fails unless the upload that printed `output` left the `credited` files in `folder`.
    pub(crate) async fn check_upload(
        &self,
        store: &dyn Store,
        folder: &str,
        credited: Amount,
        output: &str,
    ) -> Result<()> {
        let stored = Amount::stored(store, folder).await?;
        if self.name == "restic" {
            return restic::check_backup(credited, output, stored);
        }
        credited.require(&format!("the upload of {}", self.name), stored)
    }

    /// The address of `folder` in this program's syntax.
    pub(crate) fn remote(&self, folder: &str) -> String {
        format!("{}/{folder}", self.location)
    }

    /// Run the program in the directory `local`, with the storage's credentials in its environment. Returns the
    /// standard output.
    pub(crate) async fn execute(&self, arguments: Vec<String>, local: &Path) -> Result<String> {
        self.output(self.command(arguments, local)).await
    }

    fn command(&self, arguments: Vec<String>, local: &Path) -> Command {
        let mut command = Command::new(&self.program);
        // Run in `local`, so that restic, which stores paths as given, can back up the short path `.`.
        command.args(arguments).envs(self.environment.iter().cloned()).current_dir(local);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        command
    }

    async fn output(&self, mut command: Command) -> Result<String> {
        let output = command.output().await.context(|| format!("run {}", self.program.display()))?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        let said = String::from_utf8_lossy(&output.stderr);
        let last = said.lines().rev().find(|line| !line.trim().is_empty()).unwrap_or_default();
        Err(Error::unavailable(format!("{} ended with {}: {last}", self.name, output.status)))
    }
}
