//! The node's responses to the managers' requests about the trust policy.

use std::time::Duration;

use futures::{StreamExt, stream};
use swarm_api::TrustMode;
use swarm_engine::spec::Owner;
use swarm_engine::{ContainerState, Engine, Phase};
use swarm_image::AdmissionOptions;
use swarm_rpc::workload_violation::Kind;
use swarm_rpc::{ListTrustViolationsResponse, WorkloadViolation};
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};
use tonic::Status;

use crate::session_state::SessionState;

/// Maximum time to wait for a version of the policy.
const POLICY_TIMEOUT: Duration = Duration::from_secs(10);
/// Time to check all containers, which may involve their registries.
const CHECK_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum number of containers that are checked concurrently.
const MAX_CONCURRENT_CHECKS: usize = 8;
/// Number of violations after which the remaining containers are reported as unchecked.
const MAX_VIOLATIONS: usize = 256;

/// Waits until the session has delivered this version of the policy, or a later one.
pub(super) async fn await_policy(
    mut session: watch::Receiver<SessionState>,
    version: u64,
) -> Result<(), Status> {
    let is_current = |state: &SessionState| {
        let policy = state.message.as_ref().and_then(|message| message.trust_policy.as_ref());
        policy.is_some_and(|policy| policy.version >= version)
    };
    let received = async { session.wait_for(is_current).await.is_ok() };
    match timeout(POLICY_TIMEOUT, received).await {
        Ok(true) => Ok(()),
        _ => Err(Status::unavailable("the node has not received the policy")),
    }
}

/// Checks the running standalone containers.
pub(super) async fn list_violations(engine: &Engine) -> ListTrustViolationsResponse {
    let deadline = Instant::now() + CHECK_TIMEOUT;
    let mut containers = engine.list();
    containers
        .retain(|container| container.owner() == Owner::User && container.phase == Phase::Running);

    let checks: Vec<_> =
        containers.into_iter().map(|container| check(engine, container, deadline)).collect();
    let mut results = stream::iter(checks).buffer_unordered(MAX_CONCURRENT_CHECKS);

    let mut response = ListTrustViolationsResponse::default();
    while let Some(result) = results.next().await {
        // `unchecked` counts every container about which the response says nothing reliable.
        let Some(violations) = result else {
            response.unchecked += 1;
            continue;
        };

        if response.violations.len() < MAX_VIOLATIONS {
            response.violations.extend(violations);
        } else if !violations.is_empty() {
            // The response is full, and the container must not appear to be compliant.
            response.unchecked += 1;
        }
    }
    response
}

/// Returns the violations of a container, or `None` if it could not be checked.
async fn check(
    engine: &Engine,
    container: ContainerState,
    deadline: Instant,
) -> Option<Vec<WorkloadViolation>> {
    let options = AdmissionOptions::default();
    let found = timeout_at(deadline, engine.find_violations(&container, &options)).await;
    let Ok(Ok(found)) = found else { return None };

    let mut violations = Vec::new();
    for (image, violation) in found {
        let mode = if violation.is_enforced { TrustMode::Enforce } else { TrustMode::Warn };
        violations.push(WorkloadViolation {
            kind: Kind::Container.into(),
            name: container.name.clone(),
            node: String::new(),
            image,
            rule: violation.rule,
            mode: mode.into(),
            problem: violation.problem,
            message: violation.message,
        });
    }
    Some(violations)
}
