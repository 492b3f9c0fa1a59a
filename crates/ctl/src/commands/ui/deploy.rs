//! Deploys a Compose file from the web UI by running `swarmctl stack deploy --isolated`.
//!
//! The file is untrusted. The loader denies it local files and variables; the subprocess also has a minimal environment and
//! resource limits, because a small file can expand to a very large stack.

use std::os::unix::process::ExitStatusExt;
use std::process::{Output, Stdio};

use anyhow::{Context, Result};
use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};
use swarm_web_ui::{DeployFuture, Deployer, Deployment};
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};

/// Environment variables required to locate and connect to the cluster.
const INHERITED_ENV: [&str; 10] = [
    "DOCKER_CERT_PATH",
    "DOCKER_HOST",
    "HOME",
    "PATH",
    "SSH_AUTH_SOCK",
    "SWARM_CERT_PATH",
    "SWARM_CONFIG",
    "SWARM_CONTEXT",
    "SWARM_HOST",
    "XDG_CONFIG_HOME",
];
/// Environment variables that Docker credential helpers require to resolve private images.
const REGISTRY_ENV: [&str; 3] = ["DBUS_SESSION_BUS_ADDRESS", "DOCKER_CONFIG", "XDG_RUNTIME_DIR"];
/// Memory limit of the subprocess.
const MAX_MEMORY_BYTES: u64 = 1 << 30;
/// CPU time limit of the subprocess.
const MAX_CPU_SECONDS: u64 = 60;

/// Deploys stacks in a subprocess.
pub struct SubprocessDeployer {
    /// The arguments that select the cluster.
    pub target_args: Vec<String>,
}

impl Deployer for SubprocessDeployer {
    fn deploy(&self, deployment: Deployment) -> DeployFuture {
        let target_args = self.target_args.clone();
        Box::pin(async move {
            let output =
                run_deploy(target_args, &deployment).await.map_err(|error| format!("{error:#}"))?;
            let text =
                String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
            match output.status.signal() {
                None if output.status.success() => Ok(text),
                None => Err(text),
                Some(signal) => Err(format!(
                    "{text}the deployment was terminated by signal {signal}; its limits are {} MiB \
                     of memory and {MAX_CPU_SECONDS} s of CPU time",
                    MAX_MEMORY_BYTES >> 20
                )),
            }
        })
    }
}

async fn run_deploy(target_args: Vec<String>, deployment: &Deployment) -> Result<Output> {
    let mut command = Command::new(std::env::current_exe()?);
    let inherited = INHERITED_ENV.into_iter().chain(REGISTRY_ENV);
    command.env_clear().envs(inherited.filter_map(|name| Some((name, std::env::var_os(name)?))));
    command.args(target_args).args(["stack", "deploy", "--isolated", "--compose-file=-"]);
    // Detach, because the UI displays the progress separately.
    command.arg(if deployment.is_dry_run() { "--dry-run" } else { "--detach=true" });
    command.args(deployment.prune.then_some("--prune")).args(["--", &deployment.stack]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn().context("failed to run swarmctl stack deploy")?;
    // The child blocks on stdin, so the limits apply before it parses any input.
    set_limits(&child).context("failed to set resource limits for swarmctl stack deploy")?;
    if let Some(mut input) = child.stdin.take() {
        input.write_all(deployment.file.as_bytes()).await?;
    }
    Ok(child.wait_with_output().await?)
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
