//! Tests for parsing HDFS locations and their properties.

use super::*;

const HA: [(&str, &str); 4] = [
    ("dfs.nameservices", "ns"),
    ("dfs.ha.namenodes.ns", "nn1, nn2"),
    ("dfs.namenode.rpc-address.ns.nn1", "a:8020"),
    ("dfs.namenode.rpc-address.ns.nn2", "b"),
];

fn map(properties: &[(&str, &str)]) -> BTreeMap<String, String> {
    properties.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn parse(location: &str, properties: &[(&str, &str)], site: &[(&str, &str)]) -> Result<Settings> {
    Settings::parse(location, &map(properties), map(site))
}

fn addresses(settings: &Settings) -> Vec<&str> {
    settings.cluster.namenodes.iter().map(|node| node.address.as_str()).collect()
}

#[test]
fn a_single_namenode_is_named_by_location_or_default() {
    let settings = parse("hdfs://h:9000/a/b/", &[("username", "u"), ("dfs.replication", "2")], &[]).unwrap();
    assert_eq!((settings.cluster.url.as_str(), settings.folder.as_str()), ("hdfs://h:9000", "/a/b"));
    assert_eq!((settings.cluster.user.as_deref(), settings.replication), (Some("u"), Some(2)));
    assert_eq!(settings.cluster.name(), "NameNode h:9000");
    assert_eq!(parse("hdfs://h", &[], &[]).unwrap().cluster.url, "hdfs://h:8020");
    assert_eq!(parse("hdfs://[::1]:9/x", &[], &[]).unwrap().cluster.url, "hdfs://[::1]:9");
    let default = [("fs.defaultFS", "hdfs://d:1/")];
    assert_eq!(parse("hdfs:///x", &default, &[]).unwrap().cluster.url, "hdfs://d:1");
    assert_eq!(parse("hdfs:///x", &[], &default).unwrap().cluster.url, "hdfs://d:1");
    assert_eq!(parse("hdfs://h:2/x", &default, &[]).unwrap().cluster.url, "hdfs://h:2");
    assert_eq!(parse("hdfs://h:2/", &[], &[]).unwrap().folder, "");
}

#[test]
fn a_nameservice_comes_from_properties_or_from_the_configuration_folder() {
    for (given, site) in [(&HA[..], &[][..]), (&[][..], &HA[..]), (&HA[1..], &[][..]), (&HA[2..], &HA[..2])] {
        let settings = parse("hdfs://ns/x", given, site).unwrap();
        assert_eq!(addresses(&settings), ["a:8020", "b:8020"]);
        assert_eq!(settings.cluster.url, "hdfs://ns");
        assert_eq!(settings.cluster.properties["dfs.ha.namenodes.ns"], "nn1,nn2");
        assert_eq!(settings.cluster.properties["dfs.client.failover.max.attempts"], "3");
        assert!(settings.cluster.name().contains("nameservice ns (NameNodes a:8020, b:8020)"));
    }
    let federated = [("dfs.nameservices", "x,ns"), ("dfs.namenode.rpc-address.ns", "c:1")];
    assert_eq!(addresses(&parse("hdfs://ns/", &federated, &[]).unwrap()), ["c:1"]);
    // A plain host name is accepted when only the configuration folder lists nameservices.
    assert_eq!(addresses(&parse("hdfs://other/", &[], &HA).unwrap()), ["other:8020"]);
}

#[test]
fn repository_properties_override_the_configuration_folder() {
    let site = [("dfs.replication", "3"), ("dfs.blocksize", "64m"), ("dfs.client.use.datanode.hostname", "true")];
    let settings = parse("hdfs://h/x", &[("dfs.replication", "1")], &site).unwrap();
    assert_eq!((settings.replication, settings.block_bytes), (Some(1), Some(64 << 20)));
    assert!(settings.cluster.by_hostname());
    assert!(
        !parse("hdfs://h/x", &[("dfs.client.use.datanode.hostname", "false")], &site).unwrap().cluster.by_hostname()
    );
    assert_eq!(
        parse("hdfs://h/x", &[("dfs.client.socket-timeout", "7")], &[]).unwrap().cluster.properties["dfs.client.socket-timeout"],
        "7"
    );
}

#[test]
fn kerberos_requires_complete_login_settings() {
    let secure = ("hadoop.security.authentication", "kerberos");
    let login = [secure, ("kerberos_principal", "u@R"), ("kerberos_keytab", "/k"), ("username", "other")];
    let settings = parse("hdfs://h/x", &login, &[]).unwrap();
    let kerberos = settings.cluster.kerberos.unwrap();
    assert_eq!((kerberos.principal.as_deref(), kerberos.keytab.as_deref()), (Some("u@R"), Some("/k")));
    assert_eq!(settings.cluster.user, None);
    // A keytab or the setting in `core-site.xml` implies Kerberos. Without a keytab, existing tickets are used.
    let implied = parse("hdfs://h/x", &login[1..3], &[("hadoop.security.authentication", "simple")]).unwrap();
    assert_eq!(implied.cluster.properties["hadoop.security.authentication"], "kerberos");
    assert!(parse("hdfs://h/x", &[], &[secure]).unwrap().cluster.kerberos.is_some());
    assert!(parse("hdfs://h/x", &[("hadoop.kerberos.principal", "u@R")], &[secure]).is_ok());
    assert!(
        parse("hdfs://h/x", &[("hadoop.security.authentication", "simple")], &[secure])
            .unwrap()
            .cluster
            .kerberos
            .is_none()
    );
    let content = [("kerberos_principal", "u@R"), ("kerberos_keytab_content", "hunter2")];
    let shown = format!("{:?}", parse("hdfs://h/x", &content, &[]).unwrap());
    assert!(!shown.contains("hunter2"), "{shown}");
}

#[test]
fn errors_name_the_invalid_setting() {
    type Case<'a> = (&'a str, &'a [(&'a str, &'a str)], &'a str);
    let cases: [Case; 20] = [
        ("hdfs://h/x", &[("s3.endpoint", "x")], "property 's3.endpoint' is unknown"),
        ("hdfs://h/x", &[("username", " ")], "'username' is empty"),
        ("hdfs://h/x", &[("username", "a"), ("hadoop.username", "b")], "contradicts"),
        ("hdfs:///x", &[], "fs.defaultFS is not set"),
        ("hdfs:///x", &[("fs.defaultFS", "s3://b")], "fs.defaultFS = 's3://b'"),
        ("hdfs://h:port/x", &[], "malformed port 'port'"),
        ("hdfs://h:0/x", &[], "malformed port"),
        ("hdfs://u@h:1/x", &[], "malformed host 'u@h'"),
        ("hdfs://h:1/a//b", &[], "empty segment"),
        ("hdfs://h:1/a/../b", &[], "'..'"),
        ("hdfs://h:1/a:b", &[], "':'"),
        ("hdfs://ns/x", &HA[..1], "missed dfs.ha.namenodes.ns configuration"),
        ("hdfs://ns/x", &HA[..3], "missed dfs.namenode.rpc-address.ns.nn2 configuration"),
        ("hdfs://typo/x", &HA, "'typo', which is not among dfs.nameservices = ns"),
        (
            "hdfs://ns/x",
            &[("dfs.ha.namenodes.ns", "a"), ("dfs.namenode.rpc-address.ns.a", "h:x")],
            "malformed port 'x'",
        ),
        ("hdfs://h/x", &[("hadoop.security.authentication", "magic")], "invalid authentication:magic"),
        ("hdfs://h/x", &[("kerberos_keytab", "/k")], "principal is required"),
        ("hdfs://h/x", &[("hadoop.security.authentication", "simple"), ("kerberos_keytab", "/k")], "contradicts"),
        ("hdfs://h/x", &[("dfs.replication", "0")], "'dfs.replication' must be from 1"),
        ("hdfs://h/x", &[("dfs.replication", "many")], "must be a number"),
    ];
    for (location, properties, says) in cases {
        let error = parse(location, properties, &[]).unwrap_err();
        assert_eq!(error.kind(), coffer_stdx::ErrorKind::Invalid, "{error}");
        assert!(error.message().contains(says), "{says}: {error}");
    }
}

