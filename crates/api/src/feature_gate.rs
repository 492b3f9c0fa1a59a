//! Feature gates for stored fields that were added after the first release.
//!
//! An older swarmd silently drops unknown fields: a manager when it replicates the object, and a
//! worker when it runs the task. The store therefore rejects an object that uses a gated field until
//! the cluster version has reached the gate. No node is older than the cluster version.

use crate::generated::Object;
use crate::version::MinorVersion;

/// The gates of this release. A test compares the schema with that of the last release, and fails
/// for each new stored field that has neither a gate nor an exemption.
pub const GATES: &[Gate] = &[];

/// A feature that older versions do not support.
pub struct Gate {
    /// User-facing name, such as a flag.
    pub name: &'static str,
    /// The cluster version that opens the gate.
    pub since: MinorVersion,
    /// The fields that the feature adds, such as `ContainerSpec.image`.
    pub fields: &'static [&'static str],
    /// Returns whether an object of any kind has one of `fields`. A task spec, for example, occurs
    /// in services, tasks and stack manifests.
    pub is_used: fn(&Object) -> bool,
}

/// An object uses a feature that the cluster version does not allow yet.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{name} requires cluster version {since}, but the cluster has version {current}: upgrade all \
     nodes, and run 'swarmctl cluster upgrade finalize'"
)]
pub struct GateClosed {
    name: &'static str,
    since: MinorVersion,
    current: MinorVersion,
}

/// Fails if `object` uses one of `gates` that is closed. `cluster_version` is called only for an
/// object that uses a gate, because this runs for every write.
pub fn check(
    gates: &[Gate],
    object: &Object,
    cluster_version: impl Fn() -> MinorVersion,
) -> Result<(), GateClosed> {
    for gate in gates.iter().filter(|gate| (gate.is_used)(object)) {
        let current = cluster_version();
        if current < gate.since {
            return Err(GateClosed { name: gate.name, since: gate.since, current });
        }
    }
    Ok(())
}

/// A client that does not know a feature has replaced an object that used it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the update would remove {name}, which version {client} does not know: use swarmctl {since}"
)]
pub struct FeatureDropped {
    name: &'static str,
    since: MinorVersion,
    client: MinorVersion,
}

/// Fails if replacing `before` with `after` removes a feature that is newer than `client`. Clients
/// update an object by sending back what they have read, without the fields that they do not know.
pub fn check_retained(
    gates: &[Gate],
    before: &Object,
    after: &Object,
    client: MinorVersion,
) -> Result<(), FeatureDropped> {
    for gate in gates.iter().filter(|gate| gate.since > client) {
        if (gate.is_used)(before) && !(gate.is_used)(after) {
            return Err(FeatureDropped { name: gate.name, since: gate.since, client });
        }
    }
    Ok(())
}
