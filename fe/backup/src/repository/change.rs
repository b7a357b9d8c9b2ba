//! CREATE, ALTER and DROP REPOSITORY.
//!
//! CREATE first tests write, read and delete access over the path that jobs use, and only then registers the
//! repository. A crash in between leaves an empty repository, which the next CREATE attaches to. READ ONLY attaches to
//! an existing repository and writes nothing. ALTER repeats the test with the new properties, unless none affects the
//! storage. `delete_if_exists` first removes the named folder; after a crash, rerunning the statement removes the rest.
//! DROP only unregisters the repository and leaves its files. Secrets are encrypted before they enter the Raft log.

use super::properties::{DELETE_IF_EXISTS, REMOTE_NAME, limits, take_delete_if_exists, translated};
use super::protection::{check_exposure, check_lock, check_names, take_credential, typing_warning};
use super::weakening::locks;
use super::{exposure, folder, overlap, store, weakening};
use crate::context::Context;
use crate::log;
use crate::repository::markers::marker_error;
use coffer_fe_cluster::protection::{CIPHER, KEY_FILE, MASTER_KEY, PASSPHRASE, key_properties, object_lock};
use coffer_fe_cluster::protection::{LOCK_MODE, LOCK_RETENTION};
use coffer_fe_cluster::rate_hours;
use coffer_fe_cluster::repositories::{Purpose, target, within};
use coffer_fe_meta::catalog::backup_log::kind;
use coffer_fe_meta::catalog::cluster::{Access, Repository};
use coffer_fe_meta::catalog::rate::{HOURS, RateLimits, is_hours_property};
use coffer_fe_meta::command::{AlteredRepository, Command, NewRepository, Outcome};
use coffer_fe_meta::error::{Context as _, Error, Result};
use coffer_fe_meta::jobs::JobRef;
use coffer_fe_meta::state::State;
use coffer_fe_sql::ast::{CreateRepository, Properties, RepositoryAccess};
use coffer_proto::ids::RepositoryId;
use coffer_repo::{Credential, Opened, probe_object_lock};
use coffer_stdx::ErrorKind;
use coffer_stdx::time::now_ms;
use coffer_store::{Store, azure, hdfs, s3};
use futures::FutureExt;
use std::sync::Arc;
use std::time::Duration;

/// How long DROP REPOSITORY waits for cancelled backups to clean up.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub struct Created {
    /// A message that names the existing repository that was attached; empty if none was.
    pub info: String,
    pub warnings: Vec<String>,
}

