//! System and session variables that drivers read and set on connect.
//!
//! Most have no effect and are only stored, so that a client reads back what it set. Those that would change the
//! meaning of statements are either honoured (`time_zone`) or rejected (some `sql_mode` values). Values are stored as
//! `SELECT @@name` shows them: booleans are 1 and 0 there, and ON and OFF in SHOW VARIABLES.

use crate::exec::session::Session;
use coffer_fe_cluster::config::Config;
use coffer_fe_meta::catalog::lost_tablets::REBUILD_LOST_TABLETS;
use coffer_fe_meta::error::{Error, Result, number};
use coffer_fe_meta::limits;
use coffer_fe_meta::state::State;
use coffer_fe_query::{UserValue, zone};
use coffer_fe_sql::names::{SHOW_DIALECT, UNICODE_NAMES};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The version reported to clients. Drivers choose features by its MySQL version number.
pub const SERVER_VERSION: &str = concat!("8.0.33-Coffer-", env!("CARGO_PKG_VERSION"));
/// Human-readable version string.
pub const VERSION_COMMENT: &str = concat!("Coffer version ", env!("CARGO_PKG_VERSION"));

/// Name of the variable that makes reads wait to see all acknowledged writes. If it is off, reads may be stale.
pub const CONSISTENT_READS: &str = "enable_strong_consistency_read";

/// Name of the variable that makes SHOW CREATE TABLE use the syntax and types of MySQL.
pub const MYSQL_DEFINITIONS: &str = "show_create_table_as_mysql";

/// Marks the console's sessions, in which SHOW SNAPSHOT may use cached summaries. It is a variable so that it is
/// forwarded to the leader.
pub(crate) const CACHED_SNAPSHOTS: &str = "console_cached_snapshots";

/// The `show_dialect` that leaves out Coffer's own columns.
pub(super) const DORIS_EXACT: &str = "doris_exact";

/// Name of the variable that holds the query timeout in seconds.
pub const QUERY_TIMEOUT: &str = "query_timeout";
/// Name of the variable that holds the query timeout in milliseconds.
pub const MAX_EXECUTION_TIME: &str = "max_execution_time";
/// `sql_mode` values that would change how statements are interpreted, and so are rejected.
const UNSUPPORTED_SQL_MODES: [&str; 11] = [
    "ANSI",
    "ANSI_QUOTES",
    "DB2",
    "HIGH_NOT_PRECEDENCE",
    "MAXDB",
    "MSSQL",
    "NO_BACKSLASH_ESCAPES",
    "ORACLE",
    "PAD_CHAR_TO_FULL_LENGTH",
    "POSTGRESQL",
    "REAL_AS_FLOAT",
];

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Switch,
    Number,
    Text,
    /// One of these lower-case words.
    Choice(&'static [&'static str]),
    /// A read-only variable.
    Fixed,
}

use Kind::{Choice, Fixed, Number, Switch, Text};

