//! Fetches images for tasks. An image referenced by digest is copied from a peer if possible, and
//! otherwise pulled from its registry. An image referenced by tag is pulled from the registry
//! first, because only the registry can resolve the current tag. If the pull fails, the peers are
//! tried with a lower minimum throughput.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use swarm_api::id::Id;
use swarm_api::{
    ContainerSpec, ImageAccess, PeerAssignment, PullPolicy, RegistryAuth, Task, stack,
};
use swarm_ca::Credentials;
use swarm_image::{
    Image, ImageError, ImageStore, PeerPlatforms, Platform, PullOptions, Restriction,
};
use swarm_rpc::peer_client::PeerClient;
use swarm_rpc::{FindImageRequest, FindImageResponse};
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;

use crate::assignment::Assignments;
use crate::images::{credentials, restriction};
use crate::session_state::SessionState;

pub mod export;
mod keep;
mod min_throughput;
mod prefetch;
pub mod progress;
mod spares;
mod transfer;

use min_throughput::MinThroughput;
use progress::{OnProgress, Progress};
use transfer::{Transfer, TransferError};

/// Timeout for a worker's response, after which the next node is tried.
const WORKER_TIMEOUT: Duration = Duration::from_secs(4);
/// Timeout for a manager's response. The manager may have to wait for an election or for the
/// cluster registry.
const MANAGER_TIMEOUT: Duration = Duration::from_secs(12);
/// Maximum number of concurrent lookups in the image store. Each lookup uses a thread, and every
/// task begins with one, so starting many tasks together would otherwise create many threads.
const MAX_LOOKUPS: usize = 2;

/// Image required by a task or a scan.
struct ImageRequest<'a> {
    reference: &'a str,
    /// `None` if the image is exported for a scan.
    task_id: Option<&'a Id<Task>>,
    restriction: Option<Restriction>,
}

/// Error returned when an image cannot be fetched. The message becomes the task's error.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    #[error("{registry_error}; no reachable node has the image")]
    NotFound { registry_error: ImageError },
    /// The registry requires credentials, and the service's credentials are missing or expired.
    #[error(
        "{registry_error}; no reachable node has the image: log in to {host}, then create or \
         update the service or stack with --with-registry-auth"
    )]
    Unauthorized { registry_error: ImageError, host: String },
    /// The image belongs to the cluster registry, which workers can reach only through a manager,
    /// and no manager supplied it.
    #[error(
        "cannot pull {0}: the image is not in the cluster registry, or no manager can reach the \
         registry"
    )]
    NotRelayed(String),
    /// A client with the `operator` role selected the image. The cluster may hold a copy that the
    /// task is not allowed to use.
    #[error(
        "{registry_error}; no node has a copy that an operator of this stack is allowed to use \
         (see \
         'stack policy set --allow image=NAME', --with-registry-auth and 'stack follow --registry-auth')"
    )]
    Restricted { registry_error: ImageError },
    #[error("no reachable node has the image {0}, and the pull policy is never")]
    PullDisabled(String),
    #[error(transparent)]
    Store(#[from] ImageError),
}

impl FetchError {
    /// Returns the error for an image that neither its registry nor another node supplied.
    fn new(registry_error: ImageError, request: &ImageRequest<'_>) -> Self {
        let restriction = request.restriction.as_ref();
        match &registry_error {
            ImageError::ManagersOnly { reference, .. }
                if restriction.is_none_or(|restriction| restriction.repository_allowed) =>
            {
                Self::NotRelayed(reference.clone())
            }
            _ if restriction.is_some() => Self::Restricted { registry_error },
            ImageError::Unauthorized { registry: host, .. } => {
                let host = host.clone();
                Self::Unauthorized { registry_error, host }
            }
            _ => Self::NotFound { registry_error },
        }
    }
}

/// Returns whether a reference has the form `NAME@DIGEST`, and so always denotes the same image.
pub(super) fn has_digest(reference: &str) -> bool {
    reference.contains('@')
}

/// Returns the distinct platforms of the other nodes that are up.
fn peer_platforms(assignments: &Assignments) -> Vec<Platform> {
    let mut platforms = Vec::new();
    for peer in assignments.peers.values().filter(|peer| peer.ready) {
        let Some(swarm_api::Platform { os, architecture }) = peer.platform.clone() else {
            continue;
        };
        let platform = Platform { os, architecture, variant: None };
        if !platforms.contains(&platform) {
            platforms.push(platform);
        }
    }
    platforms
}

/// Fetches images. Clones share the locks.
#[derive(Clone)]
pub struct Fetcher {
    images: ImageStore,
    credentials: Credentials,
    assignments: watch::Receiver<Option<Arc<Assignments>>>,
    session: watch::Receiver<SessionState>,
    /// Lock per reference being fetched, so that tasks with the same image share a single fetch.
    locks: Arc<Mutex<HashMap<String, Weak<tokio::sync::Mutex<()>>>>>,
    /// Each export in progress holds a read lock. A temporary image is removed only under the write
    /// lock, so that one export does not remove the image that another is reading.
    exports: Arc<tokio::sync::RwLock<()>>,
    lookups: Arc<Semaphore>,
    /// The store uses this while a fetcher exists, and so while the node is in the cluster.
    _peer_platforms: Arc<PeerPlatforms>,
}

