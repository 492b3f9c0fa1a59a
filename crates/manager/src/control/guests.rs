//! Guests: containers that a node's users run by themselves, in attachable networks. A node names all that it has, again whenever
//! one comes or goes and with each new session, so an address that it does not need any more cannot stay taken.

use prost::Message;
use swarm_api::object::Stored;
use swarm_api::{
    Driver, Guest, HostGuestsRequest, HostGuestsResponse, Network, Node, NodeRole, RefusedGuest,
    guests_server, level, name,
};
use swarm_raft_store::{Store, Transaction, View};
use tokio::sync::Mutex;
use tonic::{Request, Response, Status};

use super::network::overlapping;
use crate::clock::Clock;
use crate::error::ApiError;
use crate::identity::authorize::calling_node;
use crate::level::refuse_lost;
use crate::reconcile::Connector;

/// Encoded bytes of a node's guests, which every manager keeps: some thousand of them.
const GUESTS_BYTES_MAX: usize = 128 << 10;
/// Maximum number of attachments per node. Admission compares them pairwise.
const GUESTS_MAX: usize = 2048;
/// Length of a container ID, in hexadecimal digits.
const ID_DIGITS: usize = 64;

/// The service for nodes.
pub struct GuestService {
    store: Store,
    clock: Clock,
    /// What gives guests their addresses, from the first one on. Locked while they are written down.
    connector: Mutex<Option<Connector>>,
}

#[tonic::async_trait]
impl guests_server::Guests for GuestService {
    async fn host_guests(
        &self,
        request: Request<HostGuestsRequest>,
    ) -> Result<Response<HostGuestsResponse>, Status> {
        let node_id = calling_node(&request)?;
        Ok(Response::new(self.host(&node_id, request.into_inner()).await?))
    }
}

impl GuestService {
    pub fn new(store: Store, clock: Clock) -> Self {
        Self { store, clock, connector: Mutex::default() }
    }

    /// Writes down the guests of a node, and gives the new ones their addresses.
    pub(crate) async fn host(
        &self,
        node_id: &str,
        request: HostGuestsRequest,
    ) -> Result<HostGuestsResponse, ApiError> {
        let bytes: usize = request.guests.iter().map(Message::encoded_len).sum();
        if bytes > GUESTS_BYTES_MAX {
            return Err(ApiError::Invalid(format!(
                "node {node_id} has too many containers in networks of the cluster: they are \
                 described with {bytes} bytes, of which at most {GUESTS_BYTES_MAX} are taken"
            )));
        }
        if request.guests.len() > GUESTS_MAX {
            return Err(ApiError::Invalid(format!(
                "node {node_id} has too many containers in attachable networks: the limit is \
                 {GUESTS_MAX} attachments"
            )));
        }
        let mut connector = self.connector.lock().await;
        if connector.is_none() {
            let view = self.store.view();
            // Reading all tasks would block the runtime.
            let read = tokio::task::spawn_blocking(move || Connector::of(&view)).await;
            *connector = Some(read.map_err(|e| ApiError::Internal(format!("addresses: {e}")))?);
        }
        let Some(connector) = connector.as_mut() else { return Err(ApiError::no_leader()) };
        let decide = |tx: &mut Transaction| decide(tx, connector, node_id, &request);
        self.store.transact(self.clock.now_nanos(), decide).await
    }
}

fn decide(
    tx: &mut Transaction,
    connector: &mut Connector,
    node_id: &str,
    request: &HostGuestsRequest,
) -> Result<HostGuestsResponse, ApiError> {
    let view = tx.view().clone();
    let gone = || ApiError::NodeRemoved(node_id.to_owned());
    let node = view.get::<Node>(node_id).ok_or_else(gone)?;
    let edition = node.guests_edition;
    if edition != request.replaces {
        return Ok(HostGuestsResponse { edition, outdated: true, ..Default::default() });
    }
    let (mut asked, mut wanted, mut refused) = (Vec::new(), Vec::new(), Vec::new());
    for guest in &request.guests {
        match admitted(&view, node, guest, &wanted) {
            Ok(admitted) => {
                asked.push(guest);
                wanted.push(Guest { claimed_at: claimed_at(&view, node, &admitted), ..admitted });
            }
            Err(error) => refused.push(refusal(guest, error)),
        }
    }
    let mut hosted = connector.host(&view, node, wanted);
    let mut guests = Vec::new();
    for (guest, place) in asked.into_iter().zip(hosted.places) {
        match place {
            Ok(guest) => guests.push(guest),
            Err(why) => refused.push(refusal(guest, ApiError::Conflict(why))),
        }
    }
    if guests == node.guests {
        return Ok(HostGuestsResponse { edition, guests, refused, outdated: false });
    }
    let edition = edition + 1;
    hosted.node.guests_edition = edition;
    hosted.networks.into_iter().try_for_each(|network| tx.update(network))?;
    tx.update(hosted.node)?;
    Ok(HostGuestsResponse { edition, guests, refused, outdated: false })
}

