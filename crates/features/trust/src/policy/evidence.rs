//! Evidence about single images: for `trust policy test`, and for workers, which cannot read the
//! cluster registry.

use std::time::Duration;

use swarm_access::error::ApiError;
use swarm_control::context::{ControlContext, stored_cluster};
use swarm_control::image_query::ImageQuery;
use swarm_control::operator;
use swarm_control::service::image_access::image_rule;
use swarm_reference::ImageRef;
use swarm_rpc::prelude::*;
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use crate::admission::Admission;
use crate::rpc::TrustService;

/// Maximum time for a test, which may include a scan. Shorter than the timeout of the client.
const TEST_TIMEOUT: Duration = Duration::from_secs(170);

/// Evaluates an image in the same way as a deployment by the caller.
pub async fn test(
    context: &ControlContext,
    admission: &Admission,
    request: TestTrustPolicyRequest,
) -> Result<TestTrustPolicyResponse, ApiError> {
    let view = context.view().await?;
    let reference = parse(&request.reference)?;
    let name = reference.familiar();

    let Some(evaluator) = stored_cluster(&view)?.trust_evaluator() else {
        return Ok(TestTrustPolicyResponse::default());
    };
    let Some(rule) = evaluator.rule_for(&name) else {
        return Ok(TestTrustPolicyResponse::default());
    };

    let access = match operator::restricted_client(context.client.as_ref()) {
        Some(operator) => image_rule(&view)?.access(operator, &reference),
        None => ImageAccess::Any,
    };
    let mut evidence = None;
    if rule.requires_evidence() {
        let query = ImageQuery { reference, auth: request.auth, access, stack: String::new() };
        let collect = Box::pin(admission.collect(&evaluator, &query, None));
        let Ok(collected) = timeout(TEST_TIMEOUT, collect).await else {
            return Err(ApiError::Conflict(format!("the scan of {name} is still running: retry")));
        };
        evidence = Some(collected);
    }

    let violation = evaluator.rule_violation(rule, &name, evidence.as_ref());
    let violation = violation.map(|violation| violation.to_string()).unwrap_or_default();
    Ok(TestTrustPolicyResponse { rule: Some(rule.clone()), evidence, violation })
}

impl node_trust_server::NodeTrust for TrustService {
    async fn get_image_evidence(
        &self,
        request: Request<GetImageEvidenceRequest>,
    ) -> Result<Response<GetImageEvidenceResponse>, Status> {
        let evidence =
            for_node(&self.context, &self.admission, &request.into_inner().reference).await?;
        Ok(Response::new(GetImageEvidenceResponse { evidence: Some(evidence) }))
    }
}

/// Verifies an image for a node. A worker must not direct the manager to other hosts, or learn the
/// digests of tags.
async fn for_node(
    context: &ControlContext,
    admission: &Admission,
    reference: &str,
) -> Result<ImageEvidence, ApiError> {
    let view = context.view().await?;
    let reference = parse(reference)?;

    let evaluator = stored_cluster(&view)?.trust_evaluator().filter(|evaluator| {
        reference.digest.is_some()
            && evaluator.registry_hosts.contains(&reference.registry)
            && evaluator.rule_for(&reference.familiar()).is_some()
    });
    let Some(evaluator) = evaluator else {
        let message = "a node may request evidence only for a digest in the cluster registry that \
                       is subject to a rule";
        return Err(ApiError::Denied(message.into()));
    };

    let query =
        ImageQuery { reference, auth: None, access: ImageAccess::Any, stack: String::new() };
    Ok(admission.verify(&query, evaluator.policy).await)
}

fn parse(reference: &str) -> Result<ImageRef, ApiError> {
    ImageRef::parse(reference).map_err(|error| ApiError::Invalid(error.to_string()))
}
