//! Calls that concern the entire node.

use futures::Stream;
use hyper::Method;
use swarm_docker_types::event::EventMessage;
use swarm_docker_types::system::info::Info;
use swarm_docker_types::system::{BuildPruneReport, DiskUsage, Version};

use super::json::{Document, read_json_lines};
use super::{Engine, Query, Result, api_path};

impl Engine {
    /// Returns information about the host and its engine.
    pub async fn info(&self) -> Result<Document<Info>> {
        self.get(api_path(&["info"], &[])).await
    }

    /// Returns the daemon's version.
    pub async fn version(&self) -> Result<Document<Version>> {
        self.get(api_path(&["version"], &[])).await
    }

    /// Returns the disk usage of images, containers, volumes and the build cache.
    pub async fn disk_usage(&self) -> Result<DiskUsage> {
        self.get(api_path(&["system", "df"], &[])).await
    }

    /// Removes the build cache entries that no image references.
    pub async fn prune_build_cache(&self) -> Result<BuildPruneReport> {
        self.post(api_path(&["build", "prune"], &[]), &()).await
    }

    /// Subscribes to events.
    pub async fn events(
        &self,
        query: &Query<'_>,
    ) -> Result<impl Stream<Item = Result<Document<EventMessage>>> + Unpin + use<>> {
        Ok(read_json_lines(self.request(Method::GET, api_path(&["events"], query)).await?))
    }
}
