//! Tests of brokers, in this process and as processes of their own.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod contract;
mod dead_mount;
mod drain;
mod frozen;
mod hdfs;
mod memory;
mod process;
mod several;