/// The system variables as (name, kind, default), sorted by name.
const KNOWN: &[(&str, Kind, &str)] = &[
    ("auto_increment_increment", Number, "1"),
    ("auto_increment_offset", Number, "1"),
    ("autocommit", Switch, "1"),
    ("character_set_client", Text, "utf8mb4"),
    ("character_set_connection", Text, "utf8mb4"),
    ("character_set_database", Text, "utf8mb4"),
    ("character_set_filesystem", Text, "binary"),
    ("character_set_results", Text, "utf8mb4"),
    ("character_set_server", Text, "utf8mb4"),
    ("character_set_system", Fixed, "utf8mb4"),
    ("collation_connection", Text, "utf8mb4_0900_bin"),
    ("collation_database", Text, "utf8mb4_0900_bin"),
    ("collation_server", Text, "utf8mb4_0900_bin"),
    ("connect_timeout", Number, "10"),
    ("default_storage_engine", Text, "OLAP"),
    ("delete_without_partition", Switch, "0"),
    ("div_precision_increment", Number, "4"),
    ("enable_fallback_to_original_planner", Switch, "0"),
    ("enable_insert_strict", Switch, "1"),
    ("enable_nereids_dml", Switch, "1"),
    ("enable_nereids_planner", Switch, "1"),
    ("enable_optional_rules", Switch, "1"),
    ("enable_profile", Switch, "0"),
    ("enable_sql_cache", Switch, "0"),
    (CONSISTENT_READS, Switch, "1"),
    (UNICODE_NAMES, Switch, "1"),
    ("enable_vectorized_engine", Switch, "1"),
    ("event_scheduler", Fixed, "OFF"),
    ("exec_mem_limit", Number, "2147483648"),
    ("experimental_enable_nereids_planner", Switch, "1"),
    ("foreign_key_checks", Switch, "1"),
    ("group_concat_max_len", Number, "1048576"),
    ("have_openssl", Fixed, "DISABLED"),
    ("have_profiling", Fixed, "NO"),
    ("have_query_cache", Fixed, "NO"),
    ("have_ssl", Fixed, "DISABLED"),
    ("hostname", Fixed, ""),
    ("information_schema_stats_expiry", Number, "0"),
    ("init_connect", Text, ""),
    ("innodb_lock_wait_timeout", Number, "50"),
    ("insert_max_filter_ratio", Text, "1.0"),
    ("insert_timeout", Number, "14400"),
    ("interactive_timeout", Number, "28800"),
    ("is_report_success", Switch, "0"),
    ("language", Fixed, "/"),
    ("license", Fixed, "Apache-2.0"),
    ("lock_wait_timeout", Number, "31536000"),
    ("lower_case_file_system", Fixed, "OFF"),
    ("lower_case_table_names", Fixed, "0"),
    ("max_allowed_packet", Number, "67108864"),
    ("max_connections", Fixed, "1024"),
    ("max_execution_time", Number, "0"),
    ("max_statement_time", Text, "0"),
    ("net_buffer_length", Number, "16384"),
    ("net_read_timeout", Number, "60"),
    ("net_write_timeout", Number, "600"),
    ("optimizer_switch", Text, ""),
    ("parallel_fragment_exec_instance_num", Number, "0"),
    ("parallel_pipeline_task_num", Number, "0"),
    ("performance_schema", Fixed, "0"),
    ("port", Fixed, "9030"),
    ("profiling", Switch, "0"),
    ("protocol_version", Fixed, "10"),
    ("query_cache_size", Number, "0"),
    ("query_cache_type", Number, "0"),
    ("query_timeout", Number, "900"),
    ("read_only", Fixed, "0"),
    (REBUILD_LOST_TABLETS, Switch, "1"),
    ("session_track_gtids", Text, "OFF"),
    ("session_track_schema", Switch, "1"),
    ("session_track_state_change", Switch, "0"),
    ("session_track_system_variables", Text, ""),
    ("session_track_transaction_info", Text, "OFF"),
    (MYSQL_DEFINITIONS, Switch, "0"),
    (SHOW_DIALECT, Choice(&["doris", "starrocks", DORIS_EXACT]), "doris"),
    ("socket", Fixed, ""),
    ("sql_auto_is_null", Switch, "0"),
    ("sql_log_bin", Switch, "0"),
    ("sql_mode", Text, "ONLY_FULL_GROUP_BY,STRICT_TRANS_TABLES,NO_ENGINE_SUBSTITUTION"),
    ("sql_notes", Switch, "1"),
    ("sql_quote_show_create", Switch, "1"),
    ("sql_safe_updates", Switch, "0"),
    ("sql_select_limit", Text, "18446744073709551615"),
    ("sql_warnings", Switch, "0"),
    ("storage_engine", Text, "OLAP"),
    ("super_read_only", Fixed, "0"),
    ("system_time_zone", Fixed, "UTC"),
    ("time_zone", Text, "+00:00"),
    ("timestamp", Text, "0"),
    ("transaction_isolation", Text, "READ-COMMITTED"),
    ("transaction_read_only", Switch, "0"),
    ("tx_isolation", Text, "READ-COMMITTED"),
    ("tx_read_only", Switch, "0"),
    ("unique_checks", Switch, "1"),
    ("version", Fixed, SERVER_VERSION),
    ("version_comment", Fixed, VERSION_COMMENT),
    ("version_compile_machine", Fixed, std::env::consts::ARCH),
    ("version_compile_os", Fixed, std::env::consts::OS),
    ("wait_timeout", Number, "28800"),
];