pub async fn create(context: &Context, statement: CreateRepository) -> Result<Created> {
    let if_not_exists = statement.if_not_exists;
    context.meta.view(|state| check_names(state, &statement.properties))?;
    let (mut wanted, given, removes) = parse_create(statement)?;
    check_lock(&wanted)?;
    let location_lock = folder::lock(&wanted.location).await;
    let is_known = context.meta.view(|state| {
        let known = state.find_repository(&wanted.name).is_some();
        match &wanted.access {
            Access::Broker(name) if !known => state.broker_group(name).map(|_| known),
            Access::Broker(_) | Access::S3 | Access::Hdfs | Access::Local => Ok(known),
        }
    })?;
    if is_known && if_not_exists {
        return Ok(Created::default());
    }
    if is_known {
        return Err(Error::already_exists(format!("repository with same name already exist: {}", wanted.name)));
    }
    wanted.created_ms = now_ms();
    if removes {
        context.meta.view(|state| overlap::check(&wanted, state.repositories.values()))?;
    }
    let credential = within("the key file", take_credential(&mut wanted.properties)).await?;
    check_exposure(&wanted.properties, !matches!(credential, Credential::None))?;
    let proven = within("it", async {
        let store = store(context, &wanted).await?;
        let nested = folder::check_outside(&wanted.location, &*store, given.as_deref()).await?;
        Ok((nested, create_or_attach(context, &wanted, store, given, removes, &credential).await?))
    });
    let (nested, (open, opened)) =
        proven.await.context(|| format!("Failed to create repository: {}", target(&wanted)))?;
    let remote_name = open.info().name.clone();
    wanted.properties.extend(open.master_key().map(key_properties).unwrap_or_default());
    let info = match opened {
        Opened::Created => String::new(),
        Opened::Attached => format!(
            "attached to repository '{remote_name}' that already exists at the location, with all its snapshots; to \
             create a separate one, set the property {REMOTE_NAME}"
        ),
    };
    let mut warnings = unused_property_warnings(&wanted.location, &wanted.properties);
    warnings.extend(hours_without_limit(&wanted, wanted.limits.unwrap_or_default()));
    warnings.extend(nested.into_iter().chain(typing_warning(&wanted.properties, &credential)));
    warnings.extend(open.passphrase_warning());

    let tried = within("it", async { Ok(open.try_storage(!wanted.read_only).await) }).await;
    warnings.extend(tried.unwrap_or_else(|error: Error| vec![format!("The storage was not tried in full: {error}")]));
    let new = NewRepository {
        name: wanted.name.clone(),
        remote_name,
        read_only: wanted.read_only,
        access: wanted.access,
        location: wanted.location,
        properties: context.backends.keyring().seal(&wanted.properties)?,
        now_ms: wanted.created_ms,
        limits: wanted.limits,
    };
    if let (Outcome::Created(id), true) = (context.meta.propose(Command::CreateRepository(new)).await?, removes) {
        let mut entry = log::by_user(kind::DROP, &wanted.name);
        (entry.detail, entry.weakens) = (format!("{DELETE_IF_EXISTS} deleted whatever was at the location"), true);
        log::note(context, RepositoryId(id), entry).await;
    }
    std::mem::drop(location_lock);
    if opened == Opened::Attached {
        warnings.extend(check_policy(context, &wanted.name).boxed().await);
    }
    warnings.extend(context.meta.view(|state| exposure::of_repository(state, &wanted.name)));
    // Repeat `info` as a warning, because the user may have meant to create a new repository instead of attaching.
    warnings.extend((!info.is_empty()).then(|| info.clone()));
    Ok(Created { info, warnings })
}

/// Says which lock a repository has adopted, or what its backups will lack.
async fn check_policy(context: &Context, name: &str) -> Option<String> {
    let record = context.meta.view(|state| state.find_repository(name).cloned())?;
    let warning = weakening::against_storage(context, &record).await;
    warning.or(locks::known(context, record.id)
        .0
        .map(|lock| format!("New backups get the repository's Object Lock ({lock})")))
}

/// Returns the repository that a statement describes, its explicit remote name if any, and whether to delete the
/// existing folder of that name first.
fn parse_create(statement: CreateRepository) -> Result<(Repository, Option<String>, bool)> {
    coffer_repo::layout::check_name(&statement.name)?;
    let (limits, mut properties) = limits(statement.properties)?;
    let removes = take_delete_if_exists(&mut properties)?;
    if removes {
        check_removal(&statement.access, statement.read_only)?;
    }
    // With `delete_if_exists`, fix the folder name now, so that a folder found by `folder::resolve` is never deleted.
    let given = properties.remove(REMOTE_NAME).or_else(|| removes.then(|| statement.name.clone()));
    given.iter().try_for_each(|name| coffer_repo::layout::check_name(name))?;
    let access = match statement.access {
        RepositoryAccess::Broker(name) => Access::Broker(name),
        RepositoryAccess::S3 => Access::S3,
        RepositoryAccess::Hdfs => Access::Hdfs,
        RepositoryAccess::Local => Access::Local,
    };
    let location = statement.location.trim().to_owned();
    check_location(&access, &location)?;
    let properties = translated(&location, properties)?;
    check_properties(&properties)?;
    let wanted = Repository {
        id: RepositoryId(0),
        remote_name: given.clone().unwrap_or_else(|| statement.name.clone()),
        name: statement.name,
        read_only: statement.read_only,
        access,
        location,
        properties,
        created_ms: 0,
        limits: (!limits.is_empty()).then(|| limits.applied_to(Default::default())),
    };
    Ok((wanted, given, removes))
}

/// Checks that `delete_if_exists` is allowed for this kind of repository.
fn check_removal(access: &RepositoryAccess, read_only: bool) -> Result<()> {
    if *access != RepositoryAccess::S3 {
        return Err(Error::not_supported(format!(
            "property {DELETE_IF_EXISTS} is not supported except for WITH S3: to start an empty repository, choose \
             another location or remote_name"
        )));
    }
    if read_only {
        return Err(Error::invalid(format!("{DELETE_IF_EXISTS} cannot be true for a READ ONLY repository")));
    }
    Ok(())
}

