//! Verification and repair against a repository in memory.

mod copies;
mod damage;
pub(crate) mod fixture;
mod layers;
mod results;
mod strays;
