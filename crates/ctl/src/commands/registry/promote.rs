//! `swarmctl registry promote`.

use anyhow::{Context, Result, ensure};
use clap::Args;
use swarm_api::RegistryAuth;
use swarm_reference::ImageRef;
use swarm_rpc::{
    CopyImageRequest, CopyImageResponse, SignImageRequest, VerifyImageRequest, VerifyImageResponse,
};
use tonic::{Code, Response, Status};

use crate::client::{Client, into_local_response};
use crate::output;
use crate::registry_auth::{RegistryRef, try_auth_for};

#[derive(Args, Debug)]
pub struct PromoteFlags {
    /// Image to copy (a name without a registry refers to the built-in registry)
    #[arg(value_name = "SRC")]
    source: String,
    /// Repository and tag of the copy
    #[arg(value_name = "DST")]
    destination: String,
}

impl PromoteFlags {
    /// Copies the image, and prints the reference of the copy. The tag is set only when the copy
    /// has its signatures.
    pub async fn run(self, client: &Client) -> Result<()> {
        let source = Location::resolve(client, &self.source).await?;
        let destination = Location::resolve(client, &self.destination).await?;
        ensure!(
            destination.image.digest.is_none(),
            "invalid destination {}: expected REPOSITORY[:TAG] without a digest",
            self.destination
        );

        let CopyImageResponse { digest, artifacts } =
            source.copy_to(client, &destination, "").await?;
        let source = source.pinned(&digest);
        let destination = destination.pinned(&digest);
        if artifacts > 0 {
            renew_signatures(client, &source, &destination).await?;
        }

        let tag = destination.image.tag.as_deref().unwrap_or_default();
        source.copy_to(client, &destination, tag).await?;
        Ok(output::line(destination.image.familiar())?)
    }
}

/// An image in a registry, and the user's credentials for it.
struct Location {
    image: ImageRef,
    auth: Option<RegistryAuth>,
}

impl Location {
    async fn resolve(client: &Client, name: &str) -> Result<Self> {
        let written = ImageRef::parse(name)?;
        let qualified = RegistryRef::resolve(client, name).await?.0;

        let image =
            ImageRef { tag: written.tag, digest: written.digest, ..ImageRef::parse(&qualified)? };
        Ok(Self { image, auth: try_auth_for(&qualified).await })
    }

    fn pinned(self, digest: &str) -> Self {
        Self { image: self.image.pinned(digest), ..self }
    }

    /// Returns the signers that the cluster knows.
    async fn verify(&self, client: &Client) -> Result<Response<VerifyImageResponse>, Status> {
        let request = VerifyImageRequest {
            reference: self.image.familiar(),
            auth: self.auth.clone(),
            ..VerifyImageRequest::default()
        };
        client.signatures().verify_image(request).await
    }

    async fn sign(&self, client: &Client, key: &str) -> Result<()> {
        let request = SignImageRequest {
            reference: self.image.familiar(),
            auth: self.auth.clone(),
            key: key.to_owned(),
            key_file: None,
        };
        into_local_response(client.signatures().sign_image(request).await)
            .with_context(|| format!("failed to sign the copy with key {key}"))?;
        Ok(())
    }

    /// Copies what the destination lacks. An empty `tag` sets none.
    async fn copy_to(
        &self,
        client: &Client,
        destination: &Self,
        tag: &str,
    ) -> Result<CopyImageResponse> {
        let request = CopyImageRequest {
            source: self.image.familiar(),
            source_auth: self.auth.clone(),
            destination: destination.image.tagged_name(),
            destination_auth: destination.auth.clone(),
            tag: tag.to_owned(),
        };
        into_local_response(client.images().copy_image(request).await)
    }
}

/// Signs the copy with the cluster's keys that have signed the source, because a signature names
/// its repository.
async fn renew_signatures(client: &Client, source: &Location, copy: &Location) -> Result<()> {
    let signers = match source.verify(client).await {
        // A cluster without keys can still copy images.
        Err(status) if status.code() == Code::InvalidArgument => {
            output::warning(
                "the signatures were copied but not verified, and those that name the \
                 source repository are not valid for the copy",
            );
            return Ok(());
        }
        result => into_local_response(result)?,
    };

    for key in signers.keys.iter().filter(|key| key.has_private_key) {
        copy.sign(client, &key.name).await?;
    }

    warn_about_lost_signers(&signers, &into_local_response(copy.verify(client).await)?);
    Ok(())
}

/// Warns about the signers whose signatures were copied, but are valid only for the source
/// repository.
fn warn_about_lost_signers(source: &VerifyImageResponse, copy: &VerifyImageResponse) {
    let keys = source.keys.iter().filter(|key| !copy.keys.contains(key));
    let identities = source.identities.iter().filter(|signer| !copy.identities.contains(signer));
    for signer in keys.map(|key| &key.name).chain(identities.map(|signer| &signer.subject)) {
        output::warning(format_args!(
            "the signature by {signer} names the source repository, and the cluster does \
             not have its private key: sign {} with 'swarmctl image sign --key FILE' or cosign",
            copy.pinned
        ));
    }
}
