//! `swarmctl stack services`.

use anyhow::Result;
use clap::Args;
use swarm_spec::filter::Filter;

use super::{list_stack_services, stack_name, validate_name};
use crate::client::Client;
use crate::commands::service;
use crate::output;
use crate::output::listing::ListFlags;

#[derive(Args, Debug)]
pub struct ServicesFlags {
    /// Only show results that match a filter (repeatable)
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = service::FILTERS)]
    filter: Vec<Filter>,
    #[command(flatten)]
    list: ListFlags,
    /// Stack name
    #[arg(value_name = "STACK")]
    stack: String,
}

impl ServicesFlags {
    /// Lists the stack's services.
    pub async fn run(self, client: &Client) -> Result<()> {
        validate_name(&self.stack)?;
        if list_stack_services(client, &self.stack).await?.is_empty() {
            output::diagnostic(format_args!("Nothing found in stack: {}", self.stack));
            return Ok(());
        }

        service::list(client, &self.filter, &self.list, |service| {
            stack_name(service) == Some(&self.stack)
        })
        .await
        .map(drop)
    }
}
