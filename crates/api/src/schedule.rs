//! The time limit of a scheduled job's runs.

use std::time::Duration;

use crate::feature_gate::Gate;
use crate::generated::{Object, Schedule, Service, ServiceSpec, object};
use crate::time::to_std;
use crate::version::MinorVersion;

/// An older manager would drop the limit, and let a run hang.
pub const GATE: Gate = Gate {
    name: "a time limit for a scheduled job",
    since: MinorVersion::FIRST.next(),
    fields: &["Schedule.timeout"],
    count_uses,
};

fn count_uses(stored: &Object) -> usize {
    match &stored.object {
        Some(object::Object::Service(service)) => count_limits(specs_of(service)),
        Some(object::Object::StackManifest(manifest)) => {
            count_limits(manifest.services.iter().flat_map(specs_of))
        }
        Some(object::Object::StackMigration(migration)) => {
            count_limits(migration.services.iter().flat_map(|service| &service.spec))
        }
        Some(object::Object::Cluster(cluster)) => {
            let registries = cluster.keys.iter().flat_map(|keys| keys.registries.values());
            count_limits(registries.flat_map(|registry| &registry.spec))
        }
        _ => 0,
    }
}

fn specs_of(service: &Service) -> impl Iterator<Item = &ServiceSpec> {
    let history = service.history.iter().flat_map(|revision| &revision.spec);
    service.spec.iter().chain(&service.previous_spec).chain(history)
}

fn count_limits<'a>(specs: impl Iterator<Item = &'a ServiceSpec>) -> usize {
    specs.flat_map(|spec| &spec.schedule).filter(|schedule| schedule.timeout.is_some()).count()
}

impl Schedule {
    /// Returns the time after which a run is stopped, if there is a limit.
    pub fn time_limit(&self) -> Option<Duration> {
        self.timeout.as_ref().map(to_std).filter(|limit| !limit.is_zero())
    }
}
