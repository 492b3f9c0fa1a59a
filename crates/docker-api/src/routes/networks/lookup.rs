//! Finds networks in both scopes. A worker knows only the swarm-scoped networks that are assigned
//! to it.

use std::collections::HashSet;

use swarm_api::Network;
use swarm_api::object::Stored;
use swarm_client::{CallError, call};
use swarm_rpc::{
    GetNetworkRequest, ListNetworksRequest, ListNodesRequest, ListServicesRequest, ListTasksRequest,
};
use tonic::Code;

use super::local;
use crate::api::Api;
use crate::error::{Error, Result};

/// Lists the swarm-scoped networks. Returns `None` if this node is not a manager.
pub async fn cluster_networks(api: &Api) -> Result<Option<Vec<Network>>> {
    match call!(api.client(), list_networks, ListNetworksRequest::default()) {
        Ok(response) => {
            Ok(Some(response.networks.into_iter().filter(|n| !n.is_pending_delete()).collect()))
        }
        Err(CallError::NotManager(_)) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Lists the swarm-scoped networks that are in use on this node.
pub fn assigned_networks(api: &Api) -> Vec<Network> {
    let networks = (api.system_info().assignments)().networks;
    networks.into_iter().filter(|network| !network.is_pending_delete()).collect()
}

/// Returns the IDs of the swarm-scoped networks that services, non-terminal tasks or standalone
/// containers use.
pub async fn used_networks(api: &Api) -> Result<HashSet<String>> {
    let services = call!(api, list_services, ListServicesRequest::default())?.services;
    let tasks = call!(api, list_tasks, ListTasksRequest::default())?.tasks;
    let nodes = call!(api, list_nodes, ListNodesRequest::default())?.nodes;

    let mut ids = HashSet::new();
    for network in services.iter().flat_map(|service| service.networks()) {
        ids.insert(network.target.clone());
    }
    for task in tasks.into_iter().filter(|task| !task.is_terminal()) {
        ids.extend(task.networks.into_iter().map(|attachment| attachment.network_id));
    }
    for node in nodes {
        ids.extend(node.container_attachments.into_iter().map(|attachment| attachment.network_id));
    }
    Ok(ids)
}

/// Looks up a network. In order of precedence, `reference` is the name or ID of a local network, a
/// reference to a swarm-scoped network, or an ID prefix of a local network. A name such as `db` is
/// also a valid ID prefix.
pub async fn find(api: &Api, reference: &str, scope: &str) -> Result<Network> {
    let local = if matches!(scope, "" | "local") { local::find(api, reference) } else { None };
    let is_exact = local
        .as_ref()
        .is_some_and(|network| network.name() == reference || network.id == reference);

    let found = if is_exact || !matches!(scope, "" | "swarm") {
        local
    } else {
        match find_swarm_scoped(api, reference).await {
            Err(_) if local.is_some() => local,
            result => result?.or(local),
        }
    };
    found.ok_or_else(|| Error::not_found(format!("network {reference} not found")))
}

async fn find_swarm_scoped(api: &Api, reference: &str) -> Result<Option<Network>> {
    let request = GetNetworkRequest { network: reference.to_owned() };
    match call!(api.client(), get_network, request) {
        Ok(response) => Ok(response.network),
        Err(CallError::NotManager(_)) => {
            let assigned = (api.system_info().assignments)().networks.into_iter();
            let candidates = assigned
                .filter(|network| network.name() == reference || network.id.starts_with(reference));
            // A name takes precedence over an ID prefix.
            Ok(candidates.max_by_key(|network| network.name() == reference))
        }
        Err(CallError::Rejected(status)) if status.code() == Code::NotFound => Ok(None),
        Err(error) => Err(error.into()),
    }
}
