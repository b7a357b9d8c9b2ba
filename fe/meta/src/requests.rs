//! Outcomes of recent statements. They deduplicate retries after the executing frontend crashed or was partitioned
//! before replying. Outcomes are evicted by age and count, but kept for much longer than any retry takes.

use crate::command::Outcome;
use crate::limits::{KEEP_REQUESTS_MS, MAX_KEPT_REQUESTS};
use rpds::{QueueSync, RedBlackTreeMapSync};
use serde::{Deserialize, Serialize};

/// Recorded outcomes by request id. Most statements clone the state and then add an outcome, so clones share their nodes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Requests {
    /// Arrival times and request ids, oldest first.
    order: QueueSync<(u64, String)>,
    answers: RedBlackTreeMapSync<String, Outcome>,
}

impl Requests {
    pub fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    pub fn answer(&self, request: &str) -> Option<&Outcome> {
        self.answers.get(request)
    }

    pub(crate) fn remember(&mut self, request: &str, now_ms: u64, outcome: Outcome) {
        if !self.answers.contains_key(request) {
            self.order.enqueue_mut((now_ms, request.to_owned()));
        }
        self.answers.insert_mut(request.to_owned(), outcome);
        let old = |(came, _): &(u64, String)| came.saturating_add(KEEP_REQUESTS_MS) < now_ms;
        while self.order.len() > MAX_KEPT_REQUESTS || self.order.peek().is_some_and(old) {
            if let Some((_, request)) = self.order.peek() {
                self.answers.remove_mut(request);
            }
            self.order.dequeue_mut();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::apply;
    use crate::command::Command;
    use crate::state::State;

    fn once(request: &str, now_ms: u64, name: &str) -> Command {
        let command = Box::new(Command::CreateDatabase { name: name.to_owned() });
        Command::Once { request: request.to_owned(), now_ms, command }
    }

    #[test]
    fn a_repeated_request_is_applied_once_and_gets_the_same_outcome() {
        let mut state = State::default();
        let first = apply(&mut state, &once("a", 1, "d"));
        assert!(matches!(first, Outcome::Created(_)));
        assert_eq!(apply(&mut state, &once("a", 2, "d")), first);
        assert_eq!(state.databases.len(), 1);
        let refused = apply(&mut state, &once("b", 3, "d"));
        assert!(matches!(refused, Outcome::Refused { .. }));
        assert_eq!(apply(&mut state, &once("b", 4, "e")), refused);
        let inside = Command::Once { request: "c".to_owned(), now_ms: 1, command: Box::new(once("d", 1, "x")) };
        assert!(matches!(apply(&mut state, &inside), Outcome::Refused { .. }));
    }

    #[test]
    fn outcomes_are_evicted_by_age_and_count() {
        let mut requests = Requests::default();
        for n in 0..MAX_KEPT_REQUESTS + 5 {
            requests.remember(&n.to_string(), 1, Outcome::Done);
        }
        assert!(requests.answer("4").is_none() && requests.answer("5").is_some());
        assert_eq!((requests.order.len(), requests.answers.size()), (MAX_KEPT_REQUESTS, MAX_KEPT_REQUESTS));
        requests.remember("late", KEEP_REQUESTS_MS + 2, Outcome::Done);
        assert_eq!((requests.order.len(), requests.answers.size()), (1, 1));
        requests.remember("late", KEEP_REQUESTS_MS + 3, Outcome::Done);
        assert_eq!(requests.order.len(), 1);
    }

    #[test]
    fn images_round_trip_with_and_without_requests() {
        let mut state = State::default();
        let text = serde_json::to_string(&state).unwrap();
        assert!(!text.contains("requests"));
        assert_eq!(serde_json::from_str::<State>(&text).unwrap(), state);
        apply(&mut state, &once("a", 1, "d"));
        let text = serde_json::to_string(&state).unwrap();
        assert_eq!(serde_json::from_str::<State>(&text).unwrap(), state);
    }

    #[test]
    fn a_clone_shares_its_outcomes_and_keeps_the_stored_form() {
        let done = serde_json::to_string(&Outcome::Done).unwrap();
        let stored = format!(r#"{{"order":[[1,"b"],[2,"a"]],"answers":{{"a":{done},"b":{done}}}}}"#);
        let mut requests: Requests = serde_json::from_str(&stored).unwrap();
        let earlier = requests.clone();
        requests.remember("c", KEEP_REQUESTS_MS + 2, Outcome::Done);
        assert!(requests.answer("b").is_none());
        assert!(std::ptr::eq(earlier.answer("a").unwrap(), requests.answer("a").unwrap()));
        assert_eq!(serde_json::to_string(&earlier).unwrap(), stored);
    }
}
