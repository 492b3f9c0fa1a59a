//! The `Signatures` service, which signs and verifies images with this node's registry
//! configuration. See `docs/design/image-trust.md`.

mod cluster_keys;
mod signers;

use std::sync::Arc;

use futures::future::BoxFuture;
use swarm_agent::ImageService;
use swarm_agent::images::{credentials, service};
use swarm_agent::session_state::SessionState;
use swarm_api::ClientRole;
use swarm_api::image::signing::{KeyError, signing_keys};
use swarm_api::image::trust::Evaluator;
use swarm_api::text::sanitize::error_message;
use swarm_engine::Engine;
use swarm_image::{AdmissionOptions, ImageStore, RegistryAuth};
use swarm_manager::Manager;
use swarm_reference::ImageRef;
use swarm_rpc::signatures_server::Signatures;
use swarm_rpc::{
    GetAutoSigningRequest, GetAutoSigningResponse, KeyFile, SignImageRequest, SignImageResponse,
    VerifyImageRequest, VerifyImageResponse, audit,
};
use swarm_signature::{Key, SignatureError, SigningKey};
use tokio::sync::watch;
use tonic::{Request, Response, Status};

use self::cluster_keys::ClusterKeys;
use self::signers::AcceptedSigners;
use crate::cosign_keys;

/// Access to the manager of this node, which starts and stops as the node's role changes.
pub trait ManagerSource: Send + Sync {
    /// Returns the manager, or `None` if none is running.
    fn running_manager(&self) -> BoxFuture<'_, Option<Manager>>;
}

/// Implementation of the [`Signatures`] gRPC service.
pub struct SignatureService {
    pub engine: Engine,
    /// Provides the private keys and the policy on a manager.
    pub manager: Arc<dyn ManagerSource>,
    /// Provides the policy on a worker.
    pub session: watch::Receiver<SessionState>,
    /// Determines which images a caller may read.
    pub images: Arc<ImageService>,
}

/// An image, and the keys that sign it.
struct Signing {
    /// Includes the digest.
    image: ImageRef,
    /// Names of the keys. Empty for a key file.
    names: Vec<String>,
    keys: Vec<SigningKey>,
}

impl Signing {
    /// Returns the object of the audit event.
    fn describe(&self) -> String {
        let signer = if self.names.is_empty() { "file".to_owned() } else { self.names.join(", ") };
        format!("image {} with key {signer}", self.image.familiar())
    }
}

impl Signatures for SignatureService {
    async fn sign_image(
        &self,
        request: Request<SignImageRequest>,
    ) -> Result<Response<SignImageResponse>, Status> {
        let prepared = self.prepare(request.get_ref()).await;
        audit::set_object(&request, |request| match &prepared {
            Ok(signing) => signing.describe(),
            Err(_) => format!("image {}", request.reference),
        });
        let Signing { image, names, keys } = prepared?;

        let request = request.into_inner();
        let images = self.engine.images();
        let auth = credentials::for_image(&request.reference, request.auth.as_ref());
        for key in &keys {
            let auth = auth.clone();
            swarm_signature::sign(images, &image, auth, None, key).await.map_err(to_status)?;
        }

        refresh_evidence(images, &image, auth).await;
        Ok(Response::new(SignImageResponse { pinned: image.familiar(), keys: names }))
    }

    async fn verify_image(
        &self,
        request: Request<VerifyImageRequest>,
    ) -> Result<Response<VerifyImageResponse>, Status> {
        let client = self.images.calling_client(request.extensions())?;
        let request = request.into_inner();
        let image = service::parse_reference(&request.reference)?;
        let restriction = self.images.restriction_for_caller(client, &request.reference).await?;

        let cluster = ClusterKeys::load(&*self.manager, &self.session).await;
        let evaluator =
            Evaluator { policy: &cluster.policy, registry_hosts: &cluster.registry_hosts };
        let signers = AcceptedSigners::select(&request, evaluator)?;

        let images = self.engine.images();
        let auth = credentials::for_image(&request.reference, request.auth.as_ref());
        let policy = signers.to_policy();
        let evidence =
            swarm_signature::try_verify(images, &image, auth, restriction.as_ref(), &policy)
                .await
                .map_err(to_status)?;

        let pinned = image.pinned(&evidence.digest).familiar();
        Ok(Response::new(VerifyImageResponse { pinned, ..signers.evaluate(evidence) }))
    }

