//! Loads and queries, and the invariants `acknowledged rows` and `time travel`.
//!
//! Each database has a partitioned DUPLICATE KEY table `events…` and a UNIQUE KEY table `stock…`. Every row that is
//! ever written differs from all others.

use super::steps::Taken;
use super::{Operator, now, time_text};
use crate::checks::Check;
use crate::model::MAX_SKEW_MS;
use crate::model::history::{Database, State, Tables, has_rows};
use crate::sql::Failed;
use crate::sql::Row;
use crate::trace;
use anyhow::{Context, Result, bail, ensure};

/// The ids of each partition of `events`. It starts with `p0` and `p1`, and `p7` would begin at seven times this.
pub(super) const HIGH: u64 = 1_000_000;
/// A failed statement counts as not applied once there have been no faults for this long.
const DOUBT_MS: u64 = 12_000;
/// Both clusters use these few names, so a name often passes from one database to another.
pub(super) const DATABASES: [&str; 4] = ["shop", "depot", "store", "attic"];
const UNKNOWN_DATABASE: u16 = 1049;

fn definition(database: &str, table: &str) -> String {
    let layout = match table.starts_with("events") {
        true => format!(
            "DUPLICATE KEY (id) PARTITION BY RANGE (id) (PARTITION p0 VALUES LESS THAN ('{HIGH}'), \
             PARTITION p1 VALUES LESS THAN ('{}')) DISTRIBUTED BY HASH (id) BUCKETS 1",
            2 * HIGH
        ),
        false => "UNIQUE KEY (id) DISTRIBUTED BY HASH (id) BUCKETS 2".to_owned(),
    };
    format!(
        "CREATE TABLE {database}.{table} (id BIGINT NOT NULL, v DECIMAL(10, 1)) {layout} PROPERTIES ('replication_num' = '3')"
    )
}

pub(super) fn values(rows: &[(u64, u64)]) -> String {
    rows.iter().map(|(id, v)| format!("({id}, {v})")).collect::<Vec<_>>().join(", ")
}

fn parse_row(row: &Row) -> Result<(u64, u64)> {
    let v = row["v"].split_once('.').filter(|(_, fraction)| fraction.bytes().all(|digit| digit == b'0'));
    let numbers = v.and_then(|(v, _)| Some((row["id"].parse().ok()?, v.parse().ok()?)));
    numbers.with_context(|| format!("acknowledged rows: nobody wrote {row:?}"))
}

/// A table that can be changed now, with a copy of its database's state to edit.
pub(super) struct Target {
    pub(super) database: usize,
    pub(super) table: String,
    /// `database.table`
    pub(super) name: String,
    pub(super) state: State,
}

impl Target {
    pub(super) fn rows(&mut self) -> &mut Vec<(u64, u64)> {
        self.state.tables.entry(self.table.clone()).or_default()
    }
}