impl Fetcher {
    /// Creates a fetcher that finds its peers in `assignments`, and the managers in `session`.
    pub fn new(
        images: ImageStore,
        credentials: Credentials,
        assignments: watch::Receiver<Option<Arc<Assignments>>>,
        session: watch::Receiver<SessionState>,
    ) -> Self {
        let receiver = assignments.clone();
        let platforms: Arc<PeerPlatforms> =
            Arc::new(move || receiver.borrow().as_deref().map(peer_platforms).unwrap_or_default());
        images.set_peer_platforms(&platforms);

        Self {
            images,
            credentials,
            assignments,
            session,
            locks: Arc::default(),
            exports: Arc::default(),
            lookups: Arc::new(Semaphore::new(MAX_LOOKUPS)),
            _peer_platforms: platforms,
        }
    }

    /// Fetches one of the task's images if it is not present and returns the reference to create
    /// the container from. `auth` applies to the image's registry. `progress` receives status
    /// messages.
    pub async fn ensure_image(
        &self,
        task: &Task,
        reference: &str,
        auth: Option<&RegistryAuth>,
        progress: OnProgress<'_>,
    ) -> Result<String, FetchError> {
        let access = task.image_access_for(reference).unwrap_or(ImageAccess::Registry);
        let stack = stack::namespace(task.service_annotations.as_ref());
        let restriction = restriction::from_access(access, stack);
        let request = ImageRequest { reference, task_id: Some(task.id()), restriction };

        let policy = task.container().map(ContainerSpec::pull_policy).unwrap_or_default();
        let image = match policy {
            PullPolicy::Always if !has_digest(reference) => {
                self.refresh(&request, auth, progress).await?
            }
            PullPolicy::Always | PullPolicy::Missing => {
                self.get_or_fetch(&request, auth, progress).await?
            }
            PullPolicy::Never => self.get_from_cluster(&request, progress).await?,
        };

        if request.restriction.is_none() || has_digest(reference) {
            return Ok(reference.to_owned());
        }
        // Pin the digest, because a restricted fetch does not create the tag and an existing local
        // tag with that name may refer to another image.
        Ok(format!("{reference}@{}", image.digest))
    }

    /// Fetches an image that an admin has selected for no task yet, unless it is present. Other
    /// nodes supply it only if this one is a manager.
    pub async fn ensure_for_admin(
        &self,
        reference: &str,
        progress: OnProgress<'_>,
    ) -> Result<(), FetchError> {
        let request = ImageRequest { reference, task_id: None, restriction: None };
        let auth = None;
        self.get_or_fetch(&request, auth, progress).await.map(drop)
    }

    /// Pulls the current image of a tag. Uses the local image if that fails, so that tasks restart
    /// during a registry outage.
    async fn refresh(
        &self,
        request: &ImageRequest<'_>,
        auth: Option<&RegistryAuth>,
        progress: OnProgress<'_>,
    ) -> Result<Image, FetchError> {
        let lock = self.lock_for(request.reference);
        let _fetching = lock.lock().await;

        match self.fetch(request, auth, progress).await {
            Ok(image) => Ok(image),
            Err(error) => {
                let task = request.task_id.map(Id::as_str);
                tracing::warn!(task, %error, "failed to refresh image");
                self.find_local(request).await?.ok_or(error)
            }
        }
    }

    /// Returns the local image, or copies it from another node.
    async fn get_from_cluster(
        &self,
        request: &ImageRequest<'_>,
        progress: OnProgress<'_>,
    ) -> Result<Image, FetchError> {
        let lock = self.lock_for(request.reference);
        let _fetching = lock.lock().await;

        if let Some(image) = self.find_local(request).await? {
            return Ok(image);
        }

        self.images.check_disk_space()?;
        let progress = Progress::new(progress);
        let fetched = self.fetch_from_peers(request, MinThroughput::SLOW, &progress).await;
        fetched.ok_or_else(|| FetchError::PullDisabled(request.reference.to_owned()))
    }

    /// Returns the local image, or fetches it.
    async fn get_or_fetch(
        &self,
        request: &ImageRequest<'_>,
        auth: Option<&RegistryAuth>,
        progress: OnProgress<'_>,
    ) -> Result<Image, FetchError> {
        if let Some(image) = self.find_local(request).await? {
            return Ok(image);
        }

        // Another task may fetch the image while this one waits for the lock, so look again.
        let lock = self.lock_for(request.reference);
        let _fetching = lock.lock().await;
        if let Some(image) = self.find_local(request).await? {
            return Ok(image);
        }

        self.fetch(request, auth, progress).await
    }

