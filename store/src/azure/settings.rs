//! Parses an Azure location and its properties. No I/O. Errors repeat no value, because it may be a misplaced secret.

use super::escape::escape;
use super::names::{self, Property};
use crate::path;
use coffer_proto::v1::StorageSpec;
use coffer_stdx::{Error, Result};
use object_store::azure::{AzureAccessKey, AzureCredential, split_sas};
use std::collections::BTreeMap;
use std::fmt;
use url::Url;

const SET_CREDENTIAL: &str = "set either azure.account_key or azure.sas_token";

type Given<'a> = BTreeMap<Property, &'a str>;

pub(super) struct Settings {
    /// The account's URL, without a trailing slash.
    pub(super) endpoint: String,
    pub(super) account: String,
    pub(super) container: String,
    /// The start of every blob name: empty, or with a trailing slash.
    pub(super) prefix: String,
    pub(super) credential: AzureCredential,
}

/// Omits the credential, which would print its secret.
impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.endpoint, self.container, self.prefix)
    }
}

impl Settings {
    pub(super) fn parse(spec: &StorageSpec) -> Result<Settings> {
        let given = given(spec)?;
        let (container, host, prefix) = location(&spec.location)?;
        if given.get(&Property::Container).is_some_and(|other| *other != container) {
            return Err(Error::invalid(format!(
                "the container property differs from the location's container '{container}'; omit the property"
            )));
        }
        if given.get(&Property::Provider).is_some_and(|provider| !provider.eq_ignore_ascii_case("azure")) {
            return Err(Error::invalid("provider must be AZURE with an Azure location or azure.* properties"));
        }
        let signed = given.get(&Property::Sas).map(|sas| endpoint_of_sas(sas, container)).transpose()?.flatten();
        let urls = given.get(&Property::Endpoint).copied().into_iter().chain(host).chain(signed);
        let urls: Vec<Url> = urls.map(endpoint).collect::<Result<_>>()?;
        let account = account(&given, &urls)?.to_owned();
        let endpoint = match urls.first() {
            Some(url) => url.as_str().trim_end_matches('/').to_owned(),
            None => format!("https://{account}.blob.core.windows.net"),
        };
        Ok(Settings { endpoint, account, container: container.to_owned(), prefix, credential: credential(&given)? })
    }
}

fn given(spec: &StorageSpec) -> Result<Given<'_>> {
    let mut given = Given::new();
    let sorted: BTreeMap<_, _> = spec.properties.iter().map(|(name, value)| (name, value.trim())).collect();
    for (name, value) in sorted.into_iter().filter(|(name, value)| !value.is_empty() && !names::is_ignored(name)) {
        let property = names::property(name);
        let is_other_auth = property == Some(Property::AuthType)
            && !["SharedKey", "SAS"].iter().any(|known| known.eq_ignore_ascii_case(value));
        if is_other_auth || name.to_ascii_lowercase().contains("oauth") {
            return Err(Error::not_supported(format!(
                "property '{name}': Azure service principals and managed identities are not supported; {SET_CREDENTIAL}"
            )));
        }
        let property = property.ok_or_else(|| {
            Error::invalid(format!(
                "property '{name}' is unknown for Azure Blob Storage; known are azure.endpoint, azure.account_name, \
                 azure.account_key and azure.sas_token"
            ))
            .with_reason(coffer_stdx::error::Reason::UnknownProperty)
        })?;
        if given.insert(property, value).is_some_and(|other| other != value) {
            return Err(Error::invalid(format!(
                "property '{name}' is also given under another name, with a different value; keep one"
            )));
        }
    }
    Ok(given)
}

