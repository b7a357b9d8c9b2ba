//! `cofferctl migrate --follow`, `--cutover` and `--promote` between two real clusters.

mod arrival;
mod cutover;
mod failback;
mod failover;
mod follow;
mod identity;
mod many;
mod odd_names;
mod pair;
mod roles;
