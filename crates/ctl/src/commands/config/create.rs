//! `swarmctl config create`.

use anyhow::Result;
use clap::Args;
use swarm_api::limits::CONFIG_SIZE_LIMIT;
use swarm_api::{Annotations, Config, ConfigSpec};
use swarm_rpc::CreateConfigRequest;

use crate::client::{Client, call};
use crate::commands::data_object::read_data;
use crate::input::labels;
use crate::output;

#[derive(Args, Debug)]
pub struct CreateFlags {
    /// Set a config label (repeatable)
    #[arg(short, long, value_name = "KEY=VALUE")]
    label: Vec<String>,
    /// Template driver ("golang" expands the data as a template for each task)
    #[arg(long, value_name = "DRIVER")]
    template_driver: Option<String>,
    /// Config name
    #[arg(value_name = "CONFIG")]
    name: String,
    /// File to read the config from, or "-" for STDIN
    #[arg(value_name = "FILE|-")]
    file: Option<String>,
}

impl CreateFlags {
    /// Creates the config and prints its ID.
    pub async fn run(self, client: &Client) -> Result<()> {
        let data = read_data::<Config>(&self.name, self.file.as_deref(), CONFIG_SIZE_LIMIT).await?;
        let annotations = Annotations { name: self.name, labels: labels::parse(&self.label)? };
        let request = CreateConfigRequest {
            spec: Some(ConfigSpec {
                annotations: Some(annotations),
                data,
                template_driver: self.template_driver.unwrap_or_default(),
            }),
        };
        let config = call!(client, create_config, request)?.config.unwrap_or_default();
        Ok(output::line(config.id)?)
    }
}
