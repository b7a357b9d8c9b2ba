//! ADMIN statements, and HELP.

use crate::ast::{ClusterStatement, NodeConfig, Properties, SessionStatement, Statement};
use crate::cursor::Cursor;
use crate::known;
use crate::rows::{check_pattern_length, filter, optional_like};
use crate::table::optional_partitions;
use coffer_fe_meta::error::Result;
use sqlparser::tokenizer::Token;

/// Parses `ADMIN {SHOW FRONTEND CONFIG [LIKE 'x'] | SET FRONTEND CONFIG ("key" = "value") | CLEAN TRASH [ON
/// ("host:port")]}`, and the backend and broker forms, which accept addresses after CONFIG.
pub(super) fn parse(cursor: &mut Cursor<'_>) -> Result<Statement> {
    if cursor.eat_all(&["ADMIN", "SHOW", "FRONTEND", "CONFIG"]) {
        return Ok(Statement::Cluster(ClusterStatement::ShowFrontendConfig { like: optional_like(cursor)? }));
    }
    if cursor.eat_all(&["ADMIN", "SHOW", "REPLICA"]) {
        return replicas(cursor);
    }
    let all = cursor.eat_all(&["ADMIN", "SET", "ALL", "FRONTENDS", "CONFIG"]);
    if all || cursor.eat_all(&["ADMIN", "SET", "FRONTEND", "CONFIG"]) {
        let properties = cursor.properties()?;
        if properties.is_empty() {
            return Err(cursor.expected("an option"));
        }
        return Ok(Statement::Cluster(ClusterStatement::SetFrontendConfig { options: properties, all }));
    }
    if cursor.eat_all(&["ADMIN", "CLEAN", "TRASH"]) {
        if !cursor.eat("ON") {
            return Ok(Statement::Cluster(ClusterStatement::CleanTrash(Vec::new())));
        }
        return cursor
            .parenthesised(|cursor| cursor.string("a quoted address"))
            .map(ClusterStatement::CleanTrash)
            .map(Statement::Cluster);
    }
    for (word, brokers) in [("BACKEND", false), ("BROKER", true)] {
        if cursor.eat_all(&["ADMIN", "SHOW", word, "CONFIG"]) {
            let (addresses, like) = (addresses(cursor)?, optional_like(cursor)?);
            return Ok(Statement::Cluster(ClusterStatement::NodeConfig(NodeConfig {
                brokers,
                addresses,
                set: Properties::new(),
                like,
            })));
        }
        if cursor.eat_all(&["ADMIN", "SET", word, "CONFIG"]) {
            let (addresses, set) = (addresses(cursor)?, cursor.properties()?);
            if set.is_empty() {
                return Err(cursor.expected("an option"));
            }
            return Ok(Statement::Cluster(ClusterStatement::NodeConfig(NodeConfig {
                brokers,
                addresses,
                set,
                like: None,
            })));
        }
    }
    Err(known::refuse(cursor))
}

fn replicas(cursor: &mut Cursor<'_>) -> Result<Statement> {
    let status = cursor.need_one_of(&["STATUS", "DISTRIBUTION"])? == "STATUS";
    cursor.need("FROM")?;
    let table = cursor.object_name("a table name")?;
    let partitions = optional_partitions(cursor)?;
    let show = if status {
        ClusterStatement::ShowReplicaStatus { table, partitions, filter: filter(cursor)? }
    } else {
        ClusterStatement::ShowReplicaDistribution { table, partitions }
    };
    Ok(Statement::Cluster(show))
}

/// `["host:port" [, ...]]`
fn addresses(cursor: &mut Cursor<'_>) -> Result<Vec<String>> {
    if cursor.at_end() || cursor.is("LIKE") || *cursor.peek() == Token::LParen {
        return Ok(Vec::new());
    }
    cursor.list(|cursor| cursor.string("an address"))
}

/// `HELP ['topic' | words]`: the rest of the statement is the topic.
pub(super) fn help(cursor: &mut Cursor<'_>) -> Result<Statement> {
    cursor.need("HELP")?;
    if cursor.at_end() {
        return Ok(Statement::Session(SessionStatement::Help(String::new())));
    }
    if let Ok(topic) = cursor.string("a topic") {
        return check_pattern_length(topic).map(SessionStatement::Help).map(Statement::Session);
    }
    let topic = cursor.rest().split_whitespace().collect::<Vec<_>>().join(" ");
    cursor.skip_rest();
    check_pattern_length(topic).map(SessionStatement::Help).map(Statement::Session)
}
