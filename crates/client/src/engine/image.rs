//! Image calls.

use futures::TryStreamExt;
use hyper::{Method, StatusCode};
use swarm_docker_types::image::{HistoryEntry, ImageInspect, ImageSummary, PruneReport, Removal};
use swarm_docker_types::progress::ProgressMessage;

use super::json::{Document, read_json_lines};
use super::{Engine, EngineError, Result, api_path};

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

    /// Pulls an image without registry credentials, and waits until it is stored.
    pub async fn pull_image(&self, reference: &str) -> Result<()> {
        let path = api_path(&["images", "create"], &[("fromImage", reference)]);
        let response = self.request(Method::POST, path).await?;

        let mut messages = read_json_lines::<ProgressMessage>(response);
        while let Some(message) = messages.try_next().await? {
            if let Some(message) = message.error {
                let status = StatusCode::INTERNAL_SERVER_ERROR;
                return Err(EngineError::Rejected { status, message, exit_code: None });
            }
        }
        Ok(())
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
