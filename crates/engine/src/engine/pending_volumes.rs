//! Volumes of containers that are being created. Nobody else knows of a volume without a name, so it would stay for ever if the
//! daemon were killed meanwhile. Their names are noted in the container's folder before they exist. The notes count only while
//! the folder has no record.

use std::fs::{self, DirBuilder, File};
use std::io::Write;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use super::Engine;
use crate::EngineError;
use crate::plan::file;

impl Engine {
    /// Notes a volume that is about to be made for a container that has no record yet.
    pub(super) fn record_pending_volume(&self, id: &str, name: &str) -> Result<(), EngineError> {
        let dir = self.dir(id);
        let append = || {
            DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
            let mut list =
                File::options().append(true).create(true).open(dir.join(file::VOLUMES))?;
            list.write_all(format!("{name}\n").as_bytes())
        };
        swarm_disk::with_reserve(&dir, append).map_err(EngineError::io("note a volume"))
    }

    /// Removes the volumes that were made for a container that was not finished, whose folder this is. Blocks on the disk.
    pub(super) fn remove_pending_volumes(&self, dir: &Path) {
        let names = fs::read_to_string(dir.join(file::VOLUMES)).unwrap_or_default();
        for name in names.lines() {
            match self.inner.volumes.remove_blocking(name) {
                // It may have ended before it made the volume.
                Ok(()) | Err(EngineError::VolumeNotFound(_)) => {}
                Err(error) => tracing::warn!(%error, "could not remove a volume of nobody"),
            }
        }
    }
}
