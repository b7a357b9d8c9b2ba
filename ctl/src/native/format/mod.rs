//! Parses what Doris and StarRocks store in a backup repository. Pure, and every input is untrusted.

pub(super) mod info;
pub(super) mod layout;
pub(super) mod name;
pub(super) mod tablet;
