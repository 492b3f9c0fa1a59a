//! The backends of one service, and the requests that wait for one.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use swarm_api::{HttpBackend, HttpServiceAssignment, HttpTraffic};
use tokio::sync::{Notify, Semaphore, SemaphorePermit, mpsc};
use tokio::time::Instant;

use super::backend::Backend;
use super::balancer::{Balancer, Rotation};
use super::endpoint::Endpoint;
use crate::config::ConfigError;

/// Maximum time for which a request waits for a task.
pub const HOLD_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval of the wake requests for a service while requests are waiting.
pub const WAKE_INTERVAL: Duration = Duration::from_millis(500);
/// Requests that may wait for one service, and for all services.
pub const MAX_HELD_PER_SERVICE: usize = 1024;
const MAX_HELD: usize = 4096;
/// Time for which a replacement of the last task is expected, and for which a new task is expected
/// to start listening.
const REPLACEMENT_PERIOD: Duration = Duration::from_secs(15);

/// Resources that all services share.
pub struct Shared {
    held: Semaphore,
    wake_requests: mpsc::Sender<String>,
}

impl Shared {
    /// Returns resources that send the IDs of services to wake to `wake_requests`.
    pub fn new(wake_requests: mpsc::Sender<String>) -> Self {
        Self { held: Semaphore::new(MAX_HELD), wake_requests }
    }
}

/// The configuration of a service at one time.
#[derive(Default)]
pub struct Snapshot {
    /// The backends.
    pub balancer: Balancer,
    /// Whether requests start a task.
    pub wakeable: bool,
    /// Time until which a service without backends is expected to get one.
    pub expected_until: Option<Instant>,
    /// Whether the configuration contains the service.
    pub configured: bool,
}

/// State of a service that outlives a configuration.
pub struct Service {
    /// The current configuration.
    pub snapshot: ArcSwap<Snapshot>,
    /// Notified after `snapshot` has changed.
    pub changed: Notify,
    /// State of the load balancer.
    pub rotation: Rotation,
    shared: Arc<Shared>,
    id: String,
    held: Semaphore,
    unserved: AtomicU64,
    last_wake: Mutex<Option<Instant>>,
    /// Whether the managers know of no request, so that they may scale the service to zero at any
    /// time.
    is_reported_idle: AtomicBool,
}

impl Service {
    /// Returns a service without backends.
    pub fn new(id: &str, shared: Arc<Shared>) -> Self {
        Self {
            snapshot: ArcSwap::default(),
            changed: Notify::new(),
            rotation: Rotation::default(),
            shared,
            id: id.to_owned(),
            held: Semaphore::new(MAX_HELD_PER_SERVICE),
            unserved: AtomicU64::new(0),
            last_wake: Mutex::new(None),
            is_reported_idle: AtomicBool::new(true),
        }
    }

    /// Replaces the backends, keeping the state of those that remain. Returns the removed ones,
    /// which are closed.
    pub fn apply(
        &self,
        assignment: &HttpServiceAssignment,
        errors: &mut Vec<ConfigError>,
    ) -> Vec<Arc<Backend>> {
        let previous = self.snapshot.load_full();
        let mut unused: HashMap<_, _> = previous
            .balancer
            .backends()
            .map(|backend| (identity(&backend.endpoint), backend))
            .collect();
        let startup_period = if assignment.wakeable || previous.wakeable {
            HOLD_TIMEOUT
        } else if previous.configured {
            REPLACEMENT_PERIOD
        } else {
            // The tasks were started before this process or before the route.
            Duration::ZERO
        };

        let mut backends = Vec::with_capacity(assignment.backends.len());
        for task in &assignment.backends {
            let Ok(address) = task.address.parse::<IpAddr>() else {
                errors.push(invalid_address(assignment, task));
                continue;
            };
            let backend = match unused.remove(&(task.task_id.as_str(), address, task.spec_version))
            {
                Some(existing) if existing.endpoint.port_overrides == task.port_overrides => {
                    Arc::clone(existing)
                }
                _ => Arc::new(Backend::new(Endpoint::new(task, address, startup_period))),
            };
            backends.push(backend);
        }

        // If this change removes the last task, requests wait for its replacement.
        let was_available = previous.balancer.count() > 0 || previous.wakeable;
        let expected_until = if was_available {
            Some(Instant::now() + REPLACEMENT_PERIOD)
        } else {
            previous.expected_until
        };

        self.replace(Snapshot {
            balancer: Balancer::new(backends, assignment.split.as_ref()),
            wakeable: assignment.wakeable,
            expected_until,
            configured: true,
        })
    }

    /// Removes all backends and fails the waiting requests. Returns the backends, which are closed.
    pub fn remove(&self) -> Vec<Arc<Backend>> {
        self.replace(Snapshot::default())
    }

    fn replace(&self, snapshot: Snapshot) -> Vec<Arc<Backend>> {
        let kept: HashSet<_> = snapshot.balancer.backends().map(Arc::as_ptr).collect();
        if !kept.is_empty() {
            *self.last_wake.lock() = None;
        }

        let previous = self.snapshot.swap(Arc::new(snapshot));
        let removed =
            previous.balancer.backends().filter(|backend| !kept.contains(&Arc::as_ptr(backend)));
        let removed: Vec<_> = removed.cloned().collect();

        // Closed after the swap, so that a request that finds a closed backend then finds its
        // replacement.
        for backend in &removed {
            backend.close();
        }

        self.changed.notify_waiters();
        removed
    }

    /// Reserves capacity for a waiting request.
    pub fn hold(&self) -> Option<[SemaphorePermit<'_>; 2]> {
        Some([self.held.try_acquire().ok()?, self.shared.held.try_acquire().ok()?])
    }

    /// Asks for a task to be started, unless that was done within [`WAKE_INTERVAL`].
    pub fn request_wake(&self) {
        let mut last = self.last_wake.lock();
        if last.is_none_or(|last| last.elapsed() >= WAKE_INTERVAL)
            && self.shared.wake_requests.try_send(self.id.clone()).is_ok()
        {
            *last = Some(Instant::now());
        }
    }

    /// Announces the first request after a report without traffic. The next report could arrive
    /// after the task was stopped.
    pub fn keep_awake(&self) {
        if self.is_reported_idle.load(Ordering::Relaxed)
            && self.is_reported_idle.swap(false, Ordering::Relaxed)
        {
            // If the queue is full, the next report includes the request.
            let _ = self.shared.wake_requests.try_send(self.id.clone());
        }
    }

    /// Records whether the latest report omits the service.
    pub fn set_reported_idle(&self, is_idle: bool) {
        self.is_reported_idle.store(is_idle, Ordering::Relaxed);
    }

    /// Counts a request that no task has received.
    pub fn count_unserved(&self) {
        self.unserved.fetch_add(1, Ordering::Relaxed);
    }

    /// Adds the waiting requests, and those that no task has received since the previous call, to
    /// `report`.
    pub fn report(&self, report: &mut HttpTraffic) {
        report.requests += self.unserved.swap(0, Ordering::Relaxed);
        report.active += (MAX_HELD_PER_SERVICE - self.held.available_permits()) as u64;
    }
}

fn identity(endpoint: &Endpoint) -> (&str, IpAddr, u64) {
    (endpoint.task_id.as_str(), endpoint.address, endpoint.version)
}

fn invalid_address(service: &HttpServiceAssignment, task: &HttpBackend) -> ConfigError {
    ConfigError {
        item: format!("task {} of service {}", task.task_id, service.service_name),
        reason: format!("{:?} is not an IP address", task.address),
    }
}
