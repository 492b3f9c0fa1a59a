//! The stored variables of a stack in `stack deploy`, which reads them after the shell and `.env`.

use std::collections::BTreeMap;

use anyhow::Result;
use swarm_api::VariableChanges;
use swarm_client::{CallError, call};
use swarm_compose::{LoadOptions, Stack};
use swarm_rpc::{ApplyStackRequest, GetStackRequest, RevealStackVariablesRequest};
use tonic::Code;

use crate::client::Client;
use crate::output;

/// The values that were stored on purpose, or generated.
#[derive(Default)]
pub struct StoredVariables {
    values: BTreeMap<String, String>,
    /// Names of the values that the latest revision has generated.
    generated: Vec<String>,
    is_followed: bool,
    pub is_clone: bool,
}

impl StoredVariables {
    /// Loads the Compose files, with the stored values as the fallback.
    pub async fn load_stack(client: &Client, mut options: LoadOptions) -> Result<(Stack, Self)> {
        let stored = match swarm_compose::stack_name(&options) {
            Ok(name) => Self::fetch(client, name).await,
            // The load reports this error together with the others.
            Err(_) => Ok(Self::default()),
        };
        if let Ok(stored) = &stored {
            options.fallback.variables.clone_from(&stored.values);
        }

        // The files can be checked without a cluster, so their errors come first.
        let stack = swarm_compose::load(&options)?;
        Ok((stack, stored.map_err(|error| client.convert_error(error))?))
    }

    /// Loads untrusted Compose files, which get only the stored values that were generated.
    pub async fn load_isolated(client: &Client, mut options: LoadOptions) -> Result<Stack> {
        let stack = swarm_compose::load(&options)?;
        if stack.inputs.generated_variables.is_empty() {
            return Ok(stack);
        }

        let stored = Self::fetch(client, stack.name).await;
        let Self { mut values, generated, .. } = stored.map_err(|e| client.convert_error(e))?;
        values.retain(|name, _| generated.contains(name));
        options.fallback.variables = values;
        Ok(swarm_compose::load(&options)?)
    }

    async fn fetch(client: &swarm_client::Client, stack: String) -> Result<Self, CallError> {
        let request = GetStackRequest { stack: stack.clone(), revision: 0 };
        let current = match call!(client, get_stack, request) {
            Err(CallError::Rejected(status)) if status.code() == Code::NotFound => {
                return Ok(Self::default());
            }
            result => result?,
        };
        let is_clone = current.clone_state.is_some();
        // Revealing the values is audited.
        if current.variables.is_empty() {
            return Ok(Self { is_clone, ..Self::default() });
        }

        let revealed = call!(
            client,
            reveal_stack_variables,
            RevealStackVariablesRequest { stack, ..Default::default() }
        )?;
        let values = revealed.variables.unwrap_or_default().values;
        let generated = revealed.inputs.unwrap_or_default().generated_variables;
        Ok(Self { values, generated, is_followed: current.follow.is_some(), is_clone })
    }

    /// Like [`Self::load_stack`], for the clone `name`, which starts with the values and env files of
    /// `source`.
    pub async fn load_clone(
        client: &Client,
        mut options: LoadOptions,
        name: &str,
        source: &str,
    ) -> Result<(Stack, Self)> {
        let request =
            RevealStackVariablesRequest { stack: name.to_owned(), clone_source: source.to_owned() };
        let revealed = crate::client::call!(client, reveal_stack_variables, request)?;

        let values = revealed.variables.unwrap_or_default().values;
        options.fallback.variables.clone_from(&values);
        options.fallback.files = revealed.inputs.unwrap_or_default().files;
        Ok((swarm_compose::load(&options)?, Self { values, ..Self::default() }))
    }

    /// Makes `request` store the other values that it has for stored variables, because the next
    /// deployment would return to the old ones. A followed stack is meant to return to them.
    pub fn store_new_values(&self, request: &mut ApplyStackRequest) {
        let Some(inputs) = request.spec.as_ref().and_then(|spec| spec.inputs.as_ref()) else {
            return;
        };

        let mut set = inputs.variables.clone();
        set.retain(|name, value| self.values.get(name).is_some_and(|stored| stored != value));
        // The manager rejects an empty value, and another value for a generated variable, unless the
        // request stores that value.
        set.retain(|name, value| !value.is_empty() && !inputs.generated_variables.contains(name));
        if set.is_empty() || self.is_followed {
            return;
        }

        let names = Vec::from_iter(set.keys().map(String::as_str)).join(", ");
        output::warning(format_args!(
            "the shell or .env has other values for the stored variables {names}: this deployment \
             stores those values"
        ));
        request.variables = Some(VariableChanges { set, remove: Vec::new() });
    }
}
