//! `swarmctl config create`.

use anyhow::{Result, bail};
use clap::Args;
use swarm_api::{Annotations, ConfigSpec, CreateConfigRequest};

use crate::client::{Client, call};
use crate::input::labels;
use crate::{input, output};

/// Exclusive upper limit on the size of config data in bytes.
pub const MAX_DATA_SIZE: usize = 1000 * 1024;

/// Options for `config create`.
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
        swarm_api::name::validate_secret_or_config(&self.name)?;
        let Some(file) = &self.file else { bail!("config file is required (\"-\" for stdin)") };
        let data = input::read(file).await?;
        if data.is_empty() || data.len() >= MAX_DATA_SIZE {
            bail!(
                "config data must be larger than 0 and less than {MAX_DATA_SIZE} bytes ({} has {})",
                self.name,
                data.len()
            );
        }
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
