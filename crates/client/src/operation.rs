//! Read-modify-write operations on cluster objects. Each is retried if another writer modifies the
//! object concurrently.
//!
//! Operations that take a closure are generic over its error type, which must also represent a
//! failed call.

mod retry;
mod service;

use swarm_api::{Network, NetworkSpec, Node, NodeAvailability, NodeSpec};
use swarm_rpc::{
    GetClusterRequest, GetNetworkRequest, GetNodeRequest, UpdateClusterRequest,
    UpdateClusterResponse, UpdateNetworkRequest, UpdateNodeRequest,
};

use self::retry::Retry;
use crate::{CallError, Client, call};

pub use service::{ServiceUpdate, rollback_request, scale, update_request};

impl Client {
    /// Applies `change` to the spec of the node with this name or ID, and returns the updated node.
    pub async fn update_node<E: From<CallError>>(
        &self,
        reference: &str,
        change: impl Fn(&mut NodeSpec) -> Result<(), E>,
    ) -> Result<Node, E> {
        let mut retry = Retry::new();
        loop {
            let request = GetNodeRequest { node: reference.to_owned() };
            let node = call!(self, get_node, request)?.node.unwrap_or_default();
            let mut spec = node.spec.clone().unwrap_or_default();
            change(&mut spec)?;

            let version = node.meta.and_then(|meta| meta.version);
            let request = UpdateNodeRequest { node_id: node.id.clone(), version, spec: Some(spec) };
            match call!(self, update_node, request) {
                Ok(response) => return Ok(response.node.unwrap_or(node)),
                Err(error) => retry.backoff(error, &format!("node {reference}")).await?,
            }
        }
    }

    /// Drains, pauses or activates a node, and returns the updated node.
    pub async fn set_node_availability(
        &self,
        reference: &str,
        availability: NodeAvailability,
    ) -> Result<Node, CallError> {
        self.update_node(reference, |spec| {
            spec.set_availability(availability);
            Ok(())
        })
        .await
    }

    /// Replaces the spec of a network with the result of `new_spec`, and returns the manager's
    /// warnings.
    pub async fn update_network<E: From<CallError>>(
        &self,
        reference: &str,
        new_spec: impl Fn(&Network) -> Result<NetworkSpec, E>,
    ) -> Result<Vec<String>, E> {
        let mut retry = Retry::new();
        loop {
            let request = GetNetworkRequest { network: reference.to_owned() };
            let network = call!(self, get_network, request)?.network.unwrap_or_default();
            let spec = Some(new_spec(&network)?);

            let version = network.meta.and_then(|meta| meta.version);
            let request = UpdateNetworkRequest { network_id: network.id, version, spec };
            match call!(self, update_network, request) {
                Ok(response) => return Ok(response.warnings),
                Err(error) => retry.backoff(error, &format!("network {reference}")).await?,
            }
        }
    }

    /// Applies `change` to a request that contains the current cluster spec, and returns the
    /// updated cluster with the manager's warnings.
    pub async fn update_cluster(
        &self,
        mut change: impl FnMut(&mut UpdateClusterRequest),
    ) -> Result<UpdateClusterResponse, CallError> {
        let mut retry = Retry::new();
        loop {
            let cluster =
                call!(self, get_cluster, GetClusterRequest {})?.cluster.unwrap_or_default();

            let mut request = UpdateClusterRequest {
                version: cluster.meta.and_then(|meta| meta.version),
                spec: cluster.spec,
                ..UpdateClusterRequest::default()
            };
            change(&mut request);

            match call!(self, update_cluster, request) {
                Ok(response) => return Ok(response),
                Err(error) => retry.backoff(error, "the cluster").await?,
            }
        }
    }
}
