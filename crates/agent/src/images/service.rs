//! What root on this host does with images and Docker's API has no call for: which image a name means, whether a registry takes a
//! login, and one name for images of several platforms.

use std::sync::Arc;

use swarm_api::image::ImageRef;
use swarm_api::image_access::ImageRule;
use swarm_api::images_server::Images;
use swarm_api::text;
use swarm_api::{
    CheckRegistryAuthRequest, CheckRegistryAuthResponse, ErrorReason, GetManifestRequest,
    GetManifestResponse, JoinImagesRequest, JoinImagesResponse, ListedImage, Platform,
    ResolveImageRequest, ResolveImageResponse,
};
use swarm_ca::Caller;
use swarm_engine::Engine;
use swarm_engine::image::{self, ImageError, Listed, Restriction};
use tokio::sync::watch;
use tonic::{Code, Request, Response, Status};

use crate::images::fetch::Fetcher;
use crate::images::{credentials, restriction};
use crate::session_state::SessionState;

/// Returns the fetcher while the node is in a cluster.
pub type FetcherSource = Arc<dyn Fn() -> Option<Fetcher> + Send + Sync>;

/// Serves [`Images`].
pub struct ImageService {
    engine: Engine,
    fetcher: FetcherSource,
    session: watch::Receiver<SessionState>,
}

impl ImageService {
    /// While there is a fetcher, names are also resolved by other nodes.
    pub fn new(
        engine: Engine,
        fetcher: FetcherSource,
        session: watch::Receiver<SessionState>,
    ) -> Self {
        Self { engine, fetcher, session }
    }
}

#[tonic::async_trait]
impl Images for ImageService {
    async fn resolve_image(
        &self,
        request: Request<ResolveImageRequest>,
    ) -> Result<Response<ResolveImageResponse>, Status> {
        let caller = request.extensions().get::<Caller>().cloned();
        let ResolveImageRequest { reference, auth, local_only } = request.into_inner();
        let auth = credentials::for_image(&reference, auth.as_ref());
        let parsed = parse(&reference)?;
        let restriction = self.restriction(caller, &reference).await?;
        let (images, restriction) = (self.engine.images(), restriction.as_ref());
        let found = match local_only {
            true => Ok(images.local_distribution(&reference, restriction).await.map_err(status)?),
            false => images.distribution(&reference, auth, restriction).await,
        };
        let found = match found {
            Ok(found) => found,
            Err(error) => {
                let digest = self.resolve_in_cluster(&reference, restriction, error).await?;
                let pinned = parsed.pinned(&digest).familiar();
                return Ok(Response::new(ResolveImageResponse { pinned, ..Default::default() }));
            }
        };
        let platform = |platform: image::Platform| Platform {
            architecture: platform.architecture,
            os: platform.os,
        };
        Ok(Response::new(ResolveImageResponse {
            pinned: parsed.pinned(&found.digest).familiar(),
            platforms: found.platforms.into_iter().map(platform).collect(),
            media_type: found.media_type,
            size: found.size,
        }))
    }

    async fn check_registry_auth(
        &self,
        request: Request<CheckRegistryAuthRequest>,
    ) -> Result<Response<CheckRegistryAuthResponse>, Status> {
        let auth = request.into_inner().auth.unwrap_or_default();
        let missing = || Status::invalid_argument("a user name and a password are needed");
        let credentials = credentials::of(&auth).ok_or_else(missing)?;
        self.engine.images().log_in(&auth.registry, &credentials).await.map_err(status)?;
        Ok(Response::new(CheckRegistryAuthResponse {}))
    }

    async fn join_images(
        &self,
        request: Request<JoinImagesRequest>,
    ) -> Result<Response<JoinImagesResponse>, Status> {
        swarm_api::audit::set_object(&request, |request| format!("image {}", request.name));
        let JoinImagesRequest { name, images, amend } = request.into_inner();
        let images = images.into_iter().map(listed).collect();
        let joined = self.engine.images().join(&name, images, amend).await;
        Ok(Response::new(JoinImagesResponse { digest: joined.map_err(status)? }))
    }

