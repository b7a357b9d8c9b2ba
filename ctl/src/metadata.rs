//! `cofferctl metadata export`: stores the metadata image of a running cluster.
//!
//! The file gets its name only after it is synced and has been read back. Older exports are deleted after that, and last the
//! cluster records the export. A crash leaves at most a temporary file, which a later run with `--keep` deletes.

use crate::cli::{MetadataExportArgs, Output};
use crate::repository::size;
use crate::screen;
use crate::sql::{Login, Session, is_unknown_proc_path};
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result, fsx};
use std::fs::File;
use std::io::{Read, Seek, Write};
use std::path::Path;
use std::time::Duration;

/// An image ends with a section of this size, and that with the BLAKE3 of all bytes before the section.
const END_BYTES: u64 = 49;
const NOT_SUPPORTED: u16 = 1235;
const SILENCE_LIMIT: Duration = Duration::from_secs(120);
const TEMPORARY_PREFIX: &str = ".coffer-export-";
const ABANDONED_AFTER: Duration = Duration::from_secs(3_600);
const NAME_END: &str = "%Y%m%dT%H%M%S%.3fZ.image";

pub(crate) async fn export(args: &MetadataExportArgs) -> Result<()> {
    let login = args.cluster.login()?;
    let mut session = Session::new(login.clone());
    let series = in_time(series(&mut session)).await?;
    let name = format!("{series}{}", jiff::Timestamp::now().strftime(NAME_END));
    let path =
        std::path::absolute(args.to.clone().unwrap_or_else(|| args.dir.clone().unwrap_or_default().join(&name)))?;
    let (dir, shown) = (path.parent().unwrap_or(&path), path.display());
    if !dir.is_dir() {
        return Err(Error::invalid(format!(
            "cannot export to {}: there is no such folder; create or mount it",
            dir.display()
        )));
    }
    if path.symlink_metadata().is_ok() {
        return Err(Error::invalid(format!("cannot export to {shown}: it exists; choose another name")));
    }
    let mut file = tempfile::Builder::new()
        .prefix(TEMPORARY_PREFIX)
        .tempfile_in(dir)
        .context(|| format!("create a file in {}", dir.display()))?;
    let bytes = download(login, file.as_file_mut()).await.context(|| format!("export to {shown}"))?;
    file.persist_noclobber(&path).map_err(|failed| failed.error).context(|| format!("create {shown}"))?;
    fsx::sync_dir(dir)?;
    screen::line(&match args.output {
        Output::Text => format!("exported the metadata to {shown} ({})", size(bytes)),
        Output::Json => format!("{:#}", serde_json::json!({ "path": shown.to_string(), "bytes": bytes })),
    });
    if let Some(keep) = args.keep {
        expire(dir, &series, &name, keep.into()).context(|| format!("delete older exports in {}", dir.display()))?;
    }
    in_time(session.query("ADMIN CONFIRM METADATA EXPORT"))
        .await
        .map(drop)
        .context(|| "the file is complete, but the cluster has not recorded the export".to_owned())
}

async fn in_time<T>(step: impl Future<Output = Result<T>>) -> Result<T> {
    let silent =
        |_| Error::timeout(format!("the frontend has not answered for {} s; try another", SILENCE_LIMIT.as_secs()));
    tokio::time::timeout(SILENCE_LIMIT, step).await.map_err(silent)?
}

/// How the file names of this cluster begin. A new or recovered cluster must not expire the exports that it may yet need.
async fn series(session: &mut Session) -> Result<String> {
    let rows =
        session.query("SHOW PROC '/metadata_export'").await.map_err(|error| match is_unknown_proc_path(&error) {
            true => Error::not_supported(
                "cannot export: the leader runs an earlier release. Upgrade it, or use `coffer-fe export`",
            ),
            false => error,
        })?;
    let row = rows.first().ok_or_else(|| Error::bug("the cluster has not named itself"))?;
    let cluster = String::from_iter(row.get("ClusterId").chars().filter(char::is_ascii_alphanumeric).take(12));
    Ok(format!("metadata-{cluster}-{}-", row.number("RecoveryEpoch")?))
}

async fn download(login: Login, file: &mut File) -> Result<u64> {
    let mut rows =
        in_time(Session::new(login).stream("ADMIN EXPORT METADATA")).await.map_err(|error| match error.number() {
            NOT_SUPPORTED => Error::not_supported("this frontend runs an earlier release; connect to an upgraded one"),
            _ => error,
        })?;
    while let Some(row) = in_time(rows.next()).await? {
        row.values().flatten().try_for_each(|bytes| file.write_all(bytes))?;
    }
    file.sync_all()?;
    let (bytes, mut end) = (file.stream_position()?, Vec::new());
    file.rewind()?;
    let hash = blake3::Hasher::new().update_reader((&*file).take(bytes.saturating_sub(END_BYTES)))?.finalize();
    file.read_to_end(&mut end)?;
    end.ends_with(hash.as_bytes())
        .then_some(bytes)
        .ok_or_else(|| Error::corrupt("the received image does not match its checksum; try again"))
}

/// Names that sort after the `newest` come from a concurrent run or a wrong clock. They stay, and do not count.
fn expire(dir: &Path, series: &str, newest: &str, keep: usize) -> Result<()> {
    let mut older = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        let (name, Ok(found)) = (entry.file_name().to_string_lossy().into_owned(), entry.metadata()) else { continue };
        let is_own =
            name.strip_prefix(series).is_some_and(|end| jiff::civil::DateTime::strptime(NAME_END, end).is_ok());
        if found.is_file() && is_own && name.as_str() < newest {
            older.push(entry.path());
        } else if found.is_file()
            && name.starts_with(TEMPORARY_PREFIX)
            && found.modified()?.elapsed().is_ok_and(|age| age > ABANDONED_AFTER)
        {
            fsx::remove(&entry.path())?;
        }
    }
    older.sort();
    older.iter().rev().skip(keep - 1).try_for_each(|path| fsx::remove(path))
}
