//! The node loss policy `rebuild`, for applications that replicate their data themselves. A replica
//! whose node is lost starts on another node with an empty volume, which the other replicas fill.
//!
//! The volume is given up only while most replicas run. If several nodes fail together, their replicas
//! wait, because empty ones would outvote the data or replace it.

use std::time::Duration;

use swarm_api::id::IdBuf;
use swarm_api::time::UnixTime;
use swarm_api::{Service, Volume};
use swarm_spec::volume::claim::{self, Claim};
use swarm_spec::volume::policy::{self, NodeLoss};

use super::binding::sharing_services;
use super::planned_absence;
use crate::orchestrate::clock_skew::timeout_start;
use crate::pass::Pass;
use crate::pass::wake::WakeupTime;
use crate::slot::serving::{SlotAvailability, slot_availability};
use crate::slot::{replicas, tasks_by_slot};

/// Time for which a node can be down and keep its replica. A reboot is cheaper than a full copy.
const DELAY: Duration = Duration::from_secs(5 * 60);

/// Returns whether a task of `service` may start without the current copy of the claimed volume.
pub(crate) fn is_due(pass: &Pass<'_>, service: &Service, claim: &Claim<'_>) -> bool {
    let volume = pass.volume_by_name(&claim.name).filter(|_| has_policy(claim));
    volume.is_some_and(|volume| is_lost(pass, volume, &mut WakeupTime::default()))
        && has_majority(pass, service)
}

/// Abandons the current copy, which is retained like any outdated one.
pub(crate) fn abandon(pass: &mut Pass<'_>, claim: &Claim<'_>) {
    let Some(mut volume) = pass.volume_by_name(&claim.name).cloned() else { return };
    volume.abandon(pass.now);
    pass.put_volume(volume);
}

/// Returns the services that may rebuild the volume now, and requests a wake-up if they must wait.
pub(super) fn waiting_services(
    pass: &Pass<'_>,
    volume: &Volume,
    wakeup: &mut WakeupTime,
) -> Vec<IdBuf<Service>> {
    if pass.owner_of(volume).is_some_and(|owner| !owner.is_down()) {
        return Vec::new();
    }

    let services: Vec<IdBuf<Service>> = sharing_services(pass, volume)
        .filter(|service| claim::first_slot_claims(service).iter().any(has_policy))
        .map(|service| service.id().to_owned())
        .collect();
    if !services.is_empty() && is_lost(pass, volume, wakeup) { services } else { Vec::new() }
}

fn has_policy(claim: &Claim<'_>) -> bool {
    claim.is_stateful() && policy::node_loss(&claim.mount.volume_labels) == Ok(NodeLoss::Rebuild)
}

/// Returns whether the volume's node was removed, or has been down for [`DELAY`] without notice.
fn is_lost(pass: &Pass<'_>, volume: &Volume, wakeup: &mut WakeupTime) -> bool {
    if volume.node_id().is_none() || volume.operation.is_some() || volume.is_in_doubt() {
        return false;
    }
    let Some(owner) = pass.owner_of(volume) else { return true };
    if !owner.is_down()
        || owner.is_in_maintenance()
        || planned_absence::find(pass, volume, wakeup).is_some()
    {
        return false;
    }

    let Some(since) = owner.status.as_ref().and_then(|status| status.since) else { return false };
    let deadline = timeout_start(pass, UnixTime::from(since)) + DELAY;
    if deadline > pass.now {
        wakeup.request_at(deadline);
    }
    deadline <= pass.now
}

fn has_majority(pass: &Pass<'_>, service: &Service) -> bool {
    let mut serving = 0;
    for (slot, tasks) in tasks_by_slot(pass, service.id()) {
        let is_serving = slot_availability(pass, service, &tasks) == SlotAvailability::Serving;
        serving += u64::from(is_serving && !slot.canary);
    }
    serving > replicas(service) / 2
}
