//! The dispatcher, which serves the agents on all nodes. Agents open sessions, send heartbeats,
//! receive assignments and report task status.
//!
//! The dispatcher performs no scheduling: it distributes the decisions of the orchestrator and
//! records status reports. Sessions last for one leadership term. Agents that cannot reach a
//! manager keep running their current assignments. Callers are identified by their certificates.
//!
//! - `rpc`: the calls of agents.
//! - `session`: registration, heartbeats and the detection of failed nodes.
//! - `assignments`: computes and sends the state that each node needs.
//! - `reports`: records the statuses and measurements that nodes send.
//! - [`logs`]: relays container logs from nodes to clients.
#![forbid(unsafe_code)]

mod assignments;
pub mod logs;
mod reports;
mod rpc;
mod session;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;

use std::collections::HashSet;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use parking_lot::Mutex;
use swarm_access::managers::Managers;
use swarm_access::node_throttle::NodeThrottle;
use swarm_api::Node;
use swarm_api::id::IdBuf;
use swarm_controller::clock::{Clock, SteadyPeriod};
use swarm_raft_store::{Store, StoreError, Subscription};
use swarm_throttle::Rate;
use tokio::sync::{Semaphore, mpsc};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::assignments::cache::AssignmentCache;
use crate::assignments::{challenges, feed, http};
use crate::reports::status::{self, Report};
use crate::reports::traffic::TrafficRecords;
use crate::reports::usage::UsageRecords;
use crate::session::cluster_revert;
use crate::session::{Sessions, liveness, machine};

pub use assignments::endpoint::service_endpoints;
pub use assignments::http::backends as http_backends;
pub use assignments::stream::node_assignments;
pub use assignments::{AssignmentKey, network_policy};
pub use reports::{traffic, usage};

/// Error message for a stale session, which causes the agent to register again.
const SESSION_INVALID: &str = "session invalid";

/// Maximum number of concurrent registrations. Each reads all nodes under the store's transaction
/// lock, so thousands at once would occupy the runtime for longer than the commit timeout, and all
/// of them would fail and retry.
const MAX_CONCURRENT_REGISTRATIONS: usize = 128;
/// Rate limit for the registrations of one node. Each can write the node, and resets the limits of
/// its session.
const REGISTRATION_RATE: Rate = Rate { burst: 30, interval: Duration::from_secs(1) };
/// Rate limit for the status reports of one node that advance no task. Each can rewrite all of its
/// tasks. An agent that is delayed sends its changes together.
const REPEATED_STATUS_RATE: Rate = Rate { burst: 600, interval: Duration::from_millis(100) };

/// Error that stops the dispatcher.
#[derive(Debug, thiserror::Error)]
pub enum DispatchError {
    /// This manager lost leadership or its store failed.
    #[error("dispatch: {0}")]
    Store(#[source] StoreError),
    /// The dispatcher was started twice.
    #[error("dispatcher is already running")]
    AlreadyRunning,
}

/// Dispatcher service for one leadership term. Cheap to clone.
#[derive(Clone)]
pub struct Dispatcher {
    shared: Arc<Shared>,
    reports: mpsc::Sender<Report>,
    receivers: Arc<tokio::sync::Mutex<Receivers>>,
}

/// Receivers that [`Dispatcher::run`] locks. They keep queuing between a panic and the next run.
struct Receivers {
    events: Subscription,
    reports: mpsc::Receiver<Report>,
}

struct Shared {
    store: Store,
    managers: Managers,
    usage: UsageRecords,
    traffic: TrafficRecords,
    clock: Clock,
    steady: SteadyPeriod,
    /// Canceled when this manager's leadership term is over.
    leadership_lost: CancellationToken,
    sessions: Sessions,
    machines: machine::Machines,
    sent_versions: cluster_revert::SentVersions,
    /// The nodes that were last rejected with new addresses, and so no longer use the stored ones.
    moved_nodes: Mutex<HashSet<IdBuf<Node>>>,
    /// One permit per running registration. Never closed.
    registrations: Semaphore,
    registration_throttle: NodeThrottle,
    status_throttle: NodeThrottle,
    report_memory: status::ReportMemory,
    streams: TaskTracker,
    /// Serializes assignment computation across nodes. If thousands of agents connect to a new
    /// leader simultaneously, computing their assignments in parallel would starve Raft heartbeats,
    /// and this manager would lose leadership.
    cache: tokio::sync::Mutex<AssignmentCache>,
    /// Has its own lock, so that the feed does not wait behind the sessions that queue for `cache`.
    /// The store's view is read only after locking, so that this cache never advances to an older
    /// view.
    http: Mutex<http::HttpCache>,
}

impl Dispatcher {
    /// Creates a dispatcher that stops when `leadership_lost` is canceled. [`Self::run`] must be
    /// running to serve requests.
    pub fn new(store: Store, leadership_lost: CancellationToken) -> Dispatcher {
        Self::with_managers(store, Managers::Standalone, Clock::system(), leadership_lost)
    }

