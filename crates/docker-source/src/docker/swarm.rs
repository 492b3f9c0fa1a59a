//! Requests for the services and tasks of a Docker Swarm. Only its managers serve them.

use serde::de::IgnoredAny;
use serde_json::Value;
use swarm_client::engine::api_path;
use swarm_docker_types::response::IdResponse;

use super::{Docker, Result, list_path};
use crate::snapshot::{SourceService, SourceTask};

impl Docker {
    /// Returns a service. Docker also accepts a prefix of an ID.
    pub async fn inspect_service(&self, id_or_name: &str) -> Result<SourceService> {
        self.get(api_path(&["services", id_or_name], &[])).await
    }

    /// Lists all services.
    pub async fn list_services(&self) -> Result<Vec<SourceService>> {
        self.get("/services").await
    }

    /// Lists the tasks of a service, including those that have ended. Fails with "not found" if the
    /// service does not exist.
    pub async fn list_tasks(&self, service_id: &str) -> Result<Vec<SourceTask>> {
        self.get(list_path(&["tasks"], &[("service", service_id)])).await
    }

    /// Creates a service, and returns its ID.
    pub async fn create_service(&self, spec: &Value) -> Result<String> {
        let created: IdResponse = self.post("/services/create", spec).await?;
        Ok(created.id)
    }

    /// Replaces the spec of a service, and keeps its registry credentials. Fails unless `version`
    /// is the current one.
    pub async fn update_service(&self, id: &str, version: u64, spec: &Value) -> Result<()> {
        let query = [("version", &*version.to_string()), ("registryAuthFrom", "spec")];
        let path = api_path(&["services", id, "update"], &query);
        self.post::<IgnoredAny>(path, spec).await.map(drop)
    }

    /// Removes a service. Its containers stop afterward.
    pub async fn remove_service(&self, id: &str) -> Result<()> {
        self.delete(api_path(&["services", id], &[])).await
    }
}
