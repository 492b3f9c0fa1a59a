//! API clients: remote users and applications. The cluster's client list is authoritative: every
//! node immediately rejects a removed client, even if its certificate is still valid.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use swarm_access::error::ApiError;
use swarm_api::id::Id;
use swarm_api::text::duration;
use swarm_api::time::{UnixTime, timestamp, to_std};
use swarm_ca::pem_digest;
use swarm_identity::ca::{Signer, issuing_digest, trusted_roots};
use swarm_raft_store::{Transaction, View};
use swarm_rpc::prelude::*;

use crate::context::{ControlContext, stored_cluster};
use crate::operator::ownership::has_members;
use crate::sign_in::people;
use crate::{policy, stack};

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

    response.notes = describe_stacks(&context.store.view(), &request.stacks);
    Ok(response)
}

/// Describes the stacks of a new operator. A stack that does not exist may be a typing error.
pub(crate) fn describe_stacks(view: &View, stacks: &[String]) -> Vec<String> {
    let mut notes = Vec::new();
    for stack in stacks {
        notes.extend(policy::handlers::describe(view, stack));
        if !has_members(view, stack) {
            notes.push(format!("Stack {stack} does not exist yet. Its operators can create it."));
        }
    }
    notes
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
    // The name of an expired client can be reused.
    tx.retain_clients(|existing| existing.name != client.name || !is_expired(existing, now))?;
    if let Some(existing) = tx.view().clients().find(|other| other.name == client.name) {
        let message = format!("{} {} already exists: remove it first", noun(existing), client.name);
        return Err(ApiError::AlreadyExists(message));
    }

    let lasting = tx.view().clients().filter(|other| other.kind() != ClientKind::Session).count();
    if lasting >= MAX_CLIENTS {
        return Err(ApiError::Conflict(format!(
            "the swarm has reached the limit of {MAX_CLIENTS} clients: remove unused clients"
        )));
    }

    tx.put_client(client.clone())?;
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
    if tx.view().client(id).is_none() {
        let message = format!("client {} was removed concurrently", request.name);
        return Err(ApiError::NotFound(message));
    }

    let response = issue_certificate(stored_cluster(tx.view())?, id, request, validity, now)?;
    tx.put_client(response.client.clone().unwrap_or_default())?;
    policy::change::update_clients(tx)?;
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

fn noun(client: &ApiClient) -> &'static str {
    match client.kind() {
        ClientKind::Certificate => "client",
        ClientKind::User | ClientKind::Session => "user",
        ClientKind::Provider => "identity provider",
    }
}

/// Returns the clients with this ID or name. The sessions of one person share a name.
fn find_clients<'a>(view: &'a View, reference: &'a str) -> impl Iterator<Item = &'a ApiClient> {
    view.clients().filter(move |client| client.id == reference || client.name == reference)
}

/// Like [`find_clients`], for people who have signed in through a provider, with or without a role.
fn find_people<'a>(view: &'a View, reference: &'a str) -> impl Iterator<Item = &'a Person> {
    let people = view.all::<Person>().filter(|person| people::is_from_provider(person));
    people.filter(move |person| person.id == reference || person.name == reference)
}

/// Returns the kind and name of the client or person with this ID or name, for the audit log.
pub(crate) fn describe(view: &View, reference: &str) -> String {
    match (find_clients(view, reference).next(), find_people(view, reference).next()) {
        (Some(client), _) => format!("{} {}", noun(client), client.name),
        (None, Some(person)) => format!("user {}", person.name),
        (None, None) => format!("client {reference}"),
    }
}

/// Removes the client, person or identity provider with the given ID or name, which revokes its
/// certificates and ends all of its sessions.
pub async fn remove(
    context: &ControlContext,
    request: RemoveApiClientRequest,
) -> Result<RemoveApiClientResponse, ApiError> {
    let now = context.clock.now();
    let written = context.write_idempotent(|tx| {
        for client in revoked_callers(tx.view(), &request.client) {
            stack::follow::suspend_followed_by(context, tx, &client)?;
        }
        revoke(tx, &request.client, now)
    });
    Ok(RemoveApiClientResponse { notes: written.await?.unwrap_or_default() })
}

