//! End-to-end tests of replication, fail-over and crash recovery.

mod balance;
mod broker_load;
mod crash_loop;
mod decommission;
mod disks;
mod frontends;
mod lost_backends;
mod metadata;
mod notifications;
mod orphaned_loads;
mod power;
mod repair;
mod restart;
