//! The services of the proxy.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use parking_lot::Mutex;
use swarm_api::{HttpRoute, HttpServiceAssignment, HttpTraffic};
use tokio::sync::mpsc;

use super::backend::Backend;
use super::service::{Service, Shared};
use super::target::Target;
use crate::config::ConfigError;

/// Wake requests that have not been taken. Further ones are repeated later.
const MAX_WAKE_REQUESTS: usize = 256;
/// Number of removed backends above which the idle ones are dropped with their unreported counts.
const MAX_REMOVED_BACKENDS: usize = 4096;

/// The backends of all services, with their connections and counters. Only the waiting methods
/// require a runtime.
pub struct Upstreams {
    state: Mutex<State>,
    shared: Arc<Shared>,
    wake_requests: tokio::sync::Mutex<mpsc::Receiver<String>>,
}

#[derive(Default)]
struct State {
    services: HashMap<String, Arc<Service>>,
    /// Backends that have active requests or unreported counts, with the ID of their service.
    removed: Vec<(String, Arc<Backend>)>,
}

impl Default for Upstreams {
    fn default() -> Self {
        Self::new()
    }
}

impl Upstreams {
    /// Returns a registry without services.
    pub fn new() -> Self {
        let (sender, receiver) = mpsc::channel(MAX_WAKE_REQUESTS);
        Self {
            state: Mutex::default(),
            shared: Arc::new(Shared::new(sender)),
            wake_requests: tokio::sync::Mutex::new(receiver),
        }
    }

    /// Replaces the backends of `services`. A removed task receives no new request after this call.
    /// Returns the backends that are invalid.
    pub fn update(&self, services: &[HttpServiceAssignment]) -> Vec<ConfigError> {
        let mut errors = Vec::new();
        let mut state = self.state.lock();
        for assignment in services {
            let id = &assignment.service_id;
            let removed = self.service(&mut state, id).apply(assignment, &mut errors);
            state.removed.extend(removed.into_iter().map(|backend| (id.clone(), backend)));
        }
        errors
    }

    /// Removes the backends of all services except `services`.
    pub fn retain(&self, services: &[HttpServiceAssignment]) {
        let mut state = self.state.lock();
        let listed: HashSet<_> =
            services.iter().map(|service| service.service_id.as_str()).collect();

        let State { services, removed } = &mut *state;
        services.retain(|id, service| {
            if listed.contains(id.as_str()) {
                return true;
            }
            removed.extend(service.remove().into_iter().map(|backend| (id.clone(), backend)));
            // A remaining target must follow the service if it returns.
            Arc::strong_count(service) > 1
        });

        if removed.len() > MAX_REMOVED_BACKENDS {
            removed.retain(|(_, backend)| !backend.is_idle());
        }
    }

    /// Returns the destination of a route, of which the port, the protocol, the timeouts and the
    /// sticky cookie are used. It stays valid when the configuration changes, and fails with status
    /// 503 while the service is not configured.
    pub fn target(&self, service_id: &str, route: &HttpRoute) -> Target {
        Target::new(self.service(&mut self.state.lock(), service_id), route)
    }

    /// Returns the IDs of the tasks that were removed and still have requests or tunnels.
    pub fn draining_tasks(&self) -> Vec<String> {
        let state = self.state.lock();
        let busy = state.removed.iter().filter(|(_, backend)| !backend.is_idle());
        let ids: BTreeSet<_> = busy.map(|(_, backend)| backend.endpoint.task_id.clone()).collect();
        ids.into_iter().collect()
    }

    /// Waits for the ID of a service that must be woken or kept awake. It is repeated while
    /// requests wait. Cancel safe.
    pub async fn wake_request(&self) -> String {
        // `self` owns the sender, so the channel is never closed.
        self.wake_requests.lock().await.recv().await.unwrap_or_default()
    }

    /// Returns the traffic since the previous call, for the versions that had any or have active
    /// requests.
    pub fn take_traffic(&self) -> Vec<HttpTraffic> {
        let mut state = self.state.lock();
        let mut reports = BTreeMap::<(&str, u64), HttpTraffic>::new();
        let State { services, removed } = &mut *state;

        for (id, service) in &*services {
            // Requests that reached no backend have no version, and are reported under 0.
            service.report(reports.entry((id.as_str(), 0)).or_default());
            for backend in service.snapshot.load().balancer.backends() {
                backend.report(reports.entry((id.as_str(), backend.endpoint.version)).or_default());
            }
        }

        let previous = std::mem::take(removed);
        for (id, backend) in &previous {
            // Checked first, because a request that ends in between adds to the counts.
            if !backend.is_idle() {
                removed.push((id.clone(), backend.clone()));
            }
            backend.report(reports.entry((id.as_str(), backend.endpoint.version)).or_default());
        }

        let mut traffic = Vec::new();
        for ((id, spec_version), report) in reports {
            if report.requests > 0 || report.active > 0 {
                traffic.push(HttpTraffic { service_id: id.to_owned(), spec_version, ..report });
            }
        }

        let busy: HashSet<_> = traffic.iter().map(|entry| entry.service_id.as_str()).collect();
        for (id, service) in &*services {
            service.set_reported_idle(!busy.contains(id.as_str()));
        }
        traffic
    }

    fn service(&self, state: &mut State, id: &str) -> Arc<Service> {
        let entry = state.services.entry(id.to_owned());
        entry.or_insert_with(|| Arc::new(Service::new(id, self.shared.clone()))).clone()
    }
}
