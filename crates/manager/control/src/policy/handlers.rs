//! Handlers that list, change and remove stack policies.

use swarm_access::error::ApiError;
use swarm_raft_store::View;
use swarm_rpc::prelude::*;

use super::{change, trust};
use crate::context::ControlContext;
use crate::operator::quota;

/// Lists the stored and the built-in policies, with the usage of their quotas.
pub async fn list(
    context: &ControlContext,
    _: ListStackPoliciesRequest,
) -> Result<ListStackPoliciesResponse, ApiError> {
    let view = context.view().await?;

    let mut policies = Vec::new();
    for quota in quota::statuses(&view) {
        let stack = quota.stack.clone();
        let operators = change::operators(&view, &stack).map(|client| client.name.clone());
        let policy = super::effective(&view, &stack);
        let remaining = policy.map(|policy| trust::describe_remaining(&view, &stack, policy));
        policies.push(StackPolicyStatus {
            policy: policy.cloned(),
            remaining_tasks: remaining.unwrap_or_default(),
            built_in: super::stored(&view, &stack).is_none(),
            operators: operators.collect(),
            quota: Some(quota),
            stack: stack.clone(),
        });
    }
    Ok(ListStackPoliciesResponse { policies })
}

/// Creates or changes a policy.
pub async fn update(
    context: &ControlContext,
    request: UpdateStackPolicyRequest,
) -> Result<UpdateStackPolicyResponse, ApiError> {
    context.write_idempotent(|tx| change::update(tx, &request)).await?;
    Ok(UpdateStackPolicyResponse {})
}

/// Removes a stored policy.
pub async fn remove(
    context: &ControlContext,
    request: RemoveStackPolicyRequest,
) -> Result<RemoveStackPolicyResponse, ApiError> {
    context.write_idempotent(|tx| change::remove(tx, &request)).await?;
    Ok(RemoveStackPolicyResponse {})
}

/// Describes what an operator of `stack` may do, for the admin who has created the operator.
pub(crate) fn describe(view: &View, stack: &str) -> Option<String> {
    let policy = super::stored(view, stack)?;
    if !policy.admits_operators() {
        return Some(format!(
            "Stack {stack} has host access, so its operators can only scale and restart services."
        ));
    }

    let permissions = match policy.permissions.as_slice() {
        [] => "no ports, domains or builds".to_owned(),
        permissions => permissions.join(", "),
    };
    Some(format!(
        "The policy of stack {stack} allows {permissions}. To change it, run 'swarmctl stack policy \
         set'."
    ))
}
