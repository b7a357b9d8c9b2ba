//! Checks whether removing a folder would delete files of a registered repository. No I/O.
//!
//! Locations are compared by bucket and path only, ignoring scheme and endpoint: two endpoints may be the same service,
//! and a false positive costs at most a DROP REPOSITORY. A repository cannot be dropped while a job uses it, so jobs
//! need no separate check.

use super::properties::DELETE_IF_EXISTS;
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::error::{Error, Result};
use coffer_repo::layout::Layout;

/// Refuses to remove the folder of `wanted` if it contains, or lies inside, the folder of a `known` repository.
pub(super) fn check<'a>(wanted: &Repository, known: impl IntoIterator<Item = &'a Repository>) -> Result<()> {
    let folder = folder(wanted)?;
    for repository in known {
        let other = self::folder(repository)?;
        if other.starts_with(&folder) || folder.starts_with(&other) {
            return Err(Error::conflict(format!(
                "{DELETE_IF_EXISTS}: repository {} of this cluster keeps its backups in the folder '{folder}' that \
                 would be deleted; choose another name or location, or, to delete those backups permanently, DROP \
                 REPOSITORY {} first",
                repository.name, repository.name
            )));
        }
    }
    Ok(())
}

/// Whether two registered repositories may use the same folder, regardless of their names.
pub(crate) fn is_same(one: &Repository, other: &Repository) -> bool {
    one.id == other.id || matches!((folder(one), folder(other)), (Ok(one), Ok(other)) if one == other)
}

/// The repository's folder as `bucket/prefix/__coffer_repository_name/`.
fn folder(repository: &Repository) -> Result<String> {
    let layout = Layout::new(&repository.remote_name)?;
    let (scheme, place) = repository.location.split_once("://").unwrap_or(("", repository.location.as_str()));
    let (authority, path) = place.split_once('/').unwrap_or((place, ""));
    let bucket = match authority.split_once('@') {
        Some((container, _)) if coffer_store::azure::SCHEMES.contains(&scheme) => container,
        _ => authority,
    };
    let segments =
        [bucket].into_iter().chain(path.split('/')).chain([layout.root()]).filter(|segment| !segment.is_empty());
    Ok(segments.map(|segment| format!("{segment}/")).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    use coffer_fe_meta::catalog::cluster::Access;
    use coffer_fe_meta::error::ErrorKind;
    use coffer_fe_meta::fixtures::repository;

    fn at(location: &str, remote_name: &str) -> Repository {
        Repository { remote_name: remote_name.to_owned(), ..repository(Access::S3, location, &[]) }
    }

    #[test]
    fn a_folder_in_use_is_not_removed() {
        let wanted = at("s3://b/p", "x");
        for other in [
            at("s3a://b//p/", "x"),
            at("wasbs://b@account.blob.core.windows.net/p", "x"),
            at("s3://b/p/__coffer_repository_x", "y"),
            Repository { access: Access::Broker("k".to_owned()), ..at("s3://b/p", "x") },
        ] {
            let error = check(&wanted, [&at("s3://c", "x"), &other]).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Conflict);
            assert!(error.message().contains("DROP REPOSITORY r"), "{error}");
        }
        assert!(check(&at("s3://b/__coffer_repository_o/p", "x"), [&at("s3://b", "o")]).is_err());
        let with_id = |repository| Repository { id: coffer_proto::ids::RepositoryId(9), ..repository };
        assert!(is_same(&wanted, &with_id(at("s3a://b//p/", "x"))) && !is_same(&wanted, &with_id(at("s3://b/p", "y"))));
        let others = [at("s3://b/p", "x2"), at("s3://b/p", "X"), at("s3://b", "x"), at("s3://c/p", "x")];
        assert_eq!(check(&wanted, &others), Ok(()));
        assert_eq!(check(&wanted, []), Ok(()));
    }
}
