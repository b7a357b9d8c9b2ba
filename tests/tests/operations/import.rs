//! `cofferctl import` and `export`, with a real MariaDB server, a second cluster, and doubles of other servers.

mod double;
mod export;
mod follow;
mod from_coffer;
mod from_doubles;
mod from_mariadb;
mod interrupted;
mod tls;

use anyhow::{Context, Result, ensure};
use coffer_tests::node::program;
use coffer_tests::{Cluster, Sql};
use serde_json::Value;
use tokio::process::Command;

/// A source, a target and the directory in which the imports keep their progress.
struct Importer {
    verb: &'static str,
    from: String,
    to: String,
    dir: tempfile::TempDir,
}

impl Importer {
    fn new(source: &str, target: &Cluster) -> Result<Importer> {
        let (from, to) = (format!("mysql://root:@{source}"), format!("mysql://root:@{}", target.frontend().mysql));
        Ok(Importer { verb: "import", from, to, dir: tempfile::tempdir()? })
    }

    /// Build the import command; `options` are separated by spaces.
    fn command(&self, options: &str) -> Result<Command> {
        let mut command = Command::new(program("cofferctl")?);
        command.args([self.verb, "--output", "json", "--from", &self.from, "--to", &self.to]);
        command.args(options.split(' ')).current_dir(self.dir.path()).kill_on_drop(true);
        Ok(command)
    }

    /// Run an import, check its exit code, and return the tables of its report.
    async fn run(&self, options: &str, code: i32) -> Result<Value> {
        let output = self.command(options)?.output().await?;
        let text = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.code() == Some(code), "{options}: {}: {text}", output.status);
        Ok(serde_json::from_slice::<Value>(&output.stdout).context(text.into_owned())?["tables"].take())
    }
}

/// Assert that a table's report has this status, and that its reason or notes contain each of these texts.
#[track_caller]
fn assert_table(table: &Value, status: &str, texts: &[&str]) {
    assert_eq!(table["status"], status, "{table:#}");
    let said = format!("{} {}", table["reason"], table["notes"]);
    for text in texts {
        assert!(said.contains(text), "{text}: {table:#}");
    }
}

async fn run_all(sql: &mut Sql, statements: &[&str]) -> Result<()> {
    for statement in statements {
        sql.run(statement).await?;
    }
    Ok(())
}
