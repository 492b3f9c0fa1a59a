//! Finds the changes after which the replicas of one service would share a managed volume, although
//! nobody has chosen that.
//!
//! Example: `db` has one replica and the volume `data`. After `service scale db=2`, both replicas
//! would run on the node of `data`, and two PostgreSQL servers would corrupt the same files. Docker
//! would have given the second replica an empty volume on another node.
//!
//! The write path rejects such a change, and an automatic rollback pauses instead of making it.

use std::collections::BTreeSet;

use swarm_api::mount::Sharing;
use swarm_api::object::Stored;
use swarm_api::{Node, Service, Volume};
use swarm_raft_store::View;
use swarm_spec::volume::claim::{self, Claim};

use crate::meets_constraints;

/// A service whose replicas need a decision about a managed volume.
#[derive(Debug)]
pub struct Conflict<'a> {
    pub service: &'a Service,
    pub claim: Claim<'a>,
    /// Number of tasks that the service can run at the same time.
    pub replicas: u64,
}

impl Conflict<'_> {
    /// Returns whether Docker would run all replicas on one node too, because the service can use
    /// no other node. The change is then accepted with a warning.
    pub fn has_one_node(&self, view: &View) -> bool {
        let Some(spec) = self.service.task_spec() else { return false };
        view.all::<Node>().filter(|node| meets_constraints(node, spec)).nth(1).is_none()
    }

    /// Returns whether `max_replicas_per_node` keeps some replicas off the volume's node.
    pub fn exceeds_node_limit(&self) -> bool {
        let placement = self.service.task_spec().and_then(|spec| spec.placement.as_ref());
        let limit = placement.map_or(0, |placement| placement.max_replicas);
        limit != 0 && self.replicas > limit
    }

    /// Returns whether several replicas would write to the volume without the user's consent.
    pub fn has_unconfirmed_writers(&self) -> bool {
        !self.claim.mount.read_only && Sharing::of(self.claim.mount).is_none()
    }

    /// Describes the conflict in one line.
    pub fn summary(&self) -> String {
        let Self { service, claim, replicas } = self;
        let service = service.spec_name();
        let volume = &claim.name;

        if self.has_unconfirmed_writers() {
            format!("{replicas} replicas of service {service} would write to the volume {volume}")
        } else {
            format!(
                "{replicas} replicas of service {service} need the node of the volume {volume}, \
                 but max_replicas_per_node allows fewer"
            )
        }
    }
}

/// Returns the conflicts that the state `after` has, and the state `before` does not have.
pub fn new_conflicts<'a>(before: &View, after: &'a View) -> Vec<Conflict<'a>> {
    let services: Vec<&Service> = after.all::<Service>().collect();
    added_conflicts(before, after, &services)
}

/// Returns a conflict that would appear if `changed` replaced its stored version.
pub(crate) fn conflict_of_change(view: &View, changed: &Service) -> Option<String> {
    let mut services: Vec<&Service> = view.all::<Service>().collect();
    services.retain(|service| service.id != changed.id);
    services.push(changed);

    let conflicts = added_conflicts(view, view, &services);
    conflicts.iter().find(|conflict| !conflict.has_one_node(view)).map(Conflict::summary)
}

/// `services` are those of the state after the change, and `after` has its volumes and nodes.
fn added_conflicts<'a>(before: &View, after: &View, services: &[&'a Service]) -> Vec<Conflict<'a>> {
    let old_services: Vec<&Service> = before.all::<Service>().collect();
    let mut managed = managed_names(before, &old_services);
    let old_conflicts = conflicts(&old_services, &managed);

    // The earlier names still count. The orchestrator may be creating one of these volumes right
    // now, from the state before the change.
    managed.extend(managed_names(after, services));

    let mut new_conflicts = conflicts(services, &managed);
    new_conflicts.retain(|new| {
        let is_same = |old: &Conflict<'_>| {
            old.service.id == new.service.id
                && old.claim.name == new.claim.name
                && (old.has_unconfirmed_writers() || !new.has_unconfirmed_writers())
        };
        !old_conflicts.iter().any(is_same)
    });
    new_conflicts
}

fn conflicts<'a>(services: &[&'a Service], managed: &BTreeSet<String>) -> Vec<Conflict<'a>> {
    let mut conflicts = Vec::new();
    for &service in services {
        let Some(replicas) = claim::max_tasks(service).filter(|count| *count > 1) else { continue };

        for claim in claim::first_slot_claims(service) {
            if claim.is_exclusive || !managed.contains(&claim.name) {
                continue;
            }

            let conflict = Conflict { service, claim, replicas };
            if conflict.has_unconfirmed_writers() || conflict.exceeds_node_limit() {
                conflicts.push(conflict);
            }
        }
    }
    conflicts
}

/// Returns the names of the volumes that are managed, or that will be once the tasks of `services`
/// are scheduled.
fn managed_names(view: &View, services: &[&Service]) -> BTreeSet<String> {
    // For example, an admin has created the volume on each node as an NFS share.
    let local_volumes = view.all::<Node>().flat_map(|node| &node.volumes);
    let external: BTreeSet<&String> =
        local_volumes.filter(|volume| volume.external).map(|volume| &volume.name).collect();

    let mut names: BTreeSet<String> =
        view.all::<Volume>().map(|volume| volume.name().to_owned()).collect();
    for service in services.iter().filter(|service| claim::max_tasks(service) != Some(0)) {
        for claim in claim::first_slot_claims(service) {
            if claim.is_stateful() && !external.contains(&claim.name) {
                names.insert(claim.name);
            }
        }
    }
    names
}
