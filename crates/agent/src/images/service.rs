//! What root on this host does with images and Docker's API has no call for: which image a name means, whether a registry takes a
//! login, and one name for images of several platforms.

use std::sync::Arc;

use swarm_api::images_server::Images;
use swarm_api::text;
use swarm_api::{
    CheckRegistryAuthRequest, CheckRegistryAuthResponse, GetManifestRequest, GetManifestResponse,
    JoinImagesRequest, JoinImagesResponse, ListedImage, Platform, ResolveImageRequest,
    ResolveImageResponse,
};
use swarm_engine::Engine;
use swarm_engine::image::{self, ImageError, Listed};
use tonic::{Request, Response, Status};

use crate::images::credentials;
use crate::images::fetch::Fetcher;

/// Returns the fetcher while the node is in a cluster.
pub type FetcherSource = Arc<dyn Fn() -> Option<Fetcher> + Send + Sync>;

/// Serves [`Images`].
pub struct ImageService {
    engine: Engine,
    fetcher: FetcherSource,
}

impl ImageService {
    /// While there is a fetcher, names are also resolved by other nodes.
    pub fn new(engine: Engine, fetcher: FetcherSource) -> Self {
        Self { engine, fetcher }
    }
}

#[tonic::async_trait]
impl Images for ImageService {
    async fn resolve_image(
        &self,
        request: Request<ResolveImageRequest>,
    ) -> Result<Response<ResolveImageResponse>, Status> {
        let ResolveImageRequest { reference, auth } = request.into_inner();
        let auth = credentials::for_image(&reference, auth.as_ref());
        let parsed = swarm_api::image::ImageRef::parse(&reference)
            .map_err(|e| Status::invalid_argument(text::error_message(&e)))?;
        let found = match self.engine.images().distribution(&reference, auth).await {
            Ok(found) => found,
            Err(error) => match self.digest_from_peers(&reference).await {
                Some(digest) => {
                    let pinned = parsed.pinned(&digest).familiar();
                    return Ok(Response::new(ResolveImageResponse {
                        pinned,
                        ..Default::default()
                    }));
                }
                None => return Err(status(error)),
            },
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
        let GetManifestRequest { reference, auth } = request.into_inner();
        let auth = credentials::for_image(&reference, auth.as_ref());
        let document = self.engine.images().manifest_document(&reference, auth).await;
        Ok(Response::new(GetManifestResponse { document: document.map_err(status)? }))
    }
}

fn listed(image: ListedImage) -> Listed {
    let ListedImage { image, os, architecture, variant } = image;
    Listed { image, os, architecture, variant }
}

impl ImageService {
    async fn digest_from_peers(&self, reference: &str) -> Option<String> {
        (self.fetcher)()?.find_digest(reference).await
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
        ImageError::Unauthorized { .. } | ImageError::Login { .. } => {
            Status::permission_denied(text)
        }
        ImageError::NoRoom(_) => Status::resource_exhausted(text),
        _ => Status::internal(text),
    }
}