    async fn get_auto_signing(
        &self,
        request: Request<GetAutoSigningRequest>,
    ) -> Result<Response<GetAutoSigningResponse>, Status> {
        // No key signs the builds of an operator.
        let client = self.images.calling_client(request.extensions())?;
        if client.is_some_and(|client| client.role() != ClientRole::Admin) {
            return Ok(Response::new(GetAutoSigningResponse::default()));
        }

        let cluster = ClusterKeys::load(&*self.manager, &self.session).await;
        let keys = signing_keys(&cluster.policy.keys, "").unwrap_or_default();
        let keys = keys.into_iter().map(|key| key.name.clone()).collect();
        Ok(Response::new(GetAutoSigningResponse { keys, is_available: cluster.can_sign() }))
    }
}

impl SignatureService {
    /// Selects the keys and resolves the tag, so that all keys sign the same digest.
    async fn prepare(&self, request: &SignImageRequest) -> Result<Signing, Status> {
        let SignImageRequest { reference, auth, key, key_file } = request;
        let mut image = service::parse_reference(reference)?;

        let (names, keys) = match key_file.clone() {
            Some(file) if key.is_empty() => (Vec::new(), vec![decode_private_key(file).await?]),
            Some(_) => {
                return Err(Status::invalid_argument("specify a key or a key file, not both"));
            }
            None => self.cluster_signing_keys(key).await?,
        };

        if image.digest.is_none() {
            let auth = credentials::for_image(reference, auth.as_ref());
            let digest = self.engine.images().remote_digest(&image, auth, None).await;
            image.digest = Some(digest.map_err(service::to_status)?);
        }
        Ok(Signing { image, names, keys })
    }

    /// Returns the names and private keys that `name` selects.
    async fn cluster_signing_keys(
        &self,
        name: &str,
    ) -> Result<(Vec<String>, Vec<SigningKey>), Status> {
        let cluster = ClusterKeys::load(&*self.manager, &self.session).await;
        if !cluster.can_sign() {
            return Err(Status::failed_precondition(
                "only managers can sign with the cluster's keys: run this command on a manager, or \
                 specify --key FILE",
            ));
        }

        let selected = signing_keys(&cluster.policy.keys, name).map_err(|error| match error {
            KeyError::NotFound(_) => Status::not_found(error.to_string()),
            _ => Status::failed_precondition(error.to_string()),
        })?;

        let mut names = Vec::new();
        let mut keys = Vec::new();
        for key in selected {
            let pem = cluster.private_key(key)?.to_owned();
            keys.push(decode_private_key(KeyFile { pem, password: String::new() }).await?);
            names.push(key.name.clone());
        }
        Ok((names, keys))
    }
}

/// Verifies the node's copy of a signed image, if any. Containers are created without credentials,
/// so they rely on this result if the registry is private.
async fn refresh_evidence(images: &ImageStore, signed: &ImageRef, auth: Option<RegistryAuth>) {
    if auth.is_none() || !images.has_policy() {
        return;
    }

    let options = AdmissionOptions { auth, refresh: true, ..AdmissionOptions::default() };
    for name in [signed.familiar(), signed.tagged_name()] {
        let Ok(image) = images.get(&name).await else { continue };
        let checked = images.find_violation(&name, &image.id, Some(image.digest.clone()), &options);
        if let Err(error) = checked.await {
            tracing::warn!(image = %name, %error, "failed to verify the signed image");
        }
        return;
    }
}

async fn decode_private_key(file: KeyFile) -> Result<SigningKey, Status> {
    match cosign_keys::decode(file)
        .await
        .map_err(|error| Status::invalid_argument(error.to_string()))?
    {
        Key::Private(key) => Ok(key),
        Key::Public(_) => Err(Status::invalid_argument(
            "a public key cannot sign: specify a private key, such as cosign.key",
        )),
    }
}

fn to_status(error: SignatureError) -> Status {
    match error {
        SignatureError::Image(error) => service::to_status(error),
        other => Status::internal(error_message(&other)),
    }
}
