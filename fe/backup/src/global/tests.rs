//! Plans restores of global snapshots and applies them.

use super::*;
use coffer_fe_meta::account::Grants;
use coffer_fe_meta::apply::apply;
use coffer_fe_meta::catalog::schedule::{Selection, Timing};
use coffer_fe_meta::command::{Command, ScheduleChange};

fn cluster() -> State {
    let mut state = State::default();
    apply(&mut state, &Command::Bootstrap { cluster_id: "c".to_owned() }).into_result().unwrap();
    state
}

/// A cluster with a user in a role, a user with NODE_PRIV, a root password, a repository with a secret and a schedule.
fn source() -> State {
    let mut state = cluster();
    state.roles.insert("reader".to_owned(), Role { grants: Grants::global(&[Privilege::Select]), ..Role::default() });
    state
        .users
        .insert("app".to_owned(), User { sha1: Some([1; 20]), roles: ["reader".to_owned()].into(), ..User::default() });
    state.users.insert("ops".to_owned(), User { grants: Grants::global(&[Privilege::Node]), ..User::default() });
    state.users.get_mut("root").unwrap().sha1 = Some([2; 20]);
    let properties =
        [("s3.region", "x"), ("s3.secret_key", "sealed")].map(|(k, v)| (k.to_owned(), v.to_owned())).into();
    let (name, remote_name, location) = ("r".to_owned(), "r".to_owned(), "s3://b".to_owned());
    let new = NewRepository {
        name,
        remote_name,
        read_only: false,
        access: Access::S3,
        location,
        properties,
        now_ms: 1,
        limits: None,
    };
    apply(&mut state, &Command::CreateRepository(new)).into_result().unwrap();
    apply(&mut state, &Command::CreateDatabase { name: "d".to_owned() }).into_result().unwrap();
    let spec = ScheduleSpec {
        name: "s".to_owned(),
        database: Some("d".to_owned()),
        repository: state.repository("r").unwrap().id,
        selection: Selection::default(),
        timing: Timing::Cron("0 * * * *".to_owned()),
        properties: BTreeMap::new(),
    };
    let change = ScheduleChange::Create(Box::new(spec));
    apply(&mut state, &Command::Schedule { id: "1".to_owned(), change, now_ms: 1 }).into_result().unwrap();
    state
}

fn restore(content: &Content, state: &mut State, overwrite: bool, holds_node: bool) -> BTreeMap<String, &'static str> {
    let Plan { restore, changes } = content.plan(state, Options { overwrite, holds_node, now_ms: 2 });
    apply(state, &Command::RestoreGlobal { restore: Box::new(restore), now_ms: 2 }).into_result().unwrap();
    changes.into_iter().map(|change| (change.name, change.action)).collect()
}

#[test]
fn existing_accounts_are_kept_unless_overwritten_and_node_priv_needs_root() {
    let (content, mut state) = (Content::of(&source(), None).unwrap(), cluster());
    let actions = restore(&content, &mut state, false, false);
    let of = ["'app'@'%'", "'ops'@'%'", "'root'@'%'", "'admin'@'%'", "reader", "r", "s"].map(|name| actions[name]);
    assert_eq!(of, ["CREATE", "SKIP", "KEEP", "UNCHANGED", "CREATE", "CREATE", "CREATE"]);
    assert!(state.users["app"].roles.contains("reader") && !state.users["root"].has_password());
    assert!(state.find_schedule("s").unwrap().paused);
    assert_eq!(restore(&content, &mut state, true, false)["'root'@'%'"], "SKIP");
    assert_eq!(restore(&content, &mut state, true, true)["'root'@'%'"], "REPLACE");
    assert!(state.users["root"].has_password() && state.users.contains_key("ops"));
    assert!(restore(&content, &mut state, true, true).values().all(|action| *action == "UNCHANGED"));
}

