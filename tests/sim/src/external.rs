//! Simulated systems outside the cluster: an image registry and a webhook receiver. Their calls take
//! time, so a manager can lose leadership during one.

mod offline;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::BoxFuture;
use swarm_api::{Notification, NotificationTarget, Platform};
use swarm_control::image_query::ImageQuery;
use swarm_notifications::{SendError, WebhookSender};
use swarm_raft_store::View;
use swarm_registry::{ImageRegistry, ImageRegistryError};

pub use self::offline::Offline;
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

impl ExternalClient {
    /// Delays a message, and fails if it is lost.
    async fn transmit(&self) -> Result<(), String> {
        tokio::time::sleep(self.0.random_millis(20..800)).await;

        let loss_rate = self.0.external.lock().loss_rate;
        if self.0.chance(loss_rate) { Err("connection reset".to_owned()) } else { Ok(()) }
    }
}

impl ImageRegistry for ExternalClient {
    fn list_tags<'a>(
        &'a self,
        _: &'a ImageQuery,
    ) -> BoxFuture<'a, Result<Vec<String>, ImageRegistryError>> {
        Box::pin(async move {
            self.transmit().await?;
            Ok(vec![TAG.to_owned()])
        })
    }

    fn digest<'a>(
        &'a self,
        _: &'a ImageQuery,
    ) -> BoxFuture<'a, Result<String, ImageRegistryError>> {
        Box::pin(async move {
            self.transmit().await?;
            Ok(self.0.external.lock().digest())
        })
    }

    fn platforms<'a>(
        &'a self,
        _: &'a ImageQuery,
    ) -> BoxFuture<'a, Result<Vec<Platform>, ImageRegistryError>> {
        // Simulated workers have no platform.
        Box::pin(async move {
            self.transmit().await?;
            Ok(Vec::new())
        })
    }
}

impl WebhookSender for ExternalClient {
    fn send<'a>(
        &'a self,
        _: &'a NotificationTarget,
        notification: &'a Notification,
    ) -> BoxFuture<'a, Result<(), SendError>> {
        Box::pin(async move {
            self.transmit().await.map_err(SendError::Unavailable)?;

            self.0.trace.record(format!("webhook receives {}", notification.summary()));
            self.0.external.lock().received.insert(notification.id.clone(), notification.clone());

            self.transmit().await.map_err(SendError::Unavailable)
        })
    }
}
