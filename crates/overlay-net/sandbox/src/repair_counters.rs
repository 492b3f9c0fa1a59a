//! Logs and counts the network repairs since the daemon started.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use swarm_overlay_net::{Repair, summarize_changes};

/// Counter key for repairs of container resolvers.
const RESOLVER: &str = "resolver";

/// Repair counters by kind.
#[derive(Debug, Default)]
pub(crate) struct RepairCounters(Mutex<BTreeMap<&'static str, u64>>);

impl RepairCounters {
    /// Logs and counts a network repair.
    pub fn record(&self, repair: &Repair) {
        let location = &repair.resource;
        match &repair.outcome {
            Ok(changes) => {
                let details = summarize_changes(changes);
                tracing::warn!("repaired external change: {location}: {details}");
                for change in changes {
                    self.increment(change.kind.name());
                }
            }
            Err(error) => tracing::warn!("failed to repair {location}; retrying: {error}"),
        }
    }

    /// Logs and counts the repair of a resolver that was stopped externally.
    pub fn record_resolver(&self, scope: &str) {
        tracing::warn!("repaired external change: resolver {scope}");
        self.increment(RESOLVER);
    }

    /// Returns the number of repairs by kind.
    pub fn counts(&self) -> BTreeMap<String, u64> {
        self.0.lock().iter().map(|(kind, count)| ((*kind).to_owned(), *count)).collect()
    }

    fn increment(&self, kind: &'static str) {
        *self.0.lock().entry(kind).or_default() += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_overlay_net::{Change, ObjectKind};

    #[test]
    fn counts_changes_by_kind_and_ignores_failures() {
        let repairs = RepairCounters::default();
        let change = |name: &str| Change { kind: ObjectKind::Route, name: name.into() };
        let changes = vec![change("10.0.0.1/32"), change("10.0.0.2/32")];
        repairs.record(&Repair { resource: "network web".into(), outcome: Ok(changes) });
        let error = swarm_overlay_net::NetError::UnknownNetwork("web".into());
        repairs.record(&Repair { resource: "network web".into(), outcome: Err(error) });
        assert_eq!(repairs.counts(), BTreeMap::from([("route".to_owned(), 2)]));
    }
}
