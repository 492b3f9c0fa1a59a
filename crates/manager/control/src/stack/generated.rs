//! Ensures that each variable of `x-variables` gets a value only once. The client generates the
//! value, because it interpolates the files, and the deployment's transaction stores or rejects it.

use swarm_access::error::ApiError;
use swarm_api::stack::stack_inputs;
use swarm_api::{Stack, StackInputs, StackManifest, VariableChanges};
use swarm_raft_store::View;

use super::inputs;
use crate::operator::ownership::members;

/// Returns the `requested` changes together with the values that `next` is the first to have. Fails
/// if `next` has replaced a value that no user has asked to replace.
pub fn admit(
    view: &View,
    name: &str,
    next: Option<&StackInputs>,
    requested: &VariableChanges,
) -> Result<VariableChanges, ApiError> {
    let mut changes = requested.clone();
    let Some(next) = next.filter(|next| !next.generated_variables.is_empty()) else {
        return Ok(changes);
    };
    if !view.cluster().is_some_and(stack_inputs::is_supported) {
        return Err(ApiError::Conflict(format!(
            "x-variables requires cluster version {}: upgrade all nodes, and run 'swarmctl cluster \
             upgrade finalize'",
            stack_inputs::GATE.since
        )));
    }

    let stack = view.by_name::<Stack>(name);
    let mut stored = stack.map(Stack::variable_values).unwrap_or_default();
    requested.apply_to(&mut stored);

    for variable in &next.generated_variables {
        // A stored value would hide the values of later commits.
        if next.committed_variables.contains(variable) {
            continue;
        }
        let value = next.variables.get(variable).ok_or_else(|| {
            ApiError::Invalid(format!("generated variable {variable:?} has no value"))
        })?;

        match stored.get(variable) {
            Some(current) if current == value => {}
            Some(_) => return Err(other_value_error(name, variable)),
            None if stack.is_some_and(|stack| had_other_value(view, stack, variable, value)) => {
                return Err(lost_value_error(name, variable));
            }
            None => {
                changes.set.insert(variable.clone(), value.clone());
            }
        }
    }
    Ok(changes)
}

/// Returns whether the data of `stack` may depend on a value of `variable` that is not stored.
fn had_other_value(view: &View, stack: &Stack, variable: &str, value: &str) -> bool {
    match inputs::latest(view, stack).and_then(|recorded| recorded.variables.get(variable)) {
        Some(recorded) => !recorded.is_empty() && recorded != value,
        // The record is deleted when an admin trusts the stack.
        None => stack.unset_variables().iter().any(|name| name == variable),
    }
}

fn other_value_error(stack: &str, variable: &str) -> ApiError {
    ApiError::Conflict(format!(
        "stack {stack} already has another value for the generated variable {variable}: if \
         another deployment has just stored that value, deploy again; otherwise unset {variable} in \
         the shell and in .env, or replace the value with 'swarmctl stack variables --env \
         {variable}=VALUE {stack}'"
    ))
}

fn lost_value_error(stack: &str, variable: &str) -> ApiError {
    ApiError::Conflict(format!(
        "variable {variable} had a value in stack {stack}, and is not generated again, because the \
         stack's data may depend on that value: store the old value or a new one with 'swarmctl \
         stack variables --env {variable}=VALUE {stack}'"
    ))
}

/// Returns whether a retained revision of `stack` has generated `variable`.
pub fn is_generated(view: &View, stack: &str, variable: &str) -> bool {
    let mut records = members::<StackManifest>(view, stack).flat_map(|manifest| &manifest.inputs);
    records.any(|inputs| inputs.generated_variables.iter().any(|name| name == variable))
}
