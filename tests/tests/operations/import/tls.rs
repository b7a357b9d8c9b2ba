//! The source's certificate can be checked against its CA alone.

use super::Importer;
use coffer_tests::node::program;
use coffer_tests::{Cluster, Outcome};
use tokio::process::Command;

#[tokio::test(flavor = "multi_thread")]
async fn skipping_the_host_check_still_checks_the_ca() -> Outcome {
    let dir = tempfile::tempdir()?;
    let [ours, theirs] = ["ours", "theirs"].map(|name| dir.path().join(name).display().to_string());
    for dir in [&ours, &theirs] {
        let output =
            Command::new(program("cofferctl")?).args(["certs", "--dir", dir, "--host", "other"]).output().await?;
        assert!(output.status.success(), "{output:?}");
    }
    let tls = format!("[tls]\ncert_file = '{ours}/other.pem'\nkey_file = '{ours}/other.key'");
    let cluster = Cluster::builder().brokers(0).config("fe", &tls).start().await?;
    cluster.sql().run("CREATE DATABASE d").await?;
    let importer = Importer::new(&cluster.frontend().mysql, &cluster)?;
    let options = |ca: &str| format!("--database d --dry-run --from-ca {ca}/ca.pem");
    let refused = importer.command(&options(&ours))?.output().await?;
    assert!(String::from_utf8_lossy(&refused.stderr).contains("add --from-skip-host-check"), "{refused:?}");
    importer.run(&format!("{} --from-skip-host-check", options(&ours)), 0).await?;
    importer.run(&format!("{} --from-skip-host-check", options(&theirs)), 1).await?;
    Ok(())
}
