//! Finds and masks secrets in a statement. The audit log, SHOW PROCESSLIST and errors show only the masked text.
//!
//! This works on any text, even if it does not parse, because a typo must not reveal a password. It errs on the side of
//! masking: a string after anything that looks like a password or key name is masked, and nothing after an unclosed
//! quote is trusted.

mod webhook;

use coffer_mysql::lex::{self, Comments, Kind};
use coffer_stdx::secret::{MASK, is_secret_key, login_of_url};
use std::ops::Range;

/// The statement with every secret replaced by a mask; quotes stay.
pub fn masked(sql: &str) -> String {
    without(sql, secrets(sql))
}

fn without(sql: &str, secrets: Vec<Range<usize>>) -> String {
    let mut out = String::with_capacity(sql.len());
    let mut at = 0;
    for secret in secrets {
        out.push_str(&sql[at..secret.start]);
        out.push_str(MASK);
        at = secret.end;
    }
    out.push_str(&sql[at..]);
    out
}

/// The [`masked`] statement, cut to about `limit` bytes with an ellipsis. A longer statement first loses its comments
/// and extra whitespace, so that padding cannot hide what it does.
pub fn masked_head(sql: &str, limit: usize) -> String {
    head_without(sql, limit, secrets)
}

/// Like [`masked_head`]. If `parses` denies it, everything after the first secret's key is masked, because a wrong quote can
/// make a secret look like several words. `parses` is only called if there is such a key.
pub fn masked_statement(sql: &str, limit: usize, parses: impl FnOnce() -> bool) -> String {
    head_without(sql, limit, |head| match first_secret(head) {
        Some(_) if !parses() => secrets_of_malformed(head),
        _ => secrets(head),
    })
}

fn head_without(sql: &str, limit: usize, find: impl FnOnce(&str) -> Vec<Range<usize>>) -> String {
    let sql = if sql.len() > limit { &condensed(sql, limit) } else { sql };
    let head = &sql[..sql.floor_char_boundary(limit)];
    let text = without(head, find(head));
    if head.len() == sql.len() { text } else { text + "..." }
}

/// Collapses whitespace and comments into single spaces, stopping a little after `limit` bytes.
fn condensed(sql: &str, limit: usize) -> String {
    let (mut out, mut rest, mut in_executed) = (String::new(), sql, false);
    while let Some((kind, length)) = lex::first_token(rest, Comments::EnterExecutable) {
        let (text, length) = match kind {
            Kind::Executable => {
                in_executed = true;
                (" ", length + rest[length..].bytes().take_while(u8::is_ascii_digit).count())
            }
            _ if rest.starts_with("*/") && std::mem::take(&mut in_executed) => (" ", 2),
            Kind::Comment => (" ", length),
            Kind::Symbol(b';') if out.is_empty() => (" ", length),
            _ => (&rest[..length], length),
        };
        for letter in text.chars() {
            if out.len() > limit {
                return out;
            } else if matches!(kind, Kind::Quoted | Kind::Unclosed) || !letter.is_whitespace() {
                out.push(letter);
            } else if !out.is_empty() && !out.ends_with(' ') {
                out.push(' ');
            }
        }
        rest = &rest[length..];
    }
    out
}

/// The byte ranges of the secrets, in order, excluding their quotes.
pub fn secrets(sql: &str) -> Vec<Range<usize>> {
    let mut found = named_secrets(sql);
    found.extend(webhook::secrets(sql));
    found.sort_by_key(|secret| secret.start);
    found.dedup_by(|next, kept| {
        let overlaps = next.start <= kept.end;
        if overlaps {
            kept.end = kept.end.max(next.end);
        }
        overlaps
    });
    found
}

/// Like [`secrets`], for a statement that does not parse: the last range runs from the first secret to the end.
pub(crate) fn secrets_of_malformed(sql: &str) -> Vec<Range<usize>> {
    let mut found = secrets(sql);
    if let Some(first) = first_secret(sql) {
        let start = found.iter().filter(|secret| secret.end > first).map(|secret| secret.start).fold(first, usize::min);
        found.retain(|secret| secret.end <= start);
        found.push(start..sql.len());
    }
    found
}

