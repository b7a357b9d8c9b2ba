//! Opens the native repository that the options name.

use super::meter::Meter;
use super::retention::Extent;
use super::source::{Source, check_outside_repository};
use super::vault::Declarations;
use crate::cli::{DeclarationArgs, LocationArgs};
use crate::repository;
use coffer_stdx::Result;

pub(super) async fn source(at: &LocationArgs, is_encrypted: bool, meter: Meter) -> Result<Source> {
    check_outside_repository(&at.location, "--location")?;
    let store = repository::plain_store(at, "give it for the vault, with --to-property").await?.store;
    let mut source = Source::open(store, at.repository.as_deref(), meter).await?;
    source.is_encrypted = is_encrypted;
    Ok(source)
}

pub(super) fn declarations(args: &DeclarationArgs) -> Declarations {
    let tables = args.whole_tables.iter().map(|start| (start.clone(), Extent::WholeTables));
    let databases = args.whole_databases.iter().map(|start| (start.clone(), Extent::WholeDatabase));
    Declarations { extents: tables.chain(databases).collect(), encrypted_segments: args.encrypted_segments }
}
