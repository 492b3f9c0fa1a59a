//! Standby copies: the failover that a user requests, and their problems.

use std::time::Duration;

use swarm_access::error::ApiError;
use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::text::duration;
use swarm_api::time::{UnixTime, to_std_or};
use swarm_api::{Node, Standby, Volume, VolumeOperation, VolumeOperationKind, VolumePhase};
use swarm_orchestrator::volume::failover::{
    check_fencing, describe_loss, failed_attempt, standby_copy,
};
use swarm_problem::{Check, Kind, Object, Report, Severity};
use swarm_raft_store::{Transaction, View};
use swarm_rpc::{FailoverVolumeRequest, VolumeOperationResponse};

use super::{lookup, operation};
use crate::context::ControlContext;

pub(crate) const STANDBY_OUTDATED: Kind = Kind::new(
    "standby-outdated",
    Severity::Warning,
    "The standby copy of a volume is older than its max-loss, or cannot be created.",
);
pub(crate) const STANDBY_FAILING: Kind = Kind::new(
    "standby-failing",
    Severity::Warning,
    "The standby copy of a volume cannot be updated or used, but is still within its max-loss.",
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
    // Only the user can know that an unreachable node is off, or want a rehearsal.
    if !request.force {
        check_is_safe(&view, &volume, standby)?;
    }

    let node_id = Id::new(&standby.node_id);
    let operation = VolumeOperation {
        reason: describe_loss(&volume, age(standby, now)),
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

/// Reports standby copies that do not protect their volume, and the copies that failovers have left.
pub struct StandbyCopies;

impl Check<View> for StandbyCopies {
    fn kinds(&self) -> &'static [Kind] {
        &[STANDBY_OUTDATED, STANDBY_FAILING, VOLUME_FAILED_OVER]
    }

    fn check(&self, view: &View, now: UnixTime, report: &mut Report) {
        for volume in view.all::<Volume>() {
            if let Some((kind, cause)) = problem(view, volume, now) {
                let remedy = "resolve the cause, and check the age in 'swarmctl volume ls'";
                report.add(kind, Object::of(volume), cause, remedy);
            }

            check_kept_copies(view, volume, report);
        }
    }
}

/// Reports all copies that have writes which the current copy lacks, as one problem.
fn check_kept_copies(view: &View, volume: &Volume, report: &mut Report) {
    let mut hosts = Vec::new();
    let mut latest_generation = 0;
    for copy in &volume.retained {
        let is_earlier = copy.generation < volume.generation;
        if is_earlier
            && copy.is_kept
            && !copy.expired
            && let Some(node) = view.get::<Node>(copy.node_id())
        {
            hosts.push(node.trusted_name());
            latest_generation = copy.generation;
        }
    }

    let mut cause = match hosts[..] {
        [] => return,
        [host] => {
            format!(
                "node {host} has a copy that may have writes that a failover or revert has lost"
            )
        }
        _ => format!(
            "{} copies, on the nodes {}, may each have writes that a failover or revert has lost",
            hosts.len(),
            hosts.join(", ")
        ),
    };
    let last = volume.history.iter().rfind(|operation| {
        operation.kind().creates_generation() && operation.phase() == VolumePhase::Succeeded
    });
    if let Some(failover) = last.filter(|last| last.kind() == VolumeOperationKind::Failover) {
        cause += &format!("; it has failed over to node {}: {}", volume.hostname, failover.reason);
    }

    let name = volume.name();
    let remedy = format!(
        "see 'swarmctl volume copy ls {name}'; run 'swarmctl volume copy rm {name} COPY' for each \
         kept copy whose last writes are not needed, or \
         'swarmctl volume copy promote {name} COPY' to \
         return to a copy on a node that you trust"
    );
    // The latest copy identifies the failover, so that each one is notified.
    report
        .add(&VOLUME_FAILED_OVER, Object::of(volume), cause, remedy)
        .occurrence(latest_generation);
}

/// Returns the kind and the cause of the problem of the volume's standby copy, if it has one.
pub(super) fn problem(
    view: &View,
    volume: &Volume,
    now: UnixTime,
) -> Option<(&'static Kind, String)> {
    let standby = volume.standby.as_deref()?;
    let failure = match failed_attempt(volume) {
        // The recorded time of the copy is misleading if the node no longer has that copy.
        Some(attempt) => Some(format!("the last failover failed: {}", attempt.error)),
        None => failure(view, standby),
    };

    // A first refresh that takes too long counts too.
    let first_refresh = standby.refresh.as_ref().and_then(|refresh| refresh.started_at);
    let max_loss = to_std_or(standby.max_loss.as_ref(), Duration::MAX);
    let since = standby.captured_at.or(first_refresh).map(UnixTime::from);
    let is_old = since.is_some_and(|since| now.saturating_duration_since(since) > max_loss);
    if is_old && !volume.has_up_to_date_standby() {
        let limit = duration::format(max_loss);
        let detail = failure.map(|failure| format!(": {failure}")).unwrap_or_default();
        let cause = format!("no refresh has completed within its max-loss of {limit}{detail}");
        return Some((&STANDBY_OUTDATED, cause));
    }

    // Without any copy, the volume is unprotected from the first failure on.
    let kind = if standby.captured_at.is_some() { &STANDBY_FAILING } else { &STANDBY_OUTDATED };
    Some((kind, failure?))
}

/// Returns the reason that the copy is not being updated, or that no failover starts.
fn failure(view: &View, standby: &Standby) -> Option<String> {
    if view.get::<Node>(Id::new(&standby.node_id)).is_some_and(Node::is_down) {
        return Some(format!("its standby node {} is down", standby.hostname));
    }
    if standby.error.is_empty() { None } else { Some(standby.error.clone()) }
}

#[cfg(test)]
mod tests {
    use swarm_api::time::to_proto;
    use swarm_api::{NodeState, RetainedCopy};
    use swarm_orchestrator::testing::World;

    use super::*;

    #[test]
    fn every_kept_copy_is_reported() {
        let world = World::new(&["a", "b", "c"]);
        let kept = |node: &str, generation| RetainedCopy {
            is_kept: true,
            ..RetainedCopy::new(node.into(), generation, world.now)
        };
        let retained = vec![kept("a", 1), kept("b", 4), kept("c", 7)];
        world.create(Volume { id: "data".into(), generation: 10, retained, ..Volume::default() });

        let problems = StandbyCopies.problems(&world.store.view(), world.now);
        assert_eq!(problems.len(), 1);
        assert!(problems[0].cause.starts_with("3 copies, on the nodes a, b, c,"), "{problems:?}");
    }

    #[test]
    fn lost_standby_node_is_notified_once_the_copy_exceeds_its_max_loss() {
        let world = World::new(&["a", "b"]);
        let standby = Standby {
            node_id: "b".into(),
            hostname: "b".into(),
            captured_at: Some(world.now.into()),
            max_loss: Some(to_proto(Duration::from_secs(60))),
            ..Standby::default()
        };
        let volume = Volume { standby: Some(Box::new(standby)), ..Volume::default() };
        let after = |seconds| {
            let now = world.now + Duration::from_secs(seconds);
            problem(&world.store.view(), &volume, now).map(|(kind, cause)| (kind.code, cause))
        };
        assert_eq!(after(60), None);
        assert_eq!(after(61).unwrap().0, STANDBY_OUTDATED.code);

        world.set_node_state("b", NodeState::NodeDown);
        assert_eq!(
            after(60),
            Some((STANDBY_FAILING.code, "its standby node b is down".to_owned()))
        );
        assert!(after(61).unwrap().1.ends_with(": its standby node b is down"));
    }
}
