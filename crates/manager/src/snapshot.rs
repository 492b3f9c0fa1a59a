//! Snapshots of the cluster state: on request, on a schedule, and the recovery from them.

pub mod recovery;
pub mod schedule;
pub(crate) mod service;
