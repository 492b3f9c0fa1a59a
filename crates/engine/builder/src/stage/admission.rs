//! Applies the node's trust policy to the images that a stage uses in `FROM`, `COPY --from` and
//! `RUN --mount`.

use swarm_image::{AdmissionOptions, Image, Restriction};
use swarm_reference::ImageRef;

use super::Stage;
use crate::error::Result;
use crate::events::EventKind;

impl Stage {
    /// Fails if the policy rejects `image`, which `name` resolved to. Reports a violation in warn
    /// mode as a warning.
    pub(super) async fn admit(
        &self,
        name: &str,
        image: &Image,
        restriction: Option<Restriction>,
    ) -> Result<()> {
        let images = self.session.images();
        // Requesting credentials is a round trip to the client.
        if !images.has_policy() {
            return Ok(());
        }
        let auth = match ImageRef::parse(name) {
            Ok(reference) => self.session.credentials.registry_auth(&reference.registry).await,
            Err(_) => None,
        };
        let options = AdmissionOptions { auth, restriction, ..AdmissionOptions::default() };
        if let Some(warning) = images.admit(name, image, &options).await? {
            self.progress.emit(EventKind::Warning(warning)).await;
        }
        Ok(())
    }
}