/// The variables that describe this process, such as its host name and TLS support.
pub fn of_process(config: &Config, tls: bool) -> BTreeMap<&'static str, String> {
    let ssl = if tls { "YES" } else { "DISABLED" };
    let idle = config.wait_timeout_s.to_string();
    BTreeMap::from([
        ("have_openssl", ssl.to_owned()),
        ("have_ssl", ssl.to_owned()),
        ("hostname", config.host.clone()),
        ("interactive_timeout", idle.clone()),
        ("max_connections", config.max_connections.to_string()),
        ("port", config.mysql_listen.port().to_string()),
        ("wait_timeout", idle),
    ])
}

/// The variables that SET NAMES sets.
const NAMES: [&str; 3] = ["character_set_client", "character_set_connection", "character_set_results"];
/// Maximum `wait_timeout`: one year.
const MAX_WAIT_TIMEOUT_S: u64 = 31_536_000;
const MAX_VALUE_BYTES: usize = 16 << 10;

fn find(name: &str) -> Option<&'static (&'static str, Kind, &'static str)> {
    KNOWN.binary_search_by(|(known, _, _)| (*known).cmp(name)).ok().map(|at| &KNOWN[at])
}

/// Applies assignments in order and stops at the first invalid one. Expressions are not evaluated.
pub fn set(session: &mut Session, assignments: &[(String, String)]) -> Result<()> {
    for (name, value) in assignments {
        let name = name.to_ascii_lowercase();
        match name.as_str() {
            "names" | "character_set" | "charset" => set_names(session, value)?,
            "transaction" => set_transaction(session, value),
            _ => set_one(session, name, value)?,
        }
    }
    Ok(())
}

/// Validates the value of a SET GLOBAL.
pub(super) fn global_value(session: &Session, name: &str, value: &str) -> Result<String> {
    let mut scratch = Session::default();
    set_one(&mut scratch, name.to_owned(), &resolve(session, value))?;
    match value_of(&scratch, name).unwrap_or_default() {
        value if name == SHOW_DIALECT && value == DORIS_EXACT => Err(Error::invalid(format!(
            "Variable '{name}' can't be set to the value of '{value}' globally, because cofferctl and the console need all \
             columns. Set it in the script's session, or for its account with SET PROPERTY"
        ))
        .numbered(number::BAD_VARIABLE_VALUE)),
        value => Ok(value),
    }
}

/// Validates the value of a SET PROPERTY. `None` if it is empty or DEFAULT.
pub(super) fn account_value(name: &str, value: &str) -> Result<Option<String>> {
    let mut scratch = Session::default();
    if !value.is_empty() {
        set_one(&mut scratch, name.to_owned(), value)?;
    }
    Ok(scratch.variables.remove(name))
}

/// Gives the session the variables that SET PROPERTY has set for its account, and no others.
pub(crate) fn reset(session: &mut Session, state: &State) {
    let defaults =
        state.account(&session.who()).and_then(|(key, _)| state.extensions().account_variables.get(&key.to_owned()));
    session.variables = defaults.cloned().unwrap_or_default();
}

/// Makes the values of SET GLOBAL the session's defaults.
pub(crate) fn adopt_globals(session: &mut Session, globals: &BTreeMap<String, String>) {
    for (name, value) in globals {
        if let Some((name, ..)) = find(name)
            && session.fixed.get(name) != Some(value)
        {
            Arc::make_mut(&mut session.fixed).insert(name, value.clone());
        }
    }
}

/// Warnings for those assignments of a successful [`set`] that have no effect or name an ambiguous time zone.
pub(super) fn warnings(session: &Session, assignments: &[(String, String)]) -> Vec<String> {
    let warning = |(name, _): &(String, String)| match name.to_ascii_lowercase().as_str() {
        "names" | "character_set" | "charset" => charset_warning(&value_of(session, "character_set_results")?),
        name if name.starts_with("character_set_") => charset_warning(&value_of(session, name)?),
        "time_zone" => coffer_table::zone::ambiguity(&value_of(session, "time_zone")?),
        UNICODE_NAMES => (value_of(session, UNICODE_NAMES)? == "0")
            .then(|| format!("{UNICODE_NAMES} has no effect: non-ASCII names are always allowed")),
        _ => None,
    };
    let mut warnings: Vec<String> = assignments.iter().filter_map(warning).collect();
    warnings.dedup();
    warnings
}

