//! Statements about notifications, and the masking of their URLs.

use super::{bad, good};
use crate::ast::{NotificationStatement, Statement};
use crate::mask::{masked, masked_head};

const CREATE: &str =
    r#"CREATE NOTIFICATION ops URL "https://h.example/hunter2" PROPERTIES ("events" = "failed", "secret" = "hunter2")"#;

#[test]
fn the_statements_parse() {
    let Statement::Notification(NotificationStatement::Create { name, url, properties, .. }) = good(CREATE) else {
        panic!("not a CREATE NOTIFICATION")
    };
    assert_eq!((name.as_str(), url.reveal(), properties.len()), ("ops", "https://h.example/hunter2", 2));
    let drop = NotificationStatement::Drop { name: "ops".to_owned(), if_exists: true };
    assert_eq!(good("drop notification if exists `ops`"), Statement::Notification(drop));
    assert!(good("SHOW NOTIFICATIONS LIKE 'o%'").is_show() && !good("TEST NOTIFICATION ops").is_show());
    assert!(bad("CREATE NOTIFICATION ops").message().contains("expected URL"));
}

#[test]
fn the_url_and_the_secret_are_masked_and_other_statements_are_not() {
    let expected = r#"CREATE NOTIFICATION ops URL "*XXX" PROPERTIES ("events" = "failed", "secret" = "*XXX")"#;
    assert_eq!(masked(CREATE), expected);
    for plain in ["SELECT url FROM notifications WHERE url = 'http://a/b'", "INSERT INTO notifications VALUES ('a')"] {
        assert_eq!(masked(plain), plain);
    }
}

#[test]
fn no_typo_or_cut_reveals_them() {
    let without = |at: usize| format!("{}{}", &CREATE[..at], &CREATE[at + 1..]);
    let others = [
        "CREATE NOTIFICATION 'http://h/hunter2'",
        "CREATE NOTIFICATION n URL http://h/hunter2",
        "CREATE NOTIFICATION n URL = 'http://h/hunter2'",
        "CREATE NOTIFICATION n PROPERTIES ('url' = 'http://h/hunter2')",
        "CREATE WEBHOOK n URL 'http://h/hunter2'",
        "TEST NOTIFICATION 'http://h/hunter2'",
        "DO 1; TEST NOTIF 'h/hunter2'",
        "/*! CREATE NOTIFICATION n URL 'http://h/hunter2' */",
    ];
    for sql in (0..CREATE.len()).map(without).chain(others.map(str::to_owned)) {
        let error = crate::parse(&sql).err().map(|error| error.to_string()).unwrap_or_default();
        let shown = format!("{} {error}", masked(&sql));
        assert!(!shown.contains("hunt") && !shown.contains("ter2"), "{sql}: {shown}");
    }
    assert!((0..CREATE.len()).all(|limit| !masked_head(CREATE, limit).contains("hu")));
}
