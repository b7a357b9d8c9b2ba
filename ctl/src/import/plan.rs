//! Decides for each table whether the target can hold it, and whether to start or resume its copy. Changes nothing.

use super::chunk::Transfer;
use super::journal::{Progress, Saved};
use super::server::{self, ListedTable, Server};
use super::stream_load::Client;
use super::table::{Dialect, Product, Table};
use super::{foreign, mysql, names, olap};
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Start {
    Create,
    /// The target has the table, and it is empty.
    Fill,
    Resume(Progress),
}

#[derive(Debug)]
pub(super) struct Planned {
    pub(super) table: Table,
    pub(super) start: Start,
}

pub(super) struct Planner<'a> {
    pub(super) source: &'a Server,
    pub(super) target: &'a Server,
    pub(super) client: &'a Client,
    pub(super) backends: Option<u32>,
    /// The tables and views of the target database.
    pub(super) existing: &'a [ListedTable],
    pub(super) saved: &'a Saved,
}

impl Planner<'_> {
    /// Plan one table. A non-transient error means that the table cannot be imported.
    pub(super) async fn plan(&self, listed: &ListedTable) -> Result<Planned> {
        let mut table = Table { bytes: listed.bytes, ..self.describe(listed).await.context(|| "source")? };
        names::apply(&mut table, &listed.target_name);
        let is_foreign = self.target.product != Product::Coffer;
        if is_foreign {
            foreign::translate(&mut table, self.target.product)?;
        }
        let start = match self.existing.iter().find(|existing| existing.name == table.target_name) {
            None if is_foreign => {
                table.notes.push("the target checks the definition only when it creates the table".to_owned());
                Ok(Start::Create)
            }
            None => self.validate(&mut table).await.map(|()| Start::Create),
            Some(existing) if existing.is_view_or_sequence() => {
                Err(Error::conflict("a view has this name; drop or rename it"))
            }
            Some(_) => self.examine(&table).await,
        };
        let start = start.context(|| "target")?;
        if start == Start::Fill {
            table.notes.insert(0, "the target has this table, empty; its definition is kept".to_owned());
        }
        Ok(Planned { table, start })
    }

    async fn describe(&self, listed: &ListedTable) -> Result<Table> {
        if self.source.dialect != Dialect::Olap {
            return mysql::describe(self.source, listed, self.backends).await;
        }
        let (mut session, name) = (self.source.session(), self.source.qualified(&listed.name));
        let create = server::show_create(&mut session, &name).await?;
        let columns = session.query(&format!("SHOW COLUMNS FROM {name}")).await?;
        let route = olap::Route { source: self.source.product, target: self.target.product, backends: self.backends };
        let table = olap::table(&listed.name, &create, &columns, route)?;
        Ok(Table { rows: server::count(&mut session, &name).await?, ..table })
    }

    /// Have the target check the definition, and add its warnings to the notes.
    async fn validate(&self, table: &mut Table) -> Result<()> {
        let mut session = self.target.session();
        let explain = format!("EXPLAIN {}", table.create_statement(&self.target.database));
        session.query(&explain).await.map_err(without_statement)?;
        let warnings = session.query_now("SHOW WARNINGS").await?;
        table.notes.extend(warnings.iter().map(|row| row.get("Message").to_owned()));
        Ok(())
    }

    /// Decide how to proceed with a table that already exists at the target.
    async fn examine(&self, table: &Table) -> Result<Start> {
        let (mut session, name) = (self.target.session(), self.target.qualified(&table.target_name));
        let mut progress = self.saved.get(&table.name).cloned();
        if let Some(progress) = &mut progress {
            // Loads can commit without being recorded, even after the process that sent them has died.
            for chunk in progress.pending() {
                let Planner { source, target, client, .. } = *self;
                let transfer = Transfer {
                    source,
                    target,
                    client,
                    table,
                    chunk: &progress.chunks[chunk],
                    label: &progress.label(chunk),
                };
                let rows = transfer.loaded_rows(&mut session).await?;
                progress.loaded.extend(rows.map(|rows| (chunk, rows)));
            }
        }
        let start = decide(server::count(&mut session, &name).await?, progress)?;
        let columns = session.query(&format!("SHOW COLUMNS FROM {name}")).await?;
        let exists = |name: &str| columns.iter().any(|row| row.get("Field").eq_ignore_ascii_case(name));
        match table.columns.iter().find(|column| !exists(&column.name)) {
            Some(missing) => {
                Err(Error::conflict(format!("the table has no column {}; add it or drop the table", missing.name)))
            }
            None => Ok(start),
        }
    }
}

/// Decides how to start on an existing target table. Fails if copying would add to rows that this import did not load.
fn decide(target_rows: u64, progress: Option<Progress>) -> Result<Start> {
    let Some(progress) = progress else {
        if target_rows == 0 {
            return Ok(Start::Fill);
        }
        return Err(Error::conflict(format!(
            "the table already has {target_rows} rows; resume an earlier run with its --dir, drop the table, or \
             use --to-database"
        )));
    };
    let (loaded, is_complete) = (progress.loaded_rows(), progress.pending().is_empty());
    if target_rows == 0 && (loaded > 0 || is_complete) {
        Ok(Start::Fill)
    } else if target_rows == loaded || is_complete {
        Ok(Start::Resume(progress))
    } else {
        Err(Error::conflict(format!(
            "the table has {target_rows} rows, but this command is known to have loaded {loaded}; drop the table to \
             copy it again"
        )))
    }
}

/// Strip the quoted start of the statement from a server error; it does not help explain a rejected definition.
pub(super) fn without_statement(error: Error) -> Error {
    let answer = error.message().find(&format!("ERROR {} (", error.number())).unwrap_or(0);
    Error::new(error.kind(), &error.message()[answer..]).with_reason(error.reason())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn progress(loaded: &[u64]) -> Progress {
        Progress {
            chunks: vec![String::new(); 2],
            loaded: loaded.iter().copied().enumerate().collect(),
            ..Progress::default()
        }
    }

    #[test]
    fn rows_of_unknown_origin_are_never_added_to() {
        assert_eq!(decide(0, None).unwrap(), Start::Fill);
        assert!(decide(1, None).is_err());
        for (target_rows, loaded) in [(5, &[][..]), (6, &[5][..]), (4, &[5][..])] {
            assert!(decide(target_rows, Some(progress(loaded))).is_err(), "{target_rows} {loaded:?}");
        }
    }

    #[test]
    fn a_copy_resumes_unless_its_table_was_emptied() {
        // A fully loaded table resumes (and is only compared) even if its row count has changed, here from 10 to 9.
        for (target_rows, loaded) in [(0, &[][..]), (0, &[0][..]), (5, &[5][..]), (9, &[5, 5][..])] {
            assert_eq!(decide(target_rows, Some(progress(loaded))).unwrap(), Start::Resume(progress(loaded)));
        }
        for loaded in [&[5][..], &[5, 5], &[0, 0]] {
            assert_eq!(decide(0, Some(progress(loaded))).unwrap(), Start::Fill);
        }
    }
}