/// A warning if `charset` would need conversion, because Coffer always reads and writes UTF-8.
fn charset_warning(charset: &str) -> Option<String> {
    let unconverted = ["utf8mb4", "utf8mb3", "utf8", "binary", "null", ""];
    (!unconverted.iter().any(|known| known.eq_ignore_ascii_case(charset))).then(|| {
        format!(
            "character set '{charset}' has no effect: statements, stored text and results are always UTF-8, so non-ASCII text \
             may be refused or displayed wrongly; configure the client for utf8mb4"
        )
    })
}

fn set_names(session: &mut Session, charset: &str) -> Result<()> {
    let charset = charset.to_ascii_lowercase();
    if !["utf8mb4", "utf8", "utf8mb3", "binary", "ascii", "latin1", "default"].contains(&charset.as_str()) {
        return Err(Error::not_supported(format!("character set '{charset}' is not supported: use utf8mb4")));
    }
    for name in NAMES {
        if charset == "default" {
            session.variables.remove(name);
        } else {
            session.variables.insert(name.to_owned(), charset.clone());
        }
    }
    Ok(())
}

/// Stores the isolation level of SET TRANSACTION. The level has no effect: each statement is its own transaction.
fn set_transaction(session: &mut Session, text: &str) {
    let text = text.to_ascii_uppercase();
    if let Some(level) = text.split("LEVEL").nth(1) {
        let level = level.split(',').next().unwrap_or_default().split_whitespace().collect::<Vec<_>>().join("-");
        for name in ["transaction_isolation", "tx_isolation"] {
            session.variables.insert(name.to_owned(), level.clone());
        }
    }
}

fn set_one(session: &mut Session, name: String, value: &str) -> Result<()> {
    if name.starts_with('@') {
        let string = coffer_fe_sql::string_literal(value).map(UserValue::string);
        let value = string.unwrap_or_else(|| UserValue::setting(resolve(session, value)));
        return set_user_variable(session, &name, value);
    }
    let value = resolve(session, value);
    let (_, kind, _) = find(&name).ok_or_else(|| {
        Error::not_found(format!("Unknown system variable '{name}'")).numbered(number::UNKNOWN_VARIABLE)
    })?;
    if value.eq_ignore_ascii_case("default") {
        session.variables.remove(&name);
        return Ok(());
    }
    check_limits(session, &name, value.len())?;
    let value = checked(&name, *kind, &value)?;
    check_supported(&name, &value)?;
    session.variables.insert(name, value);
    Ok(())
}

pub(super) fn set_user_variable(session: &mut Session, name: &str, value: UserValue) -> Result<()> {
    check_limits(session, name, value.bytes())?;
    value.store(name, &mut session.variables);
    Ok(())
}

/// Rejects values that would change the meaning of statements but cannot be honoured.
fn check_supported(name: &str, value: &str) -> Result<()> {
    match name {
        "time_zone" => zone(value).map(|_| ()),
        "sql_mode" => {
            let words = value.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
            let refused =
                words.into_iter().find(|word| UNSUPPORTED_SQL_MODES.iter().any(|mode| word.eq_ignore_ascii_case(mode)));
            refused.map_or(Ok(()), |mode| {
                let text =
                    format!("sql_mode {mode} is not supported: it would change what statements mean; leave it out");
                Err(Error::not_supported(text))
            })
        }
        _ => Ok(()),
    }
}

fn check_limits(session: &Session, name: &str, bytes: usize) -> Result<()> {
    if bytes > MAX_VALUE_BYTES {
        return Err(Error::limit(format!("the value of variable '{name}' is longer than {MAX_VALUE_BYTES} bytes")));
    }
    let count = session.variables.keys().filter(|key| !UserValue::is_type_key(key)).count();
    if count >= limits::MAX_SESSION_VARIABLES && !session.variables.contains_key(name) {
        return Err(Error::limit(format!("a session has at most {} variables", limits::MAX_SESSION_VARIABLES)));
    }
    Ok(())
}

