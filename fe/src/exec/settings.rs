//! SET GLOBAL, and ADMIN SHOW and SET FRONTEND CONFIG. An option lasts until the process stops; the file is not changed.
//!
//! Only the leader reads most mutable options (`MasterOnly`), so `forward` sets them there and shows the leader's
//! values. Hard-coded limits that scripts query by name are shown as immutable options. One option that scripts
//! commonly set is accepted and ignored.

use crate::exec::answer::{Answer, Done, RowSet};
use crate::exec::context::Context;
use crate::exec::filter::chooser;
use coffer_fe_meta::command::{Command, Extension};
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::limits::MAX_ENDED_JOBS_PER_DATABASE;
use coffer_fe_sql::ast::Properties;
use coffer_stdx::options;
use coffer_stdx::time::now_ms;

/// Mutable options that apply to each frontend separately.
const LOCAL_OPTIONS: [&str; 1] = ["log.level"];
const MASTER_ONLY_COLUMN: usize = 4;
/// The option that is accepted and ignored: name, value, type and the reason.
const IGNORED_OPTION: (&str, &str, &str, &str) =
    ("ignore_backup_not_support_table_type", "false", "boolean", "there are no tables that cannot be backed up");
/// Maximum lengths in characters: (table name, label).
const NAME_CHARACTERS: (usize, usize) = (64, 128);

/// Hard-coded limits and behaviour, shown as immutable options: name, value, type and description.
fn fixed() -> [(&'static str, String, &'static str, &'static str); 7] {
    let (number, switch) = ("long", "boolean");
    [
        ("enable_debug_points", "false".to_owned(), switch, "there are no debug points"),
        ("enable_table_level_backup_concurrency", "false".to_owned(), switch, "one job runs in a database at a time"),
        ("force_olap_table_replication_num", "0".to_owned(), number, "every table has the replicas it was made with"),
        ("ignore_backup_tmp_partitions", "false".to_owned(), switch, "there are no temporary partitions"),
        ("label_regex_length", NAME_CHARACTERS.1.to_string(), number, "maximum length of a label"),
        (
            "max_backup_restore_job_num_per_db",
            MAX_ENDED_JOBS_PER_DATABASE.to_string(),
            number,
            "ended jobs that are kept",
        ),
        ("table_name_length_limit", NAME_CHARACTERS.0.to_string(), number, "maximum length of a table name"),
    ]
}

/// Whether all these options apply only to the frontend that received the statement.
pub fn are_own(wanted: &Properties) -> bool {
    wanted.keys().all(|key| LOCAL_OPTIONS.contains(&key.as_str()))
}

/// This frontend's rows, with the `MasterOnly` rows replaced by the leader's.
pub fn with_those_of_the_leader(mut own: RowSet, leader: &RowSet) -> RowSet {
    for row in own.rows.iter_mut().filter(|row| row[MASTER_ONLY_COLUMN].as_deref() == Some("true")) {
        if let Some(theirs) = leader.rows.iter().find(|theirs| theirs.first() == row.first()) {
            row.clone_from(theirs);
        }
    }
    own
}

pub(super) fn show(context: &Context, pattern: Option<&str>) -> Result<RowSet> {
    let mut set = RowSet::new(["Key", "Value", "Type", "IsMutable", "MasterOnly", "Comment"]);
    let is_wanted = chooser(pattern);
    for option in options::list(&*context.config)? {
        if is_wanted(&option.key) {
            let (kind, mutable) = (option.kind.to_owned(), option.mutable.to_string());
            let of_leader = option.mutable && !LOCAL_OPTIONS.contains(&option.key.as_str());
            set.push([option.key, option.value, kind, mutable, of_leader.to_string(), option.comment]);
        }
    }
    let (key, value, kind, comment) = IGNORED_OPTION;
    let known = fixed().into_iter().chain([(key, value.to_owned(), kind, comment)]);
    for (key, value, kind, comment) in known.filter(|(key, ..)| is_wanted(key)) {
        let no = || "false".to_owned();
        set.push([key.to_owned(), value, kind.to_owned(), no(), no(), comment.to_owned()]);
    }
    Ok(set)
}

/// ADMIN SET FRONTEND CONFIG: sets all the options or none. `everywhere` is true for ALL FRONTENDS.
pub(super) fn set(context: &Context, wanted: &Properties, everywhere: bool) -> Result<Answer> {
    let mut wanted = wanted.clone();
    for (key, value, _, comment) in fixed() {
        match wanted.remove(key) {
            Some(given) if !given.trim().eq_ignore_ascii_case(&value) => {
                return Err(Error::not_supported(format!("option '{key}' is always {value}: {comment}")));
            }
            Some(_) | None => {}
        }
    }
    let mut done = Done::default();
    let (key, _, _, comment) = IGNORED_OPTION;
    if wanted.remove(key).is_some() {
        done.warnings.push(format!("option '{key}' changes nothing: {comment}"));
    }
    if wanted.is_empty() {
        return Ok(Answer::Done(done));
    }
    if !are_own(&wanted)
        && let Some(own) = LOCAL_OPTIONS.iter().find(|own| wanted.contains_key(**own))
    {
        return Err(Error::invalid(format!(
            "option '{own}' applies to this frontend and the others to the leader: set it in a separate statement"
        )));
    }
    if everywhere && context.meta.view(|state| state.frontends.len() > 1) {
        return Err(Error::not_supported(
            "ADMIN SET ALL FRONTENDS CONFIG is not supported with several frontends: use ADMIN SET FRONTEND CONFIG, and write \
             the value into the configuration file of each",
        ));
    }
    options::change(&*context.config, &wanted)?;
    if wanted.contains_key("log.level") {
        context.config.log.apply()?;
    }
    Ok(Answer::Done(done))
}

/// SET GLOBAL, which is stored in the metadata.
pub(super) async fn set_global(context: &Context, name: &str, value: String) -> Result<Answer> {
    let change = Extension::SetGlobalVariable { name: name.to_owned(), value };
    context.meta.propose(Command::Resilience { change: Box::new(change), now_ms: now_ms() }).await?;
    Ok(Answer::ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_fe_sql::names;

    #[test]
    fn leader_only_options_show_the_leaders_values() {
        let set = |rows: [[&str; 6]; 2]| {
            let mut set = RowSet::new(["Key", "Value", "Type", "IsMutable", "MasterOnly", "Comment"]);
            rows.into_iter().for_each(|row| set.push(row));
            set
        };
        let own = set([["a", "1", "long", "true", "true", ""], ["host", "h", "String", "false", "false", ""]]);
        let leader = set([["host", "g", "String", "false", "false", ""], ["a", "2", "long", "true", "true", ""]]);
        let shown = with_those_of_the_leader(own, &leader);
        assert_eq!((shown.rows[0][1].as_deref(), shown.rows[1][1].as_deref()), (Some("2"), Some("h")));
        let wanted = |key: &str| Properties::from([(key.to_owned(), "x".to_owned())]);
        assert!(are_own(&wanted("log.level")) && !are_own(&wanted("catalog_trash_expire_second")));
    }

    #[test]
    fn reported_name_limits_match_the_enforced_ones() {
        let name = |characters: usize| "x".repeat(characters);
        assert!(names::check_table(&name(NAME_CHARACTERS.0)).is_ok() && names::check_table(&name(65)).is_err());
        assert!(names::check_label(&name(NAME_CHARACTERS.1)).is_ok() && names::check_label(&name(129)).is_err());
    }
}