#[test]
fn credentials_are_saved_only_on_request() {
    let decrypt = |sealed: &Properties| -> Result<Properties> {
        Ok(sealed.iter().map(|(key, value)| (key.clone(), value.replace("sealed", "plain"))).collect())
    };
    let secret = |content: &Content| {
        let mut state = cluster();
        restore(content, &mut state, false, true);
        state.repository("r").unwrap().properties.get("s3.secret_key").cloned()
    };
    let without = Content::of(&source(), None).unwrap();
    assert!(secret(&without).is_none() && !serde_json::to_string(&without).unwrap().contains("sealed"));
    assert_eq!(secret(&Content::of(&source(), Some(&decrypt)).unwrap()).as_deref(), Some("plain"));
}

#[test]
fn a_key_that_is_kept_out_is_not_saved_and_a_restore_says_how_to_get_it_back() {
    let (mut old, decrypt) = (source(), |sealed: &Properties| -> Result<Properties> { Ok(sealed.clone()) });
    let settings =
        [(MASTER_KEY, "the master key"), (exposure::IN_GLOBAL_SNAPSHOTS, "FALSE"), ("object_lock.retention", "1d")];
    let properties = &mut old.repositories.values_mut().next().unwrap().properties;
    properties.extend(settings.map(|(name, value)| (name.to_owned(), value.to_owned())));
    let content = Content::of(&old, Some(&decrypt)).unwrap();
    let saved = serde_json::to_string(&content).unwrap();
    assert!(saved.contains("sealed") && !saved.contains("the master key"));

    let rows = |state: &State| {
        let changes = content.plan(state, Options { overwrite: false, holds_node: true, now_ms: 2 }).changes;
        let own = changes.into_iter().filter(|change| change.name == "r");
        Vec::from_iter(own.map(|one| (one.action, one.detail.split_once("ALTER").map(|(_, rest)| rest.to_owned()))))
    };
    let alter = |properties: &str| Some(format!(" REPOSITORY `r` SET PROPERTIES ({properties})"));
    assert_eq!(rows(&cluster()), [("CREATE", alter(r#""encryption.passphrase" = "...""#))]);
    assert_eq!(rows(&old), [("UNCHANGED", None)]);
    let lock = alter(r#""object_lock.retention" = "1d", "object_lock.mode" = "governance""#);
    let key = alter(r#""encryption.in_global_snapshots" = "false""#);
    assert_eq!(rows(&source()), [("UNCHANGED", None), ("WARNING", lock), ("WARNING", key)]);
}

#[test]
fn a_schedule_is_not_pointed_at_another_repository_of_the_same_name() {
    let mut state = State { schedules: Default::default(), ..source() };
    state.repositories.values_mut().for_each(|repository| repository.location = "s3://elsewhere".to_owned());
    let actions = restore(&Content::of(&source(), None).unwrap(), &mut state, true, true);
    assert_eq!([actions["r"], actions["s"]], ["KEEP", "SKIP"]);
}

#[test]
fn a_refused_restore_changes_nothing() {
    let (content, mut state) = (Content::of(&source(), None).unwrap(), cluster());
    let plan = content.plan(&state, Options { overwrite: false, holds_node: true, now_ms: 2 });
    state.users.insert("ops".to_owned(), User::default());
    let before = state.clone();
    let refused = apply(&mut state, &Command::RestoreGlobal { restore: Box::new(plan.restore), now_ms: 2 });
    assert!(refused.into_result().unwrap_err().message().contains("created meanwhile") && state == before);
}

/// The snapshot content is a persistent format and must stay readable.
#[test]
fn the_first_format_is_still_read() {
    let content: Content = serde_json::from_str(include_str!("golden.json")).unwrap();
    let mut state = cluster();
    restore(&content, &mut state, true, true);
    assert_eq!(state.users["app"].sha1, Some([1; 20]));
    assert_eq!(state.roles, source().roles);
    assert_eq!(state.repository("r").unwrap().location, "s3://b");
    assert_eq!(state.find_schedule("s").unwrap().spec.timing, Timing::Cron("0 * * * *".to_owned()));
}

#[test]
#[ignore = "writes the fixture, which only a new format may do"]
fn write_golden() {
    let text = serde_json::to_string(&Content::of(&source(), None).unwrap()).unwrap();
    std::fs::write(concat!(env!("CARGO_MANIFEST_DIR"), "/src/global/golden.json"), text + "\n").unwrap();
}

#[test]
fn copied_accounts_are_synced_with_their_source_and_others_are_kept() {
    let (mut original, mut state) = (source(), cluster());
    state.users.insert("ops".to_owned(), User::default());
    let mut copy = |original: &State, cluster: &str| {
        let options = Options { overwrite: false, holds_node: true, now_ms: 2 };
        let Plan { restore, changes } = Content::of(original, None).unwrap().plan_copy(&state, cluster, options);
        apply(&mut state, &Command::RestoreGlobal { restore: Box::new(restore), now_ms: 2 }).into_result().unwrap();
        let changed = changes.into_iter().filter(|change| change.action != "UNCHANGED");
        changed.map(|change| format!("{} {}", change.action, change.name)).collect::<Vec<_>>().join(", ")
    };
    let kept = "KEEP 'ops'@'%', KEEP 'root'@'%'";
    assert_eq!(copy(&original, "a"), format!("CREATE reader, CREATE 'app'@'%', {kept}"));
    original.users.get_mut("app").unwrap().sha1 = Some([3; 20]);
    assert_eq!(copy(&original, "b"), format!("KEEP 'app'@'%', {kept}"));
    assert_eq!(copy(&original, "a"), format!("REPLACE 'app'@'%', {kept}"));
    original.users.remove("app");
    original.roles.clear();
    assert_eq!(copy(&original, "b"), kept);
    assert_eq!(copy(&original, "a"), format!("{kept}, DROP 'app'@'%', DROP reader"));
    assert!(!state.users.contains_key("app") && state.roles.is_empty());
    assert!(state.repositories.is_empty() && state.schedules.is_empty());
}

#[test]
fn the_additions_of_feature_version_13_are_still_read() {
    let content: Content = serde_json::from_str(include_str!("golden-rules-13.json")).unwrap();
    let [empty] = &content.databases.as_ref().unwrap()[..] else { panic!("one database") };
    assert_eq!((empty.id, empty.name.as_str(), empty.empty, content.predecessors.len()), (7, "d", true, 1));
    assert_eq!(content.schedule_id("s").unwrap(), "a1");
}

#[test]
fn a_new_copy_that_would_shadow_an_own_account_is_skipped_but_an_earlier_one_is_updated() {
    let (mut original, mut state) = (cluster(), cluster());
    for key in ["app", "app@10.%", "etl@10.%", "etl@127.%", "ops@10.%", "root@localhost"] {
        original.users.insert(key.to_owned(), User { sha1: Some([3; 20]), ..User::default() });
    }
    for (key, origin) in [("app", Some("a")), ("etl", None), ("etl@10.%", Some("a")), ("ops@127.%", None)] {
        state.users.insert(key.to_owned(), User { copied_from: origin.map(str::to_owned), ..User::default() });
    }
    let plan = |overwrite| {
        Content::of(&original, None).unwrap().plan_copy(&state, "a", Options { overwrite, holds_node: true, now_ms: 2 })
    };
    let Plan { restore, changes } = plan(false);
    assert_eq!(Vec::from_iter(restore.new_users.keys()), ["app@10.%", "ops@10.%"]);
    assert_eq!(Vec::from_iter(restore.replaced_users.keys()), ["app", "etl@10.%"]);
    let skipped = changes.iter().filter(|change| change.action == "SKIP").map(|change| &change.name);
    assert_eq!(Vec::from_iter(skipped), ["'etl'@'127.%'", "'root'@'localhost'"]);
    assert_eq!(plan(true).restore.new_users.len(), 4);
}
