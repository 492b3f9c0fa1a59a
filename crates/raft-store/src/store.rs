//! Store interface for reads, transactions and subscriptions, backed by Raft or by memory only.

mod committer;
mod stamps;

use std::sync::{Arc, OnceLock};

use swarm_api::time::UnixTime;
use tokio::sync::Mutex;

use crate::erased_arc::ErasedArc;
use crate::error::StoreError;
use crate::raft::consensus::Consensus;
use crate::tables::apply::PrecomputedCell;
use crate::tables::batch::{Batch, FinishedBatch, check_size};
use crate::tables::change::Commit;
use crate::tables::selector::Selector;
use crate::tables::subscription::Lagged;
use crate::tables::subscription::{Publisher, Subscription};
use crate::tables::transaction::Transaction;
use crate::tables::view::View;
use committer::Committer;

/// Maximum encoded size of a transaction in bytes, enough for a 1,000 KiB config. A command
/// contains at most two transactions of this size, so a follower can receive it within a few
/// heartbeats.
pub const MAX_COMMAND_BYTES: usize = 4 << 20;

/// Handle to the store. Clones share the same state.
#[derive(Clone)]
pub struct Store(ErasedArc<Inner>);

struct Inner {
    publisher: Arc<Publisher>,
    mode: StoreMode,
}

enum StoreMode {
    /// The lock is held until a transaction is applied, so each transaction observes all previous
    /// ones.
    Standalone {
        write_lock: Mutex<()>,
    },
    Replicated(Arc<Committer>),
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Store").field(&self.view()).finish()
    }
}

impl Store {
    /// Creates an empty in-memory store with the same semantics but without Raft.
    pub fn standalone() -> Store {
        Self::from_view(&View::default())
    }

    /// Creates an in-memory store initialized from `view`. Writes do not affect the original store.
    pub fn from_view(view: &View) -> Store {
        let publisher = Publisher::new();
        publisher.replace_state(Arc::clone(&view.0));
        Self::with_mode(publisher, StoreMode::Standalone { write_lock: Mutex::new(()) })
    }

    pub(crate) fn publisher(&self) -> Arc<Publisher> {
        Arc::clone(&self.0.publisher)
    }

    /// Creates the store for a replica.
    pub(crate) fn replicated(
        publisher: Arc<Publisher>,
        consensus: Arc<OnceLock<ErasedArc<Consensus>>>,
        precomputed: PrecomputedCell,
    ) -> Store {
        let committer = Committer::new(Arc::clone(&publisher), consensus, precomputed);
        Self::with_mode(publisher, StoreMode::Replicated(committer))
    }

    fn with_mode(publisher: Arc<Publisher>, mode: StoreMode) -> Store {
        Store(ErasedArc::new(Inner { publisher, mode }))
    }

    /// Returns the latest locally applied view. It may be stale on a follower; see
    /// [`crate::Replica::catch_up`].
    pub fn view(&self) -> View {
        self.0.publisher.view()
    }

    /// Subscribes to all future commits.
    pub fn subscribe(&self) -> Subscription {
        self.0.publisher.subscribe()
    }

    /// Subscribes to the commits after `version`, which must come from a view or a commit. Returns
    /// [`Lagged`] if that version is no longer or not yet available locally. It remains available
    /// for longer if the `selectors` exclude tasks; see [`Subscription::with_selectors`].
    pub fn subscribe_after(
        &self,
        version: u64,
        selectors: Vec<Selector>,
    ) -> Result<Subscription, Lagged> {
        self.0.publisher.subscribe_after(version, selectors)
    }

    /// Runs `body` on the latest view and returns once its writes are durable on a majority and
    /// applied locally.
    ///
    /// Transactions that arrive while a command is in flight share one command and one sync, but
    /// each observes all previous transactions. `body` may run multiple times. A transaction
    /// without writes is not proposed. `now` is the caller's wall-clock time. Returns
    /// [`StoreError::NotLeader`] on followers.
    pub async fn transact<R: Send, E: From<StoreError>>(
        &self,
        now: UnixTime,
        body: impl FnMut(&mut Transaction) -> Result<R, E> + Send,
    ) -> Result<R, E> {
        let request_id = None;
        self.transact_idempotent(now, request_id, body).await
    }

    /// Like [`Self::transact`], but applies each `request_id` at most once, even across leader
    /// changes. A repeated request fails with [`StoreError::DuplicateRequest`], which contains the
    /// original version. The last 10,000 request IDs are retained. Without an ID, it is the same as
    /// [`Self::transact`].
    pub async fn transact_idempotent<R: Send, E: From<StoreError>>(
        &self,
        now: UnixTime,
        request_id: Option<&str>,
        mut body: impl FnMut(&mut Transaction) -> Result<R, E> + Send,
    ) -> Result<R, E> {
        // Capture the output here, so that `commit` is not generic over `R` and the closure type.
        // It would otherwise be compiled again for each caller.
        let mut output = None;
        let mut run = |transaction: &mut Transaction| -> Result<(), E> {
            output = Some(body(transaction)?);
            Ok(())
        };
        self.commit(now, request_id, &mut run).await?;

        #[expect(clippy::expect_used, reason = "a commit succeeds only if the last run did")]
        Ok(output.expect("transaction should have an output"))
    }

    async fn commit<E: From<StoreError>>(
        &self,
        now: UnixTime,
        request_id: Option<&str>,
        body: &mut (dyn FnMut(&mut Transaction) -> Result<(), E> + Send),
    ) -> Result<(), E> {
        match &self.0.mode {
            StoreMode::Standalone { write_lock } => {
                transact_standalone(&self.0.publisher, write_lock, now, request_id, body).await
            }
            StoreMode::Replicated(committer) => committer.transact(now, request_id, body).await,
        }
    }
}

/// Runs and applies a transaction without replication.
async fn transact_standalone<R, E: From<StoreError>>(
    publisher: &Publisher,
    write_lock: &Mutex<()>,
    now: UnixTime,
    request_id: Option<&str>,
    mut body: impl FnMut(&mut Transaction) -> Result<R, E>,
) -> Result<R, E> {
    let _guard = write_lock.lock().await;
    let base = publisher.view();
    if let Some(request_id) = request_id
        && let Some(version) = base.request_version(request_id)
    {
        let request_id = request_id.to_owned();
        return Err(StoreError::DuplicateRequest { request_id, version }.into());
    }

    let index = base.version() + 1;
    let mut batch = Batch::new(base, index, now);
    let mut transaction =
        batch.begin().ok_or_else(|| StoreError::Rejected("transaction was aborted".to_owned()))?;
    let result = body(&mut transaction)?;

    let Some(bytes) = transaction.encoded_size() else { return Ok(result) };
    check_size(bytes + request_id.map_or(0, str::len), MAX_COMMAND_BYTES)?;
    batch.commit(transaction, bytes, request_id);
    if let Some(FinishedBatch { applied, .. }) = batch.finish() {
        publisher.commit(applied.state, Commit { version: index, changes: applied.changes });
    }
    Ok(result)
}

#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;
