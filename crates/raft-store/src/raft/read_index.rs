//! Linearizable reads on a follower (Raft dissertation, section 6.4).
//!
//! The follower asks the leader for its commit index, which the leader confirms with a majority,
//! and waits until it has applied that index. One request is in flight at a time, and all reads
//! that arrive during it share the next one.

use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::consensus::{Consensus, STOPPED_MESSAGE};
use super::wire::{WireError, WireProbeRequest};
use crate::erased_arc::ErasedArc;
use crate::error::StoreError;

/// Maximum number of reads that share a request. Further ones wait to be queued.
pub(crate) const MAX_BATCH: usize = 4096;

/// A read that waits for its index.
pub(crate) type Reader = oneshot::Sender<Result<u64, StoreError>>;

/// Serves the queued reads until the queue closes.
pub(crate) async fn run(consensus: ErasedArc<Consensus>, mut queue: mpsc::Receiver<Reader>) {
    let mut batch = Vec::new();
    while queue.recv_many(&mut batch, MAX_BATCH).await > 0 {
        let result = consensus.fetch_read_index().await;
        for reader in batch.drain(..) {
            // The reader may have stopped waiting.
            let _ = reader.send(result.clone());
        }
    }
}

impl Consensus {
    /// Waits until all writes acknowledged before this call are applied locally, on any member.
    pub(crate) async fn catch_up(&self) -> Result<(), StoreError> {
        if self.leadership().is_leader {
            return self.read_barrier().await;
        }

        timeout(self.commit_timeout, self.apply_read_index()).await.unwrap_or_else(|_| {
            let reason = "this manager did not receive the leader's log in time".to_owned();
            Err(StoreError::NoQuorum { reason })
        })
    }

    async fn apply_read_index(&self) -> Result<(), StoreError> {
        let (reader, index) = oneshot::channel();
        self.readers.send(reader).await.map_err(|_| stopped())?;
        let index = index.await.map_err(|_| stopped())??;

        let mut metrics = self.raft.metrics();
        loop {
            let applied = metrics.borrow_watched().last_applied;
            if applied.is_some_and(|applied| applied.index >= index) {
                return Ok(());
            }
            metrics.changed().await.map_err(|_| stopped())?;
        }
    }

    async fn fetch_read_index(&self) -> Result<u64, StoreError> {
        // Without heartbeats, the local log does not advance, even if the leader can be called.
        let Some(leader) = self.remote_leader().filter(|_| self.timer.has_live_leader()) else {
            return Err(StoreError::NotLeader { leader: self.leadership().leader });
        };

        let request = WireProbeRequest { wants_read_index: true, ..WireProbeRequest::default() };
        let Ok(response) = timeout(self.probe_timeout(), self.probe(&leader, request)).await else {
            let reason = format!("the leader at {} did not respond in time", leader.addr);
            return Err(StoreError::NoQuorum { reason });
        };
        Ok(response?.read_index.ok_or(WireError("read index"))?)
    }
}

fn stopped() -> StoreError {
    StoreError::Fatal(STOPPED_MESSAGE.to_owned())
}
