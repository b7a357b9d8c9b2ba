//! Validates BACKUP and RESTORE statements and computes their job records.

pub mod backup;
pub mod restore;
