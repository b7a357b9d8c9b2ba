//! `cofferctl tour`: loads two TPC-H tables, backs them up fully and incrementally, drops and restores them, undoes a
//! wrong DELETE, and compares them.
//!
//! Every step is a statement or an HTTP request that a user could send, and is printed. The tour can be repeated; each
//! run uses a new label and new tables.

pub mod load;
pub mod tables;

use crate::cli::TourArgs;
use crate::client::job::{self, Ended};
use crate::client::{self, progress};
use crate::cluster::state::{Home, Role};
use crate::screen;
use crate::sql::{Login, Row, Session, properties_clause};
use coffer_stdx::{Error, Result};
use load::{Loader, Part};
use std::time::Instant;
use tables::Table;

const REPOSITORY: &str = "tour_repo";

#[derive(Debug)]
pub struct TourConfig {
    /// The frontend's MySQL address and credentials.
    pub login: Login,
    /// The frontend's HTTP address.
    pub http: String,
    /// The name of the broker group through which the repository is accessed.
    pub broker: String,
    /// The database; created if it is missing.
    pub database: String,
    /// Repository location.
    pub location: String,
    /// Repository properties.
    pub properties: Vec<(String, String)>,
}

impl TourConfig {
    /// Build from the options, with defaults from the cluster's directory.
    pub(crate) fn new(args: &TourArgs) -> Result<TourConfig> {
        let home = args.dir.as_deref().map(Home::new).transpose()?;
        let state = home.as_ref().map(Home::load).transpose()?;
        let frontend = state.as_ref().and_then(|state| state.of_role(Role::Frontend).next());
        let need = |what: &str| Error::invalid(format!("say where the cluster is: --dir, or {what}"));
        let mysql = args.mysql.clone().or_else(|| frontend?.addresses.mysql.clone()).ok_or_else(|| need("--mysql"))?;
        let http =
            args.http.clone().or_else(|| Some(frontend?.addresses.http.clone())).ok_or_else(|| need("--http"))?;
        let local = home.as_ref().map(|home| format!("file://{}", home.repos().join("tour").display()));
        let location = args.location.clone().or(local).ok_or_else(|| need("--location"))?;
        Ok(TourConfig {
            login: crate::url::parse(&mysql, &args.user, &args.password)?,
            http,
            broker: args.broker.clone(),
            database: args.database.clone(),
            location,
            properties: args.properties.clone(),
        })
    }

    pub(crate) fn loader(&self) -> Result<Loader> {
        Loader::new(&self.http, &self.login.user, &self.login.password, &self.database)
    }
}

pub(crate) async fn run(args: &TourArgs) -> Result<()> {
    if !(args.scale > 0.0 && args.scale <= 1000.0) {
        return Err(Error::invalid(format!("scale factor {}: must be above 0 and at most 1000", args.scale)));
    }
    let begun = Instant::now();
    let place = TourConfig::new(args)?;
    let mut session = Session::new(place.login.clone());
    let label = format!("tour_{}", client::seconds_now());

    progress::chapter("tables");
    let alive = session.query("SHOW BACKENDS").await?.iter().filter(|row| row.get("Alive") == "true").count();
    if alive == 0 {
        return Err(Error::unavailable("no backend is alive (SHOW BACKENDS): add or start one first"));
    }
    create_tables(&mut session, &place, args.buckets, alive.min(2)).await?;

    progress::chapter(&format!("load TPC-H scale factor {}", args.scale));
    let mut rows = load_tables(&place, args.scale, &label).await?;

    progress::chapter("full backup");
    ensure_repository(&mut session, &place, REPOSITORY).await?;
    backup(&mut session, &place, &label, "full").await?;

    progress::chapter("load 1% more");
    let label = format!("{label}_incremental");
    rows += load_more(&place, args.scale, &label).await?;
    let before = fingerprints(&mut session, &place.database).await?;

    progress::chapter("incremental backup");
    let saved = savings(&backup(&mut session, &place, &label, "incremental").await?)?;
    screen::line(&saved);

    progress::chapter("lose the tables");
    for table in Table::ALL {
        // FORCE skips the recycle bin, whose files the restore would reuse.
        print_and_run(&mut session, &format!("DROP TABLE {}.{} FORCE", place.database, table.name())).await?;
    }

    progress::chapter("restore the incremental backup");
    restore(&mut session, &place, &label).await?;

    progress::chapter("undo a wrong DELETE");
    delete_and_undo(&mut session, &place.database).await?;

    progress::chapter("compare");
    let after = fingerprints(&mut session, &place.database).await?;
    conclude(&before, &after, rows, begun)
}

/// Drop and recreate both tables.
pub async fn create_tables(session: &mut Session, place: &TourConfig, buckets: u32, replicas: usize) -> Result<()> {
    let database = &place.database;
    print_and_run(session, &format!("CREATE DATABASE IF NOT EXISTS {database}")).await?;
    for table in Table::ALL {
        print_and_run(session, &format!("DROP TABLE IF EXISTS {database}.{}", table.name())).await?;
        session.query(&table.create(database, buckets, replicas)).await?;
        let parts = session.query(&format!("SHOW PARTITIONS FROM {database}.{}", table.name())).await?.len();
        screen::line(&format!(
            "created {database}.{}: {parts} partitions by month, {buckets} buckets each, {replicas} replicas",
            table.name()
        ));
    }
    Ok(())
}