    /// Like [`Self::new`], but with the given manager group and clock.
    pub fn with_managers(
        store: Store,
        managers: Managers,
        clock: Clock,
        leadership_lost: CancellationToken,
    ) -> Dispatcher {
        let (sender, reports) = mpsc::channel(status::REPORT_QUEUE_CAPACITY);
        let receivers = Receivers { events: store.subscribe(), reports };

        let shared = Shared {
            machines: machine::Machines::new(store.clone()),
            sent_versions: cluster_revert::SentVersions::new(&store.view()),
            store,
            managers,
            usage: UsageRecords::default(),
            traffic: TrafficRecords::default(),
            steady: SteadyPeriod::new(clock.clone()),
            clock,
            leadership_lost,
            sessions: Sessions::default(),
            moved_nodes: Mutex::default(),
            registrations: Semaphore::new(MAX_CONCURRENT_REGISTRATIONS),
            registration_throttle: NodeThrottle::new(REGISTRATION_RATE),
            status_throttle: NodeThrottle::new(REPEATED_STATUS_RATE),
            report_memory: status::ReportMemory::default(),
            streams: TaskTracker::new(),
            cache: tokio::sync::Mutex::default(),
            http: Mutex::default(),
        };

        let shared = Arc::new(shared);
        let receivers = Arc::new(tokio::sync::Mutex::new(receivers));
        Dispatcher { shared, reports: sender, receivers }
    }

    /// Serves sessions and writes status reports until the term is over or the store fails
    /// permanently. All streams are closed on return.
    ///
    /// Can be called again after a panic. Until then, nodes can register and send heartbeats, and
    /// none is marked down, but status reports and changes to assignments wait.
    pub async fn run(self) -> Result<(), DispatchError> {
        let mut receivers = self.receivers.try_lock().map_err(|_| DispatchError::AlreadyRunning)?;
        let shared = &self.shared;

        let outcome = AssertUnwindSafe(self.serve(&mut receivers)).catch_unwind().await;
        let result = match outcome {
            Ok(result) => result,
            Err(panic) => {
                self.reset(&mut receivers.events).await;
                resume_unwind(panic);
            }
        };

        for session in shared.sessions.all() {
            session.closed.cancel();
        }
        shared.streams.close();
        shared.streams.wait().await;
        result
    }

    async fn serve(&self, receivers: &mut Receivers) -> Result<(), DispatchError> {
        let shared = &self.shared;

        // If this run follows a panic, a node may have been waiting for the answer to a status
        // report in the meantime. Give each session a full heartbeat timeout from now.
        let timeout = liveness::heartbeat_timeout(&shared.store.view());
        let stall = timeout;
        shared.sessions.extend_for_stall(stall, timeout);

        tokio::select! {
            () = shared.leadership_lost.cancelled() => Ok(()),
            result = liveness::detect_down_nodes(shared) => result,
            result = status::write_reports(shared, &mut receivers.reports) => result,
            () = feed::forward_store_events(shared, &mut receivers.events) => Ok(()),
        }
    }

    /// Returns to the state at the start of a term. A panic can leave a cache partly updated, and
    /// can lose changes that the sessions were not notified of. Each node registers again, with the
    /// same grace period as after a leader change, and receives all of its assignments.
    async fn reset(&self, events: &mut Subscription) {
        let shared = &self.shared;

        let mut cache = shared.cache.lock().await;
        *cache = AssignmentCache::default();
        *shared.http.lock() = http::HttpCache::default();

        events.resync();
        for session in shared.sessions.all() {
            shared.sessions.close(&session);
        }
    }

    /// Returns the resource usage reported by nodes.
    pub fn usage(&self) -> UsageRecords {
        self.shared.usage.clone()
    }

    /// Returns the HTTP traffic reported by nodes.
    pub fn traffic(&self) -> TrafficRecords {
        self.shared.traffic.clone()
    }

    /// Waits until the reachable HTTP proxies serve the stored ACME challenges. Returns whether at
    /// least one does.
    pub async fn publish_challenges(&self) -> bool {
        challenges::publish_challenges(&self.shared).await
    }
}
