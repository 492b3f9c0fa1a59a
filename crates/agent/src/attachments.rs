//! Guests: containers that this node's users run by themselves, in attachable networks of the cluster. The managers give them
//! their addresses.
//!
//! The managers are always told of all guests at once: when one comes or goes, with each new session, and after every call of
//! which the outcome is not known. So an address that nobody here needs any more is free as soon as they answer. The list
//! outlives memberships; whoever runs the containers fills it in first.

mod sync;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use swarm_api::{ContainerAttachment, NetworkAssignment};
use swarm_dns::supervisor::Supervisor;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::Code;

use self::sync::{SyncState, sync_attachments};
use crate::assignment::Assignments;
use crate::attachment_set::AttachmentSet;
use crate::networks::Networks;
use crate::session_state::{Connection, SessionState, next_connection};

/// How long a container that is to start waits for an answer of the managers. An election fits into it.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause before something is asked again that passes, such as a network that has just been made.
const ATTACH_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Pause before the managers are told again, after they could not be.
const SYNC_RETRY_DELAY: Duration = Duration::from_secs(1);
/// How long the managers have to hear that all guests have left.
const FINAL_SYNC_TIMEOUT: Duration = Duration::from_secs(2);
/// How long guests have to leave with their node.
const DETACH_TIMEOUT: Duration = Duration::from_secs(10);

/// A guest's place in a network.
#[derive(Debug, Clone)]
pub struct Allocation {
    pub network: Arc<NetworkAssignment>,
    /// Without prefix length.
    pub address: String,
}

/// Why a container cannot be a guest.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AttachmentError {
    /// This node is in no cluster.
    #[error("this node is in no cluster")]
    NoCluster,
    /// There may be an answer later.
    #[error("no manager has answered within {} s", ATTACH_TIMEOUT.as_secs())]
    Timeout,
    #[error("{reason}")]
    Rejected { code: Code, reason: String },
}

impl AttachmentError {
    /// Whether another attempt may end otherwise.
    fn is_transient(&self) -> bool {
        match self {
            Self::NoCluster => false,
            Self::Timeout => true,
            Self::Rejected { code, .. } => is_transient(*code),
        }
    }
}

/// The guests of this node. Clones share them.
#[derive(Clone, Default)]
pub struct Attachments {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    list: AttachmentSet,
    /// Those that have lost their place, and why. Whoever runs the containers takes them out.
    revoked: watch::Sender<Vec<(ContainerAttachment, String)>>,
    /// The agent of the present membership.
    agent: watch::Sender<Option<AgentHandle>>,
    /// Held while the managers are told.
    sync_state: tokio::sync::Mutex<SyncState>,
    /// The managers are to be told again.
    changed: Notify,
}

/// What guests need of the agent.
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
        let (session, assignments) = (session.clone(), assignments.clone());
        Self { session, assignments, networks: networks.clone() }
    }
}

impl Attachments {
    /// Says which guests an earlier daemon has left. `resolver` knows names for them, and is needed if there are any.
    pub fn restore(&self, attachments: Vec<ContainerAttachment>, resolver: Option<Supervisor>) {
        self.shared.list.set_resolver(resolver);
        self.shared.list.entries.send_replace(Some(attachments));
        self.shared.changed.notify_one();
    }

    /// Gives a container a place in a network, which is up when this returns. The guest may name the network, and have no
    /// address yet.
    pub async fn attach(
        &self,
        attachment: ContainerAttachment,
        resolver: Supervisor,
    ) -> Result<Allocation, AttachmentError> {
        self.shared.list.set_resolver(Some(resolver));
        let agent = self.shared.agent.borrow().clone().ok_or(AttachmentError::NoCluster)?;
        let last_error = Mutex::new(AttachmentError::Timeout);
        let result = timeout(ATTACH_TIMEOUT, self.allocate(&agent, &attachment, &last_error)).await;
        let allocated = result.unwrap_or_else(|_| Err(last_error.lock().clone()));
        if allocated.is_err() {
            // A call that was given up may have been carried out.
            self.shared.changed.notify_one();
        }
        let attachment = allocated?;
        let outcome = self.wait_for_network(&agent, &attachment).await;
        if outcome.is_err() {
            self.detach(&attachment.container_id, Some(&attachment.network_id));
        }
        outcome
    }

