//! Detects misspelt property names. All Hadoop names are accepted, so a typo would otherwise be silently ignored.

/// The property names that have an effect, as listed in `HDFS.md`.
const KNOWN_NAMES: [&str; 14] = [
    "dfs.block.size",
    "dfs.blocksize",
    "dfs.client.socket-timeout",
    "dfs.client.use.datanode.hostname",
    "dfs.data.transfer.protection",
    "dfs.nameservices",
    "dfs.replication",
    "fs.defaultFS",
    "fs.permissions.umask-mode",
    "hadoop.kerberos.keytab",
    "hadoop.kerberos.principal",
    "hadoop.security.authentication",
    "hadoop.security.kerberos.ticket.cache.path",
    "hadoop.username",
];
/// Prefixes of property names that have an effect. A nameservice, a NameNode id or a sub-setting follows the prefix.
const KNOWN_PREFIXES: [&str; 4] = [
    "dfs.client.block.write.replace-datanode-on-failure",
    "dfs.client.failover.proxy.provider",
    "dfs.ha.namenodes",
    "dfs.namenode.rpc-address",
];
/// Maximum edit distance that counts as a typo.
const MAX_EDIT_DISTANCE: usize = 2;

/// Suggests the supported property name that `name` is probably a misspelling of.
pub fn suggest_property(name: &str) -> Option<String> {
    if KNOWN_NAMES.contains(&name) {
        return None;
    }
    if let Some(known) = KNOWN_NAMES.iter().find(|known| distance(known, name) <= MAX_EDIT_DISTANCE) {
        return Some((*known).to_owned());
    }
    KNOWN_PREFIXES.iter().find_map(|known| {
        let dots = known.matches('.').count();
        let (end, _) = name.match_indices('.').nth(dots)?;
        let (beginning, rest) = name.split_at(end);
        (distance(known, beginning) <= MAX_EDIT_DISTANCE && *known != beginning).then(|| format!("{known}{rest}"))
    })
}

/// The Levenshtein distance between two strings.
fn distance(one: &str, other: &str) -> usize {
    let other: Vec<char> = other.chars().collect();
    let mut row: Vec<usize> = (0..=other.len()).collect();
    for (at, letter) in one.chars().enumerate() {
        let mut corner = std::mem::replace(&mut row[0], at + 1);
        for (column, wanted) in other.iter().enumerate() {
            let changed = corner + usize::from(letter != *wanted);
            corner = row[column + 1];
            row[column + 1] = changed.min(corner + 1).min(row[column] + 1);
        }
    }
    row[other.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_near_misses_get_a_suggestion() {
        for (name, wanted) in [
            ("dfs.replicaton", "dfs.replication"),
            ("dfs.replication.", "dfs.replication"),
            ("fs.defaultfs", "fs.defaultFS"),
            ("dfs.nameservice", "dfs.nameservices"),
            ("dfs.client.use.datanodes.hostname", "dfs.client.use.datanode.hostname"),
            ("dfs.ha.namenode.ns", "dfs.ha.namenodes.ns"),
            ("dfs.namenodes.rpc-adress.ns.nn1", "dfs.namenode.rpc-address.ns.nn1"),
        ] {
            assert_eq!(suggest_property(name).as_deref(), Some(wanted), "{name}");
        }
        let right = KNOWN_NAMES.iter().map(|name| (*name).to_owned());
        let right = right.chain(KNOWN_PREFIXES.iter().map(|beginning| format!("{beginning}.ns")));
        // Hadoop names that have no effect here, and unrelated names.
        let others = [
            "dfs.replication.max",
            "dfs.nameservice.id",
            "dfs.datanode.use.datanode.hostname",
            "dfs.namenode.http-address.ns.nn1",
            "hadoop.security.authorization",
            "fs.default.name",
            "fs.trash.interval",
            "username",
            "",
        ];
        for name in right.chain(others.map(str::to_owned)) {
            assert_eq!(suggest_property(&name), None, "{name}");
        }
    }
}