/// Rejects malformed rate limit hours, and passwords in endpoint URLs without echoing them.
fn check_properties(properties: &Properties) -> Result<()> {
    rate_hours::check(properties)?;
    let is_masked = |name: &str| name == PASSPHRASE || azure::same_property(name, "azure.sas_token");
    match properties.iter().find(|(name, value)| !is_masked(name) && holds_password(value)) {
        None => Ok(()),
        Some((name, value)) if holds_sas_token(value) => Err(Error::invalid(format!(
            "property {name} must not hold a SAS token: give the token, or the whole SAS URL, as the property azure.sas_token"
        ))),
        Some((name, _)) => Err(Error::invalid(format!(
            "property {name} must not hold a password (scheme://user:password@...): endpoints are shown unmasked; \
             give credentials as separate properties"
        ))),
    }
}

fn holds_sas_token(url: &str) -> bool {
    url.contains("?sig=") || url.contains("&sig=")
}

fn holds_password(url: &str) -> bool {
    coffer_stdx::secret::login_of_url(url).is_some()
}

/// Rejects a password in the location. Without a broker, the scheme must match the statement's storage type.
fn check_location(access: &Access, location: &str) -> Result<()> {
    // Do not echo the location, because it contains a password.
    if holds_password(location) && !holds_sas_token(location) {
        return Err(Error::invalid(
            "the location of a repository must not hold a password (scheme://user:password@...): locations are shown \
             unmasked; give credentials as properties",
        ));
    }
    if holds_sas_token(location) {
        return Err(Error::invalid(
            "the location of a repository must not hold a SAS token: locations are shown unmasked; write \
             azblob://container/prefix, and give the whole SAS URL as the property azure.sas_token",
        ));
    }
    let scheme = location.split_once("://").map_or("file", |(scheme, _)| scheme);
    let (kind, schemes): (&str, &[&str]) = match access {
        Access::Broker(_) => return Ok(()),
        Access::S3 if azure::SCHEMES.contains(&scheme) => return Ok(()),
        Access::S3 => ("S3", s3::SCHEMES),
        // Accept `viewfs` here, because opening the store gives a more specific "unsupported" error.
        Access::Hdfs if scheme == "viewfs" => return Ok(()),
        Access::Hdfs => ("HDFS", &["hdfs"]),
        Access::Local => ("LOCAL", &["file"]),
    };
    if schemes.contains(&scheme) {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "location '{location}' does not fit WITH {kind}, which takes {}://",
        schemes.join(":// or ")
    )))
}

/// Creates or attaches to the repository, using the same access route as jobs.
async fn create_or_attach(
    context: &Context,
    wanted: &Repository,
    store: Arc<dyn Store>,
    given: Option<String>,
    removes: bool,
    credential: &Credential,
) -> Result<(coffer_repo::Repository, Opened)> {
    let lock = object_lock(&wanted.properties)?;
    if !wanted.read_only && lock.is_some() {
        probe_object_lock(&*store, &wanted.remote_name).await?;
    }
    if removes {
        let wiped =
            coffer_repo::Repository::wipe_with(store.clone(), &wanted.remote_name, &wanted.name, credential).await;
        wiped.context(|| DELETE_IF_EXISTS)?;
    }
    let name = match given {
        Some(name) => name,
        None => folder::resolve(context, wanted, &*store).await?,
    };
    if !wanted.read_only {
        let (open, opened) = coffer_repo::Repository::create_with(store, &name, wanted.created_ms, credential).await?;
        let open = open.with_object_lock(lock);
        return open.record_object_lock().await.map(|()| (open, opened));
    }
    let open = coffer_repo::Repository::open_with(store, &name, credential).await?;
    open.check_not_downgraded().await?;
    Ok((open, Opened::Attached))
}

