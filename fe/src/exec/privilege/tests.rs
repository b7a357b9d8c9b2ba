//! Tests every statement without privileges, and what each privilege allows.

use super::*;
use crate::exec::sample;
use coffer_fe_meta::apply::apply;
use coffer_fe_meta::command::{AccountChange, Command, Outcome};

fn name(key: &str) -> AccountName {
    AccountName::from_key(key)
}

fn change(state: &mut State, change: AccountChange) {
    assert_eq!(apply(state, &Command::Account(change)), Outcome::Done);
}

/// The sample state plus a user `eve` with these grants.
fn with(grants: &[(Privilege, Scope)]) -> State {
    let mut state = sample::state();
    let create =
        |key| AccountChange::CreateUser { name: name(key), digests: Default::default(), roles: BTreeSet::new() };
    change(&mut state, create("eve"));
    change(&mut state, create("bob"));
    for (privilege, scope) in grants {
        let privileges = [*privilege].into();
        change(&mut state, AccountChange::Grant { to: Grantee::User(name("eve")), scope: scope.clone(), privileges });
    }
    state
}

fn global(privilege: Privilege) -> State {
    with(&[(privilege, Scope::Global)])
}

fn on_database(privilege: Privilege) -> State {
    with(&[(privilege, Scope::Database("db".to_owned()))])
}

fn on_table(privilege: Privilege) -> State {
    with(&[(privilege, Scope::Table("db".to_owned(), "t".to_owned()))])
}

/// Returns 0 if the statement is allowed, otherwise the MySQL error number.
fn ask(state: &State, user: &str, current: Option<&str>, statement: &str) -> u16 {
    let who = Who { user: user.to_owned(), host: "h".to_owned(), account: None };
    let statement = coffer_fe_sql::parse(statement).unwrap_or_else(|error| panic!("{statement}: {error}"));
    decide(state, &who, current, &statement).map_or_else(|error| error.number(), |()| 0)
}

fn eve(state: &State, statement: &str) -> u16 {
    ask(state, "eve", None, statement)
}

const OF_EVERYBODY: [&str; 18] = [
    "SET x = 1",
    "BEGIN",
    "UNLOCK TABLES",
    "HELP",
    "KILL 1",
    "SELECT * FROM db.t",
    "USE information_schema",
    "SHOW DATABASES",
    "SHOW PROCESSLIST",
    "SHOW GRANTS",
    "SHOW VARIABLES",
    "SHOW STATUS",
    "SHOW WARNINGS",
    "SHOW ERRORS",
    "SHOW ENGINES",
    "SHOW COLLATION",
    "SHOW CHARACTER SET",
    "SET PASSWORD = PASSWORD('x')",
];
const OF_ADMINS: [&str; 39] = [
    "CREATE REPOSITORY r WITH S3 ON LOCATION 's3://b/p'",
    "CREATE READ ONLY REPOSITORY r WITH BROKER b ON LOCATION 's3://b/p'",
    "ALTER REPOSITORY r PROPERTIES (\"a\" = \"b\")",
    "DROP REPOSITORY r",
    "SHOW REPOSITORIES",
    "SHOW CREATE REPOSITORY FOR r",
    "BACKUP SNAPSHOT db.l TO r",
    "RESTORE SNAPSHOT db.l FROM r PROPERTIES ('backup_timestamp' = 'x')",
    "CANCEL BACKUP FROM db",
    "DROP SNAPSHOT l ON r",
    "CANCEL RESTORE FROM db",
    "SHOW BACKUP FROM db",
    "SHOW RESTORE FROM db",
    "SHOW BRIEF RESTORE FROM db",
    "SHOW SNAPSHOT ON r",
    "RESTORE DATABASE db FROM r",
    "ALTER SNAPSHOT l ON r SET ('hold' = 'true')",
    "PRUNE REPOSITORY r",
    "EXPLAIN BACKUP SNAPSHOT db.l TO r",
    "EXPLAIN RESTORE SNAPSHOT db.l FROM r",
    "EXPLAIN RESTORE DATABASE db FROM r",
    "EXPLAIN PRUNE REPOSITORY r",
    "CREATE BACKUP SCHEDULE s FOR DATABASE db TO r EVERY 1 DAY",
    "ALTER BACKUP SCHEDULE s EVERY 2 DAYS",
    "PAUSE BACKUP SCHEDULE s",
    "RESUME BACKUP SCHEDULE s",
    "RUN BACKUP SCHEDULE s",
    "DROP BACKUP SCHEDULE s",
    "SHOW CREATE BACKUP SCHEDULE s",
    "SHOW BACKUP SCHEDULES",
    "CREATE NOTIFICATION n URL 'https://h/'",
    "DROP NOTIFICATION n",
    "TEST NOTIFICATION n",
    "SHOW NOTIFICATIONS",
    "SHOW TABLET 1",
    "ADMIN SHOW FRONTEND CONFIG",
    "ADMIN SET FRONTEND CONFIG ('default_buckets' = '2')",
    "ADMIN CLEAN TRASH",
    "DROP USER bob",
];