/// The offset after the first key of a secret, or that of the first secret if it comes earlier.
fn first_secret(sql: &str) -> Option<usize> {
    let (SecretScanner { found, first_key, .. }, _) = scan(sql)?;
    first_key.into_iter().chain(found.first().map(|secret| secret.start)).min().filter(|at| *at < sql.len())
}

/// Also returns whether every quote is closed. `None` if the text cannot have a secret.
fn scan(sql: &str) -> Option<(SecretScanner<'_>, bool)> {
    if !may_hold_secrets(sql) {
        return None;
    }
    let (mut walk, mut closed) = (SecretScanner { sql, ..SecretScanner::default() }, true);
    for (kind, range) in lex::tokens(sql, Comments::EnterExecutable) {
        closed = kind != Kind::Unclosed;
        walk.step(kind, range);
    }
    Some((walk, closed))
}

/// The passwords, keys and URL credentials.
fn named_secrets(sql: &str) -> Vec<Range<usize>> {
    let Some((SecretScanner { mut found, first_hint, .. }, closed)) = scan(sql) else { return Vec::new() };
    if let Some(hint) = first_hint.filter(|_| !closed) {
        found.retain(|secret| secret.end <= hint);
        found.push(hint..sql.len());
    }
    found
}

/// A fast pre-check for secrets. Most statements, especially long ones, mention none and need no tokenizing.
fn may_hold_secrets(sql: &str) -> bool {
    let lower = sql.to_ascii_lowercase();
    is_secret_key(&lower) || ["identified", "user", "://"].iter().any(|hint| lower.contains(hint))
}

#[derive(Debug, Default)]
struct SecretScanner<'a> {
    sql: &'a str,
    found: Vec<Range<usize>>,
    /// The statement's first words.
    head: Vec<String>,
    /// Whether a password or key was just named, so that the next string is its value.
    expects_secret: bool,
    /// Whether the previous token introduces a value, as `=` and `BY` do.
    before_value: bool,
    /// Whether the previous token introduces a user, host or role name, as `USER` and `@` do.
    before_name: bool,
    /// The end offset of the last masked range.
    covered: usize,
    /// The offset after the first mention of a password or key. With an unclosed quote, the rest is masked from here.
    first_hint: Option<usize>,
    /// Like `first_hint`, but the start of an account statement does not count.
    first_key: Option<usize>,
}

