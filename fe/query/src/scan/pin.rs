//! Pins a statement's tables at their visible versions, with their replica locations. All tables come from one view of
//! the replicated state, so they are consistent with each other.

use super::buckets::Buckets;
use crate::granted::{Granted, granted};
use crate::rewrite::dialect::Part;
use crate::rewrite::versions::Versions;
use coffer_fe_meta::account::{Privilege, Rights, Who};
use coffer_fe_meta::catalog::table::{FIRST_VERSION, Partition, Table, Tablet};
use coffer_fe_meta::catalog::view::View;
use coffer_fe_meta::error::{table_denied, unknown_partition, unknown_table};
use coffer_fe_meta::state::State;
use coffer_fe_sql::as_of;
use coffer_fe_sql::ast::ObjectName;
use coffer_proto::ids::{BackendId, DbId, TabletId};
use coffer_stdx::Result;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Databases of every MySQL server. Clients probe their tables and tolerate "unknown table", so Coffer reports that.
const MYSQL_DATABASES: [&str; 3] = ["mysql", "performance_schema", "sys"];
/// The backends that a scan tries for a tablet of an attached snapshot.
const ATTACHED_READERS: usize = 3;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct PinnedTable {
    /// The table, with the versions that were visible when it was pinned.
    pub(crate) table: Arc<Table>,
    /// "host:port" of each backend with replicas of the table, except any still unreconciled after a metadata recovery.
    pub(crate) addresses: Arc<BTreeMap<BackendId, String>>,
    /// Whether the table's rows may be read. If not, the table is only listed in `information_schema`.
    pub(crate) readable: bool,
    /// The number of its partitions, including those that `table` lacks because a PARTITION clause does not name them.
    pub(crate) partition_count: usize,
    /// Only the rows loaded after this version are read; 0 for all.
    pub(crate) after_version: u64,
    /// The database, if it is an attached snapshot.
    pub(crate) attached: Option<DbId>,
}

