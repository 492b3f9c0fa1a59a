//! `swarmctl stack variables`.

use anyhow::{Context, Result, bail};
use clap::Args;
use swarm_api::VariableChanges;
use swarm_rpc::{GetStackRequest, RevealStackVariablesRequest, UpdateStackVariablesRequest};

use super::validate_name;
use crate::client::{Client, call};
use crate::output;

#[derive(Args, Debug)]
pub struct VariablesFlags {
    /// Set a variable (repeatable; without a value, it is read from the environment)
    #[arg(short, long, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    /// Remove a stored variable, or unset one that the latest revision has (repeatable)
    #[arg(long, value_name = "NAME")]
    env_rm: Vec<String>,
    /// Print the value of a variable, such as a generated password
    #[arg(long, value_name = "NAME", conflicts_with_all = ["env", "env_rm"])]
    show: Option<String>,
    /// Stack name
    #[arg(value_name = "STACK")]
    stack: String,
}

impl VariablesFlags {
    /// Applies the changes, if any, and prints the names of the stack's variables.
    pub async fn run(self, client: &Client) -> Result<()> {
        validate_name(&self.stack)?;
        if let Some(name) = &self.show {
            return show(client, &self.stack, name).await;
        }

        let changes = changes(&self.env, self.env_rm)?;
        if changes.is_some() {
            let request = UpdateStackVariablesRequest { stack: self.stack.clone(), changes };
            call!(client, update_stack_variables, request)?;
        }

        let request = GetStackRequest { stack: self.stack, revision: 0 };
        let stack = call!(client, get_stack, request)?;
        for name in stack.variables {
            output::line(name)?;
        }
        Ok(())
    }
}

/// Prints the value of the variable `name`.
async fn show(client: &Client, stack: &str, name: &str) -> Result<()> {
    let request = RevealStackVariablesRequest { stack: stack.to_owned(), ..Default::default() };
    let revealed = call!(client, reveal_stack_variables, request)?;

    let value = revealed.value(name).with_context(|| {
        format!("stack {stack} has no variable {name:?}: see 'swarmctl stack variables {stack}'")
    })?;
    Ok(output::write_bytes(format!("{value}\n").as_bytes())?)
}

/// Parses the values of `--env`. Returns `None` if nothing is set or removed.
pub fn changes(flags: &[String], remove: Vec<String>) -> Result<Option<VariableChanges>> {
    let mut changes = VariableChanges { remove, ..VariableChanges::default() };
    for flag in flags {
        if let Some((name, value)) = flag.split_once('=') {
            changes.set.insert(name.to_owned(), value.to_owned());
        } else if let Ok(value) = std::env::var(flag) {
            changes.set.insert(flag.clone(), value);
        } else {
            bail!("--env {flag}: the variable is not set: specify {flag}=VALUE");
        }
    }
    Ok((!changes.is_empty()).then_some(changes))
}
