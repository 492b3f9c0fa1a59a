//! A task with the pools of all workers, and the registration of a request at it.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use swarm_api::HttpTraffic;
use tokio::time::Instant;

use super::endpoint::Endpoint;
use super::pool::Pool;
use super::traffic::Outcome;
use crate::worker::PerWorker;

/// A request that its client cancels after this time is counted as slow. Otherwise, a version that
/// hangs would go unnoticed.
const MIN_ABANDONED_LATENCY: Duration = Duration::from_secs(1);

/// A task and its connections.
pub struct Backend {
    /// The task.
    pub endpoint: Arc<Endpoint>,
    /// Allocated on first use, which keeps unused routes small.
    pools: PerWorker<OnceLock<Arc<Pool>>>,
}

impl Backend {
    /// Returns a backend without connections.
    pub fn new(endpoint: Endpoint) -> Self {
        Self { endpoint: Arc::new(endpoint), pools: PerWorker::default() }
    }

    /// Registers a request to `port`. Returns `None` if the backend is closed.
    pub fn lease(&self, port: u16) -> Option<Lease> {
        let pool = self.pool(self.pools.local());
        if !pool.acquire() {
            return None;
        }
        Some(Lease { pool: pool.clone(), port, outcome: None, waiting_since: None })
    }

    /// Returns the number of active requests of the current worker.
    pub fn local_load(&self) -> usize {
        self.pools.local().get().map_or(0, |pool| pool.active())
    }

    /// Rejects new requests, also from workers that still see the previous configuration, and
    /// closes idle connections.
    pub fn close(&self) {
        for slot in self.pools.iter() {
            self.pool(slot).close();
        }
    }

    /// Returns whether no request is active.
    pub fn is_idle(&self) -> bool {
        self.pools.iter().filter_map(OnceLock::get).all(|pool| pool.active() == 0)
    }

    /// Adds the active requests and the counts since the previous call to `report`.
    pub fn report(&self, report: &mut HttpTraffic) {
        for pool in self.pools.iter().filter_map(OnceLock::get) {
            pool.report(report);
        }
    }

    fn pool<'a>(&self, slot: &'a OnceLock<Arc<Pool>>) -> &'a Arc<Pool> {
        slot.get_or_init(|| Arc::new(Pool::new(self.endpoint.clone())))
    }
}

/// An active request at a backend. Dropping it counts the outcome, if there is one.
pub struct Lease {
    /// Pool of the worker that runs the request.
    pub pool: Arc<Pool>,
    port: u16,
    outcome: Option<Outcome>,
    /// Time since which the task has the complete request and has not responded.
    pub waiting_since: Option<Instant>,
}

impl Lease {
    /// Notes the arrival of the response headers, or the failure to receive them.
    pub fn conclude(&mut self, outcome: Outcome) {
        self.outcome = Some(outcome);
        let health = &self.pool.endpoint.health;
        if outcome.failed { health.note_failure(self.port) } else { health.note_success(self.port) }
    }

    /// Counts the request as failed, without an effect on the health of the backend.
    pub fn count_error(&mut self) {
        self.outcome.get_or_insert(Outcome { latency: None, failed: true }).failed = true;
    }

    /// Counts the outcome now, for a tunnel that may stay open for days.
    pub fn flush(&mut self) {
        self.waiting_since = None;
        if let Some(outcome) = self.outcome.take() {
            self.pool.record(outcome);
        }
    }

    /// Returns the outcome of a request that its client has canceled after a long wait.
    fn abandoned_outcome(&self) -> Option<Outcome> {
        let waited = self.waiting_since?.elapsed();
        (waited >= MIN_ABANDONED_LATENCY)
            .then_some(Outcome { latency: Some(waited), failed: false })
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.pool.release(self.outcome.or_else(|| self.abandoned_outcome()));
    }
}
