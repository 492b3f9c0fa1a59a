//! Tracks the anonymous volumes of containers that are being created.
//!
//! An anonymous volume is referenced only by its container, so it would leak if the daemon were
//! killed during creation. Volume names are therefore recorded in the container directory before
//! the volumes are created. The list applies only while the directory has no container record.

use std::fs::{self, DirBuilder, File};
use std::io::Write;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use super::Engine;
use crate::EngineError;
use crate::plan::file;

impl Engine {
    /// Records a volume that is about to be created for a container that has no record yet.
    pub(super) fn record_pending_volume(&self, id: &str, name: &str) -> Result<(), EngineError> {
        let dir = self.container_dir(id);
        let append = || {
            DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
            let mut list =
                File::options().append(true).create(true).open(dir.join(file::VOLUMES))?;
            list.write_all(format!("{name}\n").as_bytes())
        };
        swarm_disk::with_reserved_space(&dir, append)
            .map_err(EngineError::io("record pending volume"))
    }

    /// Removes the volumes created for the incomplete container in `dir`. Performs blocking I/O.
    pub(super) fn remove_pending_volumes(&self, dir: &Path) {
        let names = fs::read_to_string(dir.join(file::VOLUMES)).unwrap_or_default();
        for name in names.lines() {
            if self.inner.volumes.load(name).is_ok_and(|volume| volume.is_plugin()) {
                drop(self.inner.volumes.spawn_plugin_removal(name));
                continue;
            }
            match self.inner.volumes.remove_blocking(name) {
                // The daemon may have exited before it created the volume.
                Ok(()) | Err(EngineError::VolumeNotFound(_)) => {}
                Err(error) => tracing::warn!(%error, "failed to remove orphaned anonymous volume"),
            }
        }
    }
}
