//! The names of Azure locations and properties in Doris, StarRocks and Hadoop. Case does not matter in property names.

use crate::s3;

/// Location schemes that always mean Azure Blob Storage.
pub const SCHEMES: &[&str] = &["wasb", "wasbs", "abfs", "abfss", "azblob"];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Property {
    Endpoint,
    Account,
    Key,
    Sas,
    Container,
    AuthType,
    Provider,
}

/// The property that `name` is a spelling of.
pub(super) fn property(name: &str) -> Option<Property> {
    let name = name.to_ascii_lowercase();
    let suffix = ["azure.blob.", "azure.adls2.", "azure."].iter().find_map(|prefix| name.strip_prefix(prefix));
    Some(match suffix.unwrap_or(&name) {
        "endpoint" => Property::Endpoint,
        "account_name" | "storage_account" | "access_key" => Property::Account,
        "account_key" | "shared_key" | "secret_key" => Property::Key,
        "sas_token" => Property::Sas,
        "container" | "bucket" | "s3.bucket" => Property::Container,
        "auth_type" => Property::AuthType,
        _ if s3::same_property(&name, "s3.endpoint") => Property::Endpoint,
        _ if s3::same_property(&name, "s3.access_key") => Property::Account,
        _ if s3::same_property(&name, "s3.secret_key") || name.starts_with("fs.azure.account.key.") => Property::Key,
        _ if s3::same_property(&name, "provider") => Property::Provider,
        _ => return None,
    })
}

/// Whether a property is accepted because Doris requires or allows it, but is not a setting of the store.
pub(super) fn is_ignored(name: &str) -> bool {
    s3::is_ignored(name)
        || ["s3.region", "use_path_style"].iter().any(|ignored| s3::same_property(name, ignored))
        || ["azure.region", "fs.azure.support"].iter().any(|ignored| ignored.eq_ignore_ascii_case(name))
}

/// Whether two names are spellings of one property of an Azure location.
pub fn same_property(one: &str, other: &str) -> bool {
    property(one).is_some_and(|one| Some(one) == property(other))
}

/// Whether a location is in Azure Blob Storage: by its scheme or, for `s3://` as in Doris, by its properties.
pub fn serves<'a>(location: &str, properties: impl IntoIterator<Item = (&'a String, &'a String)>) -> bool {
    let selects_azure = |(name, value): (&String, &String)| match name.to_ascii_lowercase().as_str() {
        "provider" => value.trim().eq_ignore_ascii_case("azure"),
        "fs.azure.support" => value.trim().eq_ignore_ascii_case("true"),
        name => name.starts_with("azure.") && !value.trim().is_empty(),
    };
    let scheme = location.split_once("://").map_or("", |(scheme, _)| scheme);
    SCHEMES.contains(&scheme) || (matches!(scheme, "s3" | "s3a" | "s3n") && properties.into_iter().any(selects_azure))
}
