//! Checks whether the built-in accounts are open to other machines without a password. No I/O.

use super::finding::Finding;
use crate::sql::Row;
use std::net::SocketAddr;

/// The built-in accounts: all privileges, from any host, and initially no password.
const BUILT_IN: [&str; 2] = ["'root'@'%'", "'admin'@'%'"];
/// The frontend options for the listeners that accept logins.
const LOGIN_LISTENERS: [&str; 2] = ["mysql_listen", "http_listen"];

/// Check the accounts, given the rows of SHOW ALL GRANTS and ADMIN SHOW FRONTEND CONFIG.
pub(super) fn judge(grants: &[Row], config: &[Row]) -> Vec<Finding> {
    let closed = |option: &&str| {
        let address = config.iter().find(|row| row.get("Key") == *option).map(|row| row.get("Value"));
        address.and_then(|text| text.parse::<SocketAddr>().ok()).is_some_and(|address| address.ip().is_loopback())
    };
    let only_here = LOGIN_LISTENERS.iter().all(closed);
    let one = |row: &Row| {
        let name = row.get("UserIdentity");
        match (row.get("Password"), only_here) {
            ("No", true) => Finding::ok("accounts", name, "no password, but the frontend listens on loopback only"),
            ("No", false) => {
                let advice = format!("SET PASSWORD FOR {name} = PASSWORD('...')");
                Finding::warning(
                    "accounts",
                    name,
                    "has no password, so anyone who can reach a frontend can log in",
                    &advice,
                )
            }
            _ => Finding::ok("accounts", name, "has a password"),
        }
    };
    grants.iter().filter(|row| BUILT_IN.contains(&row.get("UserIdentity"))).map(one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::finding::Level;

    #[test]
    fn no_password_is_a_warning_where_other_machines_can_log_in() {
        let grants = [("'root'@'%'", "Yes"), ("'admin'@'%'", "No"), ("'guest'@'%'", "No")]
            .map(|(name, password)| Row::of(&[("UserIdentity", name), ("Password", password)]));
        for (mysql, http, level) in [
            ("127.0.0.1:1", "[::1]:2", Level::Ok),
            ("0.0.0.0:1", "127.0.0.1:2", Level::Warning),
            ("127.0.0.1:1", "10.0.0.1:2", Level::Warning),
        ] {
            let config = [(LOGIN_LISTENERS[0], mysql), (LOGIN_LISTENERS[1], http)]
                .map(|(key, at)| Row::of(&[("Key", key), ("Value", at)]));
            let levels: Vec<Level> = judge(&grants, &config).iter().map(|finding| finding.level).collect();
            assert_eq!(levels, [Level::Ok, level], "{mysql} {http}");
        }
        assert_eq!(judge(&grants, &[])[1].advice, "SET PASSWORD FOR 'admin'@'%' = PASSWORD('...')");
    }
}
