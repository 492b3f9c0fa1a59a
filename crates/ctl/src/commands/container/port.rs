//! `swarmctl port`: lists the port mappings of a container.

use anyhow::{Result, bail};
use clap::Args;
use swarm_docker_types::container::PortBinding;

use super::resolve::NodeFlag;
use crate::client::Client;
use crate::output;

#[derive(Args, Debug)]
pub struct PortFlags {
    #[command(flatten)]
    node: NodeFlag,
    /// Container name or ID
    #[arg(value_name = "CONTAINER")]
    container: String,
    /// Only show mappings for this container port
    #[arg(value_name = "PORT[/PROTOCOL]")]
    port: Option<String>,
}

impl PortFlags {
    /// Lists the port mappings.
    pub async fn run(self, client: &Client) -> Result<()> {
        let container = self.node.find_container(client, &self.container).await?;
        let requested = self
            .port
            .as_ref()
            .map(|port| if port.contains('/') { port.clone() } else { format!("{port}/tcp") });

        let mut count = 0;
        for (target, bindings) in &container.inspect.network_settings.ports {
            if requested.as_ref().is_some_and(|requested| requested != target) {
                continue;
            }
            for PortBinding { host_ip: ip, host_port } in bindings.iter().flatten() {
                let ip = if ip.contains(':') { format!("[{ip}]") } else { ip.to_owned() };
                let prefix =
                    if requested.is_some() { String::new() } else { format!("{target} -> ") };
                output::line(format_args!("{prefix}{ip}:{host_port}"))?;
                count += 1;
            }
        }

        match requested {
            Some(requested) if count == 0 => {
                bail!("no public port '{requested}' published for {}", container.name())
            }
            _ => Ok(()),
        }
    }
}