/// ALTER REPOSITORY. Returns the warnings.
pub async fn alter(context: &Context, name: &str, properties: Properties) -> Result<Vec<String>> {
    let found = context.meta.view(|state| state.find_repository(name).cloned());
    let repository = found.ok_or_else(|| Error::not_found(format!("Repository does not exist: {name}")))?;
    context.meta.view(|state| check_names(state, &properties))?;
    let (limits, mut properties) = limits(properties)?;
    let credential = within("the key file", take_credential(&mut properties)).await?;
    if take_delete_if_exists(&mut properties)? {
        return Err(Error::invalid(format!("{DELETE_IF_EXISTS} applies only to CREATE REPOSITORY; omit it")));
    }
    if properties.contains_key(REMOTE_NAME) {
        return Err(Error::invalid(format!(
            "{REMOTE_NAME} cannot be changed: DROP REPOSITORY {name} and create it again, which deletes no backups"
        )));
    }
    let mut properties = translated(&repository.location, properties)?;
    check_properties(&properties)?;
    add_implied(context, &repository, &mut properties);
    let mut warnings = unused_property_warnings(&repository.location, &properties);
    warnings.extend(typing_warning(&properties, &credential));
    let rekeys = !matches!(credential, Credential::None);
    if rekeys {
        if !repository.properties.contains_key(CIPHER) {
            return Err(Error::invalid(format!(
                "repository {name} is not encrypted, and encryption cannot be added later: create a new repository"
            )));
        }
        // An empty value removes the path of an earlier key file.
        properties.entry(KEY_FILE.to_owned()).or_default();
    }
    let mut altered = altered(&repository, &properties);
    check_lock(&altered)?;
    check_exposure(&properties, repository.properties.contains_key(CIPHER))?;
    // If the repository is read-only or has no usable master key, the passphrase unlocks it instead of replacing the
    // old passphrase.
    let sealed_key: Properties =
        repository.properties.clone().into_iter().filter(|(name, _)| name == MASTER_KEY).collect();
    let unlocks = rekeys
        && (repository.read_only || sealed_key.is_empty() || context.backends.keyring().lacks_key_of(&sealed_key));
    if unlocks {
        let open = within("it", unlock(context, &altered, &credential)).await.context(|| target(&altered))?;
        let key = open
            .master_key()
            .map(key_properties)
            .ok_or_else(|| Error::bug("a passphrase opened a plain repository"))?;
        warnings.extend(open.passphrase_warning());
        altered.properties.extend(key.clone());
        properties.extend(key);
    }
    warnings.extend(hours_without_limit(&altered, limits.applied_to(repository.limits.unwrap_or_default())));
    let mut lockable = None;
    if properties.keys().any(|name| !is_hours_property(name)) {
        let proven = within("it", check_access(context, &altered)).await;
        let open = proven.context(|| format!("Repository ping failed with new properties: {}", target(&altered)))?;
        if rekeys && !unlocks {
            warnings.extend(change_passphrase(&altered, &open, &credential).await?);
        }
        lockable = locks::may_lock(&altered).then_some(open);
    }
    let sets_policy = properties.contains_key(LOCK_RETENTION)
        || properties.contains_key(LOCK_MODE) && altered.properties.contains_key(LOCK_RETENTION);
    let may_expose = unlocks || properties.contains_key(exposure::IN_GLOBAL_SNAPSHOTS);
    let properties = context.backends.keyring().seal(&properties)?;
    let change = AlteredRepository { repository: repository.id, properties, limits };
    let _location_lock = if sets_policy { Some(folder::lock(&repository.location).await) } else { None };
    let altering = context.meta.propose(Command::AlterRepository(change));
    // After a failover, the statement must run again to store the policy.
    if sets_policy { coffer_fe_raft::preparatory(altering).await } else { altering.await }?;
    match lockable {
        // The policy comes second, so that no crash weakens it without the event.
        Some(open) if sets_policy => within("it", locks::replace(context, &repository, &open).boxed()).await.context(
            || "the properties were changed, but not the repository's Object Lock policy; run the statement again",
        )?,
        Some(_) if !altered.properties.contains_key(LOCK_RETENTION) => {
            warnings.extend(weakening::against_storage(context, &altered).boxed().await)
        }
        _ => {}
    }
    if may_expose {
        warnings.extend(context.meta.view(|state| exposure::of_repository(state, name)));
    }
    Ok(warnings)
}

