//! HTTP traffic of services, reported by the nodes' proxies with heartbeats.
//!
//! The data is held only in the leader's memory, so all counts start at zero in each term. Reports
//! are untrusted: their size is limited, sums saturate, and only routed services have records.

mod canary_record;
mod counts;
mod release_record;
mod service_record;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use swarm_api::id::{Id, IdBuf};
use swarm_api::{HttpTraffic, Node, Service, TaskState};
use swarm_raft_store::View;
use swarm_rpc::TrafficRate;
use tokio::time::Instant;

pub use self::canary_record::{StepId, VersionCounts};
pub use self::counts::TrafficCounts;
pub use self::release_record::{ReleaseTraffic, RequestCounts};
use self::service_record::ServiceRecord;
use crate::assignments::http_settings::is_proxy_node;

/// Maximum number of entries that are read from one report.
const MAX_REPORT_ENTRIES: usize = 20_000;
/// Minimum period over which rates are averaged. It is extended if heartbeats are infrequent.
const MIN_RATE_WINDOW: Duration = Duration::from_secs(10);
/// Minimum number of heartbeat periods in the rate window. One report more or less then changes a
/// rate by at most 10%.
const MIN_REPORTS_PER_WINDOW: u32 = 10;
/// Interval at which the records of removed objects are dropped.
const PRUNE_INTERVAL: Duration = Duration::from_secs(10);

/// Period that [`TrafficRecords::recent_counts`] covers.
pub const RECENT_PERIOD: Duration = Duration::from_secs(60);

/// The traffic that one heartbeat reports.
pub struct TrafficReport<'a> {
    pub node_id: &'a Id<Node>,
    pub session_id: &'a str,
    /// Interval between the node's heartbeats.
    pub period: Duration,
    pub entries: &'a [HttpTraffic],
}

/// The interval in which the leader has received the reports of all proxies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Coverage {
    pub from: Instant,
    pub until: Instant,
}

/// In-memory traffic records. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub struct TrafficRecords(Arc<Mutex<Records>>);

#[derive(Debug, Default)]
struct Records {
    nodes: HashMap<IdBuf<Node>, NodeRecord>,
    services: HashMap<IdBuf<Service>, ServiceRecord>,
    rate_window: Duration,
    pruned_at: Option<Instant>,
}

#[derive(Debug)]
struct NodeRecord {
    session_id: String,
    /// Times of the first and last report of the session. A report may have been lost between two
    /// sessions.
    reported: Coverage,
    /// Requests in progress at the last report, by service ID.
    active: HashMap<IdBuf<Service>, u64>,
}

impl TrafficRecords {
    /// Stores a report. An empty report is significant: it shows that the node had no traffic.
    pub fn add_report(&self, view: &View, report: &TrafficReport<'_>) {
        let now = Instant::now();
        let entries = accepted_entries(view, report);

        let window = MIN_RATE_WINDOW.max(report.period * MIN_REPORTS_PER_WINDOW);
        let mut records = self.0.lock();
        records.rate_window = window;

        // Reports may have been lost between two sessions, so a new session starts a new interval.
        let previous = records.nodes.remove(report.node_id);
        let session_start = match previous {
            Some(node) if node.session_id == report.session_id => Some(node.reported.from),
            _ => None,
        };

        let mut active: HashMap<IdBuf<Service>, u64> = HashMap::new();
        for (service, entry) in entries {
            let record = records.services.entry(service.id().to_owned()).or_default();
            record.add(service, report.node_id, entry, now);
            if awaits_first_ready_task(view, service) {
                record.release.discard_current_version();
            }
            // The first report of a session covers an unknown period.
            if session_start.is_some() {
                record.add_to_rate(entry, now, window);
            }
            if entry.active > 0 {
                let sum = active.entry(service.id().to_owned()).or_default();
                *sum = sum.saturating_add(entry.active);
            }
        }

        let reported = Coverage { from: session_start.unwrap_or(now), until: now };
        let node = NodeRecord { session_id: report.session_id.to_owned(), reported, active };
        records.nodes.insert(report.node_id.to_owned(), node);
        records.prune(view, now);
    }

    /// Returns the requests that each node has reported in this term for a step of the service's
    /// canary release.
    pub fn canary_counts(&self, service_id: &Id<Service>, step: StepId) -> Vec<VersionCounts> {
        let records = self.0.lock();
        records.services.get(service_id).map(|r| r.canary.counts(step)).unwrap_or_default()
    }

    /// Discards the requests of the current step of the service's canary release.
    pub fn reset_canary_counts(&self, service_id: &Id<Service>) {
        if let Some(record) = self.0.lock().services.get_mut(service_id) {
            record.canary = canary_record::CanaryRecord::default();
        }
    }

