//! `swarmctl config inspect`.

use anyhow::Result;
use clap::Args;
use swarm_api::Config;
use swarm_rpc::GetConfigRequest;

use crate::batch;
use crate::client::{Client, call};
use crate::commands::data_object::format_metadata;
use crate::view::inspect::PrettyFlags;

#[derive(Args, Debug)]
pub struct InspectFlags {
    #[command(flatten)]
    pretty: PrettyFlags,
    /// Configs to inspect
    #[arg(value_name = "CONFIG", required = true)]
    configs: Vec<String>,
}

impl InspectFlags {
    /// Prints the configs.
    pub async fn run(self, client: &Client) -> Result<()> {
        let (configs, errors) = batch::find_all(&self.configs, async |name| {
            let request = GetConfigRequest { config: name.to_owned() };
            Ok(call!(client, get_config, request)?.config.unwrap_or_default())
        })
        .await;

        self.pretty.print(&configs, errors, swarm_docker_types::config::config, format_config)
    }
}

fn format_config(config: &Config) -> String {
    // No stored config is empty, so the managers have withheld the data.
    let spec = config.spec.as_ref().filter(|spec| !spec.data.is_empty());
    let data = spec.map_or(swarm_api::REDACTED.into(), |spec| String::from_utf8_lossy(&spec.data));
    format!("{}Data:\n{data}\n", format_metadata(config))
}
