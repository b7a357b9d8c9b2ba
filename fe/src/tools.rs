//! Offline subcommands of `coffer-fe` for bootstrap and disaster recovery. They work on the metadata directory of a
//! stopped frontend and print what they did.

use clap::Subcommand;
use coffer_fe_cluster::config::Config;
use coffer_fe_meta::catalog::schedule::Schedule;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::jobs::{JobKind, JobRef};
use coffer_fe_meta::state::State;
use coffer_fe_raft::offline::{self, Offline};
use coffer_stdx::secret::{MASK, is_secret_key};
use serde::Serialize;
use serde_json::Value;
use std::io::{BufWriter, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Fields to mask in addition to those whose names mark them as secret.
const HIDDEN: [&str; 2] = ["sha1", "sha256"];

/// An offline subcommand.
#[derive(Debug, Clone, Subcommand)]
pub enum Tool {
    /// Create a new cluster in an empty metadata directory. Other frontends join it through their `helper` option.
    Init,
    /// Print the metadata as JSON, secrets masked. Changes nothing.
    Dump,
    /// Export the metadata to a new file. Repository secrets stay encrypted, so keep the metadata key as well.
    Export {
        /// The file; it must not exist.
        #[arg(long)]
        to: PathBuf,
    },
    /// Create a metadata directory from an exported file. This frontend becomes the cluster's only one. Running jobs
    /// are cancelled and backup schedules paused.
    Import {
        /// A file that `export` wrote.
        #[arg(long)]
        from: PathBuf,
    },
    /// Make this frontend the only one of its cluster, after a majority of the frontends is permanently lost. Changes
    /// that only the lost frontends had are gone. Never start them again with their old metadata directories.
    RecoverSingle {
        /// Confirm that the other frontends are stopped and will not come back.
        #[arg(long)]
        the_other_frontends_are_gone: bool,
    },
}

pub fn run(tool: &Tool, config: &Config, out: impl Write) -> Result<()> {
    let mut out = BufWriter::new(out);
    let dir = &config.meta_dir;
    match tool {
        Tool::Init => init(config, &mut out)?,
        Tool::Dump => dump(&Offline::open(dir)?, &mut out)?,
        Tool::Export { to } => {
            let offline = Offline::open(dir)?;
            let bytes = offline.export(to)?;
            writeln!(out, "exported to {}: {bytes} bytes, up to {}", to.display(), offline.about())?;
        }
        Tool::Import { from } => {
            let offline = offline::import(dir, from, &config.grpc_address())?;
            writeln!(out, "imported into {}: {}", dir.display(), offline.about())?;
            writeln!(out, "start this frontend, then add others; none may start with an older directory")?;
            describe_epoch(offline.state(), &mut out)?;
        }
        Tool::RecoverSingle { the_other_frontends_are_gone } => {
            recover(config, *the_other_frontends_are_gone, &mut out)?;
        }
    }
    Ok(out.flush()?)
}

/// Creates a new cluster. Refuses if the `helper` option is set, or if another OS user owns the metadata directory.
fn init(config: &Config, out: &mut impl Write) -> Result<()> {
    if !config.helper.is_empty() {
        return Err(Error::invalid(format!(
            "config helper: this frontend joins the cluster of {}; just start it, or empty the option to begin a new cluster",
            config.helper
        )));
    }
    let dir = &config.meta_dir;
    let owner = |path: &Path| std::fs::metadata(path).map(|seen| seen.uid());
    if let (Ok(owner), Ok(own)) = (owner(dir), owner(Path::new("/proc/self")))
        && owner != own
    {
        return Err(Error::denied(format!(
            "{} belongs to another user (id {owner}), which the frontend runs as: use runuser -u coffer -- coffer-fe \
             init, with the same options",
            dir.display()
        )));
    }
    let cluster = offline::init_cluster(dir)?;
    writeln!(out, "{} begins cluster {cluster}", dir.display())?;
    Ok(writeln!(out, "start this frontend, then give the accounts root and admin passwords")?)
}

fn recover(config: &Config, confirmed: bool, out: &mut impl Write) -> Result<()> {
    let offline = Offline::open(&config.meta_dir)?;
    writeln!(out, "{}", offline.about())?;
    writeln!(
        out,
        "WARNING: this makes frontend {} the only one of its cluster, with its own copy of the metadata. Changes that \
         only the others had are lost, even acknowledged ones. The others must be stopped, and their metadata \
         directories removed: one that starts with its old directory would form a second cluster with the same \
         backends.",
        config.grpc_address()
    )?;
    if !confirmed {
        return Err(Error::invalid(
            "nothing was changed; pass --the-other-frontends-are-gone once they are permanently stopped",
        ));
    }
    let (before, others) = offline.recover_single(&config.grpc_address())?;
    writeln!(out, "recovered; the previous metadata is kept in {}", before.display())?;
    let others: Vec<String> = others.iter().map(u64::to_string).collect();
    writeln!(out, "frontends left out: {}; add them again with empty directories", others.join(", "))?;
    describe_epoch(Offline::open(&config.meta_dir)?.state(), out)
}

/// Prints the jobs that the new recovery epoch stopped, and the operator's next steps.
fn describe_epoch(state: &State, out: &mut impl Write) -> Result<()> {
    writeln!(
        out,
        "backends will set aside any data that is newer than this metadata; start them first, then see SHOW PROC \"/recovery\""
    )?;
    let now_ms = state.recovery.started_ms();
    let backups = state.backups.values().filter(|job| job.times.finished == now_ms).map(JobRef::Backup);
    let restores = state.restores.values().filter(|job| job.times.finished == now_ms).map(JobRef::Restore);
    let verifications = state.verifications.values().filter(|job| job.times.finished == now_ms).map(JobRef::Verify);
    for job in backups.chain(restores).chain(verifications) {
        writeln!(out, "cancelled {} job {} ({}); submit it again if needed", job.kind().name(), job.id(), job.label())?;
    }
    for database in state.databases.values().filter(|database| database.is_followed() && !database.is_read_only()) {
        writeln!(
            out,
            "WARNING: database {} has had a standby. If it was cut over or promoted since this metadata was saved, both now take \
             writes; set the property read_only here",
            database.name
        )?;
    }
    let is_paused = |schedule: &&Schedule| state.ledger(schedule).is_some_and(|ledger| ledger.is_paused_by_recovery());
    for (at, schedule) in state.schedules.values().filter(is_paused).enumerate() {
        if at == 0 {
            writeln!(out, "backup schedules are paused. Once you have checked the data, resume them:")?;
        }
        writeln!(out, "  RESUME BACKUP SCHEDULE `{}`;", schedule.spec.name.replace('`', "``"))?;
    }
    Ok(())
}

/// Writes the state as one JSON object, serializing one table, load or job at a time to bound memory.
fn dump(offline: &Offline, out: &mut impl Write) -> Result<()> {
    use coffer_fe_meta::catalog::map::Map;
    let state = offline.state();
    let core = State { databases: Map::new(), transactions: Map::new(), bin: Map::new(), ..state.without_jobs() };
    write!(out, "{{\n\"about\": {},\n\"core\": {},\n\"databases\": [", offline.about(), shown(&core)?)?;
    for (at, database) in state.databases.values().enumerate() {
        let (comma, id) = (if at == 0 { "" } else { "," }, database.id);
        write!(out, "{comma}\n{{\"id\": {id}, \"name\": {}, \"tables\": ", shown(&database.name)?)?;
        list(out, database.tables.values())?;
        write!(out, "}}")?;
    }
    write!(out, "],\n\"transactions\": ")?;
    list(out, state.transactions.values())?;
    for kind in JobKind::ALL {
        let key = match kind {
            JobKind::Backup => "backups",
            JobKind::Restore => "restores",
            JobKind::Verify => "verifications",
        };
        write!(out, ",\n\"{key}\": ")?;
        list(out, state.jobs().filter(|job| job.kind() == kind))?;
    }
    Ok(writeln!(out, "\n}}")?)
}

fn list<T: Serialize>(out: &mut impl Write, items: impl Iterator<Item = T>) -> Result<()> {
    write!(out, "[")?;
    for (at, item) in items.enumerate() {
        write!(out, "{}\n{}", if at == 0 { "" } else { "," }, shown(&item)?)?;
    }
    Ok(write!(out, "]")?)
}

fn shown(value: &impl Serialize) -> Result<Value> {
    let mut value = serde_json::to_value(value).map_err(|error| Error::bug(format!("dump: {error}")))?;
    mask(&mut value);
    Ok(value)
}

/// Masks the fields whose names mark them as secret, at any depth.
fn mask(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                if value.is_null() || value.is_boolean() {
                    continue;
                }
                if is_secret_key(name) || HIDDEN.contains(&name.as_str()) {
                    *value = Value::from(MASK);
                } else {
                    mask(value);
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(mask),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_hidden_at_any_depth() {
        let mut value = serde_json::json!({
            "users": {"root": {"sha1": [1, 2], "sha256": null, "admin": true}},
            "repositories": [{"name": "r", "properties": {"s3.secret_key": "x", "s3.region": "y"}}],
        });
        mask(&mut value);
        let text = value.to_string();
        assert!(!text.contains("[1,2]") && !text.contains("\"x\""), "{text}");
        assert!(text.contains("\"s3.region\":\"y\"") && text.contains("\"sha256\":null") && text.contains("\"r\""));
    }
}
