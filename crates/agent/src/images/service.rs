//! Image operations for local clients that the Docker API does not cover: resolving references,
//! validating registry credentials and creating manifest lists.

mod scan;

use std::sync::Arc;

use swarm_api::ApiClient;
use swarm_api::image::image_access::ImagePolicy;
use swarm_api::text::sanitize;
use swarm_ca::Caller;
use swarm_engine::Engine;
use swarm_image::{CopyResult, ImageError, IndexEntrySpec, RepositoryAccess, Restriction};
use swarm_reference::ImageRef;
use swarm_rpc::images_server::Images;
use swarm_rpc::{
    CheckRegistryAuthRequest, CheckRegistryAuthResponse, CopyImageRequest, CopyImageResponse,
    CreateManifestListRequest, CreateManifestListResponse, ErrorReason, FindImageResponse,
    GetManifestRequest, GetManifestResponse, ManifestListEntry, ResolveImageRequest,
    ResolveImageResponse, ScanImageRequest, ScanImageResponse,
};
use tokio::sync::watch;
use tonic::{Code, Extensions, Request, Response, Status};

use crate::images::fetch::Fetcher;
use crate::images::registry_client::to_api_platform;
use crate::images::{credentials, restriction};
use crate::session_state::SessionState;

/// Callback that returns the fetcher while the node is a cluster member.
pub type FetcherSource = Arc<dyn Fn() -> Option<Fetcher> + Send + Sync>;

/// Implementation of the [`Images`] gRPC service.
pub struct ImageService {
    engine: Engine,
    fetcher: FetcherSource,
    session: watch::Receiver<SessionState>,
}

impl ImageService {
    /// Creates the service. References are also resolved on other nodes while a fetcher is
    /// available.
    pub fn new(
        engine: Engine,
        fetcher: FetcherSource,
        session: watch::Receiver<SessionState>,
    ) -> Self {
        Self { engine, fetcher, session }
    }
}

impl Images for ImageService {
    async fn resolve_image(
        &self,
        request: Request<ResolveImageRequest>,
    ) -> Result<Response<ResolveImageResponse>, Status> {
        let client = self.calling_client(request.extensions())?;
        let ResolveImageRequest { reference, auth, local_only } = request.into_inner();
        let auth = credentials::for_image(&reference, auth.as_ref());
        let parsed = parse_reference(&reference)?;
        let restriction = self.restriction_for_caller(client, &reference).await?;
        let restriction = restriction.as_ref();

        let images = self.engine.images();
        let distribution = if local_only {
            // Return an error at once, so that the match below does not ask the other nodes.
            Ok(images.local_distribution(&reference, restriction).await.map_err(to_status)?)
        } else {
            images.resolve_distribution(&reference, auth, restriction).await
        };
        let distribution = match distribution {
            Ok(distribution) => distribution,
            Err(error) => {
                let mut cause = error.to_string();
                let found = self.resolve_in_cluster(&reference, restriction, error).await?;
                let pinned = parsed.pinned(&found.manifest_digest).familiar();
                // No node has the tag, so the digest is that of a spare copy.
                if !found.found {
                    cause = format!(
                        "the manager that has this tag is not available (to deploy its last known \
                         build, use the image {pinned})"
                    );
                }

                return Ok(Response::new(ResolveImageResponse {
                    pinned,
                    registry_error: found.is_cached_tag.then_some(cause),
                    ..Default::default()
                }));
            }
        };

        Ok(Response::new(ResolveImageResponse {
            pinned: parsed.pinned(&distribution.digest).familiar(),
            platforms: distribution.platforms.into_iter().map(to_api_platform).collect(),
            media_type: distribution.media_type,
            size: distribution.size,
            registry_error: distribution.registry_error,
        }))
    }

    async fn scan_image(
        &self,
        request: Request<ScanImageRequest>,
    ) -> Result<Response<ScanImageResponse>, Status> {
        let client = self.calling_client(request.extensions())?;
        let request = request.into_inner();
        parse_reference(&request.reference)?;
        let restriction = self.restriction_for_caller(client, &request.reference).await?;

        let response = scan::run(&self.engine, (self.fetcher)(), request, restriction).await?;
        Ok(Response::new(response))
    }

