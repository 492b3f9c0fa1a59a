//! The variables of a clone. A new clone stores those of its source, because they open its data, and
//! the pipeline that deploys the clone does not have them.

use std::collections::BTreeMap;

use swarm_access::error::ApiError;
use swarm_api::{Stack, StackInputs, StackVariables};
use swarm_raft_store::View;
use swarm_rpc::{RevealStackVariablesRequest, RevealStackVariablesResponse};

use super::plan;
use crate::context::ControlContext;
use crate::operator;
use crate::stack::inputs;

/// Returns the values with which `source` was last deployed, and those that it stores.
pub fn inherited(view: &View, source: &str) -> BTreeMap<String, String> {
    let Some(stack) = view.by_name::<Stack>(source) else { return BTreeMap::new() };
    let recorded = inputs::latest(view, stack).cloned().unwrap_or_default();

    let mut values = recorded.without_variables(stack.unset_variables()).variables;
    values.extend(stack.variable_values());
    values
}

/// Returns the variables and env files with which a client converts the Compose files of a clone.
pub async fn reveal(
    context: &ControlContext,
    request: RevealStackVariablesRequest,
) -> Result<RevealStackVariablesResponse, ApiError> {
    let view = context.view().await?;
    let client = context.client.as_ref();
    let (name, source) = (&request.stack, &request.clone_source);
    plan::find_parent(&view, client, name, source)?;

    let values = match view.by_name::<Stack>(name).filter(|stack| stack.clone_state.is_some()) {
        Some(clone) => {
            operator::check_stack(client, name)?;
            clone.variable_values()
        }
        None => inherited(&view, source),
    };

    let recorded = view.by_name::<Stack>(source).and_then(|stack| inputs::latest(&view, stack));
    let files = recorded.map(|recorded| recorded.files.clone()).unwrap_or_default();
    Ok(RevealStackVariablesResponse {
        variables: Some(StackVariables { values, ..StackVariables::default() }),
        inputs: Some(StackInputs { files, ..StackInputs::default() }),
    })
}