/// Returns the store version from which the container has had its current names. Any change of them starts a new claim.
fn claimed_at(view: &View, node: &Node, guest: &Guest) -> u64 {
    let is_same = |stored: &&Guest| {
        (&stored.container_id, &stored.network_id, &stored.name, &stored.aliases)
            == (&guest.container_id, &guest.network_id, &guest.name, &guest.aliases)
    };
    node.guests.iter().find(is_same).map_or(view.version() + 1, |stored| stored.claimed_at)
}

/// Validates the container's ID, name and aliases.
fn check_names(node: &Node, guest: &Guest) -> Result<(), ApiError> {
    let id = &guest.container_id;
    if !(1..=ID_DIGITS).contains(&id.len()) || !id.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        let text = format!("invalid container ID: expected up to {ID_DIGITS} hexadecimal digits");
        return Err(ApiError::Invalid(text));
    }
    for name in std::iter::once(&guest.name).chain(&guest.aliases) {
        name::hostname(name).map_err(|error| ApiError::Invalid(error.to_string()))?;
    }
    let is_new = |alias: &String| !node.guests.iter().any(|had| had.aliases.contains(alias));
    let dotted = guest.aliases.iter().find(|alias| alias.contains('.') && is_new(alias));
    match dotted.filter(|_| node.role() == NodeRole::Worker) {
        Some(alias) => Err(ApiError::Denied(format!(
            "alias {alias} is not allowed on a worker, because it would shadow an external domain \
             name: use an alias without dots, a service, or a container on a manager"
        ))),
        None => Ok(()),
    }
}

/// The guest with the network's id, if it may be there. `others` were admitted before.
fn admitted(view: &View, node: &Node, guest: &Guest, others: &[Guest]) -> Result<Guest, ApiError> {
    let is_in = |other: &Guest, network_id: &str| {
        other.container_id == guest.container_id && other.network_id == network_id
    };
    check_names(node, guest)?;
    // Whatever has become of the network since, it is there for those who are in it.
    let is_known = node.guests.iter().any(|had| is_in(had, &guest.network_id));
    if is_known && !others.iter().any(|other| is_in(other, &guest.network_id)) {
        return Ok(guest.clone());
    }
    refuse_lost(view, std::iter::once(&level::GUESTS))?;
    let network = view.resolve::<Network>(&guest.network_id)?;
    let name = network.name();
    if others.iter().any(|other| is_in(other, &network.id)) {
        let text = format!("container {} is in network {name} already", guest.name);
        return Err(ApiError::Taken(text));
    }
    if !network.spec.as_ref().is_some_and(|spec| spec.attachable) {
        return Err(ApiError::Denied(format!("network {name} not manually attachable")));
    }
    if network.driver() != Driver::Overlay {
        let driver = network.driver().name();
        return Err(ApiError::NotBuilt(format!(
            "network {name} is a {driver} network of the cluster: only services can be in it"
        )));
    }
    if network.subnet.is_empty() {
        return Err(ApiError::Unavailable(format!("network {name} has no subnet yet")));
    }
    let theirs = others.iter().filter(|other| other.container_id == guest.container_id);
    let theirs = theirs.filter_map(|other| view.get::<Network>(&other.network_id));
    if let Some((other, ours, theirs)) = overlapping(network, theirs) {
        return Err(ApiError::Conflict(format!(
            "container {} cannot be in network {name} and in network {}: their subnets {ours} and \
             {theirs} overlap",
            guest.name,
            other.name()
        )));
    }
    Ok(Guest { network_id: network.id.clone(), ..guest.clone() })
}

fn refusal(guest: &Guest, error: ApiError) -> RefusedGuest {
    let status = Status::from(error);
    RefusedGuest {
        container_id: guest.container_id.clone(),
        network_id: guest.network_id.clone(),
        code: status.code().into(),
        reason: status.message().to_owned(),
    }
}