/// Load both tables; returns the number of rows.
pub async fn load_tables(place: &TourConfig, scale: f64, label: &str) -> Result<u64> {
    let loader = place.loader()?;
    let mut all = 0;
    for table in Table::ALL {
        let begun = Instant::now();
        let parts = table.parts(scale);
        let bar = progress::of_bytes(table.name(), table.text_bytes(scale));
        let mut rows = 0;
        for number in 1..=parts {
            let label = format!("{label}_{}_{number}", table.name());
            rows += loader.load(Part { table, scale, part: number, parts, label: &label }, &bar).await?;
        }
        let bytes = bar.position();
        bar.finish_and_clear();
        screen::line(&format!(
            "loaded {}: {rows} rows, {:.1} MB of text in {parts} stream loads, {:.0} MB/s",
            table.name(),
            bytes as f64 / 1e6,
            progress::rate(bytes, begun)
        ));
        all += rows;
    }
    Ok(all)
}

/// Load about 1% more rows, as the last of 101 parts of a data set that is 1% larger. Returns the number of rows.
async fn load_more(place: &TourConfig, scale: f64, label: &str) -> Result<u64> {
    let loader = place.loader()?;
    let mut all = 0;
    for table in Table::ALL {
        let label = format!("{label}_{}", table.name());
        let bar = progress::of_bytes(table.name(), table.text_bytes(scale) / 100);
        let rows = loader.load(Part { table, scale: scale * 1.01, part: 101, parts: 101, label: &label }, &bar).await?;
        bar.finish_and_clear();
        screen::line(&format!("loaded {}: {rows} more rows", table.name()));
        all += rows;
    }
    Ok(all)
}

/// Describe how much uploading an incremental backup avoided, from its row of SHOW SNAPSHOT.
fn savings(snapshot: &Row) -> Result<String> {
    let (new, reused) = (snapshot.number("NewBytes")? as f64, snapshot.number("ReusedBytes")? as f64);
    Ok(format!(
        "SAVED {:.1}%: the incremental backup uploaded {:.2} MB and reused {:.2} MB",
        100.0 * reused / (new + reused).max(1.0),
        new / 1e6,
        reused / 1e6
    ))
}

/// Take a backup of type `kind` of both tables; returns its row of SHOW SNAPSHOT.
async fn backup(session: &mut Session, place: &TourConfig, label: &str, kind: &str) -> Result<Row> {
    let database = &place.database;
    let tables = Table::ALL.map(Table::name).join(", ");
    let statement =
        format!("BACKUP SNAPSHOT {database}.{label} TO {REPOSITORY} ON ({tables}) PROPERTIES (\"type\" = \"{kind}\")");
    screen::line(&format!("{statement};"));
    session.query(&statement).await?;
    let ended = job::follow(session, &client::show_backup(database, label), "backup").await?;
    show_job(&ended, &["SnapshotName", "State", "Rows"]);
    let show = format!("SHOW SNAPSHOT ON {REPOSITORY} WHERE SNAPSHOT = \"{label}\"");
    let rows = session.query(&show).await?;
    let row = rows.first().ok_or_else(|| Error::not_found(format!("{show}: no snapshot")))?;
    screen::line(&format!("  {}", row.summary(&["Timestamp", "Status", "Type", "NewBytes", "ReusedBytes"])));
    Ok(row.clone())
}

/// Create the repository, or reuse it if it already exists at the same location; returns its name.
pub async fn ensure_repository<'a>(session: &mut Session, place: &TourConfig, name: &'a str) -> Result<&'a str> {
    let known = session.query("SHOW REPOSITORIES").await?;
    if let Some(row) = known.iter().find(|row| row.get("RepoName") == name) {
        if row.get("Location") == place.location {
            screen::line(&format!("repository {name} is there already, at {}", place.location));
            return Ok(name);
        }
        print_and_run(session, &format!("DROP REPOSITORY {name}")).await?;
    }
    let TourConfig { broker, location, properties, .. } = place;
    let create = format!("CREATE REPOSITORY {name} WITH BROKER {broker} ON LOCATION \"{location}\"");
    screen::line(&create);
    session.query(&format!("{create}{}", properties_clause(properties))).await?;
    Ok(name)
}

async fn restore(session: &mut Session, place: &TourConfig, label: &str) -> Result<()> {
    let database = &place.database;
    let statement = format!("RESTORE SNAPSHOT {database}.{label} FROM {REPOSITORY}");
    screen::line(&format!("{statement};"));
    session.query(&statement).await?;
    let ended = job::follow(session, &client::show_restore(database, label), "restore").await?;
    show_job(&ended, &["State", "DownloadedBytes", "PeerCopiedBytes"]);
    Ok(())
}

