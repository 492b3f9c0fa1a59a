//! Global options that select the daemon to connect to.

use std::path::PathBuf;

use anyhow::{Result, bail};
use clap::Args;
use swarm_client::config::target::Target;
use swarm_client::dial::Endpoints;
use swarm_client::endpoint::Endpoint;

/// Global options that select the daemon.
#[derive(Args, Clone, Debug, Default)]
pub struct DaemonTarget {
    /// Daemon to connect to (unix:///PATH, tcp://HOST[:PORT] or ssh://[USER@]HOST) [env:
    /// SWARM_HOST]
    #[arg(short = 'H', long, value_name = "HOST", conflicts_with = "context")]
    host: Option<String>,
    /// Context to connect with (see 'swarmctl context') [env: SWARM_CONTEXT]
    #[arg(short, long, value_name = "CONTEXT")]
    context: Option<String>,
}

impl DaemonTarget {
    /// Selects the daemon at `host`, ignoring the environment.
    pub fn from_host(host: &str) -> Self {
        Self { host: Some(host.to_owned()), context: None }
    }

    /// Returns the arguments that select the same daemon in another `swarmctl` invocation.
    pub fn to_args(&self) -> Vec<String> {
        let host = self.host.as_ref().map(|host| format!("--host={host}"));
        let context = self.context.as_ref().map(|context| format!("--context={context}"));
        host.into_iter().chain(context).collect()
    }

    /// Resolves the selection to daemon endpoints and TLS files.
    pub fn resolve(&self) -> Result<Endpoints> {
        Ok(Target { host: self.host.clone(), context: self.context.clone() }.resolve()?)
    }

    /// Returns the socket path of the selected daemon. Fails if the daemon is not local.
    #[cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "only dial-stdio calls it"))]
    pub fn local_socket(&self) -> Result<PathBuf> {
        match self.resolve()?.endpoints.as_slice() {
            [Endpoint::Unix(path)] => Ok(path.clone()),
            _ => bail!("this command requires a local daemon: specify it as unix:///PATH"),
        }
    }
}
