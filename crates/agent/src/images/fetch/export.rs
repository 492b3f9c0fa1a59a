//! Exports an image as an archive for a scan. An image that was fetched only for the export gets no
//! tag, and is removed afterwards.

use std::collections::HashMap;
use std::io;

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use swarm_api::image::scanner::CHUNK_SIZE;
use swarm_api::{ImageAccess, RegistryAuth};
use swarm_engine::Engine;
use swarm_image::{Force, Image, ImageError, Restriction};
use swarm_reference::ImageRef;
use tokio::sync::OwnedRwLockReadGuard;
use tokio_util::io::{ReaderStream, SyncIoBridge};
use tonic::Status;
use tonic::transport::Channel;

use super::{FetchError, Fetcher, ImageRequest};
use crate::images::{credentials, restriction};

/// An image in the format of `docker save`.
pub struct ExportedImage {
    /// Reference with a digest, or the ID of an image that was selected by its ID.
    pub name: String,
    pub archive: BoxStream<'static, io::Result<Bytes>>,
}

/// An image that was fetched only for an export.
struct TemporaryImage {
    engine: Engine,
    name: String,
}

impl Fetcher {
    /// Exports an image of `stack`, with the access that its tasks have.
    pub async fn export_for_stack(
        &self,
        engine: &Engine,
        reference: &str,
        auth: Option<&RegistryAuth>,
        (access, stack): (ImageAccess, &str),
    ) -> Result<ExportedImage, FetchError> {
        self.export(engine, reference, auth, restriction::from_access(access, stack)).await
    }

    /// Exports the local image with this name, or fetches it first. Only managers can fetch it from
    /// other nodes.
    pub async fn export(
        &self,
        engine: &Engine,
        reference: &str,
        auth: Option<&RegistryAuth>,
        restriction: Option<Restriction>,
    ) -> Result<ExportedImage, FetchError> {
        let guard = self.exports.clone().read_owned().await;
        let request = ImageRequest { reference, task_id: None, restriction };
        if let Some(image) = self.find_local(&request).await? {
            let name = local_name(reference, &image);
            let temporary = None;
            return Ok(ExportedImage { name, archive: self.archive(image, temporary, guard) });
        }

        let name = self.pin(&request, auth).await?;
        let request = ImageRequest { reference: &name, ..request };
        let was_present = self.images.get(&name).await.is_ok();
        let image = self.get_or_fetch(&request, auth, &drop).await?;

        let temporary = if was_present {
            None
        } else {
            Some(TemporaryImage { engine: engine.clone(), name: name.clone() })
        };
        Ok(ExportedImage { archive: self.archive(image, temporary, guard), name })
    }

    /// Returns new connections to the managers. An upload on the session's connection could delay
    /// heartbeats.
    pub(in crate::images) fn manager_channels(&self) -> Result<Vec<Channel>, Status> {
        let mut channels = Vec::new();
        for manager in self.session.borrow().message.iter().flat_map(|message| &message.managers) {
            let channel = self.credentials.manager_transfer_channel(&manager.addr);
            channels.push(channel.map_err(|error| Status::internal(error.to_string()))?);
        }
        Ok(channels)
    }

    /// Resolves a tag to a reference with a digest, so that the fetch creates no tag.
    async fn pin(
        &self,
        request: &ImageRequest<'_>,
        auth: Option<&RegistryAuth>,
    ) -> Result<String, FetchError> {
        let reference = ImageRef::parse(request.reference).map_err(ImageError::from)?;
        if reference.digest.is_some() {
            return Ok(reference.familiar());
        }

        let auth = credentials::for_image(request.reference, auth);
        let restriction = request.restriction.as_ref();
        let digest = match self.images.remote_digest(&reference, auth, restriction).await {
            Ok(digest) => digest,
            // The caller is not allowed to use the cluster's copy of this repository.
            Err(error)
                if restriction.is_some_and(|restriction| !restriction.repository_allowed) =>
            {
                return Err(FetchError::new(error, request));
            }
            // The registry has failed, so fall back to the cluster's copy.
            Err(error) => self.find_digest(request.reference).await.ok_or(error)?,
        };

        Ok(reference.pinned(&digest).familiar())
    }

    /// Streams the archive, and then removes the `temporary` image. The task ends early if the
    /// stream is dropped.
    fn archive(
        &self,
        image: Image,
        temporary: Option<TemporaryImage>,
        guard: OwnedRwLockReadGuard<()>,
    ) -> BoxStream<'static, io::Result<Bytes>> {
        let (writer, reader) = tokio::io::duplex(CHUNK_SIZE);
        let fetcher = self.clone();
        let save = tokio::spawn(async move {
            let names = [image.digest];
            let result = fetcher.images.save(&names, SyncIoBridge::new(writer)).await.map(drop);

            // Release this export's read lock first. The removal is skipped while any is held.
            drop(guard);
            if let Some(TemporaryImage { engine, name }) = temporary {
                fetcher.remove_unless_used(&engine, &name).await;
            }
            result.map_err(io::Error::other)
        });

        // To the reader, a failed export looks like the end of the archive. Append the error, if
        // any.
        let failure = async move {
            let error = match save.await {
                Ok(result) => result.err(),
                Err(join_error) => Some(io::Error::other(join_error)),
            };
            stream::iter(error.map(Err))
        };
        ReaderStream::with_capacity(reader, CHUNK_SIZE).chain(failure.flatten_stream()).boxed()
    }

    /// Removes an image unless it may have come into use in the meantime. An image that is not
    /// removed here is left to the garbage collection.
    async fn remove_unless_used(&self, engine: &Engine, name: &str) {
        let Ok(_no_exports) = self.exports.try_write() else { return };
        let Ok(image) = self.images.get(name).await else { return };

        let has_container =
            engine.list().iter().any(|container| container.image_ids().contains(&image.id));
        if has_container || !image.repo_tags.is_empty() || self.is_assigned(name) {
            return;
        }

        if let Err(error) = self.images.remove(name, Force::No, HashMap::new()).await {
            tracing::warn!(image = name, %error, "failed to remove scanned image");
        }
    }

    /// Returns whether a task of this node uses the digest of `name`.
    fn is_assigned(&self, name: &str) -> bool {
        let digest = name.rsplit('@').next().unwrap_or(name);
        let Some(assignments) = self.assignments.borrow().clone() else { return false };
        assignments.tasks.values().filter_map(|task| task.container()).any(|container| {
            container.image.ends_with(digest)
                || container.mounted_images().any(|image| image.ends_with(digest))
        })
    }
}

/// Returns the name of a local image that was found by `reference`: with a digest if the reference
/// has a digest or is one of the image's tags, and otherwise the image's ID.
fn local_name(reference: &str, image: &Image) -> String {
    match ImageRef::parse(reference) {
        Ok(parsed) if parsed.digest.is_some() => parsed.familiar(),
        Ok(parsed) if image.repo_tags.contains(&parsed.tagged_name()) => {
            let prefix = format!("{}@", parsed.familiar_name());
            let pulled = image.repo_digests.iter().find_map(|name| name.strip_prefix(&prefix));
            parsed.pinned(pulled.unwrap_or(&image.digest)).familiar()
        }
        _ => image.id.clone(),
    }
}
