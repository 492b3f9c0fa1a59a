//! Applies the node's trust policy to plugins, which are signed and verified like images.

use swarm_image::{AdmissionOptions, Candidate, RegistryAuth};
use swarm_reference::ImageRef;

use super::Plugins;
use crate::error::Result;

impl Plugins {
    /// Fails if the policy rejects the plugin that was pulled as `name` and has this digest. The
    /// digest is empty for a plugin from an archive.
    pub(super) async fn admit(
        &self,
        name: &str,
        digest: &str,
        auth: Option<RegistryAuth>,
    ) -> Result<()> {
        let reference = ImageRef::parse(name).ok();
        let mut candidate = Candidate { name: name.to_owned(), reference, ..Candidate::default() };
        if !digest.is_empty() {
            candidate.manifests.push(digest.to_owned());
            candidate.pulled_from.extend(candidate.reference.clone());
        }

        let options = AdmissionOptions { auth, ..AdmissionOptions::default() };
        if let Some(warning) = self.engine.images().admit_candidate(&candidate, &options).await? {
            tracing::warn!(plugin = name, warning, "plugin violates the trust policy");
        }
        Ok(())
    }
}
