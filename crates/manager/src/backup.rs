//! Cluster backups: scheduled snapshots and recovery from a snapshot.

pub mod recovery;
pub mod schedule;
