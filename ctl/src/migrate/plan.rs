//! Plans a migration from the state of both clusters, and checks that it is possible. Does no I/O.

use super::properties;
use coffer_ddl::properties::REPLICATION_NUM;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const MAX_SPACE_PERCENT: u64 = 90;

/// The migration's options. They are saved in the state file, so they contain no passwords.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Request {
    /// `user@host:port` of the source.
    pub(super) from: String,
    /// `user@host:port` of the target.
    pub(super) to: String,
    /// Repository at the source.
    pub(super) repository: String,
    /// Repository at the target.
    pub(super) to_repository: String,
    pub(super) database: String,
    /// The requested tables; empty for all.
    pub(super) tables: Vec<String>,
    pub(super) restore_properties: Vec<(String, String)>,
}

/// A partition, as SHOW PARTITIONS prints it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Partition {
    pub(super) id: u64,
    pub(super) version: u64,
    /// Whether the partition has a committed load that is not visible yet.
    #[serde(default)]
    pub(super) unpublished: bool,
    /// The row count of one replica, as last reported by the backends.
    pub(super) rows: u64,
    /// The size of one replica, as last reported by the backends.
    pub(super) bytes: u64,
    pub(super) replicas: u64,
}

pub(super) type Partitions = BTreeMap<String, Partition>;

/// A repository, as SHOW REPOSITORIES prints it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct RepositoryStatus {
    pub(super) location: String,
    /// The repository's name in the storage at `location`, which may differ from its name in the cluster.
    pub(super) remote_name: String,
    pub(super) read_only: bool,
    pub(super) error: String,
}

/// The state of one cluster, as needed for planning.
#[derive(Debug, Clone, Default)]
pub(super) struct ClusterState {
    /// The frontends' software version.
    pub(super) version: String,
    pub(super) cluster_id: String,
    /// The repository, if it is registered in the cluster.
    pub(super) repository: Option<RepositoryStatus>,
    /// Tables and views of the database; `None` when there is no such database.
    pub(super) tables: Option<BTreeMap<String, Partitions>>,
    pub(super) views: BTreeMap<String, String>,
    /// The backup or restore that is running in the database, if any.
    pub(super) running_job: Option<String>,
    /// The property that sets the replicas of the database's new tables, and their number.
    pub(super) default_replicas: Option<(&'static str, u64)>,
    /// Number of live backends.
    pub(super) backends: u64,
    /// Free bytes on the live backends.
    pub(super) free_bytes: u64,
    /// One error message for each table that the account may not read.
    pub(super) unreadable: Vec<String>,
    /// Whether the repository already has a snapshot with the migration's label. Checked only at the source.
    pub(super) label_taken: bool,
}

/// What a migration will copy, and the reasons why it cannot run, if any.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(super) struct Plan {
    pub(super) tables: Vec<String>,
    /// Definitions of the migrated views, by name.
    pub(super) views: BTreeMap<String, String>,
    pub(super) partitions: u64,
    /// The total row count, as last reported by the source's backends.
    pub(super) rows: u64,
    /// The total size, counting one replica of each partition.
    pub(super) bytes: u64,
    /// Bytes of all replicas at the target.
    pub(super) target_bytes: u64,
    /// What the target has free, and what a standby already takes there.
    #[serde(skip)]
    pub(super) free_bytes: u64,
    #[serde(skip)]
    pub(super) held_bytes: u64,
    /// Reasons why the migration cannot run. It starts only if there are none.
    pub(super) objections: Vec<String>,
    pub(super) notes: Vec<String>,
}

/// Plan a one-time copy of the database.
pub(super) fn plan(request: &Request, from: &ClusterState, to: &ClusterState) -> Plan {
    let mut plan = assess(request, from, to);
    if from.tables.as_ref().is_some_and(BTreeMap::is_empty) {
        plan.objections.push(format!("database {} has no tables at the source", request.database));
    }
    plan
}

/// Plan a migration to a standby. Unlike in `plan`, running jobs and an empty source are allowed. If the standby
/// already `exists`, its tables will be replaced and their files reused, so their space counts as free.
pub(super) fn for_standby(request: &Request, from: &ClusterState, to: &ClusterState, exists: bool) -> Plan {
    let (from, mut to) = (
        ClusterState { running_job: None, ..from.clone() },
        ClusterState { running_job: None, default_replicas: None, ..to.clone() },
    );
    let tables = to.tables.as_mut().map(std::mem::take).unwrap_or_default();
    let partitions = tables.values().flat_map(BTreeMap::values);
    let (free_bytes, held_bytes) =
        (to.free_bytes, partitions.map(|partition| partition.bytes * partition.replicas).sum());
    to.free_bytes += held_bytes;
    let mut plan = Plan { free_bytes, held_bytes, ..assess(request, &from, &to) };
    if !exists && !tables.is_empty() {
        plan.objections.push(format!(
            "database {0} has tables at the target and is not a standby. If it was promoted or cut over, it may hold newer writes than \
             the source. To have all its tables erased and replaced, run there: ALTER DATABASE `{0}` SET PROPERTIES (\"standby\" = \"true\")",
            request.database
        ));
    }
    plan
}

