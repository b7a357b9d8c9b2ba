//! Runs cp, rclone and restic against a local directory.

use super::{Call, Direction, Peer, PeerOptions, program, restic};
use crate::files::{Files, cp_arguments, cp_reflink};
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};
use futures::future::try_join_all;
use std::path::Path;

/// Keeps a command line within the system's limit.
const FILES_PER_CP: usize = 2_000;

pub(super) fn peer(name: &str, place: &PeerOptions<'_>) -> Result<Peer> {
    let arguments: super::Arguments = match name {
        "cp" => cp,
        "rclone" => super::rclone,
        "restic" => restic::arguments,
        other => {
            return Err(Error::not_supported(format!("peer '{other}' is unknown for a directory: cp, rclone, restic")));
        }
    };
    Ok(Peer {
        splits_files: false,
        name: name.to_owned(),
        program: program(name, place)?,
        // restic requires a password. It need not be secret, because the data is generated.
        environment: vec![
            ("RESTIC_PASSWORD".to_owned(), "measured".to_owned()),
            ("RCLONE_CONFIG".to_owned(), "/dev/null".to_owned()),
        ],
        location: place.location.trim_start_matches("file://").trim_end_matches('/').to_owned(),
        arguments,
    })
}

fn source_and_target<'a>(call: &'a Call<'_>) -> (&'a Path, &'a Path) {
    match call.way {
        Direction::Up => (call.local, Path::new(&call.remote)),
        Direction::Down => (Path::new(&call.remote), call.local),
    }
}

fn cp(call: &Call<'_>) -> Vec<String> {
    let (from, to) = source_and_target(call);
    cp_arguments(from, to)
}

/// Runs one cp per stream, each with about the same share of the bytes.
pub(super) async fn parallel_cp(cp: &Peer, call: &Call<'_>) -> Result<()> {
    let (from, to) = source_and_target(call);
    let mut files = Vec::new();
    for path in Files::find(&[from.to_owned()])?.paths {
        let name = path.strip_prefix(from).unwrap_or(&path);
        // cp fails if another one creates the same directory at the same moment.
        let folder = to.join(name.parent().unwrap_or(Path::new("")));
        std::fs::create_dir_all(&folder).context(|| format!("create {}", folder.display()))?;
        let bytes = std::fs::metadata(&path).context(|| format!("look at {}", path.display()))?.len();
        files.push((bytes, name.display().to_string()));
    }
    let target = to.display().to_string();
    let options = &[cp_reflink(from), "--parents", "-t", target.as_str(), "--"].map(str::to_owned);
    let copies = shares(files, call.streams).into_iter().map(|share| async move {
        for names in share.chunks(FILES_PER_CP) {
            cp.execute(options.iter().chain(names).cloned().collect(), from).await?;
        }
        Ok::<(), Error>(())
    });
    try_join_all(copies).await?;
    Ok(())
}

/// Gives each file, from the largest down, to the share with the fewest bytes.
fn shares(mut files: Vec<(u64, String)>, count: usize) -> Vec<Vec<String>> {
    files.sort_unstable();
    let mut shares: Vec<(u64, Vec<String>)> = vec![(0, Vec::new()); count];
    for (bytes, name) in files.into_iter().rev() {
        if let Some((total, names)) = shares.iter_mut().min_by_key(|share| share.0) {
            *total += bytes;
            names.push(name);
        }
    }
    shares.into_iter().map(|(_, names)| names).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_have_about_the_same_bytes() {
        let files = [2_u64, 9, 3, 4].map(|bytes| (bytes, bytes.to_string())).to_vec();
        assert_eq!(shares(files, 2), [vec!["9"], vec!["4", "3", "2"]]);
    }
}
