//! Backup repositories.

use super::clauses::Properties;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RepositoryStatement {
    CreateRepository(CreateRepository),
    AlterRepository { name: String, properties: Properties },
    DropRepository { name: String, if_exists: bool },
    ShowRepositories,
    ShowCreateRepository(String),
}

impl RepositoryStatement {
    pub(super) fn is_show(&self) -> bool {
        match self {
            Self::CreateRepository(_) | Self::AlterRepository { .. } | Self::DropRepository { .. } => false,
            Self::ShowRepositories | Self::ShowCreateRepository(_) => true,
        }
    }
}

/// CREATE [READ ONLY] REPOSITORY [IF NOT EXISTS] name WITH ... ON LOCATION "..." PROPERTIES (...).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateRepository {
    pub name: String,
    pub if_not_exists: bool,
    pub read_only: bool,
    pub access: RepositoryAccess,
    pub location: String,
    pub properties: Properties,
}

/// WITH BROKER name | S3 | HDFS | LOCAL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RepositoryAccess {
    Broker(String),
    S3,
    Hdfs,
    Local,
}
