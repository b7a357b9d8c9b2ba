//! Secret values that are redacted when printed.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

/// A string that `Debug` and `Display` redact. `Serialize` writes it in clear, so serialize it only to storage that may
/// hold secrets.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Secret(String);

impl Secret {
    /// Wrap a value.
    pub fn new(value: impl Into<String>) -> Secret {
        Secret(value.into())
    }

    /// Returns the plaintext value, which the caller must not print.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(MASK)
    }
}

impl fmt::Display for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(MASK)
    }
}

/// The placeholder printed in place of a secret.
pub const MASK: &str = "*XXX";

/// Whether the value of a storage property must not be shown: keys, passwords, tokens, keytabs.
pub fn is_secret_key(key: &str) -> bool {
    let key = key.to_ascii_lowercase();
    // The list includes common misspellings.
    ["secret", "passw", "pasw", "pwd", "access_key", "accesskey", "access.key", "token", "keytab", "private"]
        .iter()
        .chain(&["passphr", "pasphr", "encryption.pas", "encryption.key", "encryption-key", "account.key"])
        .chain(&["account_key", "accountkey", "shared_key", "azure.sas", "connection_string"])
        .any(|part| key.contains(part))
}

/// The range of `user:password` in `scheme://user:password@host`. S3 secret keys may contain slashes, so an `@` after a
/// slash is taken as part of the path only if the text before the first slash ends in a port number. If the URL has an Azure
/// SAS token, the range also covers its signature and the rest of the text.
pub fn login_of_url(text: &str) -> Option<Range<usize>> {
    let start = text.find("://")?;
    let signature = ["?sig=", "&sig="].iter().filter_map(|name| Some(start + text[start..].find(name)? + name.len()));
    match (user_and_password(text), signature.min()) {
        (login, None) => login,
        (login, Some(at)) => Some(login.map_or(at, |login| login.start)..text.len()),
    }
}

fn user_and_password(text: &str) -> Option<Range<usize>> {
    let start = text.find("://")? + 3;
    let login = &text[start..start + text[start..].rfind('@')?];
    let authority = login.split('/').next()?;
    let (_, last) = authority.rsplit_once(':')?;
    let has_port = authority != login && !authority.contains('@') && last.len() > 1 && last.parse::<u16>().is_ok();
    (!has_port).then_some(start..start + login.len())
}

/// The properties with secret values replaced by [`MASK`].
pub fn masked(properties: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    properties
        .iter()
        .map(|(key, value)| (key.clone(), if is_secret_key(key) { MASK.to_owned() } else { value.clone() }))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_do_not_print() {
        let secret = Secret::new("hunter2");
        assert_eq!(format!("{secret} {secret:?}"), "*XXX *XXX");
        assert_eq!(secret.reveal(), "hunter2");
    }

    #[test]
    fn secret_keys_are_masked_and_others_shown() {
        for key in
            ["s3.secret_key", "AWS_ACCESS_KEY", "password", "pasword", "s3.session_token", "bos_secret_accesskey"]
        {
            assert!(is_secret_key(key), "{key}");
        }
        assert!(["encryption.passphrase", "encryption.key", "Passphrase"].into_iter().all(is_secret_key));
        for key in ["s3.endpoint", "AWS_REGION", "username", "use_path_style"] {
            assert!(!is_secret_key(key), "{key}");
        }
    }

    #[test]
    fn logins_are_found_in_urls_with_any_password_characters() {
        for (url, login) in [
            ("s3://AK:a/b+c@bucket/p", Some("AK:a/b+c")),
            ("hdfs://u:1234@host:8020/a", Some("u:1234")),
            ("hdfs://host:8020/user/eve@REALM", None),
            ("s3://bucket/a:b@c", None),
            ("wasbs://container@host:10000/a", None),
            ("https://host/?sv=1&sig=abc&sp=r", Some("abc&sp=r")),
            ("hdfs://eve@host:8020/a", None),
        ] {
            assert_eq!(login_of_url(url).map(|at| &url[at]), login, "{url}");
        }
    }
}