    /// Returns the current rates by service ID. Services that have had no traffic in this term are
    /// omitted.
    pub fn rates(&self) -> BTreeMap<IdBuf<Service>, TrafficRate> {
        let records = self.0.lock();
        let now = Instant::now();
        let window = records.rate_window;
        let rates = records.services.iter().map(|(id, s)| (id.clone(), s.rate(now, window)));
        let mut rates: BTreeMap<IdBuf<Service>, TrafficRate> = rates.collect();

        let recent = records.nodes.values().filter(|node| now - node.reported.until < window);
        for (id, active) in recent.flat_map(|node| &node.active) {
            if let Some(rate) = rates.get_mut(id) {
                rate.active = rate.active.saturating_add(*active);
            }
        }
        rates
    }

    /// Returns the requests that were reported for `service` within [`RECENT_PERIOD`] and
    /// since its spec last changed, without latencies.
    pub fn recent_counts(&self, service: &Service) -> TrafficCounts {
        let records = self.0.lock();
        let record = records.services.get(service.id());
        record.map(|record| record.recent_counts(service, Instant::now())).unwrap_or_default()
    }

    /// Returns the requests of the service's current version, and of the one that it has replaced.
    pub fn release(&self, service: &Service) -> ReleaseTraffic {
        let records = self.0.lock();
        let record = records.services.get(service.id());
        record.map(|record| record.release.traffic(service, Instant::now())).unwrap_or_default()
    }

    /// Returns the requests that were reported since the previous call, by service ID.
    pub fn take_counts(&self) -> BTreeMap<IdBuf<Service>, TrafficCounts> {
        let mut records = self.0.lock();
        let services = records.services.iter_mut();
        services.map(|(id, record)| (id.clone(), std::mem::take(&mut record.counts))).collect()
    }

    /// Returns whether every proxy has reported throughout the period over which [`Self::rates`]
    /// are averaged.
    pub fn has_all_rates(&self, view: &View) -> bool {
        let window = self.0.lock().rate_window;

        // The window spans at least `MIN_REPORTS_PER_WINDOW` heartbeat periods. Allow two of those
        // parts since the last report, so that one late heartbeat is tolerated.
        let max_delay = window / MIN_REPORTS_PER_WINDOW * 2;
        self.coverage(view).is_some_and(|coverage| {
            coverage.from.elapsed() >= window && coverage.until.elapsed() <= max_delay
        })
    }

    /// Records that a request for an existing service has just arrived, ahead of the next report.
    pub fn mark_active(&self, service: &Service) {
        let mut records = self.0.lock();
        records.services.entry(service.id().to_owned()).or_default().active_at =
            Some(Instant::now());
    }

    /// Returns when a request, stream or tunnel of the service was last reported.
    pub fn last_active(&self, service_id: &Id<Service>) -> Option<Instant> {
        self.0.lock().services.get(service_id)?.active_at
    }

    /// Returns the interval in which the absence of reported traffic means that there was none, or
    /// `None` if a proxy has not reported yet. Nodes that are down are not considered.
    pub fn coverage(&self, view: &View) -> Option<Coverage> {
        let proxies: Vec<&Node> = view
            .all::<Node>()
            .filter(|node| !node.is_down() && is_proxy_node(view, node))
            .collect();

        let records = self.0.lock();
        let mut reported = Vec::new();
        for node in proxies {
            reported.push(records.nodes.get(node.id())?.reported);
        }

        let from = reported.iter().map(|interval| interval.from).max()?;
        let until = reported.iter().map(|interval| interval.until).min()?;
        Some(Coverage { from, until })
    }
}

/// Returns the entries of a report that are stored, with their services. A node that runs no proxy
/// has no traffic to report.
fn accepted_entries<'a>(
    view: &'a View,
    report: &TrafficReport<'a>,
) -> Vec<(&'a Service, &'a HttpTraffic)> {
    if report.entries.is_empty() {
        return Vec::new();
    }
    let is_proxy = view.get::<Node>(report.node_id).is_some_and(|node| is_proxy_node(view, node));
    if !is_proxy {
        return Vec::new();
    }

    let mut accepted = Vec::new();
    for entry in report.entries.iter().take(MAX_REPORT_ENTRIES) {
        if let Some(service) = view.get::<Service>(entry.service_id())
            && service.is_routed()
        {
            accepted.push((service, entry));
        }
    }
    accepted
}

impl Records {
    /// Drops the records of removed nodes and services, at most once per [`PRUNE_INTERVAL`].
    fn prune(&mut self, view: &View, now: Instant) {
        if self.pruned_at.is_some_and(|time| now - time < PRUNE_INTERVAL) {
            return;
        }
        self.pruned_at = Some(now);
        self.nodes.retain(|id, _| view.get::<Node>(id).is_some());
        self.services.retain(|id, _| view.get::<Service>(id).is_some());
    }
}

/// Returns whether no task of the service's update has been ready yet. Its tasks then receive
/// requests only for lack of a better one, and may respond with 503 while they migrate their data.
/// Those errors must not fail the update before the ready timeout, nor stop a task that is merely
/// late.
fn awaits_first_ready_task(view: &View, service: &Service) -> bool {
    let mut tasks =
        view.tasks_by_service(service.id()).filter(|task| service.is_current_task(task));
    service.is_updating()
        && !tasks.any(|task| task.running_since.is_some() || task.state() == TaskState::Running)
}
