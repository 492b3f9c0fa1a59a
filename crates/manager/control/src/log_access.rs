//! Limits an operator to the logs of the stacks that are assigned to it.

use swarm_access::error::ApiError;
use swarm_api::{Annotations, ApiClient, ClientRole, Service, Task};
use swarm_raft_store::View;
use swarm_rpc::LogSelector;

/// Denies an operator's subscription unless all that it selects is in the operator's stacks.
pub fn check(
    client: Option<&ApiClient>,
    view: &View,
    selector: Option<&LogSelector>,
) -> Result<(), ApiError> {
    let Some(operator) = client.filter(|client| client.role() == ClientRole::Operator) else {
        return Ok(());
    };

    // An empty selector stands for the access log of all routes.
    let selector = selector.filter(|selector| **selector != LogSelector::default());
    let LogSelector { service_ids, task_ids } =
        selector.ok_or_else(|| denial(operator, "all services"))?;

    for reference in service_ids {
        let service = view.resolve::<Service>(reference)?;
        check_service(operator, service.spec.as_ref().and_then(|spec| spec.annotations.as_ref()))?;
    }
    for reference in task_ids {
        check_service(operator, view.resolve::<Task>(reference)?.service_annotations.as_ref())?;
    }
    Ok(())
}

fn check_service(operator: &ApiClient, annotations: Option<&Annotations>) -> Result<(), ApiError> {
    if operator.may_read_logs(annotations) {
        return Ok(());
    }
    let name = annotations.map_or("", |annotations| annotations.name.as_str());
    Err(denial(operator, &format!("service {name}")))
}

fn denial(operator: &ApiClient, subject: &str) -> ApiError {
    ApiError::Denied(format!(
        "the logs of {subject} are out of scope: client {} may only read those of the services in \
         its stacks ({})",
        operator.name,
        operator.stacks.join(", ")
    ))
}
