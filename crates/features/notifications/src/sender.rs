//! The interface to receivers, and its implementation for real ones.

use futures::future::BoxFuture;
use swarm_api::{Notification, NotificationTarget};

use crate::{email, webhook};

/// Failure of a delivery attempt. The message must not contain the URL or a password.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// The receiver rejected the content, so a retry would fail too.
    #[error("{0}")]
    Rejected(String),
    /// A later attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
}

impl SendError {
    pub(crate) fn unavailable(error: impl ToString) -> Self {
        Self::Unavailable(error.to_string())
    }
}

/// Client for the receivers of notifications.
pub trait NotificationSender: Send + Sync {
    /// Makes one attempt of bounded duration to deliver a notification.
    fn send<'a>(
        &'a self,
        target: &'a NotificationTarget,
        notification: &'a Notification,
    ) -> BoxFuture<'a, Result<(), SendError>>;
}

/// Sends by HTTP or SMTP. Notifications are rare, so it keeps no connections.
pub struct NetworkSender {
    /// Identifies the cluster in notifications of the JSON format.
    pub cluster_id: String,
}

impl NotificationSender for NetworkSender {
    fn send<'a>(
        &'a self,
        target: &'a NotificationTarget,
        notification: &'a Notification,
    ) -> BoxFuture<'a, Result<(), SendError>> {
        Box::pin(async move {
            let endpoint = target.endpoint.clone().unwrap_or_default();
            match &endpoint.email {
                Some(settings) => email::send(&endpoint, settings, notification).await,
                None => {
                    webhook::send(&endpoint, target.format(), notification, &self.cluster_id).await
                }
            }
        })
    }
}