#[test]
fn unprivileged_statements_need_only_a_login() {
    let state = with(&[]);
    for statement in OF_EVERYBODY {
        assert_eq!(eve(&state, statement), 0, "{statement}");
        assert_eq!(ask(&state, "stranger", None, statement), 1045, "{statement}");
    }
    assert_eq!(eve(&state, "SHOW INDEX FROM t"), 0);
}

#[test]
fn backup_related_statements_need_admin() {
    let everything_else = with(&[
        (Privilege::Load, Scope::Global),
        (Privilege::Select, Scope::Global),
        (Privilege::Node, Scope::Global),
        (Privilege::Create, Scope::Global),
    ]);
    for statement in OF_ADMINS {
        assert_eq!(eve(&with(&[]), statement), 1227, "{statement}");
        assert_eq!(eve(&everything_else, statement), 1227, "{statement}");
        assert_eq!(eve(&global(Privilege::Admin), statement), 0, "{statement}");
        assert_eq!(ask(&with(&[]), "admin", None, statement), 0, "{statement}");
    }
    let who = Who { user: "eve".to_owned(), ..Who::default() };
    let error =
        decide(&with(&[]), &who, None, &coffer_fe_sql::parse("BACKUP SNAPSHOT db.l TO r").unwrap()).unwrap_err();
    let text = "Access denied; you need (at least one of) the (ADMIN) privilege(s) for this operation";
    assert_eq!(error.message(), text);
}

#[test]
fn a_broker_load_needs_load_and_without_keys_admin() {
    let without_keys = "LOAD LABEL db.l (DATA INFILE ('s3://b/*') INTO TABLE t) WITH S3";
    let with_keys = format!("{without_keys} ('s3.access_key' = 'a', 's3.secret_key' = 's')");
    assert_eq!(eve(&on_table(Privilege::Select), &with_keys), 1142);
    assert_eq!(eve(&on_table(Privilege::Load), &with_keys), 0);
    assert_eq!(eve(&global(Privilege::Load), without_keys), 1227);
    assert_eq!(eve(&global(Privilege::Admin), without_keys), 0);
    for statement in ["SHOW LOAD FROM db", "CANCEL LOAD FROM db WHERE LABEL = 'l'"] {
        assert_eq!((eve(&with(&[]), statement), eve(&on_table(Privilege::Load), statement)), (1044, 0));
    }
}

#[test]
fn node_management_needs_node_privilege() {
    for statement in [
        "ALTER SYSTEM ADD BACKEND 'h:1'",
        "ALTER SYSTEM DECOMMISSION BACKEND 'h:1'",
        "CANCEL DECOMMISSION BACKEND 'h:1'",
    ] {
        assert_eq!((eve(&global(Privilege::Admin), statement), eve(&global(Privilege::Node), statement)), (1227, 0));
        assert_eq!((ask(&with(&[]), "admin", None, statement), ask(&with(&[]), "root", None, statement)), (1227, 0));
    }
    for statement in ["SHOW BACKENDS", "SHOW FRONTENDS", "SHOW BROKER"] {
        assert_eq!(eve(&with(&[]), statement), 1227, "{statement}");
        assert_eq!(eve(&global(Privilege::Node), statement), 0, "{statement}");
        assert_eq!(eve(&global(Privilege::Admin), statement), 0, "{statement}");
    }
}

