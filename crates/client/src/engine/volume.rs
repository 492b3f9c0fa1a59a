//! Volume calls.

use swarm_docker_types::volume::{Volume, VolumeCreate, VolumeList, VolumesPruned};

use super::{Engine, Result, api_path};

impl Engine {
    /// Lists the volumes that match `filters`, which is empty or in Docker's JSON format.
    pub async fn list_volumes(&self, filters: &str) -> Result<VolumeList> {
        self.get(api_path(&["volumes"], &[("filters", filters)])).await
    }

    /// Creates a volume, or returns the existing volume with that name.
    pub async fn create_volume(&self, request: &VolumeCreate) -> Result<Volume> {
        self.post(api_path(&["volumes", "create"], &[]), request).await
    }

    /// Removes a volume and its data. With `force`, a missing volume is not an error.
    pub async fn remove_volume(&self, name: &str, force: bool) -> Result<()> {
        self.delete(api_path(&["volumes", name], &[("force", &force.to_string())])).await
    }

    /// Removes the unused volumes that match `filters`.
    pub async fn prune_volumes(&self, filters: &str) -> Result<VolumesPruned> {
        self.post(api_path(&["volumes", "prune"], &[("filters", filters)]), &()).await
    }
}
