//! Attaches standalone containers to attachable cluster networks. The managers allocate the
//! addresses.
//!
//! The node always sends its complete attachment list: on every change, on every new session, and
//! after every call with an unknown outcome. Unused addresses are therefore released as soon as a
//! manager responds. The list is kept when the node leaves or joins a cluster. Nothing is sent
//! until [`Attachments::restore`] has initialized it.
//!
//! An attachment is *detached* when its container leaves the network. It is *revoked* when the
//! managers reject it, or when the node leaves the cluster: its container is then still connected,
//! and the caller of [`Attachments::wait_revoked`] must disconnect it.

mod sync;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use swarm_api::id::Id;
use swarm_api::{ContainerAttachment, Network, NetworkAssignment};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::Code;

use self::sync::{SyncState, sync_attachments};
use crate::assignment::Assignments;
use crate::attachment_set::AttachmentSet;
use crate::networks::Networks;
use crate::session_state::{Connection, SessionState, next_connection};

/// Timeout for a manager response when a container starts. Long enough to cover an election.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay before retrying after a transient error, such as a network that was only just created.
const ATTACH_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Delay before retrying a failed sync.
const SYNC_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Timeout for the final sync that releases all attachments.
const FINAL_SYNC_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for containers to detach when the node leaves the cluster.
const DETACH_TIMEOUT: Duration = Duration::from_secs(10);

/// Network and address allocated to an attached container.
#[derive(Debug, Clone)]
pub struct Allocation {
    pub network: Arc<NetworkAssignment>,
    /// IP address without a prefix length.
    pub address: String,
}

/// Error returned when a container cannot be attached to a network.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AttachmentError {
    /// The node is not a member of a cluster.
    #[error("this node is not part of a cluster")]
    NoCluster,
    /// No manager responded. A retry may succeed.
    #[error("no manager responded within {} s", ATTACH_TIMEOUT.as_secs())]
    Timeout,
    /// A manager denied the request, or the network did not come up on this node.
    #[error("{reason}")]
    Rejected { code: Code, reason: String },
}

impl AttachmentError {
    fn internal(reason: String) -> Self {
        Self::Rejected { code: Code::Internal, reason }
    }

    /// Returns whether a retry may succeed.
    fn is_transient(&self) -> bool {
        match self {
            Self::NoCluster => false,
            Self::Timeout => true,
            Self::Rejected { code, .. } => is_transient(*code),
        }
    }
}

/// Manages this node's container attachments. Clones share the same state.
#[derive(Clone, Default)]
pub struct Attachments {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    attachment_set: AttachmentSet,
    /// Revoked attachments with the reason for each. The caller of `wait_revoked` must disconnect
    /// these containers.
    revoked: watch::Sender<Vec<(ContainerAttachment, String)>>,
    /// Handle to the running agent. `None` while the node is not a cluster member.
    agent: watch::Sender<Option<AgentHandle>>,
    /// Locked for the duration of a sync.
    sync_state: tokio::sync::Mutex<SyncState>,
    /// Signals that another sync is required.
    sync_needed: Notify,
}

/// Agent state required to manage attachments.
#[derive(Clone)]
pub(crate) struct AgentHandle {
    pub(crate) session: watch::Receiver<SessionState>,
    pub(crate) assignments: watch::Receiver<Option<Arc<Assignments>>>,
    pub(crate) networks: Networks,
}

impl AgentHandle {
    pub(crate) fn new(
        session: &watch::Receiver<SessionState>,
        assignments: &watch::Receiver<Option<Arc<Assignments>>>,
        networks: &Networks,
    ) -> Self {
        Self {
            session: session.clone(),
            assignments: assignments.clone(),
            networks: networks.clone(),
        }
    }
}

impl Attachments {
    /// Restores the attachments left by the previous daemon.
    pub fn restore(&self, attachments: Vec<ContainerAttachment>) {
        self.shared.attachment_set.entries.send_replace(Some(attachments));
        self.shared.sync_needed.notify_one();
    }

