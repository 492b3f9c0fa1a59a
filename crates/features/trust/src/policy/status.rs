//! Lists the services and standalone containers that violate the trust policy.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::{StreamExt, stream};
use swarm_access::error::ApiError;
use swarm_api::image::trust::{Evaluator, Violation, ViolationReason};
use swarm_api::object::Stored;
use swarm_control::context::{ControlContext, stored_cluster};
use swarm_control::image_query::ImageQuery;
use swarm_raft_store::View;
use swarm_rpc::prelude::*;
use swarm_rpc::workload_violation::Kind;
use tokio::time::{Instant, timeout_at};

use super::nodes;
use crate::admission::Admission;

/// Time for all nodes to check their containers, and to verify the images whose stored evidence
/// does not satisfy the policy. A node responds after 15 seconds at the latest.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum number of images that are verified concurrently.
const MAX_CONCURRENCY: usize = 8;

/// Returns the violations, and warnings about the nodes that could not be checked.
pub async fn get(
    context: &ControlContext,
    admission: &Admission,
    _request: GetTrustStatusRequest,
) -> Result<GetTrustStatusResponse, ApiError> {
    get_within(context, admission, TIMEOUT).await
}

/// Like [`get`], but waits for nodes and registries for at most `timeout`.
pub(super) async fn get_within(
    context: &ControlContext,
    admission: &Admission,
    timeout: Duration,
) -> Result<GetTrustStatusResponse, ApiError> {
    let view = context.view().await?;
    let Some(evaluator) = stored_cluster(&view)?.trust_evaluator() else {
        return Ok(GetTrustStatusResponse::default());
    };
    let (mut status, verified) = tokio::join!(
        nodes::container_violations(context, timeout),
        verify(admission, evaluator, &view, timeout)
    );

    for service in view.all::<Service>() {
        let mut violations = admission.current_violations(&evaluator, service);

        // An image that has just been verified may no longer be a violation.
        let mut fresh = Vec::new();
        for Violation { image, .. } in &violations {
            if let Some(evidence) = verified.get(image) {
                fresh.push((image.clone(), evidence.clone()));
            }
        }
        if !fresh.is_empty() {
            let mut service = service.clone();
            service.image_evidence.extend(fresh);
            violations = admission.current_violations(&evaluator, &service);
        }

        status.violations.extend(violations.into_iter().map(|v| describe(service, v)));
    }

    status.violations.sort_by(|a, b| (a.kind, &a.name, &a.node).cmp(&(b.kind, &b.name, &b.node)));
    Ok(status)
}

/// Verifies the pinned images that may have been deployed before their rule was added, or signed
/// after their deployment. Images that cannot be verified in time are omitted.
async fn verify(
    admission: &Admission,
    evaluator: Evaluator<'_>,
    view: &View,
    timeout: Duration,
) -> BTreeMap<String, ImageEvidence> {
    use ViolationReason::{NotSigned, NotVerified, RepositoryNotSigned, Unresolved};

    let mut queries = BTreeMap::new();
    for service in view.all::<Service>() {
        for Violation { image, reason, .. } in evaluator.service_violations(service) {
            if matches!(reason, NotVerified | Unresolved | NotSigned { .. } | RepositoryNotSigned)
                && let Some(query) = ImageQuery::for_service(service, &image)
                && query.reference.digest.is_some()
            {
                queries.insert(image, query);
            }
        }
    }

    let deadline = Instant::now() + timeout;
    let mut lookups = Vec::new();
    for (image, query) in queries {
        lookups.push(async move {
            let evidence = timeout_at(deadline, admission.verify(&query, evaluator.policy));
            Some((image, evidence.await.ok()?))
        });
    }

    let results: Vec<_> = stream::iter(lookups).buffer_unordered(MAX_CONCURRENCY).collect().await;
    results.into_iter().flatten().collect()
}

fn describe(service: &Service, violation: Violation) -> WorkloadViolation {
    WorkloadViolation {
        kind: Kind::Service.into(),
        name: service.name().to_owned(),
        node: String::new(),
        mode: violation.mode.into(),
        problem: violation.problem(),
        message: violation.to_string(),
        rule: violation.prefix,
        image: violation.image,
    }
}
