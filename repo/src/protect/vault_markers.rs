//! The state that `cofferctl native` keeps in a vault. Only the names of these markers matter, so they are not encrypted.

use crate::format::layout::Layout;
use crate::repository::Repository;
use coffer_stdx::Result;
use coffer_stdx::error::Context;
use coffer_store::{PutOptions, Store, from_bytes, path};
use std::collections::BTreeSet;

impl Repository {
    /// The names of the markers.
    pub async fn vault_markers(&self) -> Result<BTreeSet<String>> {
        let listed = self.list_small(&self.layout.vault_markers()).await?;
        Ok(listed.iter().filter_map(|object| Some(object.path.rsplit_once('/')?.1.to_owned())).collect())
    }

    /// Writes or deletes a marker. Idempotent.
    pub async fn set_vault_marker(&self, marker: &str, is_set: bool) -> Result<()> {
        self.check_there().await?;
        match is_set {
            true => Repository::put_vault_marker(&*self.raw, &self.info().name, marker).await,
            false => self.delete(path::join(&self.layout.vault_markers(), marker), false).await,
        }
    }

    /// Writes a marker of the repository `name`, which need not exist yet.
    pub async fn put_vault_marker(store: &dyn Store, name: &str, marker: &str) -> Result<()> {
        let path = path::join(&Layout::new(name)?.vault_markers(), marker);
        let written = store.put_metadata(&path, from_bytes("marker\n"), PutOptions::default()).await;
        written.map(drop).context(|| format!("write '{path}'"))
    }
}