    async fn check_registry_auth(
        &self,
        request: Request<CheckRegistryAuthRequest>,
    ) -> Result<Response<CheckRegistryAuthResponse>, Status> {
        let auth = request.into_inner().auth.unwrap_or_default();
        let Some(credentials) = credentials::to_engine_auth(&auth) else {
            return Err(Status::invalid_argument("username and password are required"));
        };

        self.engine.images().log_in(&auth.registry, &credentials).await.map_err(to_status)?;
        Ok(Response::new(CheckRegistryAuthResponse {}))
    }

    async fn create_manifest_list(
        &self,
        request: Request<CreateManifestListRequest>,
    ) -> Result<Response<CreateManifestListResponse>, Status> {
        swarm_rpc::audit::set_object(&request, |request| format!("image {}", request.name));
        let CreateManifestListRequest { name, images, amend } = request.into_inner();
        let images = images.into_iter().map(to_manifest_entry).collect();
        let digest = self.engine.images().create_index(&name, images, amend).await;
        Ok(Response::new(CreateManifestListResponse { digest: digest.map_err(to_status)? }))
    }

    async fn copy_image(
        &self,
        request: Request<CopyImageRequest>,
    ) -> Result<Response<CopyImageResponse>, Status> {
        swarm_rpc::audit::set_object(&request, |request| {
            format!("image {} to {}", request.source, request.destination)
        });
        let request = request.into_inner();
        let source = parse_reference(&request.source)?;
        let destination = parse_reference(&request.destination)?;

        let copy = async {
            let images = self.engine.images();
            let unrestricted = None;
            let auth = credentials::for_image(&request.source, request.source_auth.as_ref());
            let source =
                images.repository(&source, auth, unrestricted, RepositoryAccess::Pull).await?;

            let auth = request.destination_auth.as_ref();
            let auth = credentials::for_image(&request.destination, auth);
            let target =
                images.repository(&destination, auth, unrestricted, RepositoryAccess::Push).await?;

            let tag = if request.tag.is_empty() { None } else { Some(request.tag.as_str()) };
            source.copy_to(&target, tag).await
        };

        let CopyResult { digest, artifacts } = copy.await.map_err(to_status)?;
        Ok(Response::new(CopyImageResponse { digest, artifacts }))
    }

    async fn get_manifest(
        &self,
        request: Request<GetManifestRequest>,
    ) -> Result<Response<GetManifestResponse>, Status> {
        let client = self.calling_client(request.extensions())?;
        let GetManifestRequest { reference, auth } = request.into_inner();
        let auth = credentials::for_image(&reference, auth.as_ref());
        let restriction = self.restriction_for_caller(client, &reference).await?;

        let images = self.engine.images();
        let document = images.manifest_document(&reference, auth, restriction.as_ref()).await;
        Ok(Response::new(GetManifestResponse { document: document.map_err(to_status)? }))
    }
}

fn to_manifest_entry(image: ManifestListEntry) -> IndexEntrySpec {
    let ManifestListEntry { image, os, architecture, variant } = image;
    IndexEntrySpec { image, os, architecture, variant }
}

/// Parses the image reference of a request.
pub fn parse_reference(reference: &str) -> Result<ImageRef, Status> {
    ImageRef::parse(reference)
        .map_err(|error| Status::invalid_argument(sanitize::error_message(&error)))
}

impl ImageService {
    /// Returns the API client that sent the request, if any. Clients are normally looked up in the
    /// session. The controller of a followed stack is not listed there, so it attaches its
    /// `ApiClient` to the requests that it makes within the process.
    pub fn calling_client(&self, extensions: &Extensions) -> Result<Option<ApiClient>, Status> {
        let Some(Caller::Client { client_id }) = extensions.get() else { return Ok(None) };
        if let Some(client) = extensions.get::<ApiClient>() {
            return Ok(Some(client.clone()));
        }

        match self.session.borrow().find_api_client(|client| client.id == *client_id) {
            Some(client) => Ok(Some(client.clone())),
            None => Err(Status::permission_denied("unknown client")),
        }
    }