#[test]
fn a_property_is_known_under_both_of_its_names() {
    assert!(same_property("hadoop.username", "username") && !same_property("hadoop.username", "kerberos_principal"));
}

#[test]
fn the_umask_of_the_site_is_octal_or_symbolic() {
    let umask = |text: &str| parse("hdfs://h/x", &[], &[(Umask::PROPERTY, text)]).map(|settings| settings.umask);
    for (text, modes) in [
        ("", (0o644, 0o755)),
        ("077", (0o600, 0o700)),
        ("0002", (0o664, 0o775)),
        ("u=rwx,g=rx,o=", (0o640, 0o750)),
        ("a+rwx,go-w,o=", (0o640, 0o750)),
    ] {
        let umask = umask(text).unwrap();
        assert_eq!((umask.file_mode(), umask.directory_mode()), modes, "{text}");
    }
    for text in ["088", "1777", "-22", "u=q", "private"] {
        assert!(umask(text).unwrap_err().message().contains(Umask::PROPERTY), "{text}");
    }
}

#[test]
fn the_deprecated_name_of_the_default_file_system_is_read() {
    let (old, current) = (("fs.default.name", "hdfs://old:1"), ("fs.defaultFS", "hdfs://current:1"));
    assert_eq!(parse("hdfs:///x", &[], &[old]).unwrap().cluster.url, old.1);
    assert_eq!(parse("hdfs:///x", &[old], &[]).unwrap().cluster.url, old.1);
    assert_eq!(parse("hdfs:///x", &[current], &[old]).unwrap().cluster.url, current.1);
    assert_eq!(parse("hdfs:///x", &[old], &[current]).unwrap().cluster.url, old.1);
    assert_eq!(parse("hdfs:///x", &[], &[old, current]).unwrap().cluster.url, current.1);
    assert!(same_property(old.0, current.0));
}

#[test]
fn observer_reads_are_never_used() {
    let provider = [(
        "dfs.client.failover.proxy.provider.ns",
        "org.apache.hadoop.hdfs.server.namenode.ha.ObserverReadProxyProvider",
    )];
    for (given, site) in [(&HA[..], &provider[..]), (&provider[..], &HA[..])] {
        assert!(!parse("hdfs://ns/x", given, site).unwrap().cluster.properties.contains_key(provider[0].0));
    }
}

#[test]
fn the_kerberos_names_of_doris_are_aliases() {
    let with_type = |kind: &str| {
        let given = [("type", kind), ("kerberos.principal", "p@R"), ("kerberos.keytab", "/k")];
        let given =
            BTreeMap::from(given.map(|(name, value)| (format!("hdfs.authentication.{name}"), value.to_owned())));
        Settings::parse("hdfs://h:1/", &given, BTreeMap::new())
    };
    let login = with_type("kerberos").unwrap().cluster.kerberos.unwrap();
    assert_eq!((login.principal.as_deref(), login.keytab.as_deref()), (Some("p@R"), Some("/k")));
    assert!(with_type("simple").unwrap_err().message().contains("contradicts"));
}
