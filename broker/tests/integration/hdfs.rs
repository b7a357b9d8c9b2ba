//! HDFS through a broker: the contract suite, and Kerberos. For Kerberos the broker runs as a separate process, because
//! the Kerberos library reads its configuration from the environment.

use crate::process::{Broker, behind};
use coffer_stdx::{ErrorKind, Result};
use coffer_store::suite::Suite;
use coffer_store::suite::wire::Wire;
use coffer_store::{PutOptions, from_bytes, read_all};
use coffer_test_servers::Hdfs;
use std::sync::Arc;

const ANY: PutOptions = PutOptions { create_new: false, length_hint: None };

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hdfs_behind_a_broker_passes_the_contract_suite() -> Result<()> {
    let Some(hdfs) = Hdfs::shared("broker hdfs::hdfs_behind_a_broker_passes_the_contract_suite")? else {
        return Ok(());
    };
    let broker = Broker::start(&[], "")?;
    let location = format!("hdfs://{}/broker-contract/r", hdfs.fact("nn1"));
    let wire = Arc::new(Wire::to(&broker.address).await?);
    let store = behind(wire.address(), location.clone(), &[("username", "root")])?;
    let stranger = broker.store(location, &[("hadoop.username", "bob")])?;
    Suite::new(store, "suite").big(16 << 20).wire(wire, true).denied(stranger, false).run().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kerberos_by_keytab() -> Result<()> {
    let Some(hdfs) = Hdfs::start("broker hdfs::kerberos_by_keytab", "kerberos")? else { return Ok(()) };
    let surroundings = [("KRB5_CONFIG", hdfs.fact("krb5_conf")), ("KRB5CCNAME", "FILE:/nonexistent/tickets")];
    let broker = Broker::start(&surroundings, "")?;
    hdfs.folder("/krb")?;
    let location = format!("hdfs://{}/krb/r", hdfs.fact("nn1"));
    let secure = ("hadoop.security.authentication", "kerberos");
    let principal = ("kerberos_principal", hdfs.fact("principal"));
    for keytab in [("kerberos_keytab", hdfs.fact("keytab")), ("kerberos_keytab_content", hdfs.fact("keytab_base64"))] {
        let protection = ("dfs.data.transfer.protection", "authentication");
        let store = broker.store(location.clone(), &[secure, principal, keytab, protection])?;
        let bytes = vec![7; 3 << 20];
        store.put("a/b", from_bytes(bytes.clone()), ANY).await?;
        assert!(read_all(&*store, "a/b", u64::MAX).await? == bytes);
        store.delete("a", true).await?;
    }
    let protection = ("dfs.data.transfer.protection", "authentication");
    let store =
        broker.store(location.clone(), &[secure, principal, ("kerberos_keytab", hdfs.fact("keytab")), protection])?;
    for name in ["intact", "rotten"] {
        store.put(name, from_bytes(name), ANY).await?;
    }
    std::fs::write(&hdfs.block_files(b"rotten")?[0], "ROTTEN")?;
    assert_eq!(read_all(&*store, "intact", 10).await?, "intact");
    assert_eq!(read_all(&*store, "rotten", 10).await.unwrap_err().kind(), ErrorKind::Corrupt);
    // Without data transfer protection, the NameNode accepts the login but the DataNodes close the connection.
    let keytab = ("kerberos_keytab", hdfs.fact("keytab"));
    let unprotected = broker.store(location.clone(), &[secure, principal, keytab])?;
    assert!(read_all(&*unprotected, "intact", 10).await.unwrap_err().kind().is_transient());
    let error = unprotected.put("a/b", from_bytes("x"), ANY).await.unwrap_err();
    assert!(
        error.message().contains("set dfs.data.transfer.protection to the value in the cluster's hdfs-site.xml"),
        "{error}"
    );
    let error = broker.store(location.clone(), &[])?.stat("a").await.unwrap_err();
    assert!(error.message().contains("requires Kerberos (set hadoop.security.authentication = kerberos"), "{error}");
    for (properties, says) in [
        (vec![secure], "set kerberos_principal and kerberos_keytab"),
        (
            vec![secure, principal, ("kerberos_keytab", "/no/such.keytab")],
            "kerberos_keytab '/no/such.keytab' cannot be read",
        ),
        (vec![("kerberos_principal", "nobody@T.LOCAL"), ("kerberos_keytab", hdfs.fact("keytab"))], "as nobody@T.LOCAL"),
    ] {
        let error = broker.store(location.clone(), &properties)?.stat("a").await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Denied, "{error}");
        assert!(error.message().contains(says), "{says}: {error}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn edited_configuration_applies_from_the_next_request() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let point_to = |port: u16| {
        let property = format!("<property><name>fs.defaultFS</name><value>hdfs://127.0.0.1:{port}</value></property>");
        std::fs::write(dir.path().join("core-site.xml"), format!("<configuration>{property}</configuration>"))
    };
    let broker = Broker::start(&[], &format!("conf_dir = \"{}\"", dir.path().display()))?;
    let store = broker.store("hdfs:///r".to_owned(), &[])?;
    // Both ports are closed; the test only checks which one is contacted.
    for port in [1, 2] {
        point_to(port)?;
        let error = store.stat("a").await.unwrap_err();
        assert!(error.message().contains(&format!("NameNode 127.0.0.1:{port}:")), "{error}");
    }
    Ok(())
}