impl Operator<'_> {
    pub(super) async fn create_database(&self, name: &str) -> Result<()> {
        self.sql.run(&format!("CREATE DATABASE {name}")).await?;
        let tables = Tables::from(["events", "stock"].map(|table| (table.to_owned(), Vec::new())));
        for table in tables.keys() {
            self.sql.run(&definition(name, table)).await?;
        }
        let state = State::new(name, tables);
        self.model().databases.push(Database::new(self.cluster.name, state, now()));
        self.insert().await.map(drop)
    }

    pub(super) fn databases(&self) -> Vec<usize> {
        let model = self.model();
        (0..model.databases.len()).filter(|at| model.databases[*at].cluster == self.cluster.name).collect()
    }

    pub(super) fn any_database(&self) -> (usize, State) {
        let database = self.random.any(self.databases()).expect("a database");
        (database, self.model().databases[database].current().clone())
    }

    /// All tables of a database, or `None` if it does not exist.
    pub(super) async fn read(&self, database: &str) -> Result<Option<Tables>> {
        let listed = match self.sql.rows(&format!("SHOW TABLES FROM {database}")).await {
            Err(failed) if failed.number == UNKNOWN_DATABASE => return Ok(None),
            listed => listed?,
        };
        let mut tables = Tables::new();
        for table in listed.into_iter().flat_map(Row::into_values) {
            let rows = self.select(&format!("{database}.{table}")).await?;
            tables.insert(table, rows);
        }
        Ok(Some(tables))
    }

    async fn select(&self, from: &str) -> Result<Vec<(u64, u64)>> {
        let rows = self.sql.rows(&format!("SELECT id, v FROM {from}")).await?;
        let mut rows = rows.iter().map(parse_row).collect::<Result<Vec<_>>>()?;
        rows.sort_unstable();
        Ok(rows)
    }

    pub(super) async fn check_rows(&self) -> Taken {
        Ok(self.compare(self.any_database().0).await?.then_some(()))
    }

    /// Compares a database with the model. Returns false while the outcome of its last change is still open.
    pub(super) async fn compare(&self, database: usize) -> Result<bool> {
        let (before, after) = {
            let known = &self.model().databases[database];
            (known.current().clone(), known.in_doubt().cloned())
        };
        let Some(after) = after else {
            let found = self.read(&before.name).await?;
            ensure!(found.as_ref() == before.visible(), "acknowledged rows: expected {before:?}, found {found:?}");
            if has_rows(&before.tables) {
                Check::Rows.passed();
            }
            return Ok(true);
        };
        // Its job decides.
        if self.is_replacing(database) {
            return Ok(false);
        }
        let mut is_final = self.world.calm_for_ms() >= DOUBT_MS && !self.model().databases[database].is_promised();
        is_final = is_final && !self.is_restoring(&before.name).await?;
        // The change may take effect between two of these statements.
        let found = self.read(&after.name).await?;
        if found.as_ref() == after.visible() && (after != before || is_final) {
            self.model().databases[database].confirm(now());
            return Ok(true);
        }
        if is_final {
            let found = if after.name == before.name { found } else { self.read(&before.name).await? };
            if found.as_ref() != before.visible() {
                bail!("acknowledged rows: expected {before:?} or {after:?}, found {found:?}");
            }
            trace::count("a failed change had no effect");
            self.model().databases[database].withdraw();
        }
        Ok(is_final)
    }

    /// Whether the database can take another change.
    pub(super) async fn is_settled(&self, database: usize) -> Result<bool> {
        let in_doubt = self.model().databases[database].in_doubt().is_some();
        Ok(!in_doubt || self.compare(database).await?)
    }

    /// Sends a statement that leads to `state`.
    pub(super) async fn change(&self, database: usize, state: State, statement: &str) -> Taken {
        self.model().databases[database].propose(state, now());
        let sent_ms = now();
        let answer = self.sql.run(statement).await;
        let is_refusal = !self.world.disturbed_since(sent_ms);
        let known = &mut self.model().databases[database];
        match &answer {
            Ok(answer)
                if answer.info.contains("COMMITTED") || (answer.warnings > 0 && !statement.contains(" DATABASE ")) =>
            {
                known.promise()
            }
            Ok(_) => known.confirm(now()),
            Err(_) if is_refusal => known.withdraw(),
            Err(_) => {}
        }
        Ok(answer.map(|_| Some(()))?)
    }

    /// A database that exists, and can take another change.
    pub(super) async fn any_settled_database(&self) -> Result<Option<(usize, State)>> {
        let database = self.any_database().0;
        let is_ready = self.is_settled(database).await? && !self.create_if_dropped(database).await?;
        Ok(is_ready.then(|| (database, self.model().databases[database].current().clone())))
    }

    /// Creates the database or its first table, if that has been dropped. Returns whether it has.
    pub(super) async fn create_if_dropped(&self, database: usize) -> Result<bool> {
        let State { name, is_dropped, tables } = self.model().databases[database].current().clone();
        if is_dropped {
            self.change(database, State::new(&name, Tables::new()), &format!("CREATE DATABASE {name}")).await?;
        }
        if tables.is_empty() {
            let state = State::new(&name, Tables::from([("events".to_owned(), Vec::new())]));
            self.change(database, state, &definition(&name, "events")).await?;
        }
        Ok(tables.is_empty())
    }

    /// Creates the table if it has been dropped.
    pub(super) async fn target(&self, kind: &str) -> Result<Option<Target>> {
        let Some((database, mut state)) = self.any_settled_database().await? else { return Ok(None) };
        let Some(table) = state.tables.keys().find(|table| table.starts_with(kind)).cloned() else {
            let statement = definition(&state.name, kind);
            state.tables.insert(kind.to_owned(), Vec::new());
            return self.change(database, state, &statement).await.map(|_| None);
        };
        Ok(Some(Target { database, name: format!("{}.{table}", state.name), table, state }))
    }

    pub(super) async fn any_target(&self) -> Result<Option<Target>> {
        self.target(self.random.one_of(["events", "stock"])).await
    }

    pub(super) async fn apply(&self, mut target: Target, statement: &str) -> Taken {
        target.state.tables.values_mut().for_each(|rows| rows.sort_unstable());
        self.change(target.database, target.state, statement).await
    }

    fn new_rows(&self) -> Vec<(u64, u64)> {
        let row = |_| (self.next() + self.random.one_of([0, HIGH]), self.next());
        (0..self.random.between(1, 3)).map(row).collect()
    }

    pub(super) async fn insert(&self) -> Taken {
        self.insert_into(self.random.one_of(["events", "stock"])).await
    }

    pub(super) async fn insert_into(&self, kind: &str) -> Taken {
        let Some(target) = self.target(kind).await? else { return Ok(None) };
        self.load(target).await
    }

    pub(super) async fn load(&self, mut target: Target) -> Taken {
        let (mut rows, has_unique_key) = (self.new_rows(), target.table.starts_with("stock"));
        if let Some(&(id, _)) = self.random.any(target.rows().iter()).filter(|_| has_unique_key) {
            target.rows().retain(|row| row.0 != id);
            rows.push((id, self.next()));
        }
        let statement = format!("INSERT INTO {} (id, v) VALUES {}", target.name, values(&rows));
        target.rows().extend(rows);
        self.apply(target, &statement).await
    }

    /// Enough loads for a compaction.
    pub(super) async fn many_inserts(&self) -> Taken {
        let kind = self.random.one_of(["events", "stock"]);
        for _ in 0..8 {
            if self.insert_into(kind).await?.is_none() {
                return Ok(None);
            }
        }
        Ok(Some(()))
    }

    pub(super) async fn delete(&self) -> Taken {
        let Some(target) = self.any_target().await? else { return Ok(None) };
        self.delete_from(target).await
    }

    pub(super) async fn delete_from(&self, mut target: Target) -> Taken {
        let Some(&(id, _)) = self.random.any(target.rows().iter()) else { return Ok(None) };
        let from = self.random.one_of([id, id / HIGH * HIGH]);
        target.rows().retain(|row| !(from..=id).contains(&row.0));
        let statement = format!("DELETE FROM {} WHERE id >= {from} AND id <= {id}", target.name);
        self.apply(target, &statement).await
    }

    pub(super) async fn update(&self) -> Taken {
        let Some(mut target) = self.target("stock").await? else { return Ok(None) };
        let Some(row) = self.random.any(target.rows().iter_mut()) else { return Ok(None) };
        row.1 = self.next();
        let (id, v) = *row;
        let statement = format!("UPDATE {} SET v = {v} WHERE id = {id}", target.name);
        self.apply(target, &statement).await
    }

    pub(super) async fn truncate(&self) -> Taken {
        let Some(mut target) = self.any_target().await? else { return Ok(None) };
        let is_partial = target.table.starts_with("events") && self.random.percent(60);
        target.rows().retain(|row| is_partial && row.0 / HIGH != 1);
        let statement = format!("TRUNCATE TABLE {}{}", target.name, if is_partial { " PARTITION (p1)" } else { "" });
        self.apply(target, &statement).await
    }

    pub(super) async fn empty_database(&self) -> Taken {
        let (database, state) = self.any_database();
        for table in state.tables.keys() {
            if !self.is_settled(database).await? {
                return Ok(None);
            }
            let mut state = self.model().databases[database].current().clone();
            let Some(rows) = state.tables.get_mut(table) else { continue };
            rows.clear();
            let statement = format!("TRUNCATE TABLE {}.{table}", state.name);
            self.change(database, state, &statement).await?;
        }
        Ok(Some(()))
    }

    pub(super) async fn overwrite(&self) -> Taken {
        let Some(mut target) = self.any_target().await? else { return Ok(None) };
        *target.rows() = self.new_rows();
        let statement =
            format!("INSERT OVERWRITE TABLE {} (id, v) VALUES {}", target.name.clone(), values(target.rows()));
        self.apply(target, &statement).await
    }

    pub(super) async fn travel_in_time(&self) -> Taken {
        let kind = self.random.one_of(["events", "stock"]);
        let Some(target) = self.target(kind).await? else { return Ok(None) };
        let (sent_ms, start_ms) = (now(), self.model().databases[target.database].history_start_ms());
        let at_ms = sent_ms - self.random.scaled(20, (2 * (sent_ms - start_ms)).clamp(20, 60_000));
        let found = match self.select(&format!("{} FOR TIME AS OF '{}'", target.name, time_text(at_ms)?)).await {
            Ok(found) => found,
            Err(error) => {
                let why = self.refusal(error.downcast::<Failed>()?, sent_ms)?;
                let model = self.model();
                if at_ms <= start_ms + model.tolerance_ms() {
                    Check::TimeTravel.excuse("the time is before the table's history");
                } else if model.clock_error_ms > MAX_SKEW_MS || now() > sent_ms + MAX_SKEW_MS {
                    Check::TimeTravel.excuse("a clock has jumped");
                } else if model.clock_error_ms > 0 && why.contains(": the clock ") {
                    Check::TimeTravel.excuse("a clock went back at about that time");
                } else {
                    bail!("time travel: {} must have its history of {}: {why}", target.name, time_text(at_ms)?);
                }
                return Ok(Some(()));
            }
        };
        let expected = self.model().contents_at(target.database, at_ms);
        let has_them = |tables: &Tables| tables.iter().any(|(table, rows)| table.starts_with(kind) && *rows == found);
        ensure!(expected.iter().any(has_them), "time travel: {} had {found:?}, not one of {expected:?}", target.name);
        Check::TimeTravel.passed();
        Ok(Some(()))
    }
}
