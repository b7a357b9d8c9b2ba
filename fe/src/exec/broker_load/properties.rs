//! The PROPERTIES of a Broker Load and of its DATA INFILE clauses. No I/O.
//!
//! Reader options are accepted in either place, because Doris and StarRocks differ; the clause's options take
//! precedence. Backends validate their values. An unknown property is refused, since it might change which rows are
//! loaded.

use coffer_fe_meta::error::{Error, Result};
use coffer_fe_sql::ast::Properties;
use coffer_proto::messages::SESSION_TIMEZONE;
use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::str::FromStr;

/// The default timeout, as in Doris.
const DEFAULT_TIMEOUT_S: u32 = 14_400;
const MAX_TIMEOUT_S: u32 = 259_200;
/// Default file readers per backend. With two, one can process a file while the other waits for its next file.
const DEFAULT_READERS: usize = 2;
const MAX_READERS: usize = 8;

/// Reader options that a Broker Load may set, named like the stream load headers.
const READER_OPTIONS: [&str; 17] = [
    "column_separator",
    "compress_type",
    "enclose",
    "escape",
    "format",
    "fuzzy_parse",
    "json_root",
    "jsonpaths",
    "line_delimiter",
    "num_as_string",
    "read_json_by_line",
    "skip_lines",
    "strict_mode",
    "strip_outer_array",
    "timezone",
    "trim_double_quotes",
    "trim_space",
];
/// Properties that only tune Doris or StarRocks, and are ignored.
const IGNORED: [&str; 7] = [
    "exec_mem_limit",
    "load_mem_limit",
    "load_to_single_tablet",
    "log_rejected_record_num",
    "priority",
    "send_batch_parallelism",
    "use_new_load_scan_node",
];
/// Properties that are accepted only with the value false.
const MUST_BE_OFF: [&str; 2] = ["partial_columns", "partial_update"];

#[derive(Debug)]
pub(super) struct JobProperties {
    pub(super) timeout_s: u32,
    pub(super) max_filter_ratio: f64,
    pub(super) readers_per_backend: usize,
    pub(super) warnings: Vec<String>,
    /// Default reader options for every DATA INFILE clause.
    options: HashMap<String, String>,
    session_zone: Option<String>,
}

impl JobProperties {
    pub(super) fn parse(properties: &Properties, session_zone: Option<&str>) -> Result<JobProperties> {
        let mut job = JobProperties {
            timeout_s: DEFAULT_TIMEOUT_S,
            max_filter_ratio: 0.0,
            readers_per_backend: DEFAULT_READERS,
            warnings: Vec::new(),
            options: HashMap::new(),
            session_zone: session_zone.map(str::to_owned),
        };
        for (name, value) in properties {
            match name.to_ascii_lowercase().as_str() {
                "timeout" => job.timeout_s = number(name, value, 1..=MAX_TIMEOUT_S)?,
                "max_filter_ratio" => job.max_filter_ratio = number(name, value, 0.0..=1.0)?,
                "load_parallelism" => job.readers_per_backend = number(name, value, 1..=usize::MAX)?.min(MAX_READERS),
                name if IGNORED.contains(&name) => job.warnings.push(format!("property '{name}' has no effect")),
                name => set_option(&mut job.options, name, value)?,
            }
        }
        Ok(job)
    }

    /// The reader options for a DATA INFILE clause: the job's defaults, overridden by the clause's `properties`.
    pub(super) fn options(&self, properties: &Properties) -> Result<HashMap<String, String>> {
        let mut options = self.options.clone();
        properties.iter().try_for_each(|(name, value)| set_option(&mut options, name, value))?;
        if let Some(zone) = self.session_zone.as_ref().filter(|_| !options.contains_key("timezone")) {
            options.extend([("timezone".to_owned(), zone.clone()), (SESSION_TIMEZONE.to_owned(), String::new())]);
        }
        Ok(options)
    }
}

fn set_option(options: &mut HashMap<String, String>, name: &str, value: &str) -> Result<()> {
    let name = if name == "skip_header" { "skip_lines" } else { name };
    if READER_OPTIONS.contains(&name) {
        options.insert(name.to_owned(), value.to_owned());
    } else if !(MUST_BE_OFF.contains(&name) && value.trim().eq_ignore_ascii_case("false")) {
        return Err(Error::not_supported(format!(
            "property '{name}' is not supported here; HELP 'BROKER LOAD' lists the properties, and those of the storage \
             belong in the parentheses after WITH"
        )));
    }
    Ok(())
}

fn number<N: FromStr + PartialOrd + std::fmt::Display>(name: &str, text: &str, range: RangeInclusive<N>) -> Result<N> {
    text.trim().parse().ok().filter(|number| range.contains(number)).ok_or_else(|| {
        Error::invalid(format!("property {name} = '{text}' must be a number from {} to {}", range.start(), range.end()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_fe_meta::error::ErrorKind;

    fn properties(pairs: &[(&str, &str)]) -> Properties {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn a_clause_overrides_the_job_and_the_job_the_session() {
        let given = [("Timeout", "9"), ("skip_lines", "1"), ("priority", "HIGH"), ("partial_columns", "FALSE")];
        let job = JobProperties::parse(&properties(&given), Some("+02:00")).unwrap();
        assert_eq!((job.timeout_s, job.max_filter_ratio, job.warnings.len()), (9, 0.0, 1));
        let options = job.options(&properties(&[("skip_header", "2")])).unwrap();
        assert_eq!((options["skip_lines"].as_str(), options["timezone"].as_str(), options.len()), ("2", "+02:00", 3));
        assert!(options.contains_key(SESSION_TIMEZONE));
        let job = JobProperties::parse(&properties(&[("timezone", "UTC")]), Some("+02:00")).unwrap();
        assert_eq!(job.options(&Properties::new()).unwrap(), [("timezone".to_owned(), "UTC".to_owned())].into());
    }

    #[test]
    fn bad_properties_are_refused_by_name() {
        for (name, value, kind) in [
            ("timeout", "0", ErrorKind::Invalid),
            ("max_filter_ratio", "NaN", ErrorKind::Invalid),
            ("partial_columns", "true", ErrorKind::NotSupported),
            ("merge_condition", "v", ErrorKind::NotSupported),
            ("s3.secret_key", "hunter2", ErrorKind::NotSupported),
        ] {
            let error = JobProperties::parse(&properties(&[(name, value)]), None).unwrap_err();
            assert!(error.kind() == kind && error.message().contains(name), "{error}");
            assert!(!error.message().contains("hunter2"));
        }
    }
}