/// The sum of the plans of several databases, each given with its name.
pub(super) fn combined(plans: &[(&str, &Plan)]) -> Plan {
    let sum = |of: fn(&Plan) -> u64| plans.iter().map(|(_, plan)| of(plan)).sum::<u64>();
    let merged = |of: fn(&Plan) -> &[String]| merge_entries(plans.iter().map(|(name, plan)| (*name, of(plan))));
    let views = plans
        .iter()
        .flat_map(|(name, plan)| plan.views.iter().map(move |(view, text)| (format!("{name}.{view}"), text.clone())));
    let mut all = Plan {
        tables: plans.iter().flat_map(|(_, plan)| plan.tables.clone()).collect(),
        views: views.collect(),
        partitions: sum(|plan| plan.partitions),
        rows: sum(|plan| plan.rows),
        bytes: sum(|plan| plan.bytes),
        target_bytes: sum(|plan| plan.target_bytes),
        free_bytes: plans.iter().map(|(_, plan)| plan.free_bytes).min().unwrap_or(0),
        held_bytes: sum(|plan| plan.held_bytes),
        objections: merged(|plan| &plan.objections),
        notes: merged(|plan| &plan.notes),
    };
    all.objections.extend(lack_of_space(all.target_bytes, all.free_bytes + all.held_bytes));
    all
}

/// Lists each text once, after the names of the databases that have it, unless all do.
pub(super) fn merge_entries<'a>(by_database: impl ExactSizeIterator<Item = (&'a str, &'a [String])>) -> Vec<String> {
    let (count, mut names, mut order) = (by_database.len(), BTreeMap::<&String, Vec<&str>>::new(), Vec::new());
    for (name, text) in by_database.flat_map(|(name, texts)| texts.iter().map(move |text| (name, text))) {
        order.extend((!names.contains_key(text)).then_some(text));
        names.entry(text).or_default().push(name);
    }
    let line = |text: &String| {
        if names[text].len() >= count { text.clone() } else { format!("{}: {text}", names[text].join(", ")) }
    };
    order.into_iter().map(line).collect()
}

fn lack_of_space(needed: u64, free: u64) -> Option<String> {
    (needed > free / 100 * MAX_SPACE_PERCENT)
        .then(|| format!("{} are needed at the target, {} are free", size(needed), size(free)))
}

/// Like [`plan`], but a database without tables is no objection.
pub(super) fn assess(request: &Request, from: &ClusterState, to: &ClusterState) -> Plan {
    let mut plan = Plan { free_bytes: to.free_bytes, ..Plan::default() };
    let database = &request.database;
    match &from.tables {
        None => plan.objections.push(format!("the source has no database {database}")),
        Some(there) => select_tables(&mut plan, request, there),
    }
    plan.views = from.views.clone().into_iter().filter(|(name, _)| plan.tables.contains(name)).collect();
    let wanted = |had: u64| properties::replicas(&request.restore_properties, had);
    let mut most = 0;
    if let Some(there) = &from.tables {
        for partition in plan.tables.iter().filter_map(|name| there.get(name)).flat_map(BTreeMap::values) {
            plan.partitions += 1;
            plan.rows += partition.rows;
            plan.bytes += partition.bytes;
            let replicas = wanted(partition.replicas).unwrap_or(partition.replicas);
            plan.target_bytes += partition.bytes * replicas.min(to.backends.max(1));
            most = most.max(replicas);
        }
    }
    objections(&mut plan, request, from, to);
    plan.objections.extend(properties::objections(&request.restore_properties));
    notes(&mut plan, database, from, to);
    if most > to.backends {
        let few = format!("{most} replicas are wanted, but the target has {} backends", to.backends);
        match wanted(most) {
            Some(_) => plan.objections.push(format!("{few}: add backends, or change --restore-property")),
            None => plan.notes.push(format!("{few}: so many they will be")),
        }
    }
    plan
}

fn select_tables(plan: &mut Plan, request: &Request, there: &BTreeMap<String, Partitions>) {
    for table in &request.tables {
        if !there.contains_key(table) {
            plan.objections.push(format!("the source has no table {}.{table}", request.database));
        }
    }
    let wanted = |name: &&String| request.tables.is_empty() || request.tables.contains(name);
    plan.tables = there.keys().filter(wanted).cloned().collect();
}