/// Delete some orders, and insert them again from the table's history.
async fn delete_and_undo(session: &mut Session, database: &str) -> Result<()> {
    let (table, condition) = (format!("{database}.{}", Table::Orders.name()), "o_orderkey < 100");
    show_count(session, &table).await?;
    print_and_run(session, &format!("DELETE FROM {table} WHERE {condition}")).await?;
    show_count(session, &table).await?;

    let show = format!("SHOW HISTORY FROM {table}");
    screen::line(&format!("{show};"));
    let history = session.query(&show).await?;
    let missing = || Error::not_found(format!("{show} lists no DELETE; check the database's history_retention"));
    let delete = history.iter().find(|row| row.get("Kind") == "DELETE").ok_or_else(missing)?;
    screen::line(&format!("  {}", delete.summary(&["Kind", "User", "Before"])));

    let past = format!("{table} FOR TIME AS OF \"{}\"", delete.get("Before"));
    print_and_run(session, &format!("INSERT INTO {table} SELECT * FROM {past} WHERE {condition}")).await?;
    show_count(session, &table).await
}

async fn show_count(session: &mut Session, table: &str) -> Result<()> {
    let rows = session.query(&format!("SELECT count(*) AS total FROM {table}")).await?;
    let row = rows.first().ok_or_else(|| Error::bug("a count without a row"))?;
    screen::line(&format!("  {table} has {} rows", row.get("total")));
    Ok(())
}

fn show_job(ended: &Ended, columns: &[&str]) {
    screen::line(&format!("  {} ({:.2} s)", ended.row.summary(columns), ended.took.as_secs_f64()));
}

/// One table's row count and column checksums, as (name, value) pairs.
type Fingerprint = Vec<(String, String)>;

async fn fingerprints(session: &mut Session, database: &str) -> Result<Vec<Fingerprint>> {
    let mut all = Vec::new();
    for table in Table::ALL {
        let rows = session.query(&table.fingerprint(database)).await?;
        let row = rows.first().ok_or_else(|| Error::bug("a count without a row"))?;
        let names = std::iter::once("rows").chain(table.columns().iter().map(|(name, _)| *name));
        let values = row.cells().iter().map(|(_, value)| value.clone().unwrap_or_else(|| "NULL".to_owned()));
        let fingerprint: Fingerprint = names.map(|name| format!("{}.{name}", table.name())).zip(values).collect();
        if fingerprint.len() != table.columns().len() + 1 {
            return Err(Error::bug(format!("{}: {} checksums", table.name(), fingerprint.len())));
        }
        all.push(fingerprint);
    }
    Ok(all)
}

fn conclude(before: &[Fingerprint], after: &[Fingerprint], loaded: u64, begun: Instant) -> Result<()> {
    let mut different = Vec::new();
    let mut compared = 0;
    let rows_of = |fingerprint: &Fingerprint| fingerprint.first().and_then(|(_, rows)| rows.parse::<u64>().ok());
    let pairs = before.iter().flatten().zip(after.iter().flatten());
    for ((name, was), (_, is)) in pairs {
        compared += 1;
        if was != is {
            screen::line(&format!("{name}: {was} before, {is} after"));
            different.push(name.clone());
        }
    }
    let counted: u64 = before.iter().filter_map(rows_of).sum();
    if counted != loaded {
        return Err(Error::corrupt(format!("{loaded} rows were loaded, {counted} were counted before the backup")));
    }
    if !different.is_empty() {
        return Err(Error::corrupt(format!("NOT EQUAL after the restore: {}", different.join(", "))));
    }
    screen::line(&format!(
        "ALL EQUAL: {counted} rows of {} tables are back, {compared} counts and checksums are the same ({:.1} s)",
        before.len(),
        begun.elapsed().as_secs_f64()
    ));
    Ok(())
}

/// Print a statement and run it. Only for statements without secrets.
pub async fn print_and_run(session: &mut Session, statement: &str) -> Result<()> {
    screen::line(&format!("{statement};"));
    session.query(statement).await.map(|_| ())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fingerprint(rows: &str, sum: &str) -> Vec<Fingerprint> {
        vec![vec![("t.rows".to_owned(), rows.to_owned()), ("t.c".to_owned(), sum.to_owned())]]
    }

    #[test]
    fn any_difference_fails_the_tour() {
        let now = Instant::now();
        conclude(&fingerprint("2", "9"), &fingerprint("2", "9"), 2, now).unwrap();
        assert!(
            conclude(&fingerprint("2", "9"), &fingerprint("2", "8"), 2, now).unwrap_err().message().contains("t.c")
        );
        assert!(conclude(&fingerprint("2", "9"), &fingerprint("2", "9"), 3, now).is_err());
    }

    #[test]
    fn savings_are_the_reused_share() {
        let text = savings(&Row::of(&[("NewBytes", "500000"), ("ReusedBytes", "9500000")])).unwrap();
        assert_eq!(text.trim(), "SAVED 95.0%: the incremental backup uploaded 0.50 MB and reused 9.50 MB");
        assert!(savings(&Row::of(&[("NewBytes", "1")])).unwrap_err().message().contains("ReusedBytes"));
    }
}