#[test]
fn databases_need_create_and_drop_on_them() {
    for (statement, privilege) in [
        ("CREATE DATABASE db", Privilege::Create),
        ("CREATE DATABASE IF NOT EXISTS db", Privilege::Create),
        ("DROP DATABASE db", Privilege::Drop),
    ] {
        assert_eq!(eve(&with(&[]), statement), 1044, "{statement}");
        assert_eq!(eve(&on_database(Privilege::Select), statement), 1044, "{statement}");
        assert_eq!(eve(&on_table(privilege), statement), 1044, "{statement}");
        assert_eq!(eve(&on_database(privilege), statement), 0, "{statement}");
        assert_eq!(eve(&global(privilege), statement), 0, "{statement}");
        assert_eq!(eve(&global(Privilege::Admin), statement), 0, "{statement}");
    }
    assert_eq!(eve(&on_database(Privilege::Drop), "DROP DATABASE other"), 1044);
}

#[test]
fn table_statements_need_the_matching_privilege() {
    for (statement, privilege) in [
        ("CREATE TABLE db.t (a INT) DISTRIBUTED BY HASH(a) BUCKETS 1", Privilege::Create),
        ("DROP TABLE db.t", Privilege::Drop),
        ("TRUNCATE TABLE db.t", Privilege::Load),
        ("ALTER TABLE db.t SET ('a' = 'b')", Privilege::Alter),
        ("INSERT INTO db.t VALUES (1)", Privilege::Load),
        ("LOCK TABLES db.t WRITE", Privilege::Load),
    ] {
        assert_eq!(eve(&with(&[]), statement), 1142, "{statement}");
        assert_eq!(eve(&global(Privilege::Select), statement), 1142, "{statement}");
        assert_eq!(eve(&on_table(privilege), statement), 0, "{statement}");
        assert_eq!(eve(&on_database(privilege), statement), 0, "{statement}");
        assert_eq!(eve(&global(privilege), statement), 0, "{statement}");
        let short = statement.replace("db.t", "t");
        assert_eq!(ask(&with(&[]), "eve", Some("db"), &short), 1142, "{short}");
        assert_eq!(ask(&on_table(privilege), "eve", Some("db"), &short), 0, "{short}");
        assert_eq!(eve(&with(&[]), &short), 0, "no database is another error");
    }
    let lock = "LOCK TABLES db.t READ, db.plain READ LOCAL";
    assert_eq!((eve(&on_table(Privilege::Select), lock), eve(&on_database(Privilege::Select), lock)), (1142, 0));
}

#[test]
fn inspecting_an_object_requires_visibility() {
    for statement in [
        "DESC db.t",
        "SHOW COLUMNS FROM db.t",
        "SHOW CREATE TABLE db.t",
        "SHOW PARTITIONS FROM db.t",
        "SHOW TABLETS FROM db.t",
    ] {
        assert_eq!(eve(&with(&[]), statement), 1142, "{statement}");
        assert_eq!(eve(&global(Privilege::Node), statement), 1142, "{statement}");
        assert_eq!(eve(&on_table(Privilege::Select), statement), 0, "{statement}");
        assert_eq!(eve(&on_table(Privilege::Select), &statement.replace("db.t", "db.plain")), 1142, "{statement}");
    }
    for statement in ["USE db", "SHOW TABLES FROM db", "SHOW CREATE DATABASE db"] {
        assert_eq!(eve(&with(&[]), statement), 1044, "{statement}");
        assert_eq!(eve(&on_table(Privilege::Alter), statement), 0, "{statement}");
        assert_eq!(eve(&on_database(Privilege::Load), statement), 0, "{statement}");
        assert_eq!(eve(&on_database(Privilege::Load), &statement.replace("db", "empty")), 1044, "{statement}");
        // Only users with a global privilege learn whether a database exists.
        assert_eq!(eve(&with(&[]), &statement.replace("db", "nowhere")), 1044, "{statement}");
        assert_eq!(eve(&global(Privilege::Select), &statement.replace("db", "nowhere")), 0, "{statement}");
    }
    assert_eq!((eve(&with(&[]), "SHOW TABLES"), ask(&with(&[]), "eve", Some("db"), "SHOW TABLES")), (0, 1044));
    assert_eq!(eve(&with(&[]), "DESC information_schema.tables"), 0);
}