fn objections(plan: &mut Plan, request: &Request, from: &ClusterState, to: &ClusterState) {
    let mut object = |text: String| plan.objections.push(text);
    if !from.cluster_id.is_empty() && from.cluster_id == to.cluster_id {
        object("source and target are the same cluster".to_owned());
    }
    for (side, name, place) in
        [("source", &request.repository, &from.repository), ("target", &request.to_repository, &to.repository)]
    {
        match place {
            None => object(format!(
                "the {side} knows no repository {name}: CREATE{} REPOSITORY `{name}` ... at the same location",
                if side == "target" { " READ ONLY" } else { "" }
            )),
            Some(place) if !matches!(place.error.as_str(), "" | "NULL") => {
                object(format!("repository {name} at the {side} does not answer: {}", place.error));
            }
            Some(_) => {}
        }
    }
    if from.repository.as_ref().is_some_and(|source| source.read_only) {
        object(format!("repository {} is read only at the source", request.repository));
    }
    if from.label_taken {
        object("the repository holds a snapshot with this label already: choose another with --label".to_owned());
    }
    for (side, busy) in [("source", &from.running_job), ("target", &to.running_job)] {
        if let Some(job) = busy {
            object(format!("a job runs in database {} at the {side}: {job}", request.database));
        }
    }
    for error in &from.unreadable {
        object(format!("the account at the source cannot read, so nothing could be compared: {error}"));
    }
    if to.backends == 0 {
        object("no backend of the target is alive".to_owned());
    }
    let in_the_way = |name: &&String| to.tables.as_ref().is_some_and(|tables| tables.contains_key(*name));
    let taken: Vec<String> = plan.tables.iter().filter(in_the_way).cloned().collect();
    if !taken.is_empty() {
        plan.objections.push(format!(
            "tables of these names are in the way at the target: {}; drop or rename them, or leave them out with --tables",
            taken.join(", ")
        ));
    }
    plan.objections.extend(lack_of_space(plan.target_bytes, to.free_bytes));
}

/// Describes both clusters' repositories, unless their locations are spelled alike.
pub(super) fn differing_locations(from: &ClusterState, to: &ClusterState) -> Option<String> {
    let (source, target) = from.repository.as_ref().zip(to.repository.as_ref())?;
    let at = |place: &RepositoryStatus| (place.location.trim_end_matches('/').to_owned(), place.remote_name.clone());
    (at(source) != at(target)).then(|| {
        format!(
            "{} ({}) at the source, {} ({}) at the target",
            source.location, source.remote_name, target.location, target.remote_name
        )
    })
}

fn notes(plan: &mut Plan, database: &str, from: &ClusterState, to: &ClusterState) {
    if from.version != to.version {
        plan.notes.push(format!("source and target have different versions: {} and {}", from.version, to.version));
    }
    if to.tables.is_none() {
        plan.notes.push("the database will be created at the target".to_owned());
    }
    let default = to.default_replicas.or(from.default_replicas);
    if let Some((key, replicas)) = default.filter(|(_, replicas)| (1..*replicas).contains(&to.backends)) {
        let (backends, tag) = (to.backends, if key == REPLICATION_NUM { "" } else { "tag.location.default: " });
        plan.notes.push(format!(
            "CREATE TABLE will fail at the target: the database's default {key} is {replicas}, but the target has {backends} \
             backends. Add backends, or run there once it takes writes: ALTER DATABASE `{database}` SET PROPERTIES \
             (\"{key}\" = \"{tag}{backends}\")"
        ));
    }
}

