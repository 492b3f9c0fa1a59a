//! Container and exec calls.

use hyper::body::Incoming;
use hyper::upgrade::Upgraded;
use hyper::{Method, Response};
use hyper_util::rt::TokioIo;
use swarm_docker_types::container::stats::Stats;
use swarm_docker_types::container::{
    ContainerInspect, ContainerSummary, CreateRequest, CreateResponse, FilesystemChange,
    ProcessList, PruneReport, UpdateRequest, UpdateResponse, WaitResponse,
};
use swarm_docker_types::exec::{self, ExecInspect, StartRequest};
use swarm_docker_types::response::IdResponse;

use super::json::{Document, read_json};
use super::{Engine, Query, Result, api_path};

/// Wait request that the engine has accepted, so that a later exit cannot be missed.
pub struct PendingWait(Response<Incoming>);

impl PendingWait {
    /// Waits until the condition is met.
    pub async fn finish(self) -> Result<WaitResponse> {
        read_json(self.0).await
    }
}

impl Engine {
    /// Lists containers.
    pub async fn list_containers(&self, query: &Query<'_>) -> Result<Vec<ContainerSummary>> {
        self.get(api_path(&["containers", "json"], query)).await
    }

    /// Looks up a container by name or ID.
    pub async fn inspect_container(&self, reference: &str) -> Result<Document<ContainerInspect>> {
        self.get(api_path(&["containers", reference, "json"], &[])).await
    }

    /// Creates a container without starting it.
    pub async fn create_container(
        &self,
        query: &Query<'_>,
        request: &CreateRequest,
    ) -> Result<CreateResponse> {
        self.post(api_path(&["containers", "create"], query), request).await
    }

    /// Performs an action that has no request or response body, such as `start`, `kill` or
    /// `rename`.
    pub async fn container_action(&self, id: &str, action: &str, query: &Query<'_>) -> Result<()> {
        self.request(Method::POST, api_path(&["containers", id, action], query)).await.map(drop)
    }

    /// Updates the resource limits and restart policy of a container.
    pub async fn update_container(
        &self,
        id: &str,
        request: &UpdateRequest,
    ) -> Result<UpdateResponse> {
        self.post(api_path(&["containers", id, "update"], &[]), request).await
    }

    /// Starts waiting for `condition`, which is `not-running`, `next-exit` or `removed`.
    pub async fn wait_container(&self, id: &str, condition: &str) -> Result<PendingWait> {
        let path = api_path(&["containers", id, "wait"], &[("condition", condition)]);
        self.request(Method::POST, path).await.map(PendingWait)
    }

    /// Removes a container.
    pub async fn remove_container(&self, id: &str, query: &Query<'_>) -> Result<()> {
        self.delete(api_path(&["containers", id], query)).await
    }

    /// Removes the stopped containers that match the JSON-encoded `filters`.
    pub async fn prune_containers(&self, filters: &str) -> Result<PruneReport> {
        self.post(api_path(&["containers", "prune"], &[("filters", filters)]), &()).await
    }

    /// Lists the changes to a container's filesystem.
    pub async fn container_changes(&self, id: &str) -> Result<Vec<FilesystemChange>> {
        self.get(api_path(&["containers", id, "changes"], &[])).await
    }

    /// Lists a container's processes by running `ps` with `ps_args`.
    pub async fn container_processes(&self, id: &str, ps_args: &str) -> Result<ProcessList> {
        self.get(api_path(&["containers", id, "top"], &[("ps_args", ps_args)])).await
    }

    /// Takes a single resource usage sample of a container.
    pub async fn container_stats(&self, id: &str) -> Result<Stats> {
        let query = [("stream", "0"), ("one-shot", "1")];
        self.get(api_path(&["containers", id, "stats"], &query)).await
    }

    /// Creates an exec instance in a container and returns its ID.
    pub async fn create_exec(&self, id: &str, request: &exec::CreateRequest) -> Result<String> {
        let path = api_path(&["containers", id, "exec"], &[]);
        Ok(self.post::<IdResponse>(path, request).await?.id)
    }

    /// Starts an exec instance and returns the connection to its standard streams.
    pub async fn start_exec(&self, id: &str, tty: bool) -> Result<TokioIo<Upgraded>> {
        let request = StartRequest { detach: false, tty, start_first: true };
        self.upgrade(api_path(&["exec", id, "start"], &[]), &request).await
    }

    /// Starts an exec instance in the background.
    pub async fn start_exec_detached(&self, id: &str) -> Result<()> {
        let request = StartRequest { detach: true, ..StartRequest::default() };
        self.post(api_path(&["exec", id, "start"], &[]), &request).await
    }

    /// Returns the state of an exec instance.
    pub async fn inspect_exec(&self, id: &str) -> Result<ExecInspect> {
        self.get(api_path(&["exec", id, "json"], &[])).await
    }

    /// Resizes a terminal to `[rows, columns]`. `collection` is `containers` or `exec`.
    pub async fn resize(&self, collection: &str, id: &str, size: [u16; 2]) -> Result<()> {
        let [rows, columns] = size.map(|side| side.to_string());
        let path = api_path(&[collection, id, "resize"], &[("h", &rows), ("w", &columns)]);
        self.request(Method::POST, path).await.map(drop)
    }
}
