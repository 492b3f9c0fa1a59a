//! The replicated state of the cluster: typed tables that every manager holds in memory, changed only by
//! transactions that Raft has replicated, and kept on disk by a log and snapshots that are
//! checksummed and sealed.
//!
//! It decides nothing about what is stored: callers (the manager's API and its passes) do, on an
//! immutable [`View`], inside [`Store::transact`]. It opens no sockets: a [`Transport`] is passed
//! in. It is the only crate that names the consensus library and the databases under it.
#![forbid(unsafe_code)]

mod disk;
mod erased_arc;
mod error;
mod member;
mod offline;
mod quorum;
mod raft;
mod replica;
#[cfg(feature = "simulation")]
pub mod simulation;
mod store;
mod tables;
mod transport;

pub use disk::backend::Backend;
pub use disk::keys::{DATA_KEY_BYTES, DataKeys};
pub use error::{ResolveError, StoreError};
pub use member::{Leadership, Member, MemberState, ReplicaMetrics};
pub use offline::archive::{
    ArchiveError, ArchiveMeta, archive_key_id, read_archive, write_archive,
};
pub use offline::recovery::{OfflineReplica, amend, create_group};
pub use quorum::{Removal, quorum};
pub use raft::snapshot::CHUNK_BYTES;
pub use replica::{LogLimits, Replica, ReplicaConfig};
pub use store::{MAX_COMMAND_BYTES, Store};
pub use tables::change::{Action, Change, Commit};
pub use tables::selector::Selector;
pub use tables::subscription::{Lagged, Subscription};
pub use tables::transaction::Transaction;
pub use tables::view::View;
pub use transport::{ChunkStream, RaftRpc, Transport, TransportError};