    /// Attaches a container to a network, which is up when this function returns. The attachment
    /// may refer to the network by name and may omit the address.
    pub async fn attach(
        &self,
        attachment: ContainerAttachment,
    ) -> Result<Allocation, AttachmentError> {
        let agent = self.shared.agent.borrow().clone().ok_or(AttachmentError::NoCluster)?;

        // If the attempts time out, the last transient error explains more than the timeout.
        let last_error = Mutex::new(AttachmentError::Timeout);
        let allocation = self.allocate(&agent, &attachment, &last_error);
        let allocated = match timeout(ATTACH_TIMEOUT, allocation).await {
            Ok(result) => result,
            Err(_elapsed) => Err(last_error.lock().clone()),
        };
        if allocated.is_err() {
            // A manager may have allocated an address even though the call failed or timed out.
            // Sync again to release it.
            self.shared.sync_needed.notify_one();
        }
        let attachment = allocated?;

        let outcome = self.wait_for_network(&agent, &attachment).await;
        if outcome.is_err() {
            self.detach(&attachment.container_id, Some(attachment.network_id()));
        }
        outcome
    }

    /// Releases a container's attachment to the specified network, or to all networks if `None`.
    pub fn detach(&self, container_id: &str, network_id: Option<&Id<Network>>) {
        let matches = |attachment: &ContainerAttachment| {
            attachment.container_id == container_id
                && network_id.is_none_or(|id| id == attachment.network_id())
        };
        let removed = self.shared.attachment_set.entries.send_if_modified(|list| {
            let Some(list) = list else { return false };
            let before = list.len();
            list.retain(|attachment| !matches(attachment));
            list.len() < before
        });

        if removed {
            self.shared.sync_needed.notify_one();
        }
    }

    /// Changes the DNS name of a container on all networks to which it is attached.
    pub fn rename(&self, container_id: &str, name: &str) {
        let renamed = self.shared.attachment_set.entries.send_if_modified(|list| {
            let mut is_modified = false;
            for attachment in list.iter_mut().flatten() {
                if attachment.container_id == container_id && attachment.name != name {
                    attachment.name = name.to_owned();
                    is_modified = true;
                }
            }
            is_modified
        });

        if renamed {
            self.shared.sync_needed.notify_one();
        }
    }

    /// Waits until attachments are revoked and returns each with its reason.
    pub async fn wait_revoked(&self) -> Vec<(ContainerAttachment, String)> {
        let mut revoked = self.shared.revoked.subscribe();
        // This cannot fail, because `self` holds the sender.
        let _ = revoked.wait_for(|revoked| !revoked.is_empty()).await;
        self.shared.revoked.send_replace(Vec::new())
    }

    /// Detaches all containers before the node leaves the cluster.
    pub async fn detach_all(&self) {
        self.revoke_all("the node has left the cluster");

        let mut list = self.shared.attachment_set.entries.subscribe();
        let drained = list.wait_for(|list| list.as_ref().is_none_or(Vec::is_empty));
        if timeout(DETACH_TIMEOUT, drained).await.is_err() {
            tracing::warn!("leaving the cluster with containers still attached to its networks");
        }

        let agent = self.shared.agent.borrow().clone();
        let connection = agent.and_then(|agent| agent.session.borrow().connection.clone());
        if let Some(connection) = connection {
            // If this call times out, the managers release the addresses when they remove the node.
            let _ = timeout(FINAL_SYNC_TIMEOUT, self.sync_all(&connection)).await;
        }
    }

    /// Returns the attachment set used by the network layer.
    pub(crate) fn attachment_set(&self) -> AttachmentSet {
        self.shared.attachment_set.clone()
    }

    /// Returns whether the node is currently a cluster member.
    pub fn is_member(&self) -> bool {
        self.shared.agent.borrow().is_some()
    }

