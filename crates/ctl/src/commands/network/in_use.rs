//! Finds the networks used by services or connected tasks, for commands that select unused networks. The managers
//! independently reject the removal of a network in use.

use std::collections::BTreeSet;

use anyhow::Result;
use swarm_api::{ListServicesRequest, ListTasksRequest, Service};

use crate::client::{Client, call};

/// Returns the IDs of networks used by a service or task.
pub async fn network_ids(client: &Client) -> Result<BTreeSet<String>> {
    let services = call!(client, list_services, ListServicesRequest::default())?.services;
    let tasks = call!(client, list_tasks, ListTasksRequest::default())?.tasks;
    let tasks = tasks.into_iter().filter(|task| !task.is_terminal());
    let dynamic_attachments = tasks.flat_map(|task| task.networks).filter(|a| a.dynamic);
    Ok(services
        .iter()
        .flat_map(service_networks)
        .chain(dynamic_attachments.map(|a| a.network_id))
        .collect())
}

fn service_networks(service: &Service) -> Vec<String> {
    let targets = service.networks().iter().map(|network| network.target.clone());
    let virtual_ips = service.endpoint.as_ref().map_or(&[][..], |e| &e.virtual_ips);
    targets.chain(virtual_ips.iter().map(|v| v.network_id.clone())).collect()
}
