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
use crate::policy;

/// Maximum number of clients. The full list is sent to every node.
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
    check_stacks(&request)?;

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

fn check_stacks(request: &CreateApiClientRequest) -> Result<(), ApiError> {
    let role = request.role();
    let stacks = &request.stacks;
    if role != ClientRole::Operator && !stacks.is_empty() {
        let message = format!("stacks apply only to operators, not to the role {}", role.as_str());
        return Err(ApiError::Invalid(message));
    }

    if role != ClientRole::Operator && !request.allow.is_empty() {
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
    let mut cluster = stored_cluster(tx.view())?.clone();

    // The name of an expired client can be reused.
    cluster.api_clients.retain(|existing| {
        let is_replaced = existing.name == request.name && is_expired(existing, now);
        !is_replaced
    });
    if cluster.api_clients.iter().any(|existing| existing.name == request.name) {
        let message = format!("client {} already exists: remove it first", request.name);
        return Err(ApiError::AlreadyExists(message));
    }
    if cluster.api_clients.len() >= MAX_CLIENTS {
        return Err(ApiError::Conflict(format!(
            "the swarm has reached the limit of {MAX_CLIENTS} clients: remove unused clients"
        )));
    }

    let response = issue_certificate(&cluster, id, request, validity, now)?;
    cluster.api_clients.extend(response.client.clone());
    tx.update(cluster)?;

    for stack in &request.stacks {
        policy::change::assign_operator(tx, stack, &request.allow)?;
    }
    Ok(response)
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
    let root = cluster.root_ca.as_ref().ok_or_else(ApiError::initializing)?;
    let name = &request.name;
    let role = request.role();
    let certificate_pem =
        Signer::new(cluster)?.sign_for_client(&request.csr_der, name, role, validity, now)?;
    let digest =
        pem_digest(&certificate_pem).map_err(|error| ApiError::Internal(error.to_string()))?;

    let client = ApiClient {
        id: id.to_owned(),
        name: name.clone(),
        role: role.into(),
        created_at: Some(timestamp(now)),
        expires_at: Some(timestamp(now + validity)),
        expired: false,
        digest,
        root_ca_digest: issuing_digest(root),
        stacks: request.stacks.clone(),
        // These are derived from the policies when the client is stored.
        images: Vec::new(),
        host_stacks: Vec::new(),
    };

    let root_ca_pem = trusted_roots(root);
    Ok(CreateApiClientResponse {
        client: Some(client),
        certificate_pem,
        root_ca_pem,
        notes: Vec::new(),
    })
}

fn is_expired(client: &ApiClient, now: SystemTime) -> bool {
    client.expired
        || client.expires_at.as_ref().is_some_and(|end| UnixTime::from(end) <= UnixTime::from(now))
}

/// Removes the client with the given ID or name, which revokes its certificate.
pub async fn remove(
    context: &ControlContext,
    request: RemoveApiClientRequest,
) -> Result<RemoveApiClientResponse, ApiError> {
    context
        .write_idempotent(|tx| {
            let mut cluster = stored_cluster(tx.view())?.clone();
            let index = cluster
                .api_clients
                .iter()
                .position(|client| client.id == request.client || client.name == request.client)
                .ok_or_else(|| {
                    ApiError::NotFound(format!("client {} not found", request.client))
                })?;

            cluster.api_clients.remove(index);
            Ok(tx.update(cluster)?)
        })
        .await?;

    Ok(RemoveApiClientResponse {})
}
