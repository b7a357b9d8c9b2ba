//! The planted faults that the storage makes in Coffer's place.

use super::{Plant, active};

/// Whether a write is acknowledged without being stored. `is_copy` says whether the other bucket has the same object.
pub(crate) fn discards(path: &str, is_damaged: bool, is_copy: impl Fn() -> bool) -> bool {
    match active() {
        Some(Plant::RepairDoesNothing) => is_damaged && path.contains("/packs/"),
        Some(Plant::VerifyForgetsDamage) => path.contains("/verification/"),
        Some(Plant::LeasesIgnored) => path.contains("/leases/restore-"),
        Some(Plant::CopyOmitsChanges) => path.contains("/records/") && !path.ends_with("/0000000000") && is_copy(),
        _ => false,
    }
}

/// Whether readers get an object without its flipped bit, as if they had not checked it.
pub(crate) fn hides_flip(path: &str) -> bool {
    match active() {
        Some(Plant::SuccessorUnchecked) => path.contains("/__manifest_") || path.contains("/__meta_"),
        Some(Plant::ExpiryIgnoresResults) => path.contains("/verification/"),
        _ => false,
    }
}

pub(crate) fn ignores_lock(path: &str) -> bool {
    Plant::PacksUnlocked.is_active() && path.contains("/packs/")
}

/// The folder that is deleted together with a snapshot's info. `paths` lists the objects that are left.
pub(crate) fn deletes_with(
    path: &str,
    info: &[u8],
    has_damage: bool,
    paths: impl Fn() -> Vec<String>,
) -> Option<String> {
    let (root, rest) = path.split_once("/__ss_").filter(|_| path.contains("/__info_"))?;
    match active()? {
        plant @ (Plant::DeletionTakesSharedPacks | Plant::DeletionTakesSharedLayers) => {
            let folder = if plant == Plant::DeletionTakesSharedLayers { "/ff" } else { "" };
            let info: serde_json::Value = serde_json::from_slice(info).ok()?;
            Some(format!("{root}/packs/{}{folder}", info["pack_prefix"].as_str()?))
        }
        Plant::DamageExpiresSnapshots if has_damage => {
            let schedule = format!("/__ss_{}_", rest.split_once('_')?.0);
            let next = paths().into_iter().find(|other| other.contains(&schedule) && other.contains("/__info_"))?;
            Some(next.rsplit_once('/')?.0.to_owned())
        }
        _ => None,
    }
}
