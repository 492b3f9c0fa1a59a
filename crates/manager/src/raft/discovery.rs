//! Telling other nodes where this manager is, and learning from them where the other managers are.
//!
//! What a node says of others is only a hint: it is noted once the other has answered at that address and proved by its
//! certificate to be that node. Answering such calls is the node crate's: workers pass on what they were told, too.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use swarm_api::manager_discovery_client::ManagerDiscoveryClient;
use swarm_api::{AnnounceRequest, AnnounceResponse};
use swarm_ca::Credentials;
use swarm_raft_store::Member;

use crate::raft::address_book::AddressBook;

/// How long a node may take to answer: connecting alone takes up to three seconds.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(4);
/// Hints that are followed in one round.
const MAX_HINTS: usize = 16;

/// An address to announce this manager at.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Target {
    /// `host:port`.
    pub addr: String,
    /// Which node must answer there; `None`: any manager.
    pub node_id: Option<String>,
}

impl Target {
    /// Whatever manager answers at `addr`.
    pub fn any(addr: impl Into<String>) -> Self {
        Self { addr: addr.into(), node_id: None }
    }

    /// The node `node_id` and no other.
    pub fn node(addr: impl Into<String>, node_id: impl Into<String>) -> Self {
        Self { addr: addr.into(), node_id: Some(node_id.into()) }
    }
}

/// How an announcement ended.
pub struct AnnounceResult {
    /// Who was told.
    pub target: Target,
    /// Its answer, or why there is none.
    pub response: Result<AnnounceResponse, String>,
}

impl AnnounceResult {
    /// Whether a manager answered.
    pub fn is_manager(&self) -> bool {
        self.response.as_ref().is_ok_and(|response| !response.addr.is_empty())
    }
}

/// Asks `target`, and tells it that this manager is at `own`, unless that is empty.
pub async fn announce(
    credentials: &Credentials,
    target: &Target,
    local_addr: &str,
) -> Result<AnnounceResponse, String> {
    let channel = match &target.node_id {
        Some(node_id) => credentials.peer_channel(&target.addr, node_id),
        None => credentials.channel(&target.addr),
    };
    let mut client = ManagerDiscoveryClient::new(channel.map_err(|e| e.to_string())?);
    let call = client.announce(AnnounceRequest { addr: local_addr.to_owned() });
    match tokio::time::timeout(ANNOUNCE_TIMEOUT, call).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(cause(&status)),
        Err(_) => Err(format!("no answer within {} s", ANNOUNCE_TIMEOUT.as_secs())),
    }
}

/// Why a call failed: the innermost error that is known, such as the kernel's for a connection.
pub fn cause(status: &tonic::Status) -> String {
    match std::error::Error::source(status) {
        Some(error) => root_cause(error),
        None => status.message().to_owned(),
    }
}

/// The innermost source of an error.
pub fn root_cause(error: &dyn std::error::Error) -> String {
    let mut last = error;
    while let Some(source) = last.source() {
        last = source;
    }
    last.to_string()
}

/// Tells where this manager is, and notes where the others are.
#[derive(Clone)]
pub struct Announcer {
    /// Prove to others which node this is.
    pub credentials: Credentials,
    /// Where the addresses of others are noted.
    pub book: AddressBook,
    /// `host:port` of this manager.
    pub advertise_addr: String,
}

impl Announcer {
    /// Tells all targets at once, and then those of `members` that they have heard of elsewhere.
    pub async fn announce(&self, targets: Vec<Target>, members: &[Member]) -> Vec<AnnounceResult> {
        let results = join_all(targets.into_iter().map(|target| self.announce_to(target))).await;
        let contacted: BTreeSet<&str> = results.iter().map(|t| t.target.addr.as_str()).collect();
        let mut hints = BTreeSet::new();
        for response in results.iter().filter_map(|t| t.response.as_ref().ok()) {
            let candidates = response.managers.iter().filter(|peer| {
                let is_member = members.iter().any(|m| m.node_id == peer.node_id);
                is_member
                    && peer.addr != self.advertise_addr
                    && !contacted.contains(peer.addr.as_str())
            });
            hints.extend(candidates.map(|peer| Target::node(&peer.addr, &peer.node_id)));
        }
        let hints = hints.into_iter().take(MAX_HINTS).map(|target| self.announce_to(target));
        let hint_results = join_all(hints).await;
        results.into_iter().chain(hint_results).collect()
    }

    async fn announce_to(&self, target: Target) -> AnnounceResult {
        let response = match announce(&self.credentials, &target, &self.advertise_addr).await {
            Ok(response) => self.verify_and_record(&target, response).await,
            Err(reason) => Err(reason),
        };
        AnnounceResult { target, response }
    }

    /// Notes a manager where it was found, once it has proved which one it is.
    async fn verify_and_record(
        &self,
        target: &Target,
        response: AnnounceResponse,
    ) -> Result<AnnounceResponse, String> {
        if response.addr.is_empty() {
            return Ok(response);
        }
        if target.node_id.is_none() {
            let pinned = Target::node(&target.addr, &response.node_id);
            announce(&self.credentials, &pinned, &self.advertise_addr).await?;
        }
        if self.book.record(&response.node_id, &target.addr) {
            tracing::info!(manager = response.node_id, addr = target.addr, "a manager was found");
        }
        Ok(response)
    }
}