fn checked(name: &str, kind: Kind, value: &str) -> Result<String> {
    let wrong = || {
        Error::invalid(format!("Variable '{name}' can't be set to the value of '{value}'"))
            .numbered(number::BAD_VARIABLE_VALUE)
    };
    match kind {
        Fixed => {
            Err(Error::denied(format!("Variable '{name}' is a read only variable"))
                .numbered(number::READ_ONLY_VARIABLE))
        }
        Text => Ok(value.to_owned()),
        Choice(words) => {
            Some(value.to_ascii_lowercase()).filter(|word| words.contains(&word.as_str())).ok_or_else(|| {
                Error::invalid(format!("{}: use {}", wrong().message(), words.join(" or ")))
                    .numbered(number::BAD_VARIABLE_VALUE)
            })
        }
        Number => value.trim().parse::<i64>().map(|number| number.to_string()).map_err(|_| wrong()),
        Switch => match value.to_ascii_lowercase().as_str() {
            "1" | "on" | "true" => Ok("1".to_owned()),
            "0" | "off" | "false" => Ok("0".to_owned()),
            _ => Err(wrong()),
        },
    }
}

/// Resolves `@name` or `@@name` to that variable's value, as tools need to save and restore settings.
fn resolve(session: &Session, value: &str) -> String {
    let text = value.trim();
    if let Some(system) = text.strip_prefix("@@") {
        let name = system.to_ascii_lowercase();
        let name = ["session.", "global.", "local."].iter().find_map(|scope| name.strip_prefix(scope)).unwrap_or(&name);
        return value_of(session, name).unwrap_or_default();
    }
    if text.starts_with('@') && text[1..].chars().all(|c| c.is_alphanumeric() || c == '_' || c == '.') {
        return session.variables.get(&text.to_ascii_lowercase()).cloned().unwrap_or_default();
    }
    value.to_owned()
}

pub(super) fn value_of(session: &Session, name: &str) -> Option<String> {
    let set = session.variables.get(name).or_else(|| session.fixed.get(name));
    set.cloned().or_else(|| find(name).map(|(_, _, default)| (*default).to_owned()))
}

/// All variables as `SELECT @@name` shows them. User variables have an `@` prefix.
pub fn effective(session: &Session) -> Arc<BTreeMap<String, String>> {
    let mut all: BTreeMap<String, String> =
        KNOWN.iter().map(|(name, _, default)| ((*name).to_owned(), (*default).to_owned())).collect();
    all.extend(session.fixed.iter().map(|(name, value)| ((*name).to_owned(), value.clone())));
    all.extend(session.variables.iter().map(|(name, value)| (name.clone(), value.clone())));
    Arc::new(all)
}

/// The shorter of `query_timeout` (s) and `max_execution_time` (ms), with its variable's name. `None` if both are 0.
pub fn time_limit(session: &Session) -> Option<(&'static str, Duration)> {
    let number =
        |name| value_of(session, name).and_then(|value| value.parse::<u64>().ok()).filter(|number| *number > 0);
    let seconds = number(QUERY_TIMEOUT).map(|seconds| (QUERY_TIMEOUT, Duration::from_secs(seconds)));
    let millis = number(MAX_EXECUTION_TIME).map(|millis| (MAX_EXECUTION_TIME, Duration::from_millis(millis)));
    seconds.into_iter().chain(millis).min_by_key(|(_, after)| *after)
}

/// The idle timeout, if the session has set `wait_timeout`.
pub fn idle_limit(session: &Session) -> Option<Duration> {
    let seconds = session.variables.get("wait_timeout")?.parse::<u64>().ok()?;
    Some(Duration::from_secs(seconds.clamp(1, MAX_WAIT_TIMEOUT_S)))
}

/// Every system variable as SHOW VARIABLES shows it.
pub fn shown(session: &Session) -> Vec<(String, String)> {
    let show = |(name, kind, default): &(&str, Kind, &str)| {
        let set = session.variables.get(*name).or_else(|| session.fixed.get(*name));
        let value = set.map_or(*default, String::as_str);
        let value = match (kind, value) {
            (Switch, "1") => "ON",
            (Switch, _) => "OFF",
            (Number | Text | Choice(_) | Fixed, value) => value,
        };
        ((*name).to_owned(), value.to_owned())
    };
    KNOWN.iter().map(show).collect()
}