#[test]
fn creating_accounts_needs_grant_and_changing_needs_admin() {
    for statement in ["CREATE USER carol", "CREATE ROLE r", "SHOW ROLES", "SHOW ALL GRANTS", "SHOW GRANTS FOR bob"] {
        assert_eq!(eve(&with(&[]), statement), 1227, "{statement}");
        assert_eq!(eve(&on_database(Privilege::Grant), statement), 1227, "{statement}");
        assert_eq!(eve(&global(Privilege::Grant), statement), 0, "{statement}");
        assert_eq!(eve(&global(Privilege::Admin), statement), 0, "{statement}");
    }
    // Users may name their own account. The same user name with another host pattern is a different account.
    assert_eq!(eve(&with(&[]), "SHOW GRANTS FOR 'eve'@'%'"), 0);
    assert_eq!(eve(&with(&[]), "SHOW GRANTS FOR 'eve'@'10.%'"), 1227);
    assert_eq!(eve(&global(Privilege::Grant), "CREATE USER carol DEFAULT ROLE admin"), 1227);
    assert_eq!(eve(&global(Privilege::Admin), "CREATE USER carol DEFAULT ROLE admin"), 0);
    assert_eq!(eve(&global(Privilege::Admin), "CREATE USER carol DEFAULT ROLE operator"), 1227);
    for statement in ["ALTER USER bob IDENTIFIED BY 'x'", "SET PASSWORD FOR bob = 'x'", "DROP USER bob", "DROP ROLE r"]
    {
        assert_eq!(eve(&global(Privilege::Grant), statement), 1227, "{statement}");
        assert_eq!(eve(&global(Privilege::Admin), statement), 0, "{statement}");
    }
    for statement in ["ALTER USER root IDENTIFIED BY 'x'", "SET PASSWORD FOR root = 'x'", "DROP USER root"] {
        assert_eq!(eve(&global(Privilege::Admin), statement), 1227, "{statement}: root holds NODE");
        assert_eq!(ask(&with(&[]), "root", None, statement), 0, "{statement}");
    }
    // A new account for an existing user name could shadow that user's accounts, so it needs the right to alter them.
    for (statement, granting, admin) in [
        ("CREATE USER 'root'@'%%' IDENTIFIED BY 'x'", 1227, 1227),
        ("CREATE USER 'admin'@'10.%' IDENTIFIED BY 'x'", 1227, 0),
        ("CREATE USER 'bob'@'h'", 1227, 0),
        ("CREATE USER IF NOT EXISTS bob", 0, 0),
    ] {
        assert_eq!(eve(&global(Privilege::Grant), statement), granting, "{statement}");
        assert_eq!(eve(&global(Privilege::Admin), statement), admin, "{statement}");
        assert_eq!(ask(&with(&[]), "root", None, statement), 0, "{statement}");
    }
    for statement in ["ALTER USER eve IDENTIFIED BY 'x'", "SET PASSWORD FOR 'eve'@'%' = 'x'"] {
        assert_eq!(eve(&with(&[]), statement), 0, "{statement}: one's own");
        assert_eq!(ask(&with(&[]), "bob", None, statement), 1227, "{statement}");
    }
}

