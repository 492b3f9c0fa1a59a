//! Replicated cluster state. Every manager holds typed tables in memory, which are modified only by
//! transactions replicated through Raft. The state is persisted in a checksummed and encrypted log
//! and snapshots.
//!
//! This crate contains no business logic: callers (the manager API and the controllers) read an
//! immutable [`View`] and write inside [`Store::transact`]. Networking is provided by the caller
//! through a [`Transport`]. No other crate depends on the Raft library or the storage backends.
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
pub use member::{Leadership, Member, MemberFault, MemberState, ReplicaMetrics};
pub use offline::archive::{
    ArchiveError, ArchiveMeta, archive_key_id, read_archive, write_archive,
};
pub use offline::recovery::{OfflineReplica, amend_view, create_group};
pub use quorum::{RemovalImpact, quorum};
pub use raft::snapshot::CHUNK_BYTES;
pub use replica::cipher::{Cipher, ResealHook};
pub use replica::{LogLimits, Replica, ReplicaConfig};
pub use store::{MAX_COMMAND_BYTES, Store};
pub use tables::change::{Action, Change, Commit};
pub use tables::selector::Selector;
pub use tables::subscription::{Lagged, Subscription};
pub use tables::summary::TaskSummary;
pub use tables::terms::Position;
pub use tables::transaction::Transaction;
pub use tables::view::View;
pub use transport::{ChunkStream, RaftRpc, Transport, TransportError};
