//! `swarmctl start`.

use anyhow::{Result, bail};
use clap::Args;

use super::attach::AttachSession;
use super::lifecycle::ContainersFlags;
use super::resolve::NodeFlag;
use super::signals::SignalHandlers;
use crate::client::Client;

#[derive(Args, Debug)]
pub struct StartFlags {
    /// Attach STDOUT/STDERR and wait for the container to exit
    #[arg(short, long)]
    attach: bool,
    /// Attach the container's STDIN
    #[arg(short, long)]
    interactive: bool,
    /// Custom key sequence to detach (e.g., ctrl-p,ctrl-q)
    #[arg(long, value_name = "KEYS", default_value = "", hide_default_value = true)]
    detach_keys: String,
    #[command(flatten)]
    node: NodeFlag,
    /// Containers to start
    #[arg(value_name = "CONTAINER", required = true)]
    containers: Vec<String>,
}

impl StartFlags {
    /// Starts the containers, or starts a single container and attaches to it until it exits.
    pub async fn run(self, client: &Client) -> Result<()> {
        if !self.attach && !self.interactive {
            let targets = ContainersFlags { node: self.node, containers: self.containers };
            return targets.run(client, "start", &[]).await;
        }

        let [name] = &self.containers[..] else {
            bail!("cannot start and attach to multiple containers");
        };
        let container = self.node.find_container(client, name).await?;
        if container.is_running() {
            bail!("container {} is already running: use 'swarmctl attach'", container.name());
        }

        let session = AttachSession {
            detach_keys: self.detach_keys,
            attach_stdin: self.interactive && container.inspect.config.open_stdin,
            signals: Some(SignalHandlers::install()?),
            exit_waiter: container.engine.wait_container(&container.id, "next-exit").await?,
        };
        let start = container.engine.container_action(&container.id, "start", &[]);
        session.attach(&container, async { Ok(start.await?) }).await
    }
}
