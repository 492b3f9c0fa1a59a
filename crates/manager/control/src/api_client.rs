//! API clients: remote users and applications. The cluster's client list is authoritative: every
//! node immediately rejects a removed client, even if its certificate is still valid.

use std::time::{Duration, SystemTime};

use swarm_access::error::ApiError;
use swarm_api::time::{UnixTime, timestamp, to_std};
use swarm_ca::pem_digest;
use swarm_identity::ca::{Signer, issuing_digest, trusted_roots};
use swarm_raft_store::Transaction;
use swarm_rpc::prelude::*;

use crate::context::{ControlContext, stored_cluster};
use crate::{policy, sign_in};

/// Maximum number of clients, users and identity providers. The full list is sent to every node.
const MAX_CLIENTS: usize = 256;
/// Maximum number of stacks per operator.
const MAX_STACKS: usize = 64;
/// Maximum certificate validity. Longer-lived clients must be recreated.
const MAX_VALIDITY: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// Registers a client and signs its certificate request with the cluster's CA.
pub async fn create(
    context: &ControlContext,
    request: CreateApiClientRequest,
) -> Result<CreateApiClientResponse, ApiError> {
    name::validate_secret_or_config(&request.name).map_err(|e| ApiError::Invalid(e.to_string()))?;
    let validity = request.validity.as_ref().map(to_std).unwrap_or_default();
    if validity.is_zero() || validity > MAX_VALIDITY {
        let validity = duration::format(validity);
        let max = duration::format(MAX_VALIDITY);
        let message = format!(
            "invalid client certificate validity {validity}: must be greater than 0 and at most \
             {max}"
        );
        return Err(ApiError::Invalid(message));
    }
    check_stacks(request.role(), &request.stacks, &request.allow)?;

    let id = context.nth_new_id(0);
    // After a backward step of the clock, clients expire by the later of both times.
    let now = context.clock.system_time() + context.clock.lag();
    let added = context.write_idempotent(|tx| add_client(tx, &id, &request, validity, now)).await?;
    let mut response = match added {
        Some(response) => response,
        // An earlier attempt of this request added the client, but its response was lost.
        // Certificates are not stored, so the client receives a new one for the same key.
        None => context.write(|tx| reissue_certificate(tx, &id, &request, validity, now)).await?,
    };

    let view = context.store.view();
    let notes = request.stacks.iter().filter_map(|stack| policy::handlers::describe(&view, stack));
    response.notes = notes.collect();
    Ok(response)
}

/// Checks that exactly the operators have stacks, and that only they have permissions.
pub(crate) fn check_stacks(
    role: ClientRole,
    stacks: &[String],
    allow: &[String],
) -> Result<(), ApiError> {
    if role != ClientRole::Operator && !stacks.is_empty() {
        let message = format!("stacks apply only to operators, not to the role {}", role.as_str());
        return Err(ApiError::Invalid(message));
    }

    if role != ClientRole::Operator && !allow.is_empty() {
        let role = role.as_str();
        let message = format!("permissions apply only to operators, not to the role {role}");
        return Err(ApiError::Invalid(message));
    }

    if role == ClientRole::Operator && stacks.is_empty() {
        return Err(ApiError::Invalid("an operator needs a stack: specify --stack".into()));
    }
    if stacks.len() > MAX_STACKS {
        let message = format!("too many stacks: {}, the limit is {MAX_STACKS}", stacks.len());
        return Err(ApiError::Invalid(message));
    }

    for stack in stacks {
        name::validate_service(stack)
            .map_err(|error| ApiError::Invalid(format!("stack: {error}")))?;
    }
    Ok(())
}

fn add_client(
    tx: &mut Transaction,
    id: &str,
    request: &CreateApiClientRequest,
    validity: Duration,
    now: SystemTime,
) -> Result<CreateApiClientResponse, ApiError> {
    let response = issue_certificate(stored_cluster(tx.view())?, id, request, validity, now)?;
    insert(tx, &response.client.clone().unwrap_or_default(), &request.allow, now)?;
    Ok(response)
}

