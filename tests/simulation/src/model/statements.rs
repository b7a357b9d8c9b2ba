//! The statements that the operators have sent, apart from queries. They explain cancelled jobs, pauses and events.

use super::Model;

/// Stands for both clusters.
pub(crate) const ANY_CLUSTER: &str = "";

#[derive(Debug)]
pub(crate) struct Statement {
    cluster: &'static str,
    pub(crate) text: String,
    pub(crate) sent_ms: u64,
    pub(crate) ended_ms: Option<u64>,
}

impl Model {
    pub(crate) fn observe_statement(&mut self, cluster: &'static str, text: String, has_ended: bool, at_ms: u64) {
        let is_open = |one: &&mut Statement| one.ended_ms.is_none() && one.cluster == cluster && one.text == text;
        match has_ended {
            true => self.statements.iter_mut().rfind(is_open).expect("a sent statement").ended_ms = Some(at_ms),
            false => self.statements.push(Statement { cluster, text, sent_ms: at_ms, ended_ms: None }),
        }
    }

    /// The statements that contain `part`, and may have taken effect at or after `since_ms`, whatever their answer was.
    pub(crate) fn sent(&self, cluster: &str, part: &str, since_ms: u64) -> Vec<&Statement> {
        let matching = self.statements.iter().filter(|one| one.cluster.starts_with(cluster) && one.text.contains(part));
        matching.filter(|one| one.ended_ms.is_none_or(|ended_ms| self.storms.may_linger(ended_ms, since_ms))).collect()
    }

    pub(crate) fn was_sent(&self, cluster: &str, part: &str, since_ms: u64) -> bool {
        !self.sent(cluster, part, since_ms).is_empty()
    }
}
