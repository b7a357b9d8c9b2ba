//! Runs s5cmd, rclone, the AWS CLI and restic against an S3 location.

use super::{Call, Direction, Peer, PeerOptions, program, restic};
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};
use tempfile::NamedTempFile;

pub(super) fn peer(name: &str, args: &PeerOptions<'_>) -> Result<Peer> {
    let property = |name: &str| {
        let found = args.properties.iter().find(|(key, _)| key == name).map(|(_, value)| value.clone());
        found.ok_or_else(|| Error::invalid(format!("peers need the property {name}")))
    };
    let (endpoint, key, secret) = (property("s3.endpoint")?, property("s3.access_key")?, property("s3.secret_key")?);
    let region = property("s3.region").unwrap_or_else(|_| "us-east-1".to_owned());
    let bucket = args.location.trim_start_matches("s3://").trim_end_matches('/').to_owned();
    let (program_name, location, arguments): (_, _, super::Arguments) = match name {
        "s5cmd" => ("s5cmd", format!("s3://{bucket}"), s5cmd),
        "rclone" => ("rclone", format!(":s3:{bucket}"), super::rclone),
        "awscli" | "aws" => ("aws", format!("s3://{bucket}"), awscli),
        "restic" => ("restic", format!("s3:{endpoint}/{bucket}"), restic::arguments),
        other => return Err(Error::invalid(format!("peer '{other}' is unknown: s5cmd, rclone, awscli, restic"))),
    };
    let environment = [
        ("AWS_ACCESS_KEY_ID", key.as_str()),
        ("AWS_SECRET_ACCESS_KEY", &secret),
        ("AWS_REGION", &region),
        ("AWS_DEFAULT_REGION", &region),
        ("AWS_ENDPOINT_URL", &endpoint),
        ("S3_ENDPOINT_URL", &endpoint),
        ("RCLONE_CONFIG", "/dev/null"),
        ("RCLONE_S3_PROVIDER", "Ceph"),
        ("RCLONE_S3_ENDPOINT", &endpoint),
        ("RCLONE_S3_REGION", &region),
        ("RCLONE_S3_ACCESS_KEY_ID", &key),
        ("RCLONE_S3_SECRET_ACCESS_KEY", &secret),
        ("RCLONE_S3_NO_CHECK_BUCKET", "true"),
        // restic always encrypts; the password only protects generated data.
        ("RESTIC_PASSWORD", "measured"),
    ];
    let environment = environment.map(|(key, value)| (key.to_owned(), value.to_owned())).to_vec();
    let program = program(program_name, args)?;
    Ok(Peer { name: name.to_owned(), program, environment, location, arguments, splits_files: false })
}

fn s5cmd(call: &Call<'_>) -> Vec<String> {
    let local = call.local.display();
    let paths = match call.way {
        Direction::Up => [format!("{local}/*"), format!("{}/", call.remote)],
        Direction::Down => [format!("{}/*", call.remote), format!("{local}/")],
    };
    let workers = call.streams.to_string();
    let options = ["--log", "error", "--numworkers", &workers, "cp"];
    let parts = ["--concurrency", &workers, "--part-size", "8"].into_iter().filter(|_| call.splits_files);
    options.into_iter().chain(parts).map(str::to_owned).chain(paths).collect()
}

fn awscli(call: &Call<'_>) -> Vec<String> {
    let local = call.local.display().to_string();
    let paths = match call.way {
        Direction::Up => [local, call.remote.clone()],
        Direction::Down => [call.remote.clone(), local],
    };
    ["s3", "cp", "--recursive", "--only-show-errors"].into_iter().map(str::to_owned).chain(paths).collect()
}

/// A configuration file for the AWS CLI, which has no option for its number of parallel requests.
pub(super) fn awscli_config(streams: usize) -> Result<NamedTempFile> {
    let file = NamedTempFile::new().context(|| "create a configuration for the AWS CLI")?;
    let text = format!("[default]\ns3 =\n  max_concurrent_requests = {streams}\n");
    std::fs::write(file.path(), text).context(|| format!("write {}", file.path().display()))?;
    Ok(file)
}
