//! Changes to columns, partitions, tables and databases.

use super::health::covers;
use super::steps::Taken;
use super::tables::{DATABASES, HIGH, Target, values};
use super::{Operator, now};
use crate::checks::Check;
use crate::model::history::{State, Tables};
use crate::os::events;
use anyhow::Result;

impl Operator<'_> {
    /// None of these changes the values of `id` and `v`.
    pub(super) async fn change_columns(&self) -> Taken {
        let Some(target) = self.any_target().await? else { return Ok(None) };
        let scale = (2 + self.next() / 40).min(20);
        let change = self.random.one_of([
            "ADD COLUMN note INT DEFAULT '7'".to_owned(),
            "DROP COLUMN note".to_owned(),
            format!("MODIFY COLUMN v DECIMAL({}, {scale})", scale + 10),
        ]);
        self.sql.run(&format!("ALTER TABLE {} {change}", target.name)).await?;
        Ok(Some(()))
    }

    pub(super) async fn rename_table(&self) -> Taken {
        let Some(mut target) = self.any_target().await? else { return Ok(None) };
        let name = format!("{}{}", target.table.trim_end_matches(char::is_numeric), self.next());
        let rows = target.state.tables.remove(&target.table).unwrap_or_default();
        let statement = format!("ALTER TABLE {} RENAME {name}", target.name);
        target.state.tables.insert(name, rows);
        self.apply(target, &statement).await
    }

    /// Often recovers the table again.
    pub(super) async fn drop_table(&self) -> Taken {
        let Some(Target { database, table, name, state }) = self.any_target().await? else { return Ok(None) };
        let mut without = state.clone();
        without.tables.remove(&table);
        self.change(database, without, &format!("DROP TABLE {name}")).await?;
        if self.random.percent(60) && self.is_settled(database).await? {
            self.change(database, state, &format!("RECOVER TABLE {name}")).await?;
        }
        Ok(Some(()))
    }

    /// FORCE, sometimes.
    fn any_force(&self) -> &'static str {
        if self.random.percent(30) && !self.has_export.get() { " FORCE" } else { "" }
    }

    /// The numbers of the partitions that were added to a table.
    async fn added_partitions(&self, table: &str) -> Result<Vec<u64>> {
        let rows = self.sql.rows(&format!("SHOW PARTITIONS FROM {table}")).await?;
        Ok(rows.iter().filter_map(|row| row["PartitionName"][1..].parse().ok()).filter(|number| *number > 1).collect())
    }

    /// Also loads a row into it.
    pub(super) async fn add_partition(&self) -> Taken {
        let Some(mut target) = self.target("events").await? else { return Ok(None) };
        let (name, number) = (target.name.clone(), self.next() + 1);
        if self.added_partitions(&name).await?.len() >= 2 {
            return Ok(None);
        }
        let (from, to) = (number * HIGH, (number + 1) * HIGH);
        self.send(&format!("ALTER TABLE {name} ADD PARTITION p{number} VALUES [('{from}'), ('{to}'))")).await?;
        let row = (from, self.next());
        target.rows().push(row);
        self.apply(target, &format!("INSERT INTO {name} (id, v) VALUES {}", values(&[row]))).await
    }

    /// Sometimes recovers the partition again.
    pub(super) async fn drop_partition(&self) -> Taken {
        let Some(mut target) = self.target("events").await? else { return Ok(None) };
        let (database, name, before, force) =
            (target.database, target.name.clone(), target.state.clone(), self.any_force());
        let Some(number) = self.random.any(self.added_partitions(&name).await?) else {
            return self.add_partition().await;
        };
        target.rows().retain(|row| row.0 / HIGH != number);
        if !force.is_empty() {
            self.model().databases[database].restart_history();
        }
        self.apply(target, &format!("ALTER TABLE {name} DROP PARTITION p{number}{force}")).await?;
        Check::PartitionDropped.passed();
        if force.is_empty() && self.random.percent(40) && self.is_settled(database).await? {
            self.change(database, before, &format!("RECOVER PARTITION p{number} FROM {name}")).await?;
        }
        Ok(Some(()))
    }

    /// Lets the schedules run without the database, and then often recovers it. Otherwise a later step creates it again.
    pub(super) async fn drop_database(&self) -> Taken {
        let Some((database, state)) = self.any_settled_database().await?.filter(|_| !self.has_export.get()) else {
            return Ok(None);
        };
        // Its jobs go with it.
        self.check_jobs().await?;
        let (name, force) = (state.name.clone(), self.any_force());
        let dropped = State { is_dropped: true, ..State::new(&name, Tables::new()) };
        self.change(database, dropped, &format!("DROP DATABASE {name}{force}")).await?;
        for schedule in self.schedules().await?.iter().filter(|schedule| covers(schedule, &name)) {
            self.send(&format!("RUN BACKUP SCHEDULE {}", schedule["Name"])).await?;
            Check::DatabaseDropped.passed();
        }
        events::sleep(self.random.scaled(10, 1_000)).await;
        if force.is_empty() && self.random.percent(60) && self.is_settled(database).await? {
            self.change(database, state, &format!("RECOVER DATABASE {name}")).await?;
        }
        Ok(Some(()))
    }

    pub(super) async fn rename_database(&self) -> Taken {
        let Some(mut target) = self.any_target().await? else { return Ok(None) };
        let is_free = |name: &&str| self.model().database_named(self.cluster.name, name, now(), now()).is_none();
        let name = self.random.any(DATABASES.into_iter().filter(is_free)).expect("a free name").to_owned();
        let statement = format!("ALTER DATABASE {} RENAME {name}", target.state.name);
        target.state.name = name;
        self.apply(target, &statement).await
    }
}