/// Whether the client turned autocommit off. This merits a warning, because statements still commit at once.
pub fn autocommit_is_off(session: &Session) -> bool {
    session.variables.get("autocommit").is_some_and(|value| value == "0")
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_fe_sql::ast::{SessionStatement, Statement};

    fn session(pairs: &[(&str, &str)]) -> Result<Session> {
        let mut session = Session::new(1, "root", "h");
        let pairs: Vec<_> = pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        set(&mut session, &pairs).map(|()| session)
    }

    fn read(session: &Session, name: &str) -> String {
        effective(session).get(name).cloned().unwrap_or_default()
    }

    #[test]
    fn the_list_is_sorted_for_the_search() {
        assert!(KNOWN.is_sorted_by_key(|(name, _, _)| *name));
    }

    #[test]
    fn set_values_are_read_back() {
        let changed =
            session(&[("AUTOCOMMIT", "off"), ("sql_mode", "TRADITIONAL"), ("@x", "7"), ("wait_timeout", " 9 ")])
                .unwrap();
        assert_eq!(read(&changed, "autocommit"), "0");
        assert!(autocommit_is_off(&changed));
        assert_eq!(read(&changed, "sql_mode"), "TRADITIONAL");
        assert_eq!(read(&changed, "@x"), "7");
        assert_eq!(read(&changed, "wait_timeout"), "9");
        assert!(shown(&changed).contains(&("autocommit".to_owned(), "OFF".to_owned())));
        let back = session(&[("autocommit", "0"), ("autocommit", "DEFAULT")]).unwrap();
        assert_eq!(read(&back, "autocommit"), "1");
        assert!(shown(&back).contains(&("autocommit".to_owned(), "ON".to_owned())));
    }

    #[test]
    fn values_may_name_other_variables() {
        let saved = session(&[
            ("sql_mode", "TRADITIONAL"),
            ("@old", "@@sql_mode"),
            ("sql_mode", ""),
            ("sql_mode", "@OLD"),
            ("time_zone", "@@session.time_zone"),
            ("@mail", "a@b"),
        ]);
        let saved = saved.unwrap();
        assert_eq!(read(&saved, "sql_mode"), "TRADITIONAL");
        assert_eq!(read(&saved, "time_zone"), "+00:00");
        assert_eq!(read(&saved, "@mail"), "a@b");
    }

    #[test]
    fn names_and_isolation_are_understood() {
        let one =
            session(&[("names", "latin1"), ("transaction", "ISOLATION LEVEL REPEATABLE READ, READ ONLY")]).unwrap();
        assert_eq!(read(&one, "character_set_results"), "latin1");
        assert_eq!(read(&one, "transaction_isolation"), "REPEATABLE-READ");
        let back = session(&[("names", "utf8"), ("names", "default")]).unwrap();
        assert_eq!(read(&back, "character_set_client"), "utf8mb4");
        assert_eq!(session(&[("names", "big5")]).unwrap_err().kind(), coffer_fe_meta::error::ErrorKind::NotSupported);
    }

    #[test]
    fn unsupported_settings_are_refused() {
        for value in ["ANSI_QUOTES", "STRICT_TRANS_TABLES,ansi", "concat(@@sql_mode, ',NO_BACKSLASH_ESCAPES')"] {
            let error = session(&[("sql_mode", value)]).unwrap_err();
            assert_eq!(error.kind(), coffer_fe_meta::error::ErrorKind::NotSupported, "{value}");
        }
        assert!(session(&[("sql_mode", "concat(@@sql_mode, ',STRICT_TRANS_TABLES')"), ("sql_mode", "")]).is_ok());
        for zone in ["SYSTEM", "+02:00", "-03:30", "UTC", "default"] {
            assert!(session(&[("time_zone", zone)]).is_ok(), "{zone}");
        }
        assert_eq!(session(&[("time_zone", "Mars/Base")]).unwrap_err().number(), 1298);
    }

    #[test]
    fn process_variables_are_shown_consistently() {
        let mut session = Session::new(1, "root", "h");
        let listen = ([127, 0, 0, 1], 4_711).into();
        let config = Config { mysql_listen: listen, wait_timeout_s: 77, ..Config::default() };
        session.fixed = Arc::new(of_process(&config, true));
        let shown: BTreeMap<String, String> = shown(&session).into_iter().collect();
        for (name, value) in
            [("port", "4711"), ("have_ssl", "YES"), ("max_connections", "1024"), ("wait_timeout", "77")]
        {
            assert_eq!((read(&session, name).as_str(), shown[name].as_str()), (value, value), "{name}");
            assert_eq!(resolve(&session, &format!("@@{name}")), value);
        }
        assert!(session.fixed.keys().all(|name| find(name).is_some()));
    }

    #[test]
    fn wait_timeout_sets_the_idle_limit() {
        let limit = |pairs: &[(&str, &str)]| idle_limit(&session(pairs).unwrap());
        assert_eq!(limit(&[]), None);
        assert_eq!(limit(&[("wait_timeout", "60")]), Some(Duration::from_secs(60)));
        assert_eq!(limit(&[("wait_timeout", "0")]), Some(Duration::from_secs(1)));
        assert_eq!(limit(&[("wait_timeout", "9223372036854775807")]), Some(Duration::from_secs(MAX_WAIT_TIMEOUT_S)));
        assert_eq!(limit(&[("wait_timeout", "60"), ("wait_timeout", "default")]), None);
    }

    #[test]
    fn the_shorter_timeout_applies() {
        let limit = |pairs: &[(&str, &str)]| time_limit(&session(pairs).unwrap());
        let seconds = |number| Some((QUERY_TIMEOUT, Duration::from_secs(number)));
        let both = [("query_timeout", "2"), ("max_execution_time", "1500")];
        assert_eq!(limit(&[]), seconds(900));
        assert_eq!(limit(&[("query_timeout", "0")]), None);
        assert_eq!(limit(&both), Some((MAX_EXECUTION_TIME, Duration::from_millis(1_500))));
        assert_eq!(limit(&[("query_timeout", "1"), both[1]]), seconds(1));
    }

    #[test]
    fn wrong_settings_are_refused_with_known_numbers() {
        for (name, value, number) in
            [("no_such", "1", 1193), ("version", "9", 1238), ("autocommit", "2", 1231), ("wait_timeout", "x", 1231)]
        {
            assert_eq!(session(&[(name, value)]).unwrap_err().number(), number, "{name}");
        }
        assert!(session(&[("@x", &"x".repeat(MAX_VALUE_BYTES + 1))]).is_err());
        let many: Vec<(String, String)> =
            (0..=limits::MAX_SESSION_VARIABLES).map(|n| (format!("@v{n}"), String::new())).collect();
        let error = set(&mut Session::new(1, "root", "h"), &many).unwrap_err();
        assert!(error.message().contains("at most"));
    }

    #[test]
    fn settings_without_effect_succeed_with_a_warning() {
        for (sql, expected) in [
            ("SET NAMES latin1", Some("'latin1' has no effect")),
            ("SET CHARACTER SET ascii", Some("'ascii' has no effect")),
            ("SET character_set_client = gbk, character_set_results = gbk", Some("'gbk' has no effect")),
            ("SET @saved = 'latin1', character_set_connection = @saved", Some("'latin1' has no effect")),
            ("SET @saved = @@character_set_client, character_set_client = @saved", None),
            ("SET NAMES UTF8, character_set_results = NULL", None),
            ("SET enable_unicode_name_support = false", Some("always allowed")),
            ("SET GLOBAL enable_unicode_name_support = true", None),
            ("SET @@global.enable_unicode_name_support = 1", None),
            ("SET NAMES binary", None),
            ("SET NAMES DEFAULT", None),
        ] {
            let Ok(coffer_fe_sql::ast::AnyStatement::Base(Statement::Session(SessionStatement::Set(assignments)))) =
                coffer_fe_sql::parse_to_run(sql)
            else {
                panic!("{sql}")
            };
            let mut session = Session::new(1, "root", "h");
            set(&mut session, &assignments).unwrap();
            let found = warnings(&session, &assignments);
            assert_eq!(found.len(), usize::from(expected.is_some()), "{sql}: {found:?}");
            assert!(expected.is_none_or(|text| found[0].contains(text)), "{sql}: {found:?}");
        }
    }
}
