//! Image calls.

use hyper::Method;
use swarm_docker_types::image::{HistoryEntry, ImageInspect, ImageSummary, PruneReport, Removal};

use super::json::Document;
use super::{Engine, Result, api_path};

impl Engine {
    /// Lists the images that match the JSON-encoded `filters`.
    pub async fn list_images(&self, filters: &str) -> Result<Vec<ImageSummary>> {
        self.get(api_path(&["images", "json"], &[("filters", filters)])).await
    }

    /// Looks up an image by name or ID.
    pub async fn inspect_image(&self, image: &str) -> Result<Document<ImageInspect>> {
        self.get(api_path(&["images", image, "json"], &[])).await
    }

    /// Returns the build history of an image, newest first.
    pub async fn image_history(&self, image: &str) -> Result<Vec<HistoryEntry>> {
        self.get(api_path(&["images", image, "history"], &[])).await
    }

    /// Adds the name `target` to an image.
    pub async fn tag_image(&self, image: &str, target: &str) -> Result<()> {
        let path = api_path(&["images", image, "tag"], &[("repo", target)]);
        self.request(Method::POST, path).await.map(drop)
    }

    /// Removes an image name, and deletes the image if it has no other names.
    pub async fn remove_image(&self, image: &str, force: bool) -> Result<Vec<Removal>> {
        self.delete(api_path(&["images", image], &[("force", if force { "1" } else { "0" })])).await
    }

    /// Removes the unused images that match the JSON-encoded `filters`.
    pub async fn prune_images(&self, filters: &str) -> Result<PruneReport> {
        self.post(api_path(&["images", "prune"], &[("filters", filters)]), &()).await
    }
}