#[test]
fn users_cannot_grant_privileges_they_lack() {
    let granting = |privilege, scope: Scope| with(&[(Privilege::Grant, scope.clone()), (privilege, scope)]);
    let database = || Scope::Database("db".to_owned());
    for verb in ["GRANT {} TO bob", "REVOKE {} FROM bob"] {
        let say = |what: &str| verb.replace("{}", what);
        assert_eq!(eve(&on_database(Privilege::Select), &say("SELECT ON db.*")), 1227, "GRANT is missing");
        assert_eq!(eve(&granting(Privilege::Select, database()), &say("SELECT ON db.*")), 0);
        assert_eq!(eve(&granting(Privilege::Select, database()), &say("SELECT_PRIV, GRANT_PRIV ON db.t")), 0);
        assert_eq!(eve(&granting(Privilege::Select, database()), &say("LOAD ON db.*")), 1227);
        assert_eq!(eve(&granting(Privilege::Select, database()), &say("SELECT ON other.*")), 1227);
        assert_eq!(eve(&granting(Privilege::Select, database()), &say("SELECT ON *.*")), 1227);
        assert_eq!(eve(&granting(Privilege::Select, database()), &say("USAGE ON db.*")), 0);
        assert_eq!(eve(&global(Privilege::Admin), &say("ADMIN, GRANT ON *.*")), 0);
        assert_eq!(eve(&global(Privilege::Admin), &say("NODE ON *.*")), 1227);
        assert_eq!(eve(&granting(Privilege::Node, Scope::Global), &say("NODE_PRIV ON *.*")), 0);
        assert_eq!(eve(&global(Privilege::Admin), &say("USAGE_PRIV ON RESOURCE 'r'")), 0);
        assert_eq!(eve(&global(Privilege::Grant), &say("'admin'")), 1227);
        assert_eq!(eve(&global(Privilege::Admin), &say("'admin'")), 0);
        assert_eq!(eve(&global(Privilege::Admin), &say("'operator'")), 1227);
        assert_eq!(ask(&with(&[]), "root", None, &say("'operator'")), 0);
        assert_eq!(ask(&global(Privilege::Admin), "eve", None, &say("SELECT ON *")), 1046);
        assert_eq!(ask(&global(Privilege::Admin), "eve", None, &say("SELECT ON db")), 0, "one name is a database");
        assert_eq!(ask(&global(Privilege::Admin), "eve", Some("db"), &say("SELECT ON *")), 0);
    }
    assert_eq!(eve(&global(Privilege::Admin), "REVOKE SELECT ON *.* FROM root"), 1227);
}

#[test]
fn rights_are_those_of_the_account_that_logged_in() {
    let mut state = global(Privilege::Admin);
    let near = AccountChange::CreateUser { name: name("eve@h"), digests: Default::default(), roles: BTreeSet::new() };
    change(&mut state, near);
    let ticket = state.users["eve"].ticket("eve");
    let mut who = Who { user: "eve".to_owned(), host: "h".to_owned(), account: Some(ticket.clone()) };
    let statement = coffer_fe_sql::parse("SHOW REPOSITORIES").unwrap();
    assert!(decide(&state, &who, None, &statement).is_ok(), "the session began before the closer account was made");
    who.account = None;
    assert_eq!(decide(&state, &who, None, &statement).unwrap_err().number(), 1227);
    change(&mut state, AccountChange::DropUser { name: name("eve") });
    who.account = Some(ticket);
    assert_eq!(decide(&state, &who, None, &statement).unwrap_err().number(), 1045, "dropped while connected");
    let namesake = AccountChange::CreateUser { name: name("eve"), digests: Default::default(), roles: BTreeSet::new() };
    change(&mut state, namesake);
    let take_over = coffer_fe_sql::parse("SET PASSWORD = 'mine'").unwrap();
    assert_eq!(decide(&state, &who, None, &take_over).unwrap_err().number(), 1045, "the name is another's now");
}

#[test]
fn replacing_a_view_needs_drop() {
    let statement = "CREATE OR REPLACE VIEW db.v AS SELECT 1";
    assert_eq!(eve(&on_database(Privilege::Create), statement), 1142);
    assert_eq!(eve(&with(&[(Privilege::Create, Scope::Global), (Privilege::Drop, Scope::Global)]), statement), 0);
}

