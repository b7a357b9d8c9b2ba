//! Verification and repair against a repository in memory.

mod copies;
mod damage;
mod fixture;
mod layers;
mod results;
mod strays;
