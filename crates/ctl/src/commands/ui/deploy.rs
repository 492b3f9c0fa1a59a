//! Deploys a Compose file from the web UI.
//!
//! The file is untrusted. The loader denies it local files and variables, and runs in a subprocess with an empty environment
//! and resource limits, because a small file can expand to a very large stack. The subprocess does not contact the cluster.

use anyhow::Result;
use swarm_api::ApplyStackRequest;
use swarm_client::deploy::Pipeline;
use swarm_client::stack::StackChange;
use swarm_stack_source::ConvertRequest;
use swarm_web_ui::{DeployFuture, Deployer, Deployment};

use crate::client::Client;
use crate::client::target::DaemonTarget;
use crate::commands::stack::change::submit;
use crate::commands::stack::convert::converter;
use crate::frontend::Terminal;
use crate::output::json_progress::ProgressOutput;

/// Deploys stacks with the permissions and registry credentials of the local user.
pub struct StackDeployer {
    /// The cluster to deploy to.
    pub target: DaemonTarget,
}

impl Deployer for StackDeployer {
    fn deploy(&self, deployment: Deployment) -> DeployFuture {
        let target = self.target.clone();
        Box::pin(async move { deploy(&target, &deployment).await.map_err(|e| format!("{e:#}")) })
    }
}

/// Returns a description of the changes, followed by warnings. The UI displays the progress separately.
async fn deploy(target: &DaemonTarget, deployment: &Deployment) -> Result<String> {
    let files = ConvertRequest::single_file(&deployment.stack, deployment.file.clone());
    let stack = converter()?.convert(&files).await?;
    let client = Client::connect(target).await?;
    let request =
        ApplyStackRequest { spec: Some(stack.spec), prune: deployment.prune, ..Default::default() };
    let frontend = Terminal::new(ProgressOutput::Quiet);
    let pipeline = Pipeline { frontend: &frontend, ..Pipeline::new(&client) };
    let prepared = pipeline.prepare(request).await?;
    let warnings = [stack.warnings, prepared.all_warnings()].concat();
    let (text, result) =
        submit(&client, StackChange::Deploy(prepared.request), deployment.is_dry_run()).await?;
    let lines = warnings.iter().chain(&result.warnings).map(|line| format!("warning: {line}\n"));
    Ok(text + &lines.collect::<String>())
}