    fn revoke_all(&self, reason: &str) {
        let attachments = self.shared.attachment_set.entries.borrow().clone().unwrap_or_default();
        let attachments = attachments.into_iter().map(|attachment| (attachment, reason.to_owned()));
        self.shared.revoked.send_modify(|revoked| revoked.extend(attachments));
    }

    /// Requests an allocation, retrying transient errors. Stores the most recent transient error in
    /// `last_error`.
    async fn allocate(
        &self,
        agent: &AgentHandle,
        attachment: &ContainerAttachment,
        last_error: &Mutex<AttachmentError>,
    ) -> Result<ContainerAttachment, AttachmentError> {
        let mut list = self.shared.attachment_set.entries.subscribe();
        // Wait for the restored list, because the managers release every address that the request
        // omits.
        let _ = list.wait_for(Option::is_some).await;

        let mut session = agent.session.clone();
        let mut connection = session.borrow().connection.clone();
        loop {
            let Some(active_connection) = &connection else {
                connection = next_connection(&mut session, connection.as_ref()).await;
                continue;
            };
            match self.try_allocate(active_connection, attachment).await {
                Err(error) if error.is_transient() => *last_error.lock() = error,
                response => return response,
            }

            sleep(ATTACH_RETRY_DELAY).await;
            connection = session.borrow().connection.clone();
        }
    }

    /// Sends the current list with `attachment` appended. On success, adds it to the local list.
    async fn try_allocate(
        &self,
        connection: &Connection,
        attachment: &ContainerAttachment,
    ) -> Result<ContainerAttachment, AttachmentError> {
        let mut sync_state = self.shared.sync_state.lock().await;
        let mut attachments =
            self.shared.attachment_set.entries.borrow().clone().unwrap_or_default();
        attachments.push(attachment.clone());
        let response = sync_attachments(connection, &mut sync_state, attachments).await;

        let mut response = response.map_err(|status| match status.code() {
            code if is_transient(code) => AttachmentError::Timeout,
            code => AttachmentError::Rejected { code, reason: status.message().to_owned() },
        })?;

        let rejection = response.rejected.iter().find(|rejected| refers_to(rejected, attachment));
        if let Some(rejected) = rejection {
            return Err(AttachmentError::Rejected {
                code: Code::from_i32(rejected.code),
                reason: rejected.reason.clone(),
            });
        }

        // The new attachment was the last entry of the request.
        let allocated =
            response.attachments.pop().filter(|last| last.container_id == attachment.container_id);
        let Some(allocated) = allocated else {
            let reason = "the manager response does not include this container";
            return Err(AttachmentError::internal(reason.to_owned()));
        };

        self.shared.attachment_set.entries.send_modify(|list| {
            list.get_or_insert_default().push(allocated.clone());
        });
        Ok(allocated)
    }

    /// Waits until the attachment's network is up on this node and its DNS records are loaded.
    async fn wait_for_network(
        &self,
        agent: &AgentHandle,
        attachment: &ContainerAttachment,
    ) -> Result<Allocation, AttachmentError> {
        let id = attachment.network_id();
        let address = attachment.address.clone();
        let Ok(ip) = address.parse() else {
            return Err(AttachmentError::internal(format!("invalid address {address}")));
        };

        if let Err(error) = agent.networks.wait_ready(id, ip).await {
            return Err(AttachmentError::internal(error.to_string()));
        }

        let assignments = agent.assignments.borrow();
        match assignments.as_ref().and_then(|assignments| assignments.networks.get(id)) {
            Some(network) => Ok(Allocation { network: network.clone(), address }),
            None => Err(AttachmentError::internal(format!("network {id} no longer exists"))),
        }
    }

    /// Sets the agent to use after the node has joined a cluster.
    pub(crate) fn set_agent(&self, agent: AgentHandle) {
        self.shared.agent.send_replace(Some(agent));
    }

    /// Syncs the attachments with the managers until `cancel` is triggered.
    pub(crate) async fn run(self, cancel: CancellationToken) {
        let Some(agent) = self.shared.agent.borrow().clone() else { return };
        let sync =
            async { tokio::join!(self.sync_loop(&agent), self.revoke_on_node_removal(&agent)) };
        cancel.run_until_cancelled(sync).await;
        self.shared.agent.send_replace(None);
    }

