//! Node resources that a task consumes: reservations and host-mode ports. Resource limits are
//! ignored.

use std::collections::VecDeque;
use std::sync::Arc;

use swarm_api::id::{ArcId, Id};
use swarm_api::{PortConfig, PublishMode, Resources, Service, Task, TaskSpec};

/// Number of reservations that later tasks can share. The tasks of several services are interleaved
/// in a commit.
const MAX_RECENT: usize = 16;

/// Reservations and host-mode ports of one task.
#[derive(Clone, Debug, PartialEq)]
pub struct Reservation {
    pub(crate) service_id: ArcId<Service>,
    /// Empty unless the reservation belongs to a stored task.
    pub(crate) service_name: String,
    pub(crate) nano_cpus: i64,
    pub(crate) memory_bytes: i64,
    /// Generic resources as kind and count. Named resources are also requested by count.
    pub(crate) generic: Vec<(String, i64)>,
    /// Protocol and published port of each host-mode port, excluding dynamically assigned ports.
    pub(crate) host_ports: Vec<(i32, u32)>,
}

impl Reservation {
    /// Computes the reservation of a task of `service_id` from its spec and published ports.
    pub fn new(service_id: &Id<Service>, spec: &TaskSpec, ports: &[PortConfig]) -> Reservation {
        let reserved =
            spec.resources.as_ref().and_then(|resources| resources.reservations.as_ref());
        Reservation {
            service_id: service_id.into(),
            service_name: String::new(),
            nano_cpus: reserved.map_or(0, |r| r.nano_cpus),
            memory_bytes: reserved.map_or(0, |r| r.memory_bytes),
            generic: reserved.map(generic_counts).unwrap_or_default(),
            host_ports: ports
                .iter()
                .filter(|p| p.mode() == PublishMode::Host && p.published != 0)
                .map(|p| (p.protocol, p.published))
                .collect(),
        }
    }

    /// Computes the reservation of a stored task.
    pub fn from_task(task: &Task) -> Reservation {
        let ports = task.endpoint.as_ref().map_or(&[][..], |e| &e.ports);
        let reservation = match &task.spec {
            Some(spec) => Reservation::new(task.service_id(), spec, ports),
            None => Reservation::new(task.service_id(), &TaskSpec::default(), &[]),
        };

        let service_name = task.service_annotations.as_ref().map(|a| a.name.clone());
        Reservation { service_name: service_name.unwrap_or_default(), ..reservation }
    }
}

/// The latest distinct reservations, so that the tasks of a service share one allocation.
#[derive(Clone, Debug, Default)]
pub(crate) struct RecentReservations(VecDeque<Arc<Reservation>>);

/// Always equal: the cache must not affect comparisons of cluster views.
impl PartialEq for RecentReservations {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl RecentReservations {
    /// Returns the reservation of a stored task.
    pub(crate) fn for_task(&mut self, task: &Task) -> Arc<Reservation> {
        let reservation = Reservation::from_task(task);
        if let Some(recent) = self.0.iter().find(|recent| ***recent == reservation) {
            return Arc::clone(recent);
        }

        let reservation = Arc::new(reservation);
        self.0.truncate(MAX_RECENT - 1);
        self.0.push_front(Arc::clone(&reservation));
        reservation
    }
}

/// Returns the count of each generic resource kind, whether discrete or named.
pub(crate) fn generic_counts(resources: &Resources) -> Vec<(String, i64)> {
    let mut counts = Vec::new();
    for resource in &resources.generic {
        let named = i64::try_from(resource.names.len()).unwrap_or(i64::MAX);
        counts.push((resource.kind.clone(), named.max(resource.count)));
    }
    counts
}