#[test]
fn ddl_needs_the_matching_privilege() {
    let nothing = with(&[]);
    for (privilege, statement, number) in [
        (Privilege::Alter, "ALTER TABLE db.t DROP PARTITION p1", 1142),
        (Privilege::Alter, "ALTER DATABASE db SET PROPERTIES ('a' = 'b')", 1044),
        (Privilege::Create, "CREATE VIEW db.v AS SELECT 1", 1142),
        (Privilege::Drop, "DROP VIEW db.v", 1142),
        (Privilege::Create, "RECOVER DATABASE db", 1044),
        (Privilege::Create, "RECOVER TABLE db.t", 1044),
        (Privilege::Create, "RECOVER PARTITION p1 FROM db.t", 1142),
    ] {
        assert_eq!(eve(&nothing, statement), number, "{statement}");
        assert_eq!(eve(&on_database(privilege), statement), 0, "{statement}");
    }
    for statement in [
        "DROP CATALOG RECYCLE BIN WHERE 'DbId' = 1",
        "SHOW CATALOG RECYCLE BIN",
        "SHOW PROC '/dbs'",
        "ADMIN SHOW REPLICA STATUS FROM db.t",
        "ADMIN SHOW REPLICA DISTRIBUTION FROM db.t",
    ] {
        assert_eq!(eve(&on_database(Privilege::Alter), statement), 1227, "{statement}");
        assert_eq!(eve(&global(Privilege::Admin), statement), 0, "{statement}");
    }
    for (statement, number) in [
        ("SHOW DYNAMIC PARTITION TABLES FROM db", 1044),
        ("SHOW VIEWS FROM db", 1044),
        ("SHOW TRANSACTION FROM db WHERE id = 7", 1044),
        ("SHOW TABLE STATUS FROM db", 1044),
        ("SHOW CREATE VIEW db.v", 1142),
        ("SHOW VIEW FROM db.t", 1142),
        ("SHOW DATA FROM db.t", 1142),
    ] {
        assert_eq!(eve(&nothing, statement), number, "{statement}");
        assert_eq!(eve(&on_database(Privilege::Select), statement), 0, "{statement}");
    }
}

#[test]
fn rename_and_swap_need_privileges_on_both_names() {
    let on = |privilege, name: &str| match name.split_once('.') {
        Some((database, table)) => (privilege, Scope::Table(database.to_owned(), table.to_owned())),
        None => (privilege, Scope::Database(name.to_owned())),
    };
    let renaming = |old, new| vec![on(Privilege::Alter, old), on(Privilege::Drop, old), on(Privilege::Create, new)];
    for (statement, needed, number) in [
        (
            "ALTER TABLE db.t REPLACE WITH TABLE plain",
            vec![on(Privilege::Alter, "db.t"), on(Privilege::Alter, "db.plain")],
            1142,
        ),
        (
            "RECOVER PARTITION plain FROM db.plain",
            vec![on(Privilege::Create, "db.plain"), on(Privilege::Load, "db.plain")],
            1142,
        ),
        ("ALTER TABLE db.t RENAME u", renaming("db.t", "db.u"), 1142),
        ("ALTER DATABASE db RENAME e", renaming("db", "e"), 1044),
        ("RECOVER DATABASE db AS e", [vec![on(Privilege::Create, "db")], renaming("db", "e")].concat(), 1044),
    ] {
        assert_eq!(eve(&with(&needed), statement), 0, "{statement}");
        for left_out in 0..needed.len() {
            let mut held = needed.clone();
            let lacking = held.remove(left_out);
            assert_eq!(eve(&with(&held), statement), number, "{statement} without {lacking:?}");
        }
    }
    let back = "RECOVER TABLE db.t AS u";
    assert_eq!(eve(&on_database(Privilege::Create), back), 1142);
    assert_eq!(eve(&with(&[vec![on(Privilege::Create, "db")], renaming("db.t", "db.u")].concat()), back), 0);
    // A user who can read only one of two tables must not gain access to the other by swapping them.
    let swap = "ALTER TABLE db.t REPLACE WITH TABLE plain";
    let alter = [on(Privilege::Alter, "db.t"), on(Privilege::Alter, "db.plain")];
    let reads = [on(Privilege::Select, "db.t"), on(Privilege::Select, "db.plain")];
    for (read, number) in [(&reads[..1], 1142), (&reads[1..], 1142), (&reads[..], 0)] {
        assert_eq!(eve(&with(&[&alter[..], read].concat()), swap), number, "{read:?}");
    }
    let short = "ALTER TABLE t REPLACE WITH TABLE plain";
    assert_eq!(ask(&on_table(Privilege::Alter), "eve", Some("db"), short), 1142);
}