impl SecretScanner<'_> {
    fn step(&mut self, kind: Kind, range: Range<usize>) {
        // Quotes are not part of a secret.
        let token = &match kind {
            Kind::Quoted => range.start + 1..range.end - 1,
            Kind::Unclosed => range.start + 1..range.end,
            _ => range,
        };
        if token.start < self.covered {
            return;
        }
        let text = &self.sql[token.clone()];
        match kind {
            Kind::Blank => {}
            Kind::Word => self.word(token, &text.to_ascii_uppercase()),
            Kind::Symbol(sign) => self.sign(token, sign),
            Kind::Comment | Kind::Executable => self.comment(token, text),
            _ => self.text(token, text),
        }
    }

    /// Masks a comment that mentions a secret, since scripts often keep an old key commented out.
    fn comment(&mut self, token: &Range<usize>, text: &str) {
        let names_secret = is_secret_key(text) || text.to_ascii_uppercase().contains("IDENTIFIED");
        if names_secret || login_of_url(text).is_some() {
            let opening = text.len() - text.trim_start_matches(['#', '-', '/', '*', ' ']).len();
            let closing = if text.ends_with("*/") { 2 } else { 0 };
            self.push(token.start + opening..token.end - closing);
        }
    }

    fn word(&mut self, token: &Range<usize>, word: &str) {
        if self.head.len() < 2 {
            self.head.push(word.to_owned());
            if self.is_account_statement() {
                self.hint(token.end);
            }
        }
        // A secret value may look like a key name. But in PASSWORD('pw') and BY PASSWORD 'x', the secret comes next.
        let rest = self.sql[token.end..].trim_start();
        let leads =
            !self.before_value || rest.starts_with(['(', '\'', '"']) || (!self.expects_secret && rest.starts_with('='));
        let names_secret = leads && (is_secret_key(word) || word == "IDENTIFIED");
        let expected = self.expects_secret || self.is_account_statement();
        if expected && self.before_value && !names_secret && word != "BY" {
            return self.mask_unquoted(token.start);
        }
        if names_secret {
            self.hint(token.end);
            self.first_key.get_or_insert(token.end);
        }
        let ends = ["FOR", "TO", "ON", "FROM", "WHERE", "SELECT", "VALUES"].contains(&word);
        self.expects_secret = names_secret || (self.expects_secret && !ends);
        self.before_value = word == "BY" || (word == "PASSWORD" && self.before_value);
        self.before_name = ["USER", "EXISTS", "FOR", "TO", "ROLE"].contains(&word);
    }

    fn text(&mut self, token: &Range<usize>, text: &str) {
        let is_name =
            self.before_name || self.sql[token.end..].trim_start_matches(['\'', '"', '`', ' ']).starts_with('@');
        let names_secret = is_secret_key(text);
        if self.expects_secret || (self.is_account_statement() && !is_name) {
            self.push(token.start..token.end);
        } else if let Some(secret) = secret_part(text, names_secret) {
            self.push(token.start + secret.start..token.start + secret.end);
        }
        if names_secret {
            self.hint(token.end);
            self.first_key.get_or_insert(token.end);
        }
        self.expects_secret = names_secret;
        (self.before_value, self.before_name) = (false, false);
    }

    fn sign(&mut self, token: &Range<usize>, sign: u8) {
        // Mask an unquoted secret that begins with punctuation.
        if (self.expects_secret || self.is_account_statement())
            && self.before_value
            && !matches!(sign, b'(' | b'=' | b',' | b')' | b';')
        {
            return self.mask_unquoted(token.start);
        }
        self.before_name = sign == b'@';
        self.before_value = sign == b'=' || (sign == b'(' && self.before_value);
        if matches!(sign, b',' | b')' | b';') {
            self.expects_secret = false;
        }
    }

    /// Masks an unquoted value up to the next whitespace or delimiter.
    fn mask_unquoted(&mut self, start: usize) {
        let ends = |c: char| c.is_whitespace() || matches!(c, ',' | ')' | ';');
        let length = self.sql[start..].find(ends).unwrap_or(self.sql.len() - start);
        self.push(start..start + length);
        (self.expects_secret, self.before_value, self.before_name) = (false, false, false);
    }

    fn push(&mut self, secret: Range<usize>) {
        self.covered = secret.end;
        self.found.push(secret);
    }

    fn hint(&mut self, at: usize) {
        self.first_hint.get_or_insert(at);
    }

    /// Whether this is an account statement, in which every string other than a name counts as a password.
    fn is_account_statement(&self) -> bool {
        match &self.head[..] {
            [first, second] => {
                (["CREATE", "ALTER"].contains(&first.as_str()) && second == "USER")
                    || (first == "SET" && second == "PASSWORD")
            }
            _ => false,
        }
    }
}

/// Where the name ends in a text such as `s3.secret_key: abc`, in which a misplaced quote has joined a secret to its name.
pub(crate) fn end_of_secret_key(text: &str) -> Option<usize> {
    let end = text.find([' ', '=', ':'])?;
    let has_value = !text[end + 1..].trim().is_empty();
    (has_value && text[..end].contains(['.', '_']) && is_secret_key(&text[..end])).then_some(end)
}