    /// Has the managers free what a container has in this network, or in all.
    pub fn detach(&self, container_id: &str, network_id: Option<&str>) {
        let matches = |attachment: &ContainerAttachment| {
            attachment.container_id == container_id
                && network_id.is_none_or(|id| id == attachment.network_id)
        };
        let removed = self.shared.list.entries.send_if_modified(|list| {
            let Some(list) = list else { return false };
            let before = list.len();
            list.retain(|attachment| !matches(attachment));
            list.len() < before
        });
        if removed {
            self.shared.changed.notify_one();
        }
    }

    /// Others find a container by this name from now on.
    pub fn rename(&self, container_id: &str, name: &str) {
        let renamed = self.shared.list.entries.send_if_modified(|list| {
            let mut matching = list
                .iter_mut()
                .flatten()
                .filter(|attachment| attachment.container_id == container_id);
            matching
                .any(|attachment| std::mem::replace(&mut attachment.name, name.to_owned()) != name)
        });
        if renamed {
            self.shared.changed.notify_one();
        }
    }

    /// Waits for guests that have lost their place, and gives them with the reasons.
    pub async fn wait_revoked(&self) -> Vec<(ContainerAttachment, String)> {
        let mut revoked = self.shared.revoked.subscribe();
        // The sender lives as long as this call.
        let _ = revoked.wait_for(|revoked| !revoked.is_empty()).await;
        self.shared.revoked.send_replace(Vec::new())
    }

    /// Takes all guests out of their networks, because the node leaves the cluster.
    pub async fn detach_all(&self) {
        self.revoke_all("the node has left the cluster");
        let mut list = self.shared.list.entries.subscribe();
        let drained = list.wait_for(|list| list.as_ref().is_none_or(Vec::is_empty));
        if timeout(DETACH_TIMEOUT, drained).await.is_err() {
            tracing::warn!("containers are still in networks of the cluster that the node leaves");
        }
        let agent = self.shared.agent.borrow().clone();
        let connection = agent.and_then(|agent| agent.session.borrow().connection.clone());
        if let Some(connection) = connection {
            // Without an answer, their addresses are free when the node is removed.
            let _ = timeout(FINAL_SYNC_TIMEOUT, self.sync_all(&connection)).await;
        }
    }

    /// What the node's networks need to know of them.
    pub(crate) fn list(&self) -> AttachmentSet {
        self.shared.list.clone()
    }

    /// Whether there is a membership now.
    pub fn is_member(&self) -> bool {
        self.shared.agent.borrow().is_some()
    }

    fn revoke_all(&self, reason: &str) {
        let attachments = self.shared.list.entries.borrow().clone().unwrap_or_default();
        let attachments = attachments.into_iter().map(|attachment| (attachment, reason.to_owned()));
        self.shared.revoked.send_modify(|revoked| revoked.extend(attachments));
    }

    /// Asks the managers for a place until there is an answer. `last` becomes what stands in the way.
    async fn allocate(
        &self,
        agent: &AgentHandle,
        attachment: &ContainerAttachment,
        last_error: &Mutex<AttachmentError>,
    ) -> Result<ContainerAttachment, AttachmentError> {
        let mut list = self.shared.list.entries.subscribe();
        // The managers would free the addresses of those that are not named.
        let _ = list.wait_for(Option::is_some).await;
        let mut session = agent.session.clone();
        let mut connection = session.borrow().connection.clone();
        loop {
            let Some(open) = &connection else {
                connection = next_connection(&mut session, None).await;
                continue;
            };
            match self.try_allocate(open, attachment).await {
                Err(error) if error.is_transient() => *last_error.lock() = error,
                response => return response,
            }
            sleep(ATTACH_RETRY_DELAY).await;
            connection = session.borrow().connection.clone();
        }
    }

    async fn try_allocate(
        &self,
        connection: &Connection,
        attachment: &ContainerAttachment,
    ) -> Result<ContainerAttachment, AttachmentError> {
        let mut sync_state = self.shared.sync_state.lock().await;
        let mut attachments = self.shared.list.entries.borrow().clone().unwrap_or_default();
        attachments.push(attachment.clone());
        let response = sync_attachments(connection, &mut sync_state, attachments).await;
        let mut response = response.map_err(|status| match status.code() {
            code if is_transient(code) => AttachmentError::Timeout,
            code => AttachmentError::Rejected { code, reason: status.message().to_owned() },
        })?;
        let is_match = |rejected: &swarm_api::RejectedAttachment| {
            (&rejected.container_id, &rejected.network_id)
                == (&attachment.container_id, &attachment.network_id)
        };
        if let Some(rejected) = response.rejected.iter().find(|rejected| is_match(rejected)) {
            let (code, reason) = (Code::from_i32(rejected.code), rejected.reason.clone());
            return Err(AttachmentError::Rejected { code, reason });
        }
        // It was the last one of the request.
        let allocated =
            response.attachments.pop().filter(|last| last.container_id == attachment.container_id);
        let allocated = allocated.ok_or_else(|| AttachmentError::Rejected {
            code: Code::Internal,
            reason: "the managers have not answered for this container".to_owned(),
        })?;
        self.shared.list.entries.send_modify(|list| {
            list.get_or_insert_default().push(allocated.clone());
        });
        Ok(allocated)
    }