/// Splits `scheme://container[@host][/prefix]`.
fn location(location: &str) -> Result<(&str, Option<&str>, String)> {
    let rest = location.split_once("://").map_or("", |(_, rest)| rest);
    let (authority, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    let (container, host) = authority.split_once('@').map_or((authority, None), |(name, host)| (name, Some(host)));
    let prefix = prefix.trim_matches('/');
    let fault = if rest.contains('?') {
        "it has a query; give a SAS token as azure.sas_token".to_owned()
    } else if !is_name(container) {
        "a container's name has 3 to 63 lower-case letters, digits and hyphens".to_owned()
    } else if prefix.is_empty() {
        return Ok((container, host, String::new()));
    } else if let Some(fault) = path::fault(prefix) {
        format!("its prefix {fault}")
    } else {
        return Ok((container, host, format!("{}/", escape(prefix))));
    };
    Err(Error::invalid(format!(
        "the Azure location is invalid: {fault}; write s3://container/prefix or \
         wasbs://container@account.blob.core.windows.net/prefix"
    )))
}

fn is_name(name: &str) -> bool {
    (3..=63).contains(&name.len()) && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
}

fn endpoint(given: &str) -> Result<Url> {
    // A Data Lake account serves the same data at its Blob endpoint.
    let given = given.trim_end_matches('/').replacen(".dfs.core.", ".blob.core.", 1);
    let url = Url::parse(&if given.contains("://") { given } else { format!("https://{given}") });
    let is_valid = |url: &Url| {
        let is_plain = url.as_str().chars().all(|char| char.is_ascii_alphanumeric() || ":/.-_[]".contains(char));
        let is_account = url.path() == "/" || (account_in_host(url).is_none() && is_name(url.path().trim_matches('/')));
        matches!(url.scheme(), "http" | "https") && is_plain && is_account
    };
    url.ok().filter(is_valid).ok_or_else(|| {
        Error::invalid(
            "the Azure endpoint is invalid; write https://account.blob.core.windows.net or http://host:port/account, \
             without a container or password, and give a SAS token or SAS URL as azure.sas_token",
        )
    })
}

/// The account's URL, if `sas` is a whole SAS URL, as the Azure portal shows it for an account or a container.
fn endpoint_of_sas<'a>(sas: &'a str, container: &str) -> Result<Option<&'a str>> {
    let Some((url, _)) = sas.split_once('?').filter(|(url, _)| url.contains("://")) else { return Ok(None) };
    let url = url.trim_end_matches('/');
    let account = url.strip_suffix(container).and_then(|rest| rest.strip_suffix('/')).unwrap_or(url);
    endpoint(account).map(|_| Some(account)).map_err(|_| {
        Error::invalid(format!(
            "azure.sas_token is a URL, but not that of the container '{container}' or of its account; give one of those, or \
             only the part after the question mark"
        ))
    })
}

fn account_in_host(url: &Url) -> Option<&str> {
    let (labels, _) = url.domain()?.split_once(".blob.core.")?;
    labels.split('.').next().map(|account| account.trim_end_matches("-secondary"))
}

/// The account's name, on which the property and all `urls` must agree.
fn account<'a>(given: &Given<'a>, urls: &'a [Url]) -> Result<&'a str> {
    let in_urls = urls.iter().map(|url| account_in_host(url).unwrap_or(url.path().trim_matches('/')));
    let mut names = given.get(&Property::Account).copied().into_iter().chain(in_urls).filter(|name| !name.is_empty());
    let account = names.next().filter(|name| is_name(name)).ok_or_else(|| {
        Error::invalid(
            "the Azure storage account is missing or malformed; set azure.account_name to its lower-case name",
        )
    })?;
    if names.any(|other| other != account) {
        return Err(Error::invalid(
            "the location, the endpoint and azure.account_name (s3.access_key) name different Azure storage accounts; \
             make them agree",
        ));
    }
    Ok(account)
}

fn credential(given: &Given<'_>) -> Result<AzureCredential> {
    match (given.get(&Property::Key), given.get(&Property::Sas)) {
        (Some(key), None) => AzureAccessKey::try_new(key).map(AzureCredential::AccessKey).map_err(|_| {
            Error::invalid("azure.account_key (s3.secret_key) is not Base64; copy it from the account's access keys")
        }),
        (None, Some(token)) => {
            let token = token.split_once('?').map_or(*token, |(_, query)| query);
            let pairs = split_sas(token).ok().filter(|pairs| pairs.iter().any(|(name, _)| name == "sig"));
            pairs.map(AzureCredential::SASToken).ok_or_else(|| {
                Error::invalid("azure.sas_token is malformed; give the whole query string, as in sv=...&sig=...")
            })
        }
        (Some(_), Some(_)) => Err(Error::invalid(format!("there are two Azure credentials; {SET_CREDENTIAL}"))),
        (None, None) => Err(Error::invalid(format!("there are no Azure credentials; {SET_CREDENTIAL}"))),
    }
}