/// Returns the callers that lose their access with `reference`, which for a provider includes everyone
/// who has signed in through it. A person without a session has only a name.
fn revoked_callers(view: &View, reference: &str) -> Vec<ApiClient> {
    let mut callers: Vec<ApiClient> = find_clients(view, reference).cloned().collect();
    let ids: BTreeSet<String> = callers.iter().map(|client| client.id.clone()).collect();
    callers.extend(view.clients().filter(|client| ids.contains(&client.provider_id)).cloned());

    let of_provider = view.all::<Person>().filter(|person| ids.contains(&person.provider_id));
    for person in find_people(view, reference).chain(of_provider) {
        callers.push(ApiClient { name: person.name.clone(), ..ApiClient::default() });
    }
    callers
}

/// Returns sentences about what remains.
fn revoke(tx: &mut Transaction, reference: &str, now: UnixTime) -> Result<Vec<String>, ApiError> {
    let clients: Vec<ApiClient> = find_clients(tx.view(), reference).cloned().collect();
    let people: Vec<Person> = find_people(tx.view(), reference).cloned().collect();
    if clients.is_empty() && people.is_empty() {
        return Err(ApiError::NotFound(format!("client {reference} not found")));
    }

    let mut person_ids: BTreeSet<String> = clients.iter().map(people::id_of).collect();
    person_ids.extend(people.iter().map(|person| person.id.clone()));
    for id in &person_ids {
        people::revoke(tx, id, now)?;
    }
    for client in clients.iter().filter(|client| client.kind() != ClientKind::Session) {
        remove_with_sessions(tx, &client.id, now)?;
    }

    let mut notes = Vec::new();
    if !people.is_empty() || clients.iter().any(|client| client.kind() == ClientKind::Session) {
        let note = "All sessions have ended. To prevent another sign-in, also remove the access at \
                    the identity provider.";
        notes.push(note.to_owned());
    }
    let stacks: BTreeSet<&String> = clients.iter().flat_map(|client| &client.stacks).collect();
    notes.extend(stacks.into_iter().filter_map(|stack| describe_unused_policy(tx.view(), stack)));
    if person_ids.iter().any(|id| tx.view().get::<Person>(Id::new(id)).is_some()) {
        notes.extend(describe_unreached_nodes(tx.view()));
    }
    Ok(notes)
}

/// A proxy must accept tickets without a quorum, and cannot tell that from being cut off.
fn describe_unreached_nodes(view: &View) -> Option<String> {
    let unreached = view.all::<Node>().filter(|node| !node.is_ready());
    let names: Vec<&str> = unreached.map(|node| node.trusted_name()).collect();
    (!names.is_empty()).then(|| {
        format!(
            "These nodes are not connected: {}. If they still serve sites with sign-in, the sessions \
             there last until the nodes reconnect, for at most 12 hours.",
            names.join(", ")
        )
    })
}

/// Removes a client. For a provider, this also revokes everyone who has signed in through it.
pub(crate) fn remove_with_sessions(
    tx: &mut Transaction,
    id: &str,
    now: UnixTime,
) -> Result<(), ApiError> {
    tx.retain_clients(|client| client.id != id && client.provider_id != id)?;
    people::raise_generations(tx, now, |person| person.provider_id == id)
}

/// The policy is not removed, because it records that operators may have written the stack's volumes
/// and images, and an admin may have prepared it for someone else.
fn describe_unused_policy(view: &View, stack: &str) -> Option<String> {
    policy::stored(view, stack)?;
    let is_used =
        has_members(view, stack) || policy::change::operators(view, stack).next().is_some();
    (!is_used).then(|| {
        format!(
            "Stack {stack} has a policy, but no services and no operators. To remove the policy, \
             run 'swarmctl stack policy rm {stack}'."
        )
    })
}
