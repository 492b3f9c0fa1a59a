//! Steps that only the classic dialect has.

use std::path::Path;

use tokio::task::spawn_blocking;

use crate::error::{BuildError, Result};
use crate::events::EventKind;
use crate::stage::Stage;

impl Stage {
    /// Stores the current state as an untagged image, and returns its ID.
    pub(crate) async fn store_image(&self) -> Result<String> {
        Ok(self.session.result(self.state.clone()).store(&[]).await?.id)
    }

    /// Stores and reports the image of a completed stage that is not the target.
    pub(crate) async fn store_stage(&mut self) -> Result<()> {
        if !self.state.is_empty() {
            let id = self.store_image().await?;
            self.state.image_id = Some(id.clone());
            self.progress.emit(EventKind::StageImage(id)).await;
        }
        Ok(())
    }

    /// Fails if a `VOLUME` path is a file, because no container of the image could start.
    pub(crate) async fn check_volumes(&self, paths: Vec<String>) -> Result<()> {
        let tree = self.tree().await?;
        let is_file = move |path: &String| {
            let walk = tree.resolve(Path::new(path), true);
            walk.is_ok_and(|walk| walk.target().is_some_and(|node| !node.is_dir()))
        };
        match spawn_blocking(move || paths.into_iter().find(is_file)).await? {
            None => Ok(()),
            Some(path) => Err(BuildError::Rejected(format!(
                "cannot mount volume over existing file, file exists {path}"
            ))),
        }
    }
}