/// Adds the changes that those in `properties` imply.
fn add_implied(context: &Context, repository: &Repository, properties: &mut Properties) {
    // Setting a property removes its aliases.
    let same_property = match repository.location.as_str() {
        location if location.starts_with("hdfs:") => hdfs::same_property,
        location if azure::serves(location, &repository.properties) => azure::same_property,
        _ => s3::same_property,
    };
    for (name, _) in properties.clone() {
        let others = repository.properties.keys().filter(|other| **other != name && same_property(&name, other));
        let others: Vec<String> = others.filter(|other| !properties.contains_key(*other)).cloned().collect();
        properties.extend(others.into_iter().map(|other| (other, String::new())));
    }
    // The compliance mode may come from the policy that the repository stores, and not from a property. A statement
    // that changes only the period must not weaken that mode to the default, governance.
    if properties.get(LOCK_RETENTION).is_some_and(|period| !period.is_empty())
        && locks::known(context, repository.id).0.is_some_and(|lock| lock.is_compliance())
    {
        properties.entry(LOCK_MODE.to_owned()).or_insert_with(|| "compliance".to_owned());
    }
}

async fn change_passphrase(
    record: &Repository,
    open: &coffer_repo::Repository,
    new: &Credential,
) -> Result<Vec<String>> {
    match within("it", open.change_passphrase(new)).await {
        Err(refusal) if refusal.kind() == ErrorKind::Conflict => Err(refusal).context(|| target(record)),
        changed => changed.context(|| {
            format!("the passphrase of {} may be the old or the new one; run the statement again", target(record))
        }),
    }
}

fn hours_without_limit(repository: &Repository, limits: RateLimits) -> Option<String> {
    (repository.properties.contains_key(HOURS) && limits == RateLimits::default())
        .then(|| format!("property {HOURS} has no effect without a rate limit; set max_bytes_per_second"))
}

/// Warnings for properties that are accepted but have no effect, such as misspelt ones.
fn unused_property_warnings(location: &str, properties: &Properties) -> Vec<String> {
    let given = properties.iter().filter(|(_, value)| !value.is_empty());
    if !location.starts_with("hdfs:") {
        let ignored = given.filter(|(name, _)| s3::is_ignored(name));
        return ignored.map(|(name, _)| format!("property {name} has no effect in Coffer")).collect();
    }
    let meant = given.filter_map(|(name, _)| Some((name, coffer_store::hdfs::suggest_property(name)?)));
    meant.map(|(name, meant)| format!("property {name} has no effect: did you mean {meant}?")).collect()
}

/// The repository with `changes` applied. An empty value removes a property.
fn altered(repository: &Repository, changes: &Properties) -> Repository {
    let mut properties = repository.properties.clone();
    properties.extend(changes.clone());
    properties.retain(|_, value| !value.is_empty());
    Repository { properties, ..repository.clone() }
}

/// Checks that the repository exists and still allows the operations that jobs need.
async fn check_access(context: &Context, altered: &Repository) -> Result<coffer_repo::Repository> {
    let (store, credential) = context.repositories().connect(altered, Purpose::Statement).await?;
    let (name, lock) = (&altered.remote_name, object_lock(&altered.properties)?);
    let open = coffer_repo::Repository::open_with(store.clone(), name, &credential).await?;
    if !altered.read_only {
        coffer_repo::Repository::create_with(store.clone(), name, altered.created_ms, &credential).await?;
        if lock.is_some() {
            probe_object_lock(&*store, name).await?;
        }
    }
    Ok(open.with_object_lock(lock))
}

/// Opens a repository with `credential` instead of the key that the catalog has.
async fn unlock(
    context: &Context,
    repository: &Repository,
    credential: &Credential,
) -> Result<coffer_repo::Repository> {
    let mut keyless = repository.clone();
    keyless.properties.retain(|name, _| name != MASTER_KEY && name != CIPHER);
    coffer_repo::Repository::open_with(store(context, &keyless).await?, &keyless.remote_name, credential).await
}

