//! Lists the services and standalone containers that violate the trust policy.

use swarm_api::object::Stored;
use swarm_api::trust::Violation;
use swarm_api::workload_violation::Kind;
use swarm_api::*;

use super::nodes;
use crate::control::context::{ControlContext, stored_cluster};
use crate::error::ApiError;

pub async fn get(
    context: &ControlContext,
    _request: GetTrustStatusRequest,
) -> Result<GetTrustStatusResponse, ApiError> {
    let view = context.view().await?;
    let Some(evaluator) = stored_cluster(&view)?.trust_evaluator() else {
        return Ok(GetTrustStatusResponse::default());
    };
    let mut status = nodes::container_violations(context).await;
    for service in view.all::<Service>() {
        let violations = context.admission.current_violations(&evaluator, service);
        status.violations.extend(violations.into_iter().map(|v| describe(service, v)));
    }
    status.violations.sort_by(|a, b| (a.kind, &a.name, &a.node).cmp(&(b.kind, &b.name, &b.node)));
    Ok(status)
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
