//! Parses the address of a server, `[mysql://][user[:password]@]host[:port]`, for every command.

use crate::sql::Login;
use coffer_stdx::{Error, Result};
use std::path::Path;

const PORT: u16 = 9030;

/// [`parse`] for a command without a user option. The login uses TLS if the CA certificate `ca` is given.
pub(crate) fn login(address: &str, password: &str, ca: Option<&Path>) -> Result<Login> {
    Ok(Login { ca: ca.map(Path::to_owned), ..parse(address, "root", password)? })
}

/// Parses an address, decoding percent escapes such as `%41`. A user or password in it overrides the argument.
pub(crate) fn parse(text: &str, user: &str, password: &str) -> Result<Login> {
    let wrong =
        |what: &str| Error::invalid(format!("{what}; write it as host[:port] or mysql://user[:password]@host[:port]"));
    let rest = text.strip_prefix("mysql://").unwrap_or(text);
    if rest.split_once("://").is_some_and(|(scheme, _)| !scheme.contains(':')) {
        return Err(wrong("the only scheme of an address is mysql://"));
    }
    let rest = rest.trim_end_matches('/');
    let (account, host) = rest.rsplit_once('@').map_or((None, rest), |(account, host)| (Some(account), host));
    if host.is_empty() || host.contains(['/', '?']) {
        return Err(wrong("an address names a host and no database or options"));
    }
    // A colon within brackets belongs to an IPv6 address.
    let has_port = host.rsplit_once(':').is_some_and(|(before, port)| !port.contains(']') && !before.is_empty());
    let address = if has_port { host.to_owned() } else { format!("{host}:{PORT}") };
    if address.rsplit_once(':').is_none_or(|(_, port)| port.parse::<u16>().is_err()) {
        return Err(wrong("the port is no number"));
    }
    let Some(account) = account else {
        return Ok(Login { address, user: user.to_owned(), password: password.to_owned(), ca: None });
    };
    let (user, written) = account.split_once(':').map_or((account, None), |(user, word)| (user, Some(word)));
    let decode = |text: &str| decoded(text).ok_or_else(|| wrong("a % is not followed by two hexadecimal digits"));
    let password = written.map_or_else(|| Ok(password.to_owned()), decode)?;
    Ok(Login { address, user: decode(user)?, password, ca: None })
}

/// Like [`parse`], where more hosts may follow the first after commas. The login's address then lists them all.
pub(crate) fn parse_list(text: &str, user: &str, password: &str) -> Result<Login> {
    let hosts_at = text.rfind('@').unwrap_or(0);
    let Some(comma) = text[hosts_at..].find(',').map(|at| hosts_at + at) else { return parse(text, user, password) };
    let mut login = parse(&text[..comma], user, password)?;
    for host in text[comma + 1..].split(',') {
        login.address = format!("{},{}", login.address, parse(host.trim(), user, password)?.address);
    }
    Ok(login)
}

fn decoded(text: &str) -> Option<String> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.bytes();
    while let Some(byte) = rest.next() {
        bytes.push(match byte {
            b'%' => {
                let digit = |byte: u8| char::from(byte).to_digit(16).and_then(|digit| u8::try_from(digit).ok());
                let (high, low) = (digit(rest.next()?)?, digit(rest.next()?)?);
                high << 4 | low
            }
            byte => byte,
        });
    }
    String::from_utf8(bytes).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_hosts_are_separated_by_commas() {
        let login = parse_list("mysql://u:a,b@h,[::1]:9, i", "", "").unwrap();
        assert_eq!((login.address.as_str(), login.password.as_str()), ("h:9030,[::1]:9,i:9030", "a,b"));
        assert!(parse_list("h,", "", "").is_err());
    }

    #[test]
    fn urls_are_parsed() {
        for (text, address, user, password) in [
            ("mysql://root@h:1", "h:1", "root", "env"),
            ("mysql://a:p%40s@h", "h:9030", "a", "p@s"),
            ("mysql://h:7/", "h:7", "option", "env"),
            ("h:7", "h:7", "option", "env"),
            ("h", "h:9030", "option", "env"),
            ("a:b@h", "h:9030", "a", "b"),
            ("mysql://a:b@c@[::1]:9", "[::1]:9", "a", "b@c"),
            ("mysql://x@[::1]", "[::1]:9030", "x", "env"),
            ("mysql://x:@h", "h:9030", "x", ""),
        ] {
            let login = parse(text, "option", "env").unwrap();
            assert_eq!(
                (login.address.as_str(), login.user.as_str(), login.password.as_str()),
                (address, user, password)
            );
        }
        for wrong in
            ["", "http://u@h:9030", "mysql://", "mysql://u@h:x", "mysql://u@h/db", "mysql://u%4@h", "mysql://u%zz@h"]
        {
            assert!(parse(wrong, "", "").is_err(), "{wrong}");
        }
    }
}
