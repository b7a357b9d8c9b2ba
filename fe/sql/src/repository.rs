//! CREATE, ALTER and DROP REPOSITORY.

use crate::ast::{CreateRepository, Properties, RepositoryAccess, RepositoryStatement, Statement};
use crate::cursor::Cursor;
use crate::names;
use coffer_fe_meta::error::{Error, Result};

/// After CREATE [READ ONLY] REPOSITORY: `[IF NOT EXISTS] name WITH ... ON LOCATION "..." [PROPERTIES (...)]`.
pub(super) fn create(cursor: &mut Cursor<'_>, read_only: bool) -> Result<Statement> {
    let if_not_exists = cursor.if_not_exists();
    let name = cursor.name("a repository name")?;
    names::check_common("repository", &name)?;
    cursor.need("WITH")?;
    let access = match cursor.need_one_of(&["BROKER", "S3", "HDFS", "LOCAL"])? {
        "BROKER" if cursor.is("ON") && cursor.is_nth(1, "LOCATION") => None,
        "BROKER" => Some(RepositoryAccess::Broker(cursor.name("a broker name")?)),
        "S3" => Some(RepositoryAccess::S3),
        "HDFS" => Some(RepositoryAccess::Hdfs),
        _ => Some(RepositoryAccess::Local),
    };
    cursor.need("ON")?;
    cursor.need("LOCATION")?;
    let location = cursor.string("a quoted location")?;
    if location.trim().is_empty() {
        return Err(Error::invalid(format!("the location of repository {name} is empty")));
    }
    let properties = cursor.optional_properties()?;
    let location = qualified(location, access.as_ref(), &properties);
    let access = access.unwrap_or_else(|| direct_access(&location));
    Ok(Statement::Repository(RepositoryStatement::CreateRepository(CreateRepository {
        name,
        if_not_exists,
        read_only,
        access,
        location,
        properties,
    })))
}

/// Turns `/path` into `hdfs:///path` if the access type or properties indicate HDFS. Otherwise the path is local.
pub(super) fn qualified(location: String, access: Option<&RepositoryAccess>, properties: &Properties) -> String {
    let is_hdfs = match access {
        Some(RepositoryAccess::Hdfs) => true,
        Some(RepositoryAccess::S3 | RepositoryAccess::Local) => false,
        Some(RepositoryAccess::Broker(_)) | None => {
            properties.contains_key("fs.defaultFS") || properties.contains_key("fs.default.name")
        }
    };
    if is_hdfs && location.trim().starts_with('/') { format!("hdfs://{}", location.trim()) } else { location }
}

/// The access type for `WITH BROKER` without a name: direct, as in StarRocks, and chosen by the URL scheme.
fn direct_access(location: &str) -> RepositoryAccess {
    match location.trim().split_once("://") {
        None | Some(("file", _)) => RepositoryAccess::Local,
        Some(("hdfs" | "viewfs", _)) => RepositoryAccess::Hdfs,
        Some(_) => RepositoryAccess::S3,
    }
}

/// After ALTER REPOSITORY: `name [SET] PROPERTIES (...)`.
pub(super) fn alter(cursor: &mut Cursor<'_>) -> Result<Statement> {
    let name = cursor.name("a repository name")?;
    cursor.eat("SET");
    cursor.need("PROPERTIES")?;
    let properties = cursor.properties()?;
    if properties.is_empty() {
        return Err(Error::invalid(format!("ALTER REPOSITORY {name}: no property to change is given")));
    }
    Ok(Statement::Repository(RepositoryStatement::AlterRepository { name, properties }))
}

/// After DROP REPOSITORY: `[IF EXISTS] name`.
pub(super) fn drop(cursor: &mut Cursor<'_>) -> Result<Statement> {
    let if_exists = cursor.if_exists();
    Ok(Statement::Repository(RepositoryStatement::DropRepository {
        name: cursor.name("a repository name")?,
        if_exists,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nameless_brokers_and_plain_paths_are_resolved() {
        let default_fs = "PROPERTIES ('fs.defaultFS' = 'hdfs://n')";
        let broker = |name: &str| RepositoryAccess::Broker(name.to_owned());
        for (with, given, properties, access, location) in [
            ("BROKER", "s3a://b/p", "", RepositoryAccess::S3, "s3a://b/p"),
            ("BROKER", "hdfs://n/p", "", RepositoryAccess::Hdfs, "hdfs://n/p"),
            ("BROKER", "file:///p", "", RepositoryAccess::Local, "file:///p"),
            ("BROKER", "/p", default_fs, RepositoryAccess::Hdfs, "hdfs:///p"),
            ("HDFS", "/p", "", RepositoryAccess::Hdfs, "hdfs:///p"),
            ("BROKER b", "/p", default_fs, broker("b"), "hdfs:///p"),
            ("BROKER `on`", "/p", "", broker("on"), "/p"),
        ] {
            let sql = format!("r WITH {with} ON LOCATION '{given}' {properties}");
            let statement = create(&mut Cursor::new(&sql).unwrap(), false).unwrap();
            let Statement::Repository(RepositoryStatement::CreateRepository(parsed)) = statement else {
                panic!("{sql}")
            };
            assert_eq!((parsed.access, parsed.location.as_str()), (access, location), "{sql}");
        }
    }
}
