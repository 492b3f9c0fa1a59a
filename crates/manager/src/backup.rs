//! Cluster backups: scheduled snapshots, their upload to backup targets, and recovery from a snapshot.

pub(crate) mod problems;
pub mod recovery;
pub mod schedule;
pub mod upload;