    async fn get_manifest(
        &self,
        request: Request<GetManifestRequest>,
    ) -> Result<Response<GetManifestResponse>, Status> {
        let caller = request.extensions().get::<Caller>().cloned();
        let GetManifestRequest { reference, auth } = request.into_inner();
        let auth = credentials::for_image(&reference, auth.as_ref());
        let restriction = self.restriction(caller, &reference).await?;
        let images = self.engine.images();
        let document = images.manifest_document(&reference, auth, restriction.as_ref()).await;
        Ok(Response::new(GetManifestResponse { document: document.map_err(status)? }))
    }
}

fn listed(image: ListedImage) -> Listed {
    let ListedImage { image, os, architecture, variant } = image;
    Listed { image, os, architecture, variant }
}

fn parse(reference: &str) -> Result<ImageRef, Status> {
    ImageRef::parse(reference)
        .map_err(|error| Status::invalid_argument(text::error_message(&error)))
}

impl ImageService {
    /// Returns the restriction that tasks with this image would have if the caller selected it.
    async fn restriction(
        &self,
        caller: Option<Caller>,
        reference: &str,
    ) -> Result<Option<Restriction>, Status> {
        let Some(Caller::Client { client_id }) = caller else { return Ok(None) };
        let message = self.session.borrow().message.clone().unwrap_or_default();
        let client = message.api_clients.iter().find(|client| client.id == client_id);
        let client = client.ok_or_else(|| Status::permission_denied("unknown client"))?;
        let stacks = message.api_clients.iter().flat_map(|client| &client.stacks);
        let rule = ImageRule {
            registry_hosts: message.registry.as_ref().map_or(&[], |registry| &registry.hosts),
            stacks: stacks.map(String::as_str).collect(),
        };
        let access = rule.access(client, &parse(reference)?);
        // The request names no stack. Prefer one that already has the image.
        for stack in &client.stacks {
            let restriction = restriction::of(access, stack);
            if self.engine.images().get_allowed(reference, restriction.as_ref()).await.is_ok() {
                return Ok(restriction);
            }
        }
        Ok(restriction::of(access, client.stacks.first().map_or("", String::as_str)))
    }

    /// Resolves a name on other nodes after this node and the registry have failed with `error`.
    async fn resolve_in_cluster(
        &self,
        reference: &str,
        restriction: Option<&Restriction>,
        error: ImageError,
    ) -> Result<String, Status> {
        let is_here = restriction.is_some() && self.engine.images().get(reference).await.is_ok();
        let elsewhere = match (self.fetcher)().filter(|_| !is_here) {
            Some(fetcher) => fetcher.find_digest(reference).await,
            None => None,
        };
        match elsewhere {
            Some(digest) if restriction.is_none_or(|it| it.repository_allowed) => Ok(digest),
            None if !is_here => Err(status(error)),
            _ => {
                let mut text = format!(
                    "operators are not allowed to use the cluster's copy of image {reference} \
                     unless an admin allows its repository with 'client create --image'; {error}"
                );
                text::shorten(&mut text, text::MESSAGE_MAX);
                Err(ErrorReason::ImageDenied.status(Code::PermissionDenied, text, ""))
            }
        }
    }
}

pub(crate) fn status(error: ImageError) -> Status {
    let mut text = error.to_string();
    // The text travels in a header, whose length is limited.
    text::shorten(&mut text, text::MESSAGE_MAX);
    match error {
        ImageError::NotFound(_) | ImageError::NotInRegistry { .. } => Status::not_found(text),
        ImageError::InvalidReference { .. }
        | ImageError::InvalidChange { .. }
        | ImageError::InvalidPlatform(_)
        | ImageError::Ambiguous { .. }
        | ImageError::InvalidDigest(_)
        | ImageError::Invalid(_)
        | ImageError::Unsupported(_)
        | ImageError::UnsafeEntry { .. }
        | ImageError::OverLimit { .. }
        | ImageError::WrongPlatform { .. } => Status::invalid_argument(text),
        ImageError::Conflict { .. } | ImageError::Untrusted { .. } => {
            Status::failed_precondition(text)
        }
        ImageError::Unauthorized { .. }
        | ImageError::ManagersOnly { .. }
        | ImageError::Login { .. } => Status::permission_denied(text),
        ImageError::NoRoom(_) => Status::resource_exhausted(text),
        _ => Status::internal(text),
    }
}
