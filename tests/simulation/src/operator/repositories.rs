//! Attaches repositories, also READ ONLY, and changes their passphrase: the invariants `read only` and `passphrase`.

use super::steps::Taken;
use super::{Operator, tolerate};
use crate::checks::Check;
use crate::os::storage::READER;
use anyhow::{Result, bail, ensure};

/// A repository, and the name by which a statement reaches it.
#[derive(Debug, Clone)]
pub(super) struct Access {
    pub(super) repository: &'static str,
    /// Such as `safe`, or `safe_ao7` if it is READ ONLY.
    pub(super) name: String,
}

impl Access {
    pub(super) fn writable(repository: &'static str) -> Access {
        Access { repository, name: repository.to_owned() }
    }

    pub(super) fn is_read_only(&self) -> bool {
        self.name != self.repository
    }
}

impl Operator<'_> {
    fn repository_definition(&self, access: &Access, passphrase: &str) -> String {
        let (Access { repository, name }, way) = (access, self.random.one_of(["S3", "BROKER gate"]));
        let mut properties = format!("'remote_name' = '{repository}'");
        if self.world.encrypted == Some(repository) {
            properties += &format!(", 'encryption.passphrase' = '{passphrase}'");
        }
        if let Some(lock) = self.world.object_lock.filter(|lock| lock.repository == name) {
            properties += &format!(
                ", 'object_lock.retention' = '{}s', 'object_lock.mode' = '{}'",
                lock.period_ms / 1_000,
                lock.mode
            );
        }
        let (kind, suffix) = if access.is_read_only() { ("READ ONLY ", READER) } else { ("", "") };
        format!(
            "CREATE {kind}REPOSITORY IF NOT EXISTS {name} WITH {way} ON LOCATION 's3://{repository}{suffix}' PROPERTIES ({properties})"
        )
    }

    pub(super) async fn create_repository(&self, repository: &'static str) -> Result<()> {
        let passphrase = self.world.passphrase.lock().await;
        self.insist(&self.repository_definition(&Access::writable(repository), &passphrase)).await
    }

    fn new_reader(&self, repository: &'static str) -> Access {
        Access { repository, name: format!("{repository}_{}", self.new_name('o')) }
    }

    /// Attaches a repository a second time, READ ONLY.
    pub(super) async fn attach_read_only(&self, repository: &'static str) -> Result<Access> {
        let (access, passphrase) = (self.new_reader(repository), self.world.passphrase.lock().await);
        self.send(&self.repository_definition(&access, &passphrase)).await?;
        Ok(access)
    }

    /// Attaches a repository a second time, READ ONLY, and tries to write and to read through that.
    pub(super) async fn use_read_only(&self) -> Taken {
        let Some(snapshot) = self.any_snapshot_with_rows() else { return Ok(None) };
        let access = self.attach_read_only(snapshot.repository).await?;
        let (name, label) = (&access.name, &snapshot.label);
        let write = self.random.one_of([
            format!("BACKUP SNAPSHOT {}.refused TO {name}", self.any_database().1.name),
            format!("DROP SNAPSHOT {label} FROM {name}"),
            format!("ALTER SNAPSHOT {label} ON {name} SET ('hold' = 'true')"),
            format!("REPAIR SNAPSHOT {label} ON {name}"),
            format!("PRUNE REPOSITORY {name}"),
        ]);
        ensure!(self.sql.run(&write).await.is_err(), "read only: {write} has succeeded");
        Check::ReadOnly.passed();
        let mode = self.random.one_of(["full", "restore"]);
        match self.random.between(0, 3) {
            0 => self.restore_through(access, &snapshot).await,
            1 => self.restore_to_time_through(access).await,
            2 => self.attach_through(&access, snapshot).await,
            _ => self.send(&format!("VERIFY SNAPSHOT {label} ON {name} PROPERTIES ('mode' = '{mode}')")).await,
        }
    }

    pub(super) async fn drop_read_only_repositories(&self) -> Result<()> {
        self.until("the READ ONLY repositories are dropped", async || {
            for row in self.sql.rows("SHOW REPOSITORIES").await?.iter().filter(|row| row["RepoName"].contains('_')) {
                self.send(&format!("DROP REPOSITORY {}", row["RepoName"])).await?;
            }
            Ok(None)
        })
        .await
    }

    /// The first attempt may meet a storm. One of the two passphrases must then work.
    pub(super) async fn change_passphrase(&self) -> Taken {
        let Some(repository) = self.world.encrypted else { return Ok(None) };
        let (mut passphrase, new) = (self.world.passphrase.lock().await, self.new_name('p'));
        let old = std::mem::replace(&mut *passphrase, new.clone());
        let statement = format!("ALTER REPOSITORY {repository} PROPERTIES ('encryption.passphrase' = '{new}')");
        let has_failed = tolerate(self.send(&statement).await)?.is_none();
        self.in_calm(async {
            if has_failed {
                let opens = self.opens(repository, &old).await? || self.opens(repository, &new).await?;
                ensure!(opens, "passphrase: after an interrupted change, neither opens {repository}");
                self.insist(&statement).await?;
            }
            ensure!(self.opens(repository, &new).await?, "passphrase: the new one does not open {repository}");
            match self.opens(repository, &old).await? {
                false => Check::Passphrase.passed(),
                true if self.world.object_lock.is_some_and(|lock| lock.repository == repository) => {
                    Check::Passphrase.excuse("Object Lock keeps the old one valid");
                }
                true => bail!("passphrase: the old one still opens {repository}"),
            }
            Ok(Some(()))
        })
        .await
    }

    async fn opens(&self, repository: &'static str, passphrase: &str) -> Result<bool> {
        let statement = self.repository_definition(&self.new_reader(repository), passphrase);
        self.retry("the passphrase is tried", async || match self.sql.run(&statement).await {
            Err(failed) if failed.message.contains("wrong encryption key") => Ok(false),
            answer => Ok(answer.map(|_| true)?),
        })
        .await
    }
}