    /// Waits until the guest's network is up here, and its names are known.
    async fn wait_for_network(
        &self,
        agent: &AgentHandle,
        attachment: &ContainerAttachment,
    ) -> Result<Allocation, AttachmentError> {
        let (id, address) = (attachment.network_id.clone(), attachment.address.clone());
        let rejected = |reason: String| AttachmentError::Rejected { code: Code::Internal, reason };
        let parsed = address.parse().map_err(|_| rejected(format!("invalid address {address}")))?;
        agent
            .networks
            .wait_ready(&id, parsed)
            .await
            .map_err(|error| rejected(error.to_string()))?;
        let mut dns_ready = self.shared.list.dns_ready.subscribe();
        if timeout(ATTACH_TIMEOUT, dns_ready.wait_for(|dns_ready| dns_ready.contains(&id)))
            .await
            .is_err()
        {
            return Err(rejected(format!("the names of network {id} are not known here")));
        }
        let network =
            agent.assignments.borrow().as_ref().and_then(|set| set.networks.get(&id).cloned());
        let network = network.ok_or_else(|| rejected(format!("network {id} is gone")))?;
        Ok(Allocation { network, address })
    }

    /// A membership begins.
    pub(crate) fn set_agent(&self, agent: AgentHandle) {
        self.shared.agent.send_replace(Some(agent));
    }

    /// Tells the managers of the guests until the membership ends.
    pub(crate) async fn run(self, cancel: CancellationToken) {
        let Some(agent) = self.shared.agent.borrow().clone() else { return };
        let sync = async { tokio::join!(self.sync_loop(&agent), self.watch_removal(&agent)) };
        cancel.run_until_cancelled(sync).await;
        self.shared.agent.send_replace(None);
    }

    async fn sync_loop(&self, agent: &AgentHandle) {
        let mut list = self.shared.list.entries.subscribe();
        // Until then, the managers would take nobody for all.
        let _ = list.wait_for(Option::is_some).await;
        let mut session = agent.session.clone();
        let mut connection = session.borrow().connection.clone();
        loop {
            let is_synced = match &connection {
                Some(open) => self.sync_all(open).await,
                None => true,
            };
            let retry = async {
                if is_synced {
                    std::future::pending().await
                } else {
                    sleep(SYNC_RETRY_DELAY).await;
                }
            };
            tokio::select! {
                next = next_connection(&mut session, connection.as_ref()) => connection = next,
                () = self.shared.changed.notified() => {}
                () = retry => {}
            }
        }
    }

    /// Returns whether the managers have answered.
    async fn sync_all(&self, connection: &Connection) -> bool {
        let mut sync_state = self.shared.sync_state.lock().await;
        let attachments = self.shared.list.entries.borrow().clone().unwrap_or_default();
        let response =
            match sync_attachments(connection, &mut sync_state, attachments.clone()).await {
                Ok(response) => response,
                Err(status) => {
                    let reason = status.message();
                    tracing::info!(reason, "could not tell the managers of this node's containers");
                    return false;
                }
            };
        let revoked = response.rejected.into_iter().filter_map(|rejected| {
            let is_match = |attachment: &&ContainerAttachment| {
                (&attachment.container_id, &attachment.network_id)
                    == (&rejected.container_id, &rejected.network_id)
            };
            Some((attachments.iter().find(is_match)?.clone(), rejected.reason.clone()))
        });
        let revoked: Vec<_> = revoked.collect();
        if !revoked.is_empty() {
            self.shared.revoked.send_modify(|pending| pending.extend(revoked));
        }
        true
    }

    /// The addresses of a node that was removed from the cluster are free for others.
    async fn watch_removal(&self, agent: &AgentHandle) {
        let mut session = agent.session.clone();
        if session.wait_for(|state| state.removed.is_some()).await.is_ok() {
            self.revoke_all("the node was removed from the cluster");
        }
    }
}

/// Whether the cause of a refusal passes by itself.
fn is_transient(code: Code) -> bool {
    matches!(code, Code::Unavailable | Code::DeadlineExceeded | Code::Aborted | Code::Cancelled)
}
