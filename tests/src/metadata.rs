//! Runs the offline metadata tools on a cluster's only frontend.

use crate::Cluster;

impl Cluster {
    /// Runs `coffer-fe export` or `import` on a file in the cluster's directory, between a kill and a restart of the frontend.
    /// An import first removes the metadata directory. Returns the tool's output.
    pub async fn metadata_tool(&self, verb: &str, file: &str) -> anyhow::Result<String> {
        let node = self.frontend();
        node.kill();
        if verb == "import" {
            std::fs::remove_dir_all(&node.data)?;
        }
        let mut command = tokio::process::Command::new(&node.program);
        command.arg("--config").arg(&node.config).args([verb, if verb == "import" { "--from" } else { "--to" }]);
        let output = command.arg(self.dir().join(file)).output().await?;
        anyhow::ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        node.start()?;
        Ok(String::from_utf8(output.stdout)?)
    }
}
