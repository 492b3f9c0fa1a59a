//! The traffic of the current step of a canary release. It is recorded per node, so that the
//! analysis can disregard the reports of a single node.

use std::collections::HashMap;

use swarm_api::id::{Id, IdBuf};
use swarm_api::time::UnixTime;
use swarm_api::{HttpTraffic, Node, Service};

use super::counts::TrafficCounts;

/// Number of requests per node and version after which reports are ignored, so that the sum of all
/// nodes cannot saturate.
const MAX_REQUESTS: u64 = 1 << 40;

/// Identifies one measurement. A step that is resumed after a pause is measured again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StepId {
    spec_version: u64,
    step: u32,
    started_at: UnixTime,
}

impl StepId {
    /// Returns the step that the service's canary release has started, if any.
    pub fn of(service: &Service) -> Option<StepId> {
        let state = service.canary.as_ref().filter(|s| s.spec_version == service.spec_version)?;
        let started_at = UnixTime::from(state.step_started_at.as_ref()?);
        Some(StepId { spec_version: state.spec_version, step: state.step, started_at })
    }
}

/// Requests of both versions in the same period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VersionCounts {
    pub stable: TrafficCounts,
    pub canary: TrafficCounts,
}

#[derive(Debug, Default)]
pub(super) struct CanaryRecord {
    step: Option<StepId>,
    by_node: HashMap<IdBuf<Node>, VersionCounts>,
}

impl CanaryRecord {
    /// Adds a report entry to the current step, and discards the counts of an earlier one.
    pub(super) fn add(&mut self, service: &Service, node_id: &Id<Node>, entry: &HttpTraffic) {
        let step = StepId::of(service);
        if self.step != step {
            *self = CanaryRecord { step, ..CanaryRecord::default() };
        }

        // A version between the stable and the current one is a superseded canary. Its late reports
        // count for neither, so that they do not make the stable version look worse.
        let is_stable = entry.spec_version <= service.previous_spec_version;
        let is_canary = entry.spec_version == service.spec_version;
        // Until the canary receives traffic, only the stable version has requests. Counting those
        // would compare the versions in different periods.
        let is_split = service.canary.as_ref().is_some_and(|state| state.percent > 0);
        if step.is_none() || !is_split || !(is_canary || is_stable) {
            return;
        }

        let node = self.by_node.entry(node_id.to_owned()).or_default();
        let counts = if is_canary { &mut node.canary } else { &mut node.stable };
        if counts.requests < MAX_REQUESTS {
            *counts = counts.saturating_add(&TrafficCounts::from_report(entry));
        }
    }

    /// Returns the counts of each node that has reported requests in `step`.
    pub(super) fn counts(&self, step: StepId) -> Vec<VersionCounts> {
        if self.step == Some(step) { self.by_node.values().copied().collect() } else { Vec::new() }
    }
}