/// The part to mask in a string that is not wholly secret: a URL's credentials, or the value in `key=value`.
fn secret_part(text: &str, names_secret: bool) -> Option<Range<usize>> {
    let separator = end_of_secret_key(text).or_else(|| text.find('=').filter(|_| names_secret));
    let (login, value) = (login_of_url(text), separator.map(|at| at + 1));
    match (login, value) {
        (Some(login), Some(value)) => Some(login.start.min(value)..text.len()),
        (login, None) => login,
        (None, Some(value)) => Some(value..text.len()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_secret_in_the_name_of_a_property_is_neither_logged_nor_quoted() {
        for name in ["s3.secret_key = zebra", "encryption.passphrase:zebra", "encryption.passphrase zebra"] {
            let sql = format!("ALTER REPOSITORY r SET PROPERTIES ('{name}' = 'x')");
            let error = crate::parse(&sql).unwrap_err();
            assert!(!format!("{} {error}", masked(&sql)).contains("zebra"), "{error}");
        }
    }

    #[test]
    fn secrets_are_masked_and_nothing_else() {
        for (sql, expected) in [
            ("SELECT 'a', \"b\" FROM t", "SELECT 'a', \"b\" FROM t"),
            ("CREATE USER 'eve'@'10.%' IDENTIFIED BY 'pw'", "CREATE USER 'eve'@'10.%' IDENTIFIED BY '*XXX'"),
            (
                "create user if not exists eve@'%' identified by \"it's\" default role 'r'",
                "create user if not exists eve@'%' identified by \"*XXX\" default role 'r'",
            ),
            ("ALTER USER `eve` IDENTIFIED BY 'p''q\\'r' ", "ALTER USER `eve` IDENTIFIED BY '*XXX' "),
            (
                "CREATE USER e IDENTIFIED WITH mysql_native_password AS '*94BD'",
                "CREATE USER e IDENTIFIED WITH mysql_native_password AS '*XXX'",
            ),
            ("SET PASSWORD FOR 'eve'@'%' = PASSWORD('pw')", "SET PASSWORD FOR 'eve'@'%' = PASSWORD('*XXX')"),
            ("SET PASSWORD = 'pw'", "SET PASSWORD = '*XXX'"),
            ("set password = password ( \"pw\" )", "set password = password ( \"*XXX\" )"),
            (
                "CREATE REPOSITORY r WITH S3 ON LOCATION 's3://b/p' PROPERTIES ('s3.access_key' = 'AK', \
                 \"s3.secret_key\"=\"SK\", 's3.region' = 'eu')",
                "CREATE REPOSITORY r WITH S3 ON LOCATION 's3://b/p' PROPERTIES ('s3.access_key' = '*XXX', \
                 \"s3.secret_key\"=\"*XXX\", 's3.region' = 'eu')",
            ),
            ("x (password = hunter2/+3, a = b)", "x (password = *XXX, a = b)"),
            ("x ('s3.secret_key'=secret2xyz, a = b)", "x ('s3.secret_key'=*XXX, a = b)"),
            ("x ('s3.secret_key' = +a, a = b)", "x ('s3.secret_key' = *XXX, a = b)"),
            ("x ON LOCATION 'hdfs://u:p@host/a'", "x ON LOCATION 'hdfs://*XXX@host/a'"),
            ("x 'http://host/u:p@x'", "x 'http://host/u:p@x'"),
            ("/*! SET PASSWORD = 'pw' */", "/*! SET PASSWORD = '*XXX' */"),
            ("-- it's a password\nSELECT 'x'", "-- *XXX\nSELECT 'x'"),
            ("# it's\nSET PASSWORD = 'pw'", "# it's\nSET PASSWORD = '*XXX'"),
            ("/* it's */ SELECT 'x' --", "/* it's */ SELECT 'x' --"),
        ] {
            assert_eq!(masked(sql), expected, "{sql}");
        }
    }

    #[test]
    fn typing_errors_do_not_show_secrets() {
        for sql in [
            "CREATE USER eve IDENTIFIED 'hunter2'",
            "CREATE USER eve IDENTIFID BY 'hunter2'",
            "CREATE USER eve 'hunter2'",
            "CREATE USER it's IDENTIFIED BY 'hunter2'",
            "CREATE USER eve IDENTIFIED BY 'hunter2",
            "CREATE USER eve IDENTIFIED BY hunter2",
            "SET PASSWORD 'hunter2'",
            "SET PASSWORD FOR eve 'hunter2'",
            "SET PASSWORD FOR eve = hunter2",
            "x ('s3.secret_key' 'hunter2')",
            "x ('s3.access_key' 's3.secret_key' = 'hunter2')",
            "x ('s3.secret_key = 'hunter2')",
            "x (s3.secret_key = \"hunter2\")",
            "x ('s3.secret_key'=\u{201c}secret-hunter2\u{201d})",
            "x ('s3.secret_key = hunter2')",
            "x ('pasword' = 'hunter2')",
            "x ('s3.secretkey' = token_hunter2)",
            "CREATE USER eve IDENTIFIED BY PASSWORD 'hunter2'",
            "SET PASSWORD FOR 'eve'@'%' = 'hunter2Passw0rd=7'",
            "x 'hdfs://u:hunter2@host/private/dt=1'",
            "x 's3://AK:hunter2/ab@bucket/p'",
            "x (a = b,\n-- 's3.secret_key' = 'hunter2',\nc = d)",
            "x /* 's3://AK:hunter2@bucket' */",
            "x ('fs.s3a.encryption.key' = 'hunter2', 'fs.azure.account.key.a' = 'hunter2')",
            "x ('azure.blob.shared_key' = 'hunter2', 'azure.account_key' = 'hunter2')",
            "x PROPERTIES = (password = 'hunter2')",
            "GRANT ALL ON *.* TO 'eve'@'%' IDENTIFIED BY 'hunter2'",
        ] {
            assert!(!masked(sql).contains("hunter2"), "{sql}: {}", masked(sql));
        }
    }

    #[test]
    fn no_word_of_a_mistyped_secret_shows_in_the_log_or_the_error() {
        let create = "CREATE REPOSITORY r WITH LOCAL ON LOCATION '/x' PROPERTIES";
        for sql in [
            format!("{create} (\u{201c}encryption.passphrase\u{201d} = \u{201c}correct zebra quartz\u{201d})"),
            format!("{create} (\u{201c}encryption.passphrase\u{201d} \u{201c}correct zebra quartz\u{201d})"),
            format!("{create} ('encryption.passphrase' = 'it's zebra quartz isn't')"),
            format!("{create} ('encryption.passphrase' = '{}', zebra quartz')", "x".repeat(100)),
            "CREATE USER eve IDENTIFIED BY \u{2018}correct zebra quartz\u{2019}".to_owned(),
            "SET PASSWORD = 'it's zebra quartz isn't'".to_owned(),
        ] {
            let error = crate::parse_to_run(&sql).unwrap_err();
            let shown = format!("{} {error}", masked_statement(&sql, 1_000, || false));
            assert!(!shown.contains("zebra") && !shown.contains("quartz"), "{shown}");
        }
        let valid = "CREATE USER eve IDENTIFIED BY 'pw' DEFAULT ROLE 'r'";
        assert_eq!(masked_statement(valid, 1_000, || true), masked(valid));
    }

    #[test]
    fn long_statements_are_cut_and_stay_masked() {
        let sql = format!("CREATE USER eve IDENTIFIED BY '{}'", "hunter2".repeat(100));
        assert_eq!(masked_head(&sql, 40), "CREATE USER*XXX...");
        assert_eq!(masked_head("SELECT 1", 40), "SELECT 1");
        assert_eq!(masked_head("SELECT 'éé'", 10), "SELECT 'é...");
    }

    #[test]
    fn padding_does_not_hide_a_statement() {
        for padding in [" ", "\u{2003}", "/* x */", "-- x\n", "/*!50000*/"].map(|padding| padding.repeat(50)) {
            assert_eq!(masked_head(&format!(";{padding}DROP{padding}TABLE `a  b`"), 40), "DROP TABLE `a  b`");
        }
    }

    proptest! {
        #[test]
        fn arbitrary_input_does_not_panic(sql in r#"(SET PASSWORD|CREATE USER|secret_key|IDENTIFIED BY|[a-z;?'"`\\#*/!@=(), \n-]|://|é|\PC){0,40}"#) {
            let found = secrets(&sql);
            prop_assert!(found.windows(2).all(|pair| pair[0].end <= pair[1].start));
            masked_head(&sql, 7);
            masked_statement(&sql, 1_000, || false);
        }

        #[test]
        fn a_quoted_password_never_shows(password in "[A-Z0-9]{6,20}", host in "[a-z%._]{1,6}") {
            for quote in ['\'', '"'] {
                let sql = format!("CREATE USER 'u'@'{host}' IDENTIFIED BY {quote}{password}{quote} DEFAULT ROLE 'r'");
                prop_assert!(!masked(&sql).contains(&password));
            }
        }
    }
}