    /// Returns the restriction that tasks with this image would have if the caller selected it.
    pub async fn restriction_for_caller(
        &self,
        client: Option<ApiClient>,
        reference: &str,
    ) -> Result<Option<Restriction>, Status> {
        let Some(client) = &client else { return Ok(None) };

        let message = self.session.borrow().message.clone().unwrap_or_default();
        let stacks = message.api_clients.iter().flat_map(|client| &client.stacks);
        let policy = ImagePolicy {
            registry_hosts: message.registry.as_ref().map_or(&[], |registry| &registry.hosts),
            stacks: stacks.map(String::as_str).collect(),
        };
        let access = policy.access(client, &parse_reference(reference)?);

        // The request does not name a stack, so prefer one of the client's stacks that already has
        // the image.
        for stack in &client.stacks {
            let restriction = restriction::from_access(access, stack);
            if self.engine.images().get_allowed(reference, restriction.as_ref()).await.is_ok() {
                return Ok(restriction);
            }
        }

        Ok(restriction::from_access(access, client.stacks.first().map_or("", String::as_str)))
    }

    /// Resolves a reference on other nodes after the local lookup and the registry have failed with
    /// `error`.
    async fn resolve_in_cluster(
        &self,
        reference: &str,
        restriction: Option<&Restriction>,
        error: ImageError,
    ) -> Result<FindImageResponse, Status> {
        // The local lookup failed with the restriction. If it succeeds without the restriction,
        // this node has a copy that the caller may not use.
        let has_forbidden_local_copy =
            restriction.is_some() && self.engine.images().get(reference).await.is_ok();
        if !has_forbidden_local_copy {
            let mut found = None;
            if let Some(fetcher) = (self.fetcher)() {
                // The lost manager may have moved the tag in its last seconds, so a spare copy is
                // treated like a cached tag: the user must accept it.
                let spare = |manifest_digest| FindImageResponse {
                    manifest_digest,
                    is_cached_tag: true,
                    ..FindImageResponse::default()
                };
                found = fetcher.find_on_peers(reference).await;
                found = found.or_else(|| fetcher.find_spare(reference).map(spare));
            }
            let Some(found) = found else { return Err(to_status(error)) };
            if restriction.is_none_or(|restriction| restriction.repository_allowed) {
                return Ok(found);
            }
        }

        // This node or another one has the image, but the caller may not use it.
        let mut message = format!(
            "operators are not allowed to use the cluster's copy of image {reference} \
             unless an admin allows it with 'stack policy set --allow image=NAME'; {error}"
        );
        sanitize::truncate_middle(&mut message, sanitize::MAX_MESSAGE_LEN);
        let no_cause = "";
        Err(ErrorReason::ImageDenied.status(Code::PermissionDenied, message, no_cause))
    }
}

/// Converts an image error to a gRPC status.
pub fn to_status(error: ImageError) -> Status {
    let mut message = error.to_string();
    // The message is sent in a header, which has a limited length.
    sanitize::truncate_middle(&mut message, sanitize::MAX_MESSAGE_LEN);

    match error {
        ImageError::NotFound(_) | ImageError::NotInRegistry { .. } => Status::not_found(message),
        ImageError::InvalidReference { .. }
        | ImageError::InvalidChange { .. }
        | ImageError::InvalidPlatform(_)
        | ImageError::Ambiguous { .. }
        | ImageError::InvalidDigest(_)
        | ImageError::Invalid(_)
        | ImageError::Unsupported(_)
        | ImageError::UnsafeEntry { .. }
        | ImageError::LimitExceeded { .. }
        | ImageError::NoMatchingPlatform { .. } => Status::invalid_argument(message),
        ImageError::Conflict { .. } | ImageError::Untrusted { .. } => {
            Status::failed_precondition(message)
        }
        ImageError::Unauthorized { .. }
        | ImageError::ManagersOnly { .. }
        | ImageError::Login { .. } => Status::permission_denied(message),
        ImageError::InsufficientSpace(_) => Status::resource_exhausted(message),
        _ => Status::internal(message),
    }
}
