//! Logs and counts the repairs on this node since its daemon was started.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use swarm_overlay_net::{Repair, summary};

/// The kind under which repairs of containers' resolvers are counted.
const RESOLVER: &str = "resolver";

/// The numbers of repairs by kind. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Repairs(Arc<Mutex<BTreeMap<&'static str, u64>>>);

impl Repairs {
    /// Logs and counts a repair of the networks.
    pub fn record(&self, repair: &Repair) {
        let location = &repair.resource;
        match &repair.outcome {
            Ok(changes) => {
                let details = summary(changes);
                tracing::warn!("repaired what somebody else had changed: {location}: {details}");
                changes.iter().for_each(|change| self.increment(change.kind.name()));
            }
            Err(error) => tracing::warn!("could not repair {location}, trying again soon: {error}"),
        }
    }

    /// Logs and counts a resolver that somebody else had ended.
    pub fn record_resolver(&self, scope: &str) {
        tracing::warn!("repaired what somebody else had changed: resolver {scope}");
        self.increment(RESOLVER);
    }

    /// Repairs by kind.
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
        let repairs = Repairs::default();
        let change = |name: &str| Change { kind: ObjectKind::Route, name: name.into() };
        let changes = vec![change("10.0.0.1/32"), change("10.0.0.2/32")];
        repairs.record(&Repair { resource: "network web".into(), outcome: Ok(changes) });
        let error = swarm_overlay_net::NetError::UnknownNetwork("web".into());
        repairs.record(&Repair { resource: "network web".into(), outcome: Err(error) });
        assert_eq!(repairs.counts(), BTreeMap::from([("route".to_owned(), 2)]));
    }
}
