//! Tests of the stores, against real and scripted servers.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod azure;
mod contract;
mod hdfs;
mod hdfs_damage;
mod hdfs_full;
mod hdfs_ha;
mod s3_faults;
mod s3_lines;
mod s3_server;