pub(super) fn size(bytes: u64) -> String {
    indicatif::HumanBytes(bytes).to_string()
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::migrate::properties::tests::given;

    pub(in super::super) fn request() -> Request {
        Request {
            from: "root@a:1".to_owned(),
            to: "root@b:1".to_owned(),
            repository: "r".to_owned(),
            to_repository: "r".to_owned(),
            database: "d".to_owned(),
            tables: Vec::new(),
            restore_properties: Vec::new(),
        }
    }

    pub(in super::super) fn partitions(versions: &[(&str, u64)]) -> Partitions {
        let one = |version| Partition { id: 1, version, unpublished: false, rows: 10, bytes: 1_000, replicas: 2 };
        versions.iter().map(|(name, version)| ((*name).to_owned(), one(*version))).collect()
    }

    fn sides() -> (ClusterState, ClusterState) {
        let place = RepositoryStatus {
            location: "s3://x/".to_owned(),
            remote_name: "r".to_owned(),
            ..RepositoryStatus::default()
        };
        let tables = [("t", partitions(&[("p", 2), ("q", 3)])), ("u", partitions(&[("u", 1)]))];
        let from = ClusterState {
            version: "1".to_owned(),
            cluster_id: "a".to_owned(),
            repository: Some(place.clone()),
            tables: Some(tables.into_iter().map(|(name, parts)| (name.to_owned(), parts)).collect()),
            backends: 3,
            free_bytes: 1 << 30,
            ..ClusterState::default()
        };
        let place = RepositoryStatus { location: "s3://x".to_owned(), read_only: true, ..place };
        let to = ClusterState {
            cluster_id: "b".to_owned(),
            repository: Some(place),
            tables: Some(BTreeMap::new()),
            ..from.clone()
        };
        (from, to)
    }

    #[test]
    fn a_plan_sums_the_table_sizes() {
        let (from, to) = sides();
        let found = plan(&request(), &from, &to);
        assert_eq!((found.objections.clone(), found.notes.clone()), (vec![], vec![]));
        assert_eq!((found.partitions, found.rows, found.bytes, found.target_bytes), (3, 30, 3_000, 6_000));
        assert_eq!(found.tables, ["t", "u"]);
        let mut with_view = from.clone();
        with_view.tables.as_mut().unwrap().insert("v".to_owned(), Partitions::new());
        with_view.views = BTreeMap::from([("v".to_owned(), "CREATE VIEW".to_owned())]);
        let all = plan(&request(), &with_view, &to);
        assert_eq!((all.tables.len(), &all.views, all.partitions), (3, &with_view.views, 3));
        assert!(all.objections.is_empty(), "{all:?}");
        let some = Request { tables: vec!["u".to_owned()], ..request() };
        let to = ClusterState { tables: None, backends: 1, version: "2".to_owned(), ..to };
        let found = plan(&some, &from, &to);
        assert_eq!((found.tables, found.target_bytes), (vec!["u".to_owned()], 1_000));
        assert_eq!((found.objections, found.views), (Vec::<String>::new(), BTreeMap::new()));
        for (note, word) in found.notes.iter().zip(["different versions", "will be created", "2 replicas are wanted"]) {
            assert!(note.contains(word), "{note}");
        }
    }

    #[test]
    fn all_objections_are_reported_together() {
        type Spoil = fn(&mut Request, &mut ClusterState, &mut ClusterState);
        let cases: [(&str, Spoil); 16] = [
            ("no such property", |request, _, _| request.restore_properties = given("replicaton_num=1")),
            ("4 replicas are wanted", |request, _, _| request.restore_properties = given("replication_num=4")),
            ("2 replicas are wanted", |request, _, to| {
                (request.restore_properties, to.backends) = (given("reserve_replica=true"), 1);
            }),
            ("source has no database d", |_, from, _| from.tables = None),
            ("no table d.x", |request, _, _| request.tables = vec!["x".to_owned()]),
            ("has no tables", |_, from, _| from.tables = Some(BTreeMap::new())),
            ("the same cluster", |_, _, to| to.cluster_id = "a".to_owned()),
            ("the source knows no repository r: CREATE REPOSITORY", |_, from, _| from.repository = None),
            ("target knows no repository r: CREATE READ ONLY REPOSITORY", |_, _, to| to.repository = None),
            ("does not answer: gone", |_, _, to| {
                to.repository = Some(RepositoryStatus { error: "gone".to_owned(), ..to.repository.clone().unwrap() });
            }),
            ("read only at the source", |_, from, _| from.repository.as_mut().unwrap().read_only = true),
            ("with this label already", |_, from, _| from.label_taken = true),
            ("a job runs in database d at the target: BACKUP x", |_, _, to| {
                to.running_job = Some("BACKUP x".to_owned())
            }),
            ("cannot read", |_, from, _| from.unreadable = vec!["1142".to_owned()]),
            ("no backend of the target", |_, _, to| to.backends = 0),
            ("in the way at the target: t;", |_, from, to| {
                to.tables.clone_from(&from.tables.clone().map(|mut tables| {
                    tables.remove("u");
                    tables
                }))
            }),
        ];
        for (text, spoil) in cases {
            let (mut request, (mut from, mut to)) = (request(), sides());
            spoil(&mut request, &mut from, &mut to);
            let objections = plan(&request, &from, &to).objections;
            assert!(objections.len() == 1 && objections[0].contains(text), "{text}: {objections:?}");
        }
        let (from, mut to) = sides();
        to.free_bytes = 6_000;
        assert!(plan(&request(), &from, &to).objections[0].contains("are needed at the target"));
    }

    #[test]
    fn only_a_standby_has_its_tables_replaced() {
        let (from, mut to) = sides();
        (to.tables, to.running_job, to.free_bytes) = (from.tables.clone(), Some("RESTORE x".to_owned()), 1_000);
        assert_eq!(for_standby(&request(), &from, &to, true).objections, Vec::<String>::new());
        let objections = for_standby(&request(), &from, &to, false).objections;
        assert!(objections.len() == 1 && objections[0].contains("is not a standby"), "{objections:?}");
    }
}
