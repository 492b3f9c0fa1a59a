//! Deploys a Compose file from the web UI.
//!
//! The file is untrusted. The loader denies it local files and variables, and runs in a subprocess with an empty environment
//! and resource limits, because a small file can expand to a very large stack. The subprocess does not contact the cluster.

use std::os::unix::process::ExitStatusExt;
use std::process::Stdio;

use anyhow::{Context, Result, bail};
use prost::Message;
use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};
use swarm_api::{ApplyStackRequest, StackSpec};
use swarm_client::stack::StackChange;
use swarm_web_ui::{DeployFuture, Deployer, Deployment};
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};

use crate::client::Client;
use crate::client::target::DaemonTarget;
use crate::commands::stack::change::submit;
use crate::commands::stack::images::{ResolveImage, pin_images};

/// Memory limit of the subprocess.
const MAX_MEMORY_BYTES: u64 = 1 << 30;
/// CPU time limit of the subprocess.
const MAX_CPU_SECONDS: u64 = 60;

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
    let (mut spec, mut warnings) = convert(deployment).await?;
    let client = Client::connect(target).await?;
    for image in pin_images(&client, &mut spec, ResolveImage::Always).await? {
        warnings += &format!("warning: image {image} could not be pinned to a digest\n");
    }
    let request =
        ApplyStackRequest { spec: Some(spec), prune: deployment.prune, ..Default::default() };
    let (text, result) =
        submit(&client, StackChange::Deploy(request), deployment.is_dry_run()).await?;
    warnings.extend(result.warnings.iter().map(|warning| format!("warning: {warning}\n")));
    Ok(text + &warnings)
}

/// Converts the Compose file in a subprocess. Returns the spec and the warnings.
async fn convert(deployment: &Deployment) -> Result<(StackSpec, String)> {
    let mut command = Command::new(std::env::current_exe()?);
    command.env_clear().args(["stack", "convert", "--", &deployment.stack]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn().context("failed to start the Compose file conversion")?;
    // The child blocks on stdin, so the limits apply before it parses any input.
    set_limits(&child).context("failed to set resource limits for the Compose file conversion")?;
    if let Some(mut input) = child.stdin.take() {
        input.write_all(deployment.file.as_bytes()).await?;
    }
    let output = child.wait_with_output().await?;
    let diagnostics = String::from_utf8_lossy(&output.stderr).into_owned();
    match output.status.signal() {
        None if output.status.success() => Ok((StackSpec::decode(&*output.stdout)?, diagnostics)),
        None => bail!(diagnostics),
        Some(signal) => bail!(
            "{diagnostics}the Compose file conversion was terminated by signal {signal}; its \
             limits are {} MiB of memory and {MAX_CPU_SECONDS} s of CPU time",
            MAX_MEMORY_BYTES >> 20
        ),
    }
}

fn set_limits(child: &Child) -> Result<()> {
    let pid = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
    let pid = pid.context("process has already exited")?;
    for (resource, max) in
        [(Resource::Data, MAX_MEMORY_BYTES), (Resource::Cpu, MAX_CPU_SECONDS), (Resource::Core, 0)]
    {
        let max = Some(getrlimit(resource).current.map_or(max, |inherited| inherited.min(max)));
        prlimit(Some(pid), resource, Rlimit { current: max, maximum: max })?;
    }
    Ok(())
}