    /// Fetches the image from its registry or from another node.
    async fn fetch(
        &self,
        request: &ImageRequest<'_>,
        auth: Option<&RegistryAuth>,
        progress: OnProgress<'_>,
    ) -> Result<Image, FetchError> {
        self.images.check_disk_space()?;
        let progress = Progress::new(progress);

        // A digest verifies the content, so a fast peer is preferred to the registry.
        if has_digest(request.reference)
            && let Some(image) =
                self.fetch_from_peers(request, MinThroughput::FAST, &progress).await
        {
            return Ok(image);
        }

        let auth = credentials::for_image(request.reference, auth);
        let restriction = request.restriction.clone();
        let options = PullOptions { auth, restriction, ..PullOptions::default() };
        let pull = self.images.pull(request.reference, options, |step| progress.update(&step));
        let registry_error = match pull.await {
            Ok(image) => return Ok(image),
            // Another source would not free disk space.
            Err(error @ ImageError::InsufficientSpace(_)) => return Err(error.into()),
            Err(error) => error,
        };

        // The registry has failed, so even a slow peer is acceptable.
        let fetched = self.fetch_from_peers(request, MinThroughput::SLOW, &progress).await;
        fetched.ok_or_else(|| FetchError::new(registry_error, request))
    }

    /// Resolves a reference to its digest if a cluster node has the image. Peers serve this request
    /// only to managers.
    pub async fn find_digest(&self, reference: &str) -> Option<String> {
        Some(self.find_on_peers(reference).await?.manifest_digest)
    }

    /// Like [`Self::find_digest`], but returns the node's whole response.
    pub async fn find_on_peers(&self, reference: &str) -> Option<FindImageResponse> {
        for (peer, _) in self.candidate_peers(reference) {
            let Ok(channel) = self.credentials.peer_channel(&peer.listen_addr, &peer.id) else {
                continue;
            };

            let request = FindImageRequest { reference: reference.into(), ..Default::default() };
            let mut client = PeerClient::new(channel);
            if let Ok(Ok(response)) = timeout(WORKER_TIMEOUT, client.find_image(request)).await
                && response.get_ref().found
            {
                return Some(response.into_inner());
            }
        }
        None
    }

    /// Returns the nodes to query, each with its timeout. Only managers resolve tags, because a
    /// worker could return any image.
    fn candidate_peers(&self, reference: &str) -> Vec<(Arc<PeerAssignment>, Duration)> {
        let Some(assignments) = self.assignments.borrow().clone() else { return Vec::new() };
        let session = self.session.borrow();

        let mut candidates = Vec::new();
        for peer in assignments.peers.values().filter(|peer| peer.ready) {
            if session.is_manager(peer.id()) {
                candidates.push((peer.clone(), MANAGER_TIMEOUT));
            } else if has_digest(reference) {
                candidates.push((peer.clone(), WORKER_TIMEOUT));
            }
        }
        candidates
    }

    async fn find_local(&self, request: &ImageRequest<'_>) -> Result<Option<Image>, ImageError> {
        // The semaphore is never closed.
        let _permit = self.lookups.acquire().await;
        match self.images.get_allowed(request.reference, request.restriction.as_ref()).await {
            Ok(image) => Ok(Some(image)),
            Err(ImageError::NotFound(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the lock that serializes the fetches of `reference`. It exists while it is in use.
    fn lock_for(&self, reference: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut locks = self.locks.lock();
        locks.retain(|_, lock| lock.strong_count() > 0);
        if let Some(lock) = locks.get(reference).and_then(Weak::upgrade) {
            return lock;
        }

        let lock = Arc::default();
        locks.insert(reference.to_owned(), Arc::downgrade(&lock));
        lock
    }

    /// Copies the image from the first peer that supplies it. Failures are only logged.
    async fn fetch_from_peers(
        &self,
        request: &ImageRequest<'_>,
        throughput: MinThroughput,
        progress: &Progress<'_>,
    ) -> Option<Image> {
        let reference = request.reference;
        for (peer, timeout) in self.candidate_peers(reference) {
            match self.fetch_from_peer(&peer, timeout, request, throughput, progress).await {
                Ok(Some(image)) => {
                    tracing::info!(
                        image = %reference, from = %peer.hostname,
                        "fetched image from peer"
                    );
                    return Some(image);
                }
                Ok(None) => {}
                Err(error) => {
                    tracing::warn!(
                        image = %reference, %peer.hostname, %error,
                        "failed to fetch image from peer"
                    );
                }
            }
        }
        None
    }

    async fn fetch_from_peer(
        &self,
        peer: &PeerAssignment,
        timeout: Duration,
        request: &ImageRequest<'_>,
        throughput: MinThroughput,
        progress: &Progress<'_>,
    ) -> Result<Option<Image>, TransferError> {
        let client = PeerClient::new(self.credentials.peer_channel(&peer.listen_addr, &peer.id)?);
        let is_manager = self.session.borrow().is_manager(peer.id());
        let images = &self.images;
        let transfer =
            Transfer { images, client, is_manager, request, timeout, throughput, progress };
        transfer.run().await
    }
}