/// DROP REPOSITORY. Waits briefly for cancelled backups to remove their files, then reports any leftovers.
pub async fn drop(context: &Context, name: &str, if_exists: bool) -> Result<Vec<String>> {
    let Some(repository) = context.meta.view(|state| state.find_repository(name).map(|repository| repository.id))
    else {
        let unknown = || Error::not_found(format!("Repository does not exist: {name}"));
        return if if_exists { Ok(Vec::new()) } else { Err(unknown()) };
    };
    let mut applied = context.meta.applied();
    let cleaned = async {
        loop {
            applied.borrow_and_update();
            if context.meta.view(|state| leftovers(state, repository)).is_empty() || applied.changed().await.is_err() {
                return;
            }
        }
    };
    let _ = tokio::time::timeout(CLEANUP_TIMEOUT, cleaned).await;
    let mut warnings = context.meta.view(|state| leftovers(state, repository));
    let unmarked = context.meta.view(|state| marker_error(context, state, state.repositories.get(&repository)?));
    warnings.extend(unmarked.map(|error| format!("{} until you create it again on this cluster", error.message())));
    warnings.extend(log::dropped::drop_repository(context, repository).boxed().await?);
    context.meta.view(|state| context.shared.repositories.forget_dropped(state));
    Ok(warnings)
}