/// What is needed to resolve FOR TIME AS OF.
pub(crate) struct Clock {
    pub(crate) now_ms: u64,
    /// The session's time zone.
    pub(crate) zone: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TabletRead {
    pub(crate) tablet: TabletId,
    pub(crate) version: u64,
    /// The backends with a replica, best first.
    pub(crate) replicas: Vec<BackendId>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Pinned {
    pub(crate) databases: BTreeMap<String, BTreeMap<String, PinnedTable>>,
    /// The views to list in `information_schema`, or those requested by a view lookup, each with its database name.
    pub(crate) views: Vec<(String, View)>,
    /// Names of the columns of views that the statement reads.
    pub(crate) view_columns: Vec<String>,
    /// The user's own grants, or those of all accounts with ADMIN. Set only for queries on `information_schema`.
    #[serde(with = "grants")]
    pub(crate) grants: Vec<Granted>,
    /// Open connections, as rows of `information_schema.processlist`.
    pub(crate) processes: Vec<Vec<Option<String>>>,
}

mod grants {
    use super::Granted;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(grants: &[Granted], to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(grants.iter().map(|grant| (&grant.to, &grant.on, grant.privilege, grant.grantable)))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Granted>, D::Error> {
        let grant = |(to, on, privilege, passed_on)| Granted { to, on, privilege, grantable: passed_on };
        Ok(Vec::deserialize(from)?.into_iter().map(grant).collect())
    }
}

impl Pinned {
    /// Pins the named tables; unqualified names resolve in `current`. `parts` resolves the synthetic table names that
    /// replaced PARTITION clauses. Fails on the first table that does not exist or that `who` may not read.
    pub(crate) fn named(
        state: &State,
        names: &[ObjectName],
        parts: &BTreeMap<String, Part>,
        current: Option<&str>,
        who: &Who,
        clock: &Clock,
    ) -> Result<Pinned> {
        let rights = state.rights(who)?;
        let mut pinned = Pinned::default();
        names.iter().try_for_each(|name| reject_mysql_system_table(state, name))?;
        names.iter().try_for_each(|name| may_read(&rights, &real_name(name, parts), current, who))?;
        pinned.add(state, names, parts, current, clock)?;
        if let Some(current) = current.and_then(|name| state.find_database(name)) {
            pinned.databases.entry(current.name.clone()).or_default();
        }
        Ok(pinned)
    }

    /// Pins tables without a privilege check. Views are skipped, because their tables are pinned separately.
    pub(crate) fn add(
        &mut self,
        state: &State,
        names: &[ObjectName],
        parts: &BTreeMap<String, Part>,
        current: Option<&str>,
        clock: &Clock,
    ) -> Result<()> {
        for name in names {
            let part = parts.get(&name.name);
            let real = real_name(name, parts);
            let database = state.database_or_current(real.database.as_deref(), current)?;
            if let Some(view) = database.view(&real.name) {
                if let Some(part) = part {
                    let lacks =
                        if part.as_of.is_some() { "history; use FOR TIME AS OF on its tables" } else { "partitions" };
                    let text = format!("'{}.{}' is a view: it has no {lacks}", database.name, view.name);
                    return Err(coffer_stdx::Error::invalid(text));
                }
                self.databases.entry(database.name.clone()).or_default();
                self.view_columns.extend(view.columns.iter().map(|column| column.name.clone()));
                continue;
            }
            let (database, table) = state.table(&real, current)?;
            let tables = self.databases.entry(database.name.clone()).or_default();
            let at = |time: &String| {
                let at_ms = as_of::parse_at(time, &clock.zone, clock.now_ms)?;
                let past = state.table_at(database, table, at_ms, clock.now_ms)?;
                state.check_no_lag(database.id, table, at_ms, as_of::has_fraction(time)).map(|()| past)
            };
            let past = part.and_then(|part| part.as_of.as_ref()).map(at).transpose()?;
            let table = past.as_ref().unwrap_or(table);
            let chosen = with_partitions(table, part.map_or(&[], |part| &part.partitions))?;
            let mut found = PinnedTable::new(state, database.id, &chosen, true);
            found.partition_count = table.partitions.len();
            let mut known_as = table.name.clone();
            if let Some(part) = part {
                found.limit_versions(part.versions)?;
                known_as.clone_from(&name.name);
            }
            tables.insert(known_as, found);
        }
        Ok(())
    }

    /// Adds every table and view that `who` may see, for queries on `information_schema`.
    pub(crate) fn with_catalog(mut self, state: &State, who: &Who) -> Result<Pinned> {
        let rights = state.rights(who)?;
        let unfinished: Vec<_> = state.unfinished_tables().collect();
        for database in state.databases.values().filter(|one| !one.is_hidden() && rights.sees_database(&one.name)) {
            let tables = self.databases.entry(database.name.clone()).or_default();
            let finished = database.tables.values().filter(|table| !unfinished.contains(&table.id));
            for table in finished.filter(|table| rights.sees_table(&database.name, &table.name)) {
                tables.entry(table.name.clone()).or_insert_with(|| PinnedTable::new(state, database.id, table, false));
            }
            let views = database.views.values().filter(|view| rights.sees_table(&database.name, &view.name));
            self.views.extend(views.map(|view| (database.name.clone(), view.clone())));
        }
        // The session's database is pinned even if the user has lost access to it.
        self.databases.retain(|name, _| rights.sees_database(name));
        Ok(Pinned { grants: granted(state, who), ..self })
    }
}

/// The table with only the named partitions, or with all if `names` is empty. The worker receives every pinned tablet, and
/// drills and cutovers run one query for each partition.
fn with_partitions(table: &Table, names: &[String]) -> Result<Table> {
    let mut chosen = table.clone();
    if !names.is_empty() {
        let find = |name: &String| table.partition(name).ok_or_else(|| unknown_partition(name, &table.name));
        chosen.partitions =
            names.iter().map(|name| find(name).map(|one| (one.id, one.clone()))).collect::<Result<_>>()?;
    }
    Ok(chosen)
}

/// Resolves a synthetic table name, which replaced a PARTITION clause, to the real table. Other names are unchanged.
fn real_name(name: &ObjectName, parts: &BTreeMap<String, Part>) -> ObjectName {
    let table = parts.get(&name.name).map_or(&name.name, |part| &part.table);
    ObjectName { database: name.database.clone(), name: table.clone() }
}

fn reject_mysql_system_table(state: &State, name: &ObjectName) -> Result<()> {
    match name.database.as_deref() {
        Some(database) if MYSQL_DATABASES.contains(&database) && state.find_database(database).is_none() => {
            Err(unknown_table(&format!("{database}.{}", name.name)))
        }
        _ => Ok(()),
    }
}

fn may_read(rights: &Rights<'_>, name: &ObjectName, current: Option<&str>, who: &Who) -> Result<()> {
    match name.database.as_deref().or(current) {
        Some(database) if !rights.holds_on_table(Privilege::Select, database, &name.name) => {
            Err(table_denied("SELECT", &who.name(), &name.name))
        }
        // Allowed, or no database is selected, in which case the later table lookup reports the error.
        _ => Ok(()),
    }
}

/// "host:port" of these backends, except any still unreconciled after a metadata recovery.
pub(crate) fn addresses(state: &State, of: impl IntoIterator<Item = BackendId>) -> Arc<BTreeMap<BackendId, String>> {
    let reconciled = of.into_iter().filter(|id| !state.recovery.awaits(*id));
    Arc::new(reconciled.filter_map(|id| Some((id, state.backends.get(&id)?.address()))).collect())
}

impl PinnedTable {
    fn new(state: &State, db: DbId, table: &Table, readable: bool) -> PinnedTable {
        let mut table = table.clone();
        let attachment = state.attachments.get(&db);
        if let Some(attachment) = attachment.filter(|_| readable) {
            // Any backend can read these tablets. A fixed choice lets later queries find the files in its cache.
            let backends: Vec<BackendId> = state.backends.keys().copied().collect();
            let tablet = |id: &TabletId| {
                let readers = (0..ATTACHED_READERS.min(backends.len()))
                    .map(|turn| backends[(id.0 as usize + turn) % backends.len()]);
                Tablet { id: *id, replicas: readers.collect() }
            };
            for partition in table.partitions.values_mut() {
                partition.tablets = attachment.tablets[&partition.id].iter().map(tablet).collect();
            }
        }
        if !readable {
            // Omit the tablets: they make up most of the catalog's size, and listing a table does not need them.
            let listed = |partition: &Partition| (partition.id, Partition { tablets: Vec::new(), ..partition.clone() });
            table.partitions = table.partitions.values().map(listed).collect();
        }
        let holders: BTreeSet<BackendId> = table.tablets().flat_map(|(_, tablet)| tablet.replicas.clone()).collect();
        PinnedTable {
            partition_count: table.partitions.len(),
            table: Arc::new(table),
            addresses: addresses(state, holders),
            readable,
            after_version: 0,
            attached: attachment.map(|_| db),
        }
    }

    /// Limits the partitions of the PARTITION clause to a range of versions.
    fn limit_versions(&mut self, versions: Versions) -> Result<()> {
        if self.attached.is_some() && versions != Versions::default() {
            return Err(coffer_stdx::Error::invalid("an attached snapshot has only one version; leave out WITH (...)"));
        }
        self.after_version = versions.after;
        let Some(version) = versions.upto else { return Ok(()) };
        let table = Arc::make_mut(&mut self.table);
        for partition in table.partitions.values_mut() {
            if version > partition.visible_version {
                return Err(coffer_stdx::Error::invalid(format!(
                    "partition {} of table '{}' has no version {version}; its visible version is {}",
                    partition.name, table.name, partition.visible_version
                )));
            }
            partition.visible_version = version;
        }
        Ok(())
    }

    /// The tablets to scan: those in `buckets` of each partition that `wanted` accepts and that has versions to read.
    pub(crate) fn reads(&self, wanted: impl Fn(&Partition) -> bool, buckets: &Buckets) -> Vec<TabletRead> {
        let partitions = self.table.partitions.values();
        let partitions =
            partitions.filter(|part| part.visible_version > FIRST_VERSION.max(self.after_version) && wanted(part));
        partitions
            .flat_map(|partition| {
                let count = partition.tablets.len();
                let tablets = partition.tablets.iter().enumerate();
                let tablets = tablets.filter(move |(bucket, _)| buckets.may_hold(*bucket, count));
                tablets.map(|(_, tablet)| TabletRead {
                    tablet: tablet.id,
                    version: partition.visible_version,
                    replicas: tablet.replicas.clone(),
                })
            })
            .collect()
    }
}
