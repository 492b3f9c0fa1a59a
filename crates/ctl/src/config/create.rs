//! `swarmctl config create`.

use anyhow::{Result, bail};
use clap::Args;
use swarm_api::{Annotations, ConfigSpec, CreateConfigRequest};

use crate::client::{Client, call};
use crate::{input, labels, output};

/// Data must be smaller than this, in bytes.
pub const MAX_DATA_SIZE: usize = 1000 * 1024;

/// Flags of `config create`.
#[derive(Args, Debug)]
pub struct CreateFlags {
    /// Label; repeatable
    #[arg(short, long, value_name = "KEY=VALUE")]
    label: Vec<String>,
    /// "golang": the data is a template that is filled in for each task
    #[arg(long, value_name = "DRIVER")]
    template_driver: Option<String>,
    /// Name
    #[arg(value_name = "CONFIG")]
    name: String,
    /// File with the data; "-" is stdin
    #[arg(value_name = "FILE|-")]
    file: Option<String>,
}

impl CreateFlags {
    /// Makes the config and shows its id.
    pub async fn run(self, client: &Client) -> Result<()> {
        swarm_api::name::validate_file(&self.name)?;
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