/// Stores a client with a unique name, and adds the permissions in `allow` to the policies of its
/// stacks.
pub(crate) fn insert(
    tx: &mut Transaction,
    client: &ApiClient,
    allow: &[String],
    now: SystemTime,
) -> Result<(), ApiError> {
    let mut cluster = stored_cluster(tx.view())?.clone();

    // The name of an expired client can be reused.
    cluster.api_clients.retain(|existing| {
        let is_replaced = existing.name == client.name && is_expired(existing, now);
        !is_replaced
    });
    if let Some(existing) = cluster.api_clients.iter().find(|other| other.name == client.name) {
        let noun = match existing.kind() {
            ClientKind::Certificate | ClientKind::Session => "client",
            ClientKind::User => "user",
            ClientKind::Provider => "identity provider",
        };
        let message = format!("{noun} {} already exists: remove it first", client.name);
        return Err(ApiError::AlreadyExists(message));
    }

    let lasting = cluster.api_clients.iter().filter(|other| other.kind() != ClientKind::Session);
    if lasting.count() >= MAX_CLIENTS {
        return Err(ApiError::Conflict(format!(
            "the swarm has reached the limit of {MAX_CLIENTS} clients: remove unused clients"
        )));
    }

    cluster.api_clients.push(client.clone());
    tx.update(cluster)?;

    for stack in &client.stacks {
        policy::change::assign_operator(tx, stack, allow)?;
    }
    Ok(())
}

/// Issues a new certificate for the existing client `id`, and replaces its record.
fn reissue_certificate(
    tx: &mut Transaction,
    id: &str,
    request: &CreateApiClientRequest,
    validity: Duration,
    now: SystemTime,
) -> Result<CreateApiClientResponse, ApiError> {
    let mut cluster = stored_cluster(tx.view())?.clone();
    let response = issue_certificate(&cluster, id, request, validity, now)?;

    let Some(existing) = cluster.api_clients.iter_mut().find(|client| client.id == id) else {
        let message = format!("client {} was removed concurrently", request.name);
        return Err(ApiError::NotFound(message));
    };
    *existing = response.client.clone().unwrap_or_default();
    policy::change::update_clients(&mut cluster);
    tx.update(cluster)?;
    Ok(response)
}

/// Signs the certificate request. The response contains the client's record, which the caller must
/// store.
fn issue_certificate(
    cluster: &Cluster,
    id: &str,
    request: &CreateApiClientRequest,
    validity: Duration,
    now: SystemTime,
) -> Result<CreateApiClientResponse, ApiError> {
    let mut client = ApiClient {
        id: id.to_owned(),
        name: request.name.clone(),
        role: request.role().into(),
        created_at: Some(timestamp(now)),
        expires_at: Some(timestamp(now + validity)),
        stacks: request.stacks.clone(),
        ..ApiClient::default()
    };
    certify(cluster, &mut client, &request.csr_der, validity, now)
}

/// Signs a certificate request for `client`, and makes that certificate its only credential.
pub(crate) fn certify(
    cluster: &Cluster,
    client: &mut ApiClient,
    csr_der: &[u8],
    validity: Duration,
    now: SystemTime,
) -> Result<CreateApiClientResponse, ApiError> {
    let root = cluster.root_ca.as_ref().ok_or_else(ApiError::initializing)?;
    let certificate_pem = Signer::new(cluster)?.sign_for_client(
        csr_der,
        &client.name,
        client.role(),
        validity,
        now,
    )?;
    client.digest =
        pem_digest(&certificate_pem).map_err(|error| ApiError::Internal(error.to_string()))?;
    client.root_ca_digest = issuing_digest(root);

    let root_ca_pem = trusted_roots(root);
    Ok(CreateApiClientResponse {
        client: Some(client.clone()),
        certificate_pem,
        root_ca_pem,
        notes: Vec::new(),
    })
}

/// Returns whether the client has expired at `now`, or was marked as expired earlier.
pub(crate) fn is_expired(client: &ApiClient, now: SystemTime) -> bool {
    client.expired
        || client.expires_at.as_ref().is_some_and(|end| UnixTime::from(end) <= UnixTime::from(now))
}

/// Removes the client, user or identity provider with the given ID or name, which revokes its
/// certificate and ends its sessions. The sessions of one person share a name.
pub async fn remove(
    context: &ControlContext,
    request: RemoveApiClientRequest,
) -> Result<RemoveApiClientResponse, ApiError> {
    context
        .write_idempotent(|tx| {
            let mut cluster = stored_cluster(tx.view())?.clone();
            let count = cluster.api_clients.len();
            cluster
                .api_clients
                .retain(|client| client.id != request.client && client.name != request.client);
            if cluster.api_clients.len() == count {
                return Err(ApiError::NotFound(format!("client {} not found", request.client)));
            }

            sign_in::remove_orphans(&mut cluster);
            Ok(tx.update(cluster)?)
        })
        .await?;

    Ok(RemoveApiClientResponse {})
}
