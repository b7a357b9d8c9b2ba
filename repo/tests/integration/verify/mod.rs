//! Verification and repair against a repository in memory.

pub(crate) mod copies;
mod damage;
pub(crate) mod fixture;
pub(crate) mod layers;
mod outages;
mod results;
mod rotation;
mod strays;
mod turns;
