//! The JSON reply of a stream load. Clients depend on the field names and order. The HTTP status is 200 even if the
//! load failed.

use coffer_stdx::{Error, ErrorKind};
use serde::Serialize;

#[derive(Debug, Clone, Serialize, Default)]
#[serde(rename_all = "PascalCase")]
pub struct Reply {
    /// The transaction id; -1 if none was opened.
    pub txn_id: i64,
    /// The label, supplied or generated.
    pub label: String,
    pub comment: String,
    /// `"true"` for a two-phase load, otherwise `"false"`.
    pub two_phase_commit: &'static str,
    pub status: Outcome,
    /// With `Label Already Exists`: RUNNING, PRECOMMITTED or FINISHED.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub existing_job_status: Option<&'static str>,
    /// `OK` followed by any warnings, or the error message.
    pub message: String,
    pub number_total_rows: u64,
    pub number_loaded_rows: u64,
    /// Rows rejected as invalid.
    pub number_filtered_rows: u64,
    /// Rows that `where` excluded.
    pub number_unselected_rows: u64,
    pub load_bytes: u64,
    pub load_time_ms: u64,
    pub begin_txn_time_ms: u64,
    /// Always 0. Doris reports the time to fetch the load plan here; Coffer gets the plan when the transaction begins.
    pub stream_load_put_time_ms: u64,
    /// Time spent waiting for the body.
    pub read_data_time_ms: u64,
    /// Time from the first byte until all replicas were written.
    pub write_data_time_ms: u64,
    /// Time to commit and become visible.
    pub commit_and_publish_time_ms: u64,
    /// URL of the error log that lists the filtered rows.
    #[serde(rename = "ErrorURL", skip_serializing_if = "Option::is_none")]
    pub error_url: Option<String>,
    /// Whether to reply with HTTP 401.
    #[serde(skip)]
    pub denied: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Default)]
pub enum Outcome {
    /// Committed and visible.
    Success,
    /// Committed but not yet visible; the client must not resend the data.
    #[serde(rename = "Publish Timeout")]
    PublishTimeout,
    /// Another load has the label.
    #[serde(rename = "Label Already Exists")]
    LabelAlreadyExists,
    /// Nothing was loaded, unless the message says that the outcome is unknown.
    #[default]
    Fail,
}

impl Outcome {
    /// The name used in the reply and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Outcome::Success => "Success",
            Outcome::PublishTimeout => "Publish Timeout",
            Outcome::LabelAlreadyExists => "Label Already Exists",
            Outcome::Fail => "Fail",
        }
    }
}

impl Reply {
    /// The initial reply, before a transaction is opened.
    pub fn new(label: &str, comment: &str) -> Reply {
        Reply {
            txn_id: -1,
            label: label.to_owned(),
            comment: comment.to_owned(),
            two_phase_commit: "false",
            ..Reply::default()
        }
    }

    pub fn fail(mut self, error: &Error) -> Reply {
        self.status = Outcome::Fail;
        self.denied = error.kind() == ErrorKind::Denied;
        self.message = error.message().to_owned();
        self
    }

    pub fn json(&self) -> String {
        // Strings and numbers always serialise.
        serde_json::to_string_pretty(self).unwrap_or_default() + "\n"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reply_fields_match_what_clients_expect() {
        let reply = Reply::new("l", "").fail(&Error::invalid("no such column"));
        let json: serde_json::Value = serde_json::from_str(&reply.json()).unwrap();
        let names = "TxnId Label Comment TwoPhaseCommit Status Message NumberTotalRows NumberLoadedRows \
                     NumberFilteredRows NumberUnselectedRows LoadBytes LoadTimeMs BeginTxnTimeMs StreamLoadPutTimeMs \
                     ReadDataTimeMs WriteDataTimeMs CommitAndPublishTimeMs";
        let names: std::collections::BTreeSet<&str> = names.split_whitespace().collect();
        assert_eq!(
            json.as_object().unwrap().keys().map(String::as_str).collect::<std::collections::BTreeSet<_>>(),
            names
        );
        assert_eq!((json["Status"].as_str(), json["TxnId"].as_i64()), (Some("Fail"), Some(-1)));
        let exists = Reply { status: Outcome::LabelAlreadyExists, error_url: Some("u".into()), ..reply };
        assert!(exists.json().contains(r#""Status": "Label Already Exists""#) && exists.json().contains("ErrorURL"));
        assert_eq!(serde_json::to_value(Outcome::PublishTimeout).unwrap(), Outcome::PublishTimeout.name());
    }
}
