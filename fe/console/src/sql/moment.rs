//! The statements that bring back tables as they were at a moment, from a repository or from their history.

use super::REPLACE_WHOLE;
use crate::fields::Fields;
use crate::format;
use coffer_mysql::{quote, quote_identifier as name};
use coffer_stdx::{Error, Result};

/// How far the leader's clock may be ahead of this frontend's.
const MAX_AHEAD_MS: i64 = 600_000;

/// Where the tables of the past go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    /// Into their database, with a suffix.
    Beside,
    /// Into a database whose name has the suffix.
    NewDatabase,
    Replace,
}

impl Place {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Place::Beside => "beside",
            Place::NewDatabase => "database",
            Place::Replace => "replace",
        }
    }

    pub(crate) fn parse(text: &str) -> Option<Place> {
        [Place::Beside, Place::NewDatabase, Place::Replace].into_iter().find(|place| place.name() == text)
    }
}

/// A past time of a database, and the repository to take it from.
#[derive(Debug, Clone)]
pub(crate) struct Moment<'a> {
    pub(crate) database: &'a str,
    pub(crate) ms: i64,
    /// Empty if there is none.
    pub(crate) repository: &'a str,
    /// The snapshot of the chosen recovery point; empty to let RESTORE DATABASE choose.
    pub(crate) snapshot: &'a str,
    pub(crate) suffix: String,
}

impl<'a> Moment<'a> {
    pub(crate) fn of(fields: &'a Fields) -> Result<Moment<'a>> {
        let time = fields.required("time")?;
        let ms = format::parse_time_ms(time).ok_or_else(|| {
            Error::invalid(format!("Cannot read the time '{time}'. Write it in UTC, such as 2026-11-22 14:07:31"))
        })?;
        // A wrong clock may have dated a recovery point in the future.
        if ms > format::now_ms() + MAX_AHEAD_MS && fields.get("snapshot").is_empty() {
            return Err(Error::invalid(format!(
                "Cannot go back to {time}, because that is in the future. Write the time in UTC"
            )));
        }
        let suffix = Some(fields.get("suffix").trim()).filter(|suffix| !suffix.is_empty());
        Ok(Moment {
            database: fields.required("database")?,
            ms,
            repository: fields.get("repository"),
            snapshot: fields.get("snapshot"),
            suffix: suffix.map_or_else(|| format::name_suffix(ms), str::to_owned),
        })
    }

    fn time(&self) -> String {
        format!("{} UTC", format::exact_time(self.ms))
    }

    pub(crate) fn target_database(&self, place: Place) -> String {
        format::suffixed(self.database, if place == Place::NewDatabase { &self.suffix } else { "" })
    }

    pub(crate) fn target_table(&self, table: &str, place: Place) -> String {
        format::suffixed(table, if place == Place::Beside { &self.suffix } else { "" })
    }

    /// The statement that counts each live table's rows at this moment and now.
    pub(crate) fn rows(&self) -> Result<String> {
        super::proc(&["history", self.database, &self.time()])
    }

    /// Restores these tables, or all if there are none.
    pub(crate) fn restore(&self, tables: &[&str], place: Place) -> String {
        let renamed =
            |old: &str, new: String| if old == new { name(old) } else { format!("{} AS {}", name(old), name(&new)) };
        let database = renamed(self.database, self.target_database(place));
        let mut sql =
            format!("RESTORE DATABASE {database} FROM {} AS OF {}", name(self.repository), quote(&self.time()));
        if !tables.is_empty() {
            let tables: Vec<String> =
                tables.iter().map(|table| renamed(table, self.target_table(table, place))).collect();
            sql += &format!("\nON ({})", tables.join(", "));
        }
        let snapshot = (!self.snapshot.is_empty()).then(|| format!("'from_snapshot' = {}", quote(self.snapshot)));
        let properties: Vec<_> =
            snapshot.into_iter().chain((place == Place::Replace).then(|| REPLACE_WHOLE.to_owned())).collect();
        if !properties.is_empty() {
            sql += &format!("\nPROPERTIES ({})", properties.join(", "));
        }
        sql
    }

    /// Copies these tables out of their history.
    pub(crate) fn time_travel(&self, tables: &[&str], place: Place) -> Vec<String> {
        let database = name(&self.target_database(place));
        let copy = |table: &&str| {
            let target = format!("{database}.{}", name(&self.target_table(table, place)));
            let query =
                format!("SELECT * FROM {}.{} FOR TIME AS OF {}", name(self.database), name(table), quote(&self.time()));
            match place {
                Place::Replace => format!("INSERT OVERWRITE TABLE {target}\n{query}"),
                Place::Beside | Place::NewDatabase => format!("CREATE TABLE {target} AS\n{query}"),
            }
        };
        let create = (place == Place::NewDatabase).then(|| format!("CREATE DATABASE IF NOT EXISTS {database}"));
        create.into_iter().chain(tables.iter().map(copy)).collect()
    }
}
