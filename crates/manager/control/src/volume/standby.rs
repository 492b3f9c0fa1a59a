//! Standby copies: the failover that a user requests, and their problems.

use std::time::Duration;

use swarm_access::error::ApiError;
use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::time::{UnixTime, to_std_or};
use swarm_api::{Node, Standby, Volume, VolumeOperation, VolumeOperationKind, duration};
use swarm_orchestrator::volume::failover::{check_fencing, standby_copy};
use swarm_problem::{Check, Kind, Object, Report, Severity};
use swarm_raft_store::{Transaction, View};
use swarm_rpc::{FailoverVolumeRequest, VolumeOperationResponse};

use super::{lookup, operation};
use crate::context::ControlContext;

const STANDBY_OUTDATED: Kind = Kind::new(
    "standby-outdated",
    Severity::Warning,
    "The standby copy of a volume cannot be updated or used, or is older than its max-loss.",
);
const VOLUME_FAILED_OVER: Kind = Kind::new(
    "volume-failed-over",
    Severity::Warning,
    "A volume has failed over, and its previous copy has writes that the current one lacks.",
);

/// Starts a failover to the standby copy.
pub async fn fail_over(
    context: &ControlContext,
    request: FailoverVolumeRequest,
) -> Result<VolumeOperationResponse, ApiError> {
    let operation_id = operation::new_id(context);
    context.write_idempotent(|tx| start(context, tx, &request, &operation_id)).await?;
    operation::respond(context, &operation_id, &request.volume)
}

fn start(
    context: &ControlContext,
    tx: &mut Transaction,
    request: &FailoverVolumeRequest,
    operation_id: &str,
) -> Result<(), ApiError> {
    let view = tx.view().clone();
    let now = context.clock.now();
    let volume = lookup::managed(context, &view, &request.volume)?;
    let name = volume.name();

    let standby = standby_copy(&view, &volume).map_err(|obstacle| {
        ApiError::Conflict(format!("volume {name} cannot fail over: {obstacle}"))
    })?;
    if !request.force {
        check_is_safe(&view, &volume, standby)?;
    }

    let node_id = Id::new(&standby.node_id);
    let operation = VolumeOperation {
        reason: format!("at most {} of writes are lost", format_age(age(standby, now))),
        ..operation::new(operation_id, VolumeOperationKind::Failover, node_id, now)
    };
    operation::start(tx, volume, operation, now)
}

/// Fails if the failover would lose writes without need, or could leave a second writer.
fn check_is_safe(view: &View, volume: &Volume, standby: &Standby) -> Result<(), ApiError> {
    let name = volume.name();
    if operation::copy_node(view, volume).is_ok() {
        return Err(ApiError::Conflict(format!(
            "volume {name} is available on node {}: 'swarmctl volume move {name} {}' loses \
             nothing; to fail over anyway, use --force",
            volume.hostname, standby.hostname
        )));
    }

    check_fencing(view, volume).map_err(|obstacle| {
        ApiError::Conflict(format!("{obstacle}: turn the node off, and then use --force"))
    })
}

/// Returns the age of the copy, or zero if there is none.
fn age(standby: &Standby, now: UnixTime) -> Duration {
    now.saturating_duration_since(standby.captured_at.as_ref().map_or(now, UnixTime::from))
}

fn format_age(age: Duration) -> String {
    duration::format(Duration::from_secs(age.as_secs() + 1))
}

/// Reports standby copies that do not protect their volume, and the copies that failovers have left.
pub struct StandbyCopies;

impl Check<View> for StandbyCopies {
    fn kinds(&self) -> &'static [Kind] {
        &[STANDBY_OUTDATED, VOLUME_FAILED_OVER]
    }

    fn check(&self, view: &View, now: UnixTime, report: &mut Report) {
        for volume in view.all::<Volume>() {
            let name = volume.name();
            if let Some(cause) = volume.standby.as_deref().and_then(|s| defect(view, s, now)) {
                let remedy = "resolve the cause, and check the age in 'swarmctl volume ls'";
                report.add(&STANDBY_OUTDATED, Object::of(volume), cause, remedy);
            }

            let mut kept = volume.retained.iter().filter(|copy| copy.is_kept && !copy.expired);
            if let Some(node) = kept.find_map(|copy| view.get::<Node>(copy.node_id())) {
                let cause = format!("node {} has the copy from before a failover", node.hostname());
                let remedy = format!(
                    "find it with 'swarmctl volume copies {name}', and run 'swarmctl volume \
                     discard {name} COPY' once its last writes are not needed"
                );
                report.add(&VOLUME_FAILED_OVER, Object::of(volume), cause, remedy);
            }
        }
    }
}

/// Returns the reason that the standby copy does not protect its volume.
fn defect(view: &View, standby: &Standby, now: UnixTime) -> Option<String> {
    if view.get::<Node>(Id::new(&standby.node_id)).is_some_and(Node::is_down) {
        return Some(format!("its standby node {} is down", standby.hostname));
    }
    if !standby.error.is_empty() {
        return Some(standby.error.clone());
    }

    // A first pass that takes too long counts too.
    let first_pass = standby.pass.as_ref().and_then(|pass| pass.started_at);
    let since = UnixTime::from(standby.captured_at.or(first_pass)?);
    let max_loss = to_std_or(standby.max_loss.as_ref(), Duration::MAX);
    if now.saturating_duration_since(since) <= max_loss {
        return None;
    }
    Some(format!("no pass has completed within its max-loss of {}", duration::format(max_loss)))
}
