//! `swarmctl service rm`.

use anyhow::Result;
use clap::Args;
use swarm_api::RemoveServiceRequest;

use crate::client::{Client, call};
use crate::error::join_errors;
use crate::output;

/// Options for `service rm`.
#[derive(Args, Debug)]
pub struct RmFlags {
    /// Service names or IDs
    #[arg(value_name = "SERVICE", required = true)]
    services: Vec<String>,
}

impl RmFlags {
    /// Removes each service.
    pub async fn run(self, client: &Client) -> Result<()> {
        let mut errors = Vec::new();
        for service in self.services {
            match call!(client, remove_service, RemoveServiceRequest { service: service.clone() }) {
                Ok(_) => output::line(service)?,
                Err(error) => errors.push(error),
            }
        }
        join_errors(errors)
    }
}
