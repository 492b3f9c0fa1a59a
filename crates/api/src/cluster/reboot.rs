//! The stored state of a rolling reboot. See `docs/design/upgrades.md`.

use crate::cluster::feature_gate::Gate;
use crate::cluster::version::MinorVersion;
use crate::generated::{ClusterReboot, Object, UpgradeState, object};

/// A leader of version 0.1 would forget the reboot, and leave its node drained.
pub const GATE: Gate = Gate {
    name: "'swarmctl cluster reboot'",
    since: MinorVersion::FIRST.next(),
    fields: &["Cluster.reboot"],
    count_uses,
};

fn count_uses(stored: &Object) -> usize {
    let Some(object::Object::Cluster(cluster)) = &stored.object else { return 0 };
    cluster.reboot.iter().count()
}

impl ClusterReboot {
    pub fn is_running(&self) -> bool {
        self.state() == UpgradeState::Running
    }

    /// Returns the IDs of the nodes that are not done, starting with the current one.
    pub fn remaining_ids(&self) -> &[String] {
        self.node_ids.get(self.done_count as usize..).unwrap_or_default()
    }
}
