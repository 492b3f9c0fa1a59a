//! Simulated systems outside the cluster. Their calls take time, so a manager can lose leadership
//! during one. The image registry and the webhook receiver are here, and the others in submodules.

mod acme;
mod git;
mod offline;
mod registry_storage;
mod scanner;
mod snapshots;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::BoxFuture;
use swarm_api::{Backup, Notification, NotificationTarget, Platform};
use swarm_control::image_query::ImageQuery;
use swarm_notifications::{NotificationSender, SendError};
use swarm_raft_store::View;
use swarm_registry::{ImageRegistry, ImageRegistryError};

use self::acme::AcmeOrders;
pub use self::offline::Offline;
pub use self::registry_storage::STORED_IMAGE;
use crate::world::World;

/// The only tag of each repository.
pub const TAG: &str = "stable";

#[derive(Default)]
pub struct ExternalSystems {
    /// Probability that a request or a response is lost.
    pub loss_rate: f64,
    /// Number of the image to which [`TAG`] points.
    pub build: u64,
    /// IDs of the notifications that were observed in a queue.
    pub queued: BTreeSet<String>,
    /// The notifications that have reached the receiver, by ID.
    pub received: BTreeMap<String, Notification>,
    pub acme: AcmeOrders,
    /// Number of commits in the Git repository, not counting the first.
    pub commit_count: u64,
    /// The uploaded snapshots of the cluster, oldest first.
    pub snapshots: Vec<Backup>,
    /// Digests of the images that were matched against the vulnerability database.
    pub scanned: BTreeSet<String>,
}

impl ExternalSystems {
    /// Returns the digest to which [`TAG`] points.
    pub fn digest(&self) -> String {
        format!("sha256:{:064x}", self.build)
    }

    /// Records the notifications that the receiver must eventually get.
    pub fn observe(&mut self, view: &View) {
        for target in view.all::<NotificationTarget>() {
            self.queued.extend(target.pending.iter().map(|pending| pending.id.clone()));
        }
    }
}

/// A manager's connection to the [`ExternalSystems`].
pub struct ExternalClient(pub Arc<World>);

#[derive(Debug, thiserror::Error)]
#[error("connection reset")]
struct MessageLost;

impl From<MessageLost> for SendError {
    fn from(error: MessageLost) -> Self {
        Self::Unavailable(error.to_string())
    }
}

impl World {
    async fn external_delay(&self) {
        tokio::time::sleep(self.random_millis(20..800)).await;
    }

    /// Delays a message to or from an external system, and fails if it is lost.
    async fn transmit(&self) -> Result<(), MessageLost> {
        self.external_delay().await;

        let loss_rate = self.external.lock().loss_rate;
        if self.chance(loss_rate) { Err(MessageLost) } else { Ok(()) }
    }
}

impl ImageRegistry for ExternalClient {
    fn list_tags<'a>(
        &'a self,
        _: &'a ImageQuery,
    ) -> BoxFuture<'a, Result<Vec<String>, ImageRegistryError>> {
        Box::pin(async move {
            self.0.transmit().await?;
            Ok(vec![TAG.to_owned()])
        })
    }

    fn digest<'a>(
        &'a self,
        _: &'a ImageQuery,
    ) -> BoxFuture<'a, Result<String, ImageRegistryError>> {
        Box::pin(async move {
            self.0.transmit().await?;
            Ok(self.0.external.lock().digest())
        })
    }

    fn platforms<'a>(
        &'a self,
        _: &'a ImageQuery,
    ) -> BoxFuture<'a, Result<Vec<Platform>, ImageRegistryError>> {
        // Simulated workers have no platform.
        Box::pin(async move {
            self.0.transmit().await?;
            Ok(Vec::new())
        })
    }
}

impl NotificationSender for ExternalClient {
    fn send<'a>(
        &'a self,
        _: &'a NotificationTarget,
        notification: &'a Notification,
    ) -> BoxFuture<'a, Result<(), SendError>> {
        Box::pin(async move {
            self.0.transmit().await?;

            self.0.trace.record(format!("webhook receives {}", notification.summary()));
            self.0.external.lock().received.insert(notification.id.clone(), notification.clone());

            Ok(self.0.transmit().await?)
        })
    }
}
