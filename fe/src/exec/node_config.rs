//! ADMIN SHOW and SET BACKEND or BROKER CONFIG. This frontend calls the processes directly and concurrently. A setting
//! lasts until the process stops; configuration files are not changed.

use crate::exec::answer::{Answer, RowSet};
use crate::exec::context::Context;
use crate::exec::filter::chooser;
use crate::exec::names::host_and_port;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::state::State;
use coffer_fe_sql::ast::NodeConfig;
use coffer_proto::v1::options_client::OptionsClient;
use coffer_proto::v1::{ChangeOptions, ProcessOption};
use coffer_proto::{channel, status};
use std::collections::HashMap;
use std::time::Duration;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn run(context: &Context, asked: NodeConfig) -> Result<Answer> {
    let nodes = context.meta.view(|state| target_addresses(state, &asked))?;
    let kind = if asked.brokers { "broker" } else { "backend" };
    let set: HashMap<String, String> = asked.set.into_iter().collect();
    let answers = futures::future::join_all(nodes.iter().map(|node| ask(kind, node, &set))).await;
    if !set.is_empty() {
        return set_result(kind, &nodes, answers);
    }
    let mut rows = RowSet::new(["Node", "Key", "Value", "Type", "IsMutable", "Comment"]);
    let is_wanted = chooser(asked.like.as_deref());
    for (node, options) in nodes.into_iter().zip(answers) {
        for option in options?.into_iter().filter(|option| is_wanted(&option.key)) {
            let mutable = option.mutable.to_string();
            rows.push([node.clone(), option.key, option.value, option.kind, mutable, option.comment]);
        }
    }
    Ok(Answer::Rows(rows))
}

/// Deduplicated addresses of the processes that the statement targets.
fn target_addresses(state: &State, asked: &NodeConfig) -> Result<Vec<String>> {
    let mut known: Vec<String> = match asked.brokers {
        true => state.brokers.values().flat_map(|group| group.addresses.clone()).collect(),
        false => state.backends.values().map(|backend| format!("{}:{}", backend.host, backend.port)).collect(),
    };
    known.sort();
    known.dedup();
    if asked.addresses.is_empty() {
        return Ok(known);
    }
    let find = |address: &String| {
        let (host, port) = host_and_port(address)?;
        let wanted = format!("{host}:{port}");
        let kind = if asked.brokers { "broker" } else { "backend" };
        match known.contains(&wanted) {
            true => Ok(wanted),
            false => Err(Error::not_found(format!("the cluster has no {kind} {wanted}"))),
        }
    };
    asked.addresses.iter().map(find).collect()
}

async fn ask(kind: &str, node: &str, set: &HashMap<String, String>) -> Result<Vec<ProcessOption>> {
    let peer = format!("{kind} {node}");
    let mut client = OptionsClient::new(channel::connect(node)?);
    let asking = client.change(ChangeOptions { set: set.clone() });
    match tokio::time::timeout(REQUEST_TIMEOUT, asking).await {
        Ok(Ok(list)) => Ok(list.into_inner().options),
        Ok(Err(error)) => Err(status::from_status_naming(&error, &peer)),
        Err(_) => Err(Error::timeout(format!("{peer} did not answer within {} s", REQUEST_TIMEOUT.as_secs()))),
    }
}

/// Combines the replies to a SET. Fails if any process failed; the error lists the processes that applied the change.
fn set_result(kind: &str, nodes: &[String], answers: Vec<Result<Vec<ProcessOption>>>) -> Result<Answer> {
    let mut done = Vec::new();
    let mut failed = None;
    for (node, answer) in nodes.iter().zip(answers) {
        match answer {
            Ok(_) => done.push(node.as_str()),
            Err(error) => failed = failed.or(Some(error)),
        }
    }
    let Some(error) = failed else { return Ok(Answer::ok()) };
    let done =
        if done.is_empty() { "changed nowhere".to_owned() } else { format!("changed at {kind} {}", done.join(", ")) };
    Err(Error::new(error.kind(), format!("{} ({done})", error.message())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exec::sample;

    fn asked(brokers: bool, addresses: &[&str]) -> NodeConfig {
        let addresses = addresses.iter().map(|address| (*address).to_owned()).collect();
        NodeConfig { brokers, addresses, set: Default::default(), like: None }
    }

    #[test]
    fn targets_all_nodes_or_the_named_ones() {
        let state = sample::state();
        let all = target_addresses(&state, &asked(false, &[])).unwrap();
        assert_eq!(all.len(), state.backends.len());
        assert_eq!(target_addresses(&state, &asked(false, &[&all[0]])).unwrap(), all[..1]);
        let unknown = target_addresses(&state, &asked(false, &["h:1"])).unwrap_err();
        assert!(unknown.message().contains("no backend h:1"), "{unknown}");
        assert!(target_addresses(&state, &asked(true, &["h:1"])).unwrap_err().message().contains("no broker h:1"));
    }

    #[test]
    fn partial_failure_lists_the_changed_nodes() {
        let nodes = ["a:1".to_owned(), "b:1".to_owned()];
        assert!(set_result("backend", &nodes, vec![Ok(vec![]), Ok(vec![])]).is_ok());
        let some = set_result("backend", &nodes, vec![Ok(vec![]), Err(Error::timeout("b is away"))]).unwrap_err();
        assert_eq!(some.message(), "b is away (changed at backend a:1)");
        let none = set_result("broker", &nodes[..1], vec![Err(Error::invalid("no"))]).unwrap_err();
        assert_eq!(none.message(), "no (changed nowhere)");
    }
}
