//! Automatic signing of the images that builds push. See `docs/design/image-trust.md`.

use swarm_docker_types::progress::ProgressMessage;
use swarm_reference::ImageRef;
use swarm_rpc::{GetAutoSigningRequest, GetAutoSigningResponse};
use swarm_rpc::{SignImageRequest, VerifyImageRequest};
use tonic::Status;

use super::ImageError;
use crate::frontend::Frontend;
use crate::{CallError, Client, is_transient};

/// Signs images with the cluster's keys. Does nothing if no key signs automatically.
pub struct AutoSigner<'a> {
    client: &'a Client,
    settings: GetAutoSigningResponse,
}

impl<'a> AutoSigner<'a> {
    /// Looks up the keys that sign automatically.
    pub async fn new(client: &'a Client) -> Result<Self, CallError> {
        let settings = match client.signatures().get_auto_signing(GetAutoSigningRequest {}).await {
            Ok(response) => response.into_inner(),
            Err(status) => return Err(client.classify_error(status).await),
        };
        Ok(Self { client, settings })
    }

    /// Returns a signer that does nothing.
    pub fn disabled(client: &'a Client) -> Self {
        Self { client, settings: GetAutoSigningResponse::default() }
    }

    /// Returns whether the cluster signs builds, but the connected node has no access to the keys.
    pub fn is_unavailable(&self) -> bool {
        !self.settings.keys.is_empty() && !self.settings.is_available
    }

    fn is_active(&self) -> bool {
        !self.settings.keys.is_empty() && self.settings.is_available
    }

    /// Signs the `digest` that was pushed to the repository of `name`. The tag is not resolved,
    /// because it may have been moved since the push.
    pub async fn sign(
        &self,
        frontend: &dyn Frontend,
        name: &str,
        digest: &str,
    ) -> Result<(), ImageError> {
        if !self.is_active() {
            return Ok(());
        }

        let reference = ImageRef::parse(&format!("{name}@{digest}"))?.familiar();
        let auth = frontend.registry_auth(name).await;
        let request = SignImageRequest { reference, auth, ..SignImageRequest::default() };

        let response = self.client.signatures().sign_image(request).await;
        let response = response.map_err(|status| to_error(name, &status))?.into_inner();

        let text = format!("Signed {} with key {}", response.pinned, response.keys.join(", "));
        frontend.progress(&ProgressMessage::status(text)).map_err(ImageError::Output)
    }

    /// Returns whether the registry has the image without the signatures that [`Self::sign`] would
    /// add.
    pub async fn lacks_signature(&self, frontend: &dyn Frontend, reference: &str) -> bool {
        if !self.is_active() {
            return false;
        }

        let request = VerifyImageRequest {
            reference: reference.to_owned(),
            auth: frontend.registry_auth(reference).await,
            keys: self.settings.keys.clone(),
            ..VerifyImageRequest::default()
        };

        let response = self.client.signatures().verify_image(request).await;
        response.is_ok_and(|response| response.get_ref().keys.len() < self.settings.keys.len())
    }
}

fn to_error(name: &str, status: &Status) -> ImageError {
    let message = format!("failed to sign {name} after the push: {}", status.message());
    if is_transient(status) {
        ImageError::Interrupted(message)
    } else {
        ImageError::Failed(message)
    }
}
