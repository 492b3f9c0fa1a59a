//! Prints the managers' warnings about data that the cluster does not protect.

use anyhow::Result;
use swarm_rpc::ListUnprotectedDataRequest;

use crate::client::{Client, call};
use crate::output;

/// Names the data that a drain of `node` leaves behind.
pub async fn warn_for_drain(client: &Client, node: String) -> Result<()> {
    warn(client, ListUnprotectedDataRequest { node, service_ids: Vec::new() }).await
}

/// Names the image volumes of new services, which are known only once their tasks exist. The
/// deployment has succeeded by then, so a failure is only a warning.
pub async fn warn_for_deployment(client: &Client, service_ids: Vec<String>) {
    let request = ListUnprotectedDataRequest { node: String::new(), service_ids };
    if let Err(error) = warn(client, request).await {
        output::warning(format_args!("failed to check for image volumes: {error:#}"));
    }
}

async fn warn(client: &Client, request: ListUnprotectedDataRequest) -> Result<()> {
    output::warnings(&call!(client, list_unprotected_data, request)?.warnings);
    Ok(())
}
