//! Calls that concern the entire node.

use futures::Stream;
use hyper::Method;
use swarm_docker_types::event::{COMPLETE_SINCE_HEADER, EventMessage};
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

    /// Subscribes to events. Also returns the time from which the node has all past events, in
    /// nanoseconds since the Unix epoch, if it reports one.
    pub async fn events(
        &self,
        query: &Query<'_>,
    ) -> Result<(impl Stream<Item = Result<Document<EventMessage>>> + Unpin + use<>, Option<i64>)>
    {
        let response = self.request(Method::GET, api_path(&["events"], query)).await?;
        let header = response.headers().get(COMPLETE_SINCE_HEADER);
        let complete_since = header.and_then(|value| value.to_str().ok()?.parse().ok());
        Ok((read_json_lines(response), complete_since))
    }
}
