//! Connects to the source and the target, and selects the source's tables.

use super::journal::Request;
use super::server::{ListedTable, Server};
use super::stream_load::Client;
use super::table::{Dialect, Direction, Product};
use super::target;
use crate::cli::TransferArgs;
use crate::sql::{TLS_REQUIRED, Verify};
use crate::url;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};
use std::path::PathBuf;

pub(super) struct Endpoints {
    pub(super) source: Server,
    pub(super) target: Server,
    /// The directory for the progress.
    pub(super) dir: PathBuf,
}

impl Endpoints {
    pub(super) async fn connect(args: &TransferArgs, direction: Direction) -> Result<Endpoints> {
        let from = url::login(&args.from, &args.from_password, args.from_ca.as_deref())?;
        let to = url::login(&args.to, &args.to_password, args.to_ca.as_deref())?;
        let to_database = args.to_database.as_ref().unwrap_or(&args.database);
        if !to_database.chars().all(coffer_table::name::is_name_char) || to_database.is_empty() {
            return Err(Error::invalid(format!(
                "{to_database:?} cannot name a Coffer database; give --to-database a name of letters, digits, _ and -"
            )));
        }
        let verify = if args.from_skip_host_check { Verify::Ca } else { Verify::Identity };
        let source =
            Server::connect(from, verify, &args.database).await.map_err(with_tls_advice).context(|| "source")?;
        let target = Server::connect(to, Verify::Identity, to_database).await.context(|| "target")?;
        let (coffer, option) = if direction == Direction::Import { (&target, "--to") } else { (&source, "--from") };
        if coffer.product != Product::Coffer {
            return Err(Error::invalid(format!(
                "the server at {} is not Coffer; check {option}",
                coffer.login.address
            )));
        }
        if target.dialect != Dialect::Olap {
            return Err(Error::invalid(format!(
                "the server at {} has no stream load; --to must be Doris, StarRocks or Coffer",
                target.login.address
            )));
        }
        let dir = args.dir.clone().unwrap_or_else(|| format!("coffer-{}-{to_database}", direction.verb()).into());
        let dir = std::path::absolute(&dir).context(|| format!("directory {}", dir.display()))?;
        Ok(Endpoints { source, target, dir })
    }

    pub(super) fn request(&self) -> Request {
        Request {
            from: self.source.login.address.clone(),
            database: self.source.database.clone(),
            to: self.target.login.address.clone(),
            to_database: self.target.database.clone(),
        }
    }

    /// A stream load client that has reached the target.
    pub(super) async fn client(&self, args: &TransferArgs) -> Result<Client> {
        let http = match &args.to_http {
            Some(address) => address.clone(),
            None => target::http_address(&self.target).await.context(|| "target")?,
        };
        let client = Client::new(&http, &self.target)?;
        client.check().await.context(|| "target")?;
        Ok(client)
    }
}

/// The source's tables and views that `names` selects; all if it is empty.
pub(super) async fn select(source: &Server, names: &[String]) -> Result<Vec<ListedTable>> {
    let missing = |what: String| Error::invalid(format!("the source has no {what}, or the account may not see it"));
    let listed = source.list().await.context(|| "source")?;
    let mut listed = listed.ok_or_else(|| missing(format!("database {}", source.database)))?;
    if let Some(name) = names.iter().find(|name| listed.iter().all(|table| table.name != **name)) {
        return Err(missing(format!("table {}.{name}", source.database)));
    }
    listed.retain(|table| names.is_empty() || names.contains(&table.name));
    Ok(listed)
}

fn with_tls_advice(error: Error) -> Error {
    let advice = if error.number() == TLS_REQUIRED {
        "give its CA certificate with --from-ca"
    } else if error.message().contains("not valid for name") {
        "to check only the CA, add --from-skip-host-check"
    } else {
        return error;
    };
    Error::new(error.kind(), format!("{}; {advice}", error.message()))
}
