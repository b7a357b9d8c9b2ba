//! Reads every row of the restored tablets, and compares their checksums with those of the live ones.

use super::batch::Part;
use super::live::{self, Expected, Missing, Sum, is_gone};
use crate::checksums::{Columns, Read};
use crate::context::Context;
use crate::job::retry_policy::is_transient;
use coffer_fe_meta::catalog::drill::database_of;
use coffer_fe_meta::state::State;
use coffer_proto::ids::JobId;
use coffer_stdx::{Error, Result};
use std::collections::HashMap;
use std::sync::Arc;

pub(super) struct Compared {
    pub(super) rows: u64,
    pub(super) verdict: Verdict,
}

pub(super) enum Verdict {
    /// Equal, apart from these columns, which were only read.
    Equal {
        except: Vec<String>,
    },
    Different(String),
    Uncompared(Missing),
}

impl Verdict {
    /// The error that keeps a drill from passing. A partition may be left out only if its live rows no longer exist.
    pub(super) fn obstacle(&self, partition: &str) -> Option<Error> {
        match self {
            Verdict::Uncompared(Missing::Overtaken) => Some(Error::unavailable(format!(
                "Cannot compare partition {partition}, because DDL keeps changing the live table. Run the drill when that has ended."
            ))),
            Verdict::Uncompared(Missing::Skipped(_, Some(error))) if is_transient(error.kind()) => {
                Some(Error::unavailable(format!(
                    "Cannot compare partition {partition}, because the live table is unavailable: {error}. Check SHOW BACKENDS."
                )))
            }
            Verdict::Uncompared(Missing::Skipped(_, Some(error))) if !is_gone(error) => {
                Some(error.clone().while_doing(&format!("read the live partition {partition}")))
            }
            _ => None,
        }
    }
}

/// Compares parts that the drill `job` has restored. A part's error is that of reading its restored rows.
pub(super) async fn compare(
    context: &Context,
    job: JobId,
    parts: Vec<(Part<'_>, Result<Expected, Missing>)>,
) -> Result<Vec<Result<Compared>>> {
    let reads = restored(&context.meta.view(State::clone), job, &parts)?;
    let found = live::read(context, &reads).await?;
    Ok(parts.into_iter().zip(found).map(|((part, expected), sums)| Ok(judge(part, expected, &sums?))).collect())
}

/// The reads of the restored tablets. The compared columns come first.
fn restored(state: &State, job: JobId, parts: &[(Part<'_>, Result<Expected, Missing>)]) -> Result<Vec<Read>> {
    let (mut reads, mut known) = (Vec::new(), HashMap::new());
    let dropped = || Error::conflict("the drill's database was dropped or changed; run the drill again");
    for (part, expected) in parts {
        let database = state.find_database(&database_of(job)).ok_or_else(dropped)?;
        let table = database.table(&part.table.name).ok_or_else(dropped)?;
        let only = table.partitions.values().next().filter(|_| part.table.partition_columns.is_empty());
        let partition = only.or_else(|| table.partition(&part.partition.name));
        let partition = partition.filter(|one| one.tablets.len() == part.tablets().len()).ok_or_else(dropped)?;
        let compared = expected.as_ref().map_or(&[][..], |expected| &expected.columns);
        let columns = known.entry((table.id, compared)).or_insert_with(|| {
            Columns::new(database.id, table, [compared, &other_columns(*part, compared)].concat(), compared.len())
        });
        reads.push(Read::new(
            Arc::clone(columns.as_ref().map_err(Error::clone)?),
            partition,
            partition.visible_version,
        ));
    }
    Ok(reads)
}

fn other_columns(part: Part<'_>, compared: &[String]) -> Vec<String> {
    part.table
        .schema
        .columns
        .iter()
        .map(|column| &column.name)
        .filter(|name| !compared.contains(name))
        .cloned()
        .collect()
}

fn judge(part: Part<'_>, expected: Result<Expected, Missing>, restored: &[Sum]) -> Compared {
    let count = |sums: &[Sum]| sums.iter().map(|(rows, _)| rows).sum::<u64>();
    let rows = count(restored);
    let verdict = match expected {
        Err(missing) => Verdict::Uncompared(missing),
        Ok(live) if live.tablets == restored => Verdict::Equal { except: other_columns(part, &live.columns) },
        Ok(live) if count(&live.tablets) != rows => {
            Verdict::Different(format!("it restored {rows} rows, and the table had {}", count(&live.tablets)))
        }
        Ok(_) => Verdict::Different(format!("its {rows} restored rows have other values than the table had")),
    };
    Compared { rows, verdict }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_stdx::ErrorKind::{
        Bug, Cancelled, Conflict, Corrupt, Denied, Invalid, Limit, NoSpace, NotFound, NotSupported, Timeout,
        Unavailable,
    };

    #[test]
    fn only_live_rows_that_are_gone_let_a_drill_pass_uncompared() {
        let obstacle = |kind| {
            Verdict::Uncompared(Missing::Skipped("", Some(Error::new(kind, "no"))))
                .obstacle("p")
                .map(|error| error.kind())
        };
        assert_eq!([Conflict, NotFound, Corrupt].map(obstacle), [None; 3]);
        assert_eq!([Timeout, Cancelled, Limit].map(obstacle), [Some(Unavailable); 3]);
        assert!(Verdict::Uncompared(Missing::Overtaken).obstacle("p").is_some());
        for kind in [Bug, NoSpace, Denied, Invalid, NotSupported] {
            assert_eq!(obstacle(kind), Some(kind));
        }
    }
}
