//! Network calls, for node-local and swarm-scoped networks.

use hyper::StatusCode;
use swarm_docker_types::network::{
    NetworkConnect, NetworkCreate, NetworkCreated, NetworkDisconnect, NetworkInspect,
    NetworksPruned,
};
use tonic::Status;

use super::{Document, Engine, EngineError, Result, api_path};
use crate::CallError;

impl Engine {
    /// Lists the networks that match `filters`, which is empty or in Docker's JSON format.
    pub async fn list_networks(&self, filters: &str) -> Result<Vec<NetworkInspect>> {
        self.get(api_path(&["networks"], &[("filters", filters)])).await
    }

    /// Returns a network. With `verbose`, a manager includes the network's members on all nodes.
    pub async fn inspect_network(
        &self,
        network: &str,
        verbose: bool,
    ) -> Result<Document<NetworkInspect>> {
        self.get(api_path(&["networks", network], &[("verbose", &verbose.to_string())])).await
    }

    /// Creates a network.
    pub async fn create_network(&self, request: &NetworkCreate) -> Result<NetworkCreated> {
        let result = self.post(api_path(&["networks", "create"], &[]), request).await;
        if !request.config_only && (request.driver == "overlay" || request.scope == "swarm") {
            return self.detect_non_manager(result, StatusCode::FORBIDDEN).await;
        }
        result
    }

    /// Removes a network.
    pub async fn remove_network(&self, network: &str) -> Result<()> {
        let result = self.delete(api_path(&["networks", network], &[])).await;
        self.detect_non_manager(result, StatusCode::SERVICE_UNAVAILABLE).await
    }

    /// Connects a container or task to a network, and waits until the network is usable.
    pub async fn connect_network(&self, network: &str, request: &NetworkConnect) -> Result<()> {
        let path = api_path(&["networks", network, "connect"], &[]);
        self.post(path, request).await
    }

    /// Disconnects a container or task from a network, and waits until it has left.
    pub async fn disconnect_network(
        &self,
        network: &str,
        request: &NetworkDisconnect,
    ) -> Result<()> {
        let path = api_path(&["networks", network, "disconnect"], &[]);
        self.post(path, request).await
    }

    /// Removes the unused networks that match `filters`.
    pub async fn prune_networks(&self, filters: &str) -> Result<NetworksPruned> {
        self.post(api_path(&["networks", "prune"], &[("filters", filters)]), &()).await
    }

    /// Replaces Docker's error for a swarm-scoped network on a non-manager node with
    /// [`CallError::NotManager`], which calls for other cluster objects return. `expected` is the
    /// status of that error.
    async fn detect_non_manager<T>(&self, result: Result<T>, expected: StatusCode) -> Result<T> {
        let Err(EngineError::Rejected { status, message, .. }) = &result else { return result };
        if *status != expected {
            return result;
        }

        let error = self.client.classify_error(Status::unavailable(message)).await;
        if matches!(error, CallError::NotManager(_)) {
            return Err(error.into());
        }
        result
    }
}
