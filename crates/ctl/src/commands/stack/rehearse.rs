//! The option `--rehearse` of `stack deploy` and `stack follow`.

use std::sync::OnceLock;

use anyhow::{Result, bail};
use clap::Args;
use swarm_api::RehearsalSpec;
use swarm_api::stack::stack_clone::Allowance;
use swarm_client::clone::{self, Step};
use swarm_rpc::ApplyStackRequest;

use super::clone::{convert_error, report_step};
use crate::client::Client;
use crate::commands::service::print_warnings;
use crate::error::interrupted;
use crate::output;

#[derive(Args, Debug)]
pub struct RehearseFlags {
    /// Only try the deployment on a temporary clone of the stack and its data
    #[arg(long)]
    rehearse: bool,
    /// Lift a part of the clone's isolation, like 'stack clone --allow' (repeatable)
    #[arg(long, value_name = "ALLOWANCE", requires = "rehearse")]
    rehearse_allow: Vec<Allowance>,
}

impl RehearseFlags {
    /// Returns `None` without `--rehearse`.
    pub fn to_spec(&self) -> Option<RehearsalSpec> {
        let allow = self.rehearse_allow.iter().map(Allowance::to_string).collect();
        self.rehearse.then_some(RehearsalSpec { allow })
    }
}

/// Rehearses `request` and prints the report. Fails if the deployment fails.
pub async fn run(
    client: &Client,
    request: ApplyStackRequest,
    spec: RehearsalSpec,
    is_quiet: bool,
) -> Result<()> {
    let stack = request.spec.as_ref().map(|spec| spec.name.clone()).unwrap_or_default();
    let name = OnceLock::new();
    let on_step = |step: Step<'_>| {
        if let Step::Copying(clone) = step {
            name.get_or_init(|| clone.to_owned());
        }
        report_step(step, is_quiet);
    };

    let report = tokio::select! {
        result = clone::rehearse(client, request, spec.allow, &on_step) => result,
        _ = tokio::signal::ctrl_c() => {
            if let Some(name) = name.get() {
                clone::remove(client, name).await.map_err(|error| client.convert_error(error))?;
            }
            return Err(interrupted());
        }
    };
    let report = report.map_err(|error| convert_error(client, error))?;

    print_warnings(&report.warnings);
    output::multiline(&format!("{report}\n"))?;
    if report.failure.is_some() {
        bail!("the new version failed its rehearsal; stack {stack} is unchanged");
    }
    Ok(output::line(format_args!("Stack {stack} is unchanged: to deploy, omit --rehearse"))?)
}