/// Describes the files that cancelled backups have not removed yet. The state machine checks for running jobs.
fn leftovers(state: &State, repository: RepositoryId) -> Vec<String> {
    let cleaning = state.jobs().filter(|job| job.repository() == repository && job.is_cleaning_repository());
    let told = cleaning.filter_map(|job| match job {
        JobRef::Backup(job) => Some(format!(
            "files of the cancelled backup '{}' of {} may remain at the location: packs/{} and files with its \
             timestamp in its label's folder",
            job.label, job.timestamp, job.pack_prefix
        )),
        JobRef::Restore(_) | JobRef::Verify(_) => None,
    });
    told.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    use coffer_fe_meta::catalog::rate::RateLimits;
    use coffer_fe_meta::fixtures::repository;
    use futures::TryStreamExt as _;

    fn create(access: RepositoryAccess, location: &str, pairs: &[(&str, &str)]) -> CreateRepository {
        CreateRepository {
            name: "r".to_owned(),
            if_not_exists: false,
            read_only: true,
            access,
            location: location.to_owned(),
            properties: pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(),
        }
    }

    #[test]
    fn a_statement_describes_a_repository() {
        let pairs =
            [("k", "v"), ("max_bytes_per_second", "1K"), ("remote_name", "other"), ("delete_if_exists", "false")];
        let (found, given, removes) = parse_create(create(RepositoryAccess::S3, " s3://b/p ", &pairs)).unwrap();
        assert!(!removes);
        assert_eq!(given.as_deref(), Some("other"));
        assert_eq!((found.location.as_str(), found.remote_name.as_str(), found.read_only), ("s3://b/p", "other", true));
        assert_eq!(found.limits, Some(RateLimits { upload: 1_024, download: 1_024 }));
        assert_eq!(found.properties.keys().collect::<Vec<_>>(), ["k"]);
        let (plain, given, _) = parse_create(create(RepositoryAccess::Local, "/r", &[])).unwrap();
        assert_eq!((plain.limits, plain.remote_name.as_str(), given), (None, "r", None));
        let classic = create(RepositoryAccess::Broker("b".to_owned()), "s3a://b/p", &[("fs.s3a.endpoint", "h")]);
        assert_eq!(parse_create(classic).unwrap().0.properties.keys().collect::<Vec<_>>(), ["s3.endpoint"]);
    }

    #[test]
    fn a_sas_url_is_accepted_as_the_token_and_explained_elsewhere() {
        let url = "https://a.blob.core.windows.net/c?sv=1&sig=hunter2";
        let check = |name: &str| check_properties(&Properties::from([(name.to_owned(), url.to_owned())]));
        assert_eq!(check("azure.blob.sas_token"), Ok(()));
        for error in [check("azure.endpoint").unwrap_err(), check_location(&Access::S3, url).unwrap_err()] {
            assert!(error.message().contains("azure.sas_token") && !error.message().contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn no_location_holds_a_password() {
        let access = Access::Broker("b".to_owned());
        for location in ["s3://u:hunter2@b/p", "hdfs://u:hunter2@x@nn:1/d"] {
            let error = check_location(&access, location).unwrap_err();
            assert!(error.message().contains("properties") && !error.message().contains("hunter2"), "{error}");
        }
        let endpoint = |value: &str| Properties::from([("s3.endpoint".to_owned(), value.to_owned())]);
        let error = check_properties(&endpoint("http://u:hunter2@h:9000")).unwrap_err();
        assert!(error.message().contains("s3.endpoint") && !error.message().contains("hunter2"), "{error}");
        assert_eq!(check_properties(&endpoint("http://h:9000")), Ok(()));
        for location in ["hdfs://nn:8020/d@e:f", "hdfs://user@nn:8020/d", "s3://b/p"] {
            assert_eq!(check_location(&access, location), Ok(()), "{location}");
        }
    }

    #[test]
    fn unsupported_options_are_refused() {
        let s3 = |pairs| create(RepositoryAccess::S3, "s3://b/p", pairs);
        for (statement, says) in [
            (s3(&[("delete_if_exists", "true")]), "READ ONLY"),
            (s3(&[("delete_if_exists", "1")]), "not true or false"),
            (create(RepositoryAccess::Hdfs, "hdfs://n/p", &[("delete_if_exists", "true")]), "delete_if_exists is not"),
            (s3(&[("remote_name", "a/b")]), "a/b"),
            (CreateRepository { name: "a/b".to_owned(), ..s3(&[]) }, "a/b"),
            (create(RepositoryAccess::S3, "hdfs://n/p", &[]), "does not fit WITH S3"),
            (create(RepositoryAccess::Hdfs, "s3://b/p", &[]), "which takes hdfs://"),
            (create(RepositoryAccess::Local, "s3://b/p", &[]), "does not fit WITH LOCAL"),
        ] {
            let error = parse_create(statement).unwrap_err();
            assert!(error.message().contains(says), "{error}");
        }
        assert!(parse_create(create(RepositoryAccess::Broker("b".to_owned()), "null://", &[])).is_ok());
    }

    #[tokio::test]
    async fn only_the_named_repository_is_removed() {
        let pairs = [("delete_if_exists", "true")];
        let statement = CreateRepository { read_only: false, ..create(RepositoryAccess::S3, "s3://b/p", &pairs) };
        let (found, given, removes) = parse_create(statement).unwrap();
        assert_eq!((given.as_deref(), removes, found.properties.len()), (Some("r"), true, 0));
        let store = std::sync::Arc::new(coffer_store::memory::MemoryStore::new());
        let kept = ["__coffer_repository_r2/__repo_info", "__coffer_repository_s/x", "r/x", "z"];
        for path in ["__coffer_repository_r/__repo_info", "__coffer_repository_r/packs/a/b"].iter().chain(&kept) {
            coffer_store::Store::put(&*store, path, coffer_store::from_bytes("x"), Default::default()).await.unwrap();
        }
        for _ in 0..2 {
            coffer_repo::Repository::wipe(store.clone(), "r", "r").await.unwrap();
            let left: Vec<_> = coffer_store::Store::list(&*store, "").await.unwrap().try_collect().await.unwrap();
            let mut left: Vec<_> = left.into_iter().map(|object: coffer_store::ObjectInfo| object.path).collect();
            left.sort();
            assert_eq!(left, kept);
        }
    }

    #[test]
    fn misspelt_properties_of_hdfs_get_a_warning() {
        let properties = [("dfs.replicaton", "1"), ("dfs.replication", "1"), ("fs.defaultfs", ""), ("username", "dfs")];
        let properties = properties.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let warnings = unused_property_warnings("hdfs://n/p", &properties);
        assert_eq!(warnings, ["property dfs.replicaton has no effect: did you mean dfs.replication?"]);
        assert!(unused_property_warnings("s3://b/p", &properties).is_empty());
        let tuning = Properties::from([("AWS_MAX_CONNECTIONS".to_owned(), "9".to_owned())]);
        assert_eq!(
            unused_property_warnings("s3://b/p", &tuning),
            ["property AWS_MAX_CONNECTIONS has no effect in Coffer"]
        );
    }

    #[test]
    fn an_empty_value_removes_a_property() {
        let before = repository(Access::S3, "s3://b/p", &[("a", "1"), ("b", "2")]);
        let change = [("a", ""), ("c", "3")].map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let after = altered(&before, &change);
        assert_eq!(after.properties.keys().collect::<Vec<_>>(), ["b", "c"]);
    }
}
