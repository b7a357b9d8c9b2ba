//! `cofferctl migrate --follow`, `--cutover` and `--promote` between two real clusters.

mod cutover;
mod failover;
mod follow;
mod pair;