    /// Sends the attachment list after every change and on every new session, retrying on failure.
    async fn sync_loop(&self, agent: &AgentHandle) {
        let mut list = self.shared.attachment_set.entries.subscribe();
        // Syncing before the list is restored would release every attachment.
        let _ = list.wait_for(Option::is_some).await;

        let mut session = agent.session.clone();
        let mut connection = session.borrow().connection.clone();
        loop {
            let mut must_retry = false;
            if let Some(active_connection) = &connection {
                let has_responded = self.sync_all(active_connection).await;
                must_retry = !has_responded;
            }

            tokio::select! {
                next = next_connection(&mut session, connection.as_ref()) => connection = next,
                () = self.shared.sync_needed.notified() => {}
                () = sleep(SYNC_RETRY_DELAY), if must_retry => {}
            }
        }
    }

    /// Sends the complete list and returns whether a manager responded.
    async fn sync_all(&self, connection: &Connection) -> bool {
        let mut sync_state = self.shared.sync_state.lock().await;
        let attachments = self.shared.attachment_set.entries.borrow().clone().unwrap_or_default();
        let result = sync_attachments(connection, &mut sync_state, attachments.clone()).await;
        let response = match result {
            Ok(response) => response,
            Err(status) => {
                let reason = status.message();
                tracing::info!(reason, "failed to sync container attachments with the managers");
                return false;
            }
        };

        let mut revoked = Vec::new();
        for rejected in response.rejected {
            if let Some(attachment) = attachments.iter().find(|sent| refers_to(&rejected, sent)) {
                revoked.push((attachment.clone(), rejected.reason));
            }
        }
        if !revoked.is_empty() {
            self.shared.revoked.send_modify(|pending| pending.extend(revoked));
        }

        true
    }

    /// Revokes all attachments when the node is removed, because its addresses may then be
    /// reallocated.
    async fn revoke_on_node_removal(&self, agent: &AgentHandle) {
        let mut session = agent.session.clone();
        if session.wait_for(|state| state.removal_reason.is_some()).await.is_ok() {
            self.revoke_all("the node was removed from the cluster");
        }
    }
}

/// Returns whether the rejection is about `attachment`.
fn refers_to(rejected: &swarm_rpc::RejectedAttachment, attachment: &ContainerAttachment) -> bool {
    rejected.container_id == attachment.container_id && rejected.network_id == attachment.network_id
}

/// Returns whether the status code indicates a transient error.
fn is_transient(code: Code) -> bool {
    matches!(code, Code::Unavailable | Code::DeadlineExceeded | Code::Aborted | Code::Cancelled)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn attachment(container_id: &str, network_id: &str, name: &str) -> ContainerAttachment {
        ContainerAttachment {
            container_id: container_id.into(),
            network_id: network_id.into(),
            name: name.into(),
            ..ContainerAttachment::default()
        }
    }

    /// Returns whether a sync was requested since the previous call.
    fn take_sync_request(attachments: &Attachments) -> bool {
        attachments.shared.sync_needed.notified().now_or_never().is_some()
    }

    #[test]
    fn rename_changes_the_name_on_every_network() {
        let attachments = Attachments::default();
        attachments.restore(vec![
            attachment("c1", "front", "old"),
            attachment("c2", "front", "other"),
            attachment("c1", "back", "old"),
        ]);
        assert!(take_sync_request(&attachments));

        attachments.rename("c1", "new");

        let expected = vec![
            attachment("c1", "front", "new"),
            attachment("c2", "front", "other"),
            attachment("c1", "back", "new"),
        ];
        assert_eq!(*attachments.attachment_set().entries.borrow(), Some(expected));
        assert!(take_sync_request(&attachments));

        attachments.rename("c1", "new");
        assert!(!take_sync_request(&attachments), "an unchanged name should not be sent");
    }
}
