//! Clients: people and programs on other machines. The cluster's list of them says who is one: whoever is taken off it is
//! refused by every node at once, whatever the certificate says.

use std::time::{Duration, SystemTime};

use swarm_api::time::{timestamp, to_nanos, to_std};
use swarm_api::*;
use swarm_ca::digest_of_pem;
use swarm_raft_store::Transaction;

use super::context::{ControlContext, stored_cluster};
use crate::error::ApiError;
use crate::identity::ca::{Signer, issuing_digest, trusted_roots};
use crate::level::refuse_lost;

/// Every node is told of all clients.
const CLIENTS_MAX: usize = 256;
/// Most stacks that one operator is for: a team with more works in all.
const STACKS_MAX: usize = 32;
/// Maximum number of image patterns of one operator.
const IMAGES_MAX: usize = 32;
/// Maximum number of bytes of a pattern that an error repeats.
const QUOTED_MAX: usize = 100;
/// A client that is to last longer can be made anew meanwhile.
const LIFE_MAX: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

pub async fn create(
    context: &ControlContext,
    request: CreateApiClientRequest,
) -> Result<CreateApiClientResponse, ApiError> {
    name::file(&request.name).map_err(|e| ApiError::Invalid(e.to_string()))?;
    let life = request.life.as_ref().map(to_std).unwrap_or_default();
    if life.is_zero() || life > LIFE_MAX {
        let (life, most) = (duration::format(life), duration::format(LIFE_MAX));
        let text = format!(
            "a client's certificate cannot last {life}: want more than 0 and at most {most}"
        );
        return Err(ApiError::Invalid(text));
    }
    check_stacks(&request)?;
    check_images(&request)?;
    let (id, now) = (context.new_id(0), context.clock.now());
    match context.write_once(|tx| admit(tx, &id, &request, life, now)).await? {
        Some(answer) => Ok(answer),
        // The certificate is kept nowhere: whoever asks again for it gets another one for the same key.
        None => context.write(|tx| certify_again(tx, &id, &request, life, now)).await,
    }
}

fn check_stacks(request: &CreateApiClientRequest) -> Result<(), ApiError> {
    let (role, stacks) = (request.role(), &request.stacks);
    if role != ClientRole::Operator && !stacks.is_empty() {
        let text = format!("stacks are for operators: the role {} has none", role.word());
        return Err(ApiError::Invalid(text));
    }
    if stacks.len() > STACKS_MAX {
        let text = format!("{} stacks are more than the {STACKS_MAX} allowed", stacks.len());
        return Err(ApiError::Invalid(text));
    }
    let invalid = |error: name::NameError| ApiError::Invalid(format!("stack: {error}"));
    stacks.iter().try_for_each(|stack| name::service(stack)).map_err(invalid)
}

fn check_images(request: &CreateApiClientRequest) -> Result<(), ApiError> {
    let (role, patterns) = (request.role(), &request.images);
    let text = if role != ClientRole::Operator && !patterns.is_empty() {
        format!("image patterns apply only to operators, not to the role {}", role.word())
    } else if patterns.len() > IMAGES_MAX {
        format!("too many image patterns: {}, the limit is {IMAGES_MAX}", patterns.len())
    } else if let Some(at) = patterns.iter().position(|it| !image_access::is_valid_pattern(it)) {
        let mut pattern = text::on_one_line(&patterns[at]).into_owned();
        text::shorten(&mut pattern, QUOTED_MAX);
        format!(
            "invalid image pattern \"{pattern}\": expected a repository as 'image ls' shows it, \
             without a tag, or a prefix followed by *"
        )
    } else {
        return Ok(());
    };
    Err(ApiError::Invalid(text))
}

fn admit(
    tx: &mut Transaction,
    id: &str,
    request: &CreateApiClientRequest,
    life: Duration,
    now: SystemTime,
) -> Result<CreateApiClientResponse, ApiError> {
    refuse_lost(tx.view(), std::iter::once(&level::API_CLIENTS))?;
    let mut cluster = stored_cluster(tx.view())?.clone();
    // The name of a client that has expired is free.
    cluster.api_clients.retain(|known| known.name != request.name || !is_expired(known, now));
    if cluster.api_clients.iter().any(|known| known.name == request.name) {
        let text = format!("there is a client {} already: remove it first", request.name);
        return Err(ApiError::Taken(text));
    }
    if cluster.api_clients.len() >= CLIENTS_MAX {
        return Err(ApiError::Conflict(format!(
            "the swarm has {CLIENTS_MAX} clients, as many as it may: remove some"
        )));
    }
    let answer = certify(&cluster, id, request, life, now)?;
    cluster.api_clients.extend(answer.client.clone());
    tx.update(cluster)?;
    Ok(answer)
}

fn certify_again(
    tx: &mut Transaction,
    id: &str,
    request: &CreateApiClientRequest,
    life: Duration,
    now: SystemTime,
) -> Result<CreateApiClientResponse, ApiError> {
    let mut cluster = stored_cluster(tx.view())?.clone();
    let answer = certify(&cluster, id, request, life, now)?;
    let known = cluster.api_clients.iter_mut().find(|known| known.id == id);
    let gone = || ApiError::NotFound(format!("client {} was removed meanwhile", request.name));
    *known.ok_or_else(gone)? = answer.client.clone().unwrap_or_default();
    tx.update(cluster)?;
    Ok(answer)
}

fn certify(
    cluster: &Cluster,
    id: &str,
    request: &CreateApiClientRequest,
    life: Duration,
    now: SystemTime,
) -> Result<CreateApiClientResponse, ApiError> {
    let root = cluster.root_ca.as_ref().ok_or_else(ApiError::preparing)?;
    let (name, role) = (&request.name, request.role());
    let certificate_pem =
        Signer::of(cluster)?.sign_for_client(&request.csr_der, name, role, life, now)?;
    let digest = digest_of_pem(&certificate_pem);
    let client = ApiClient {
        id: id.to_owned(),
        name: name.clone(),
        role: role.into(),
        created_at: Some(timestamp(now)),
        expires_at: Some(timestamp(now + life)),
        digest: digest.map_err(|error| ApiError::Internal(error.to_string()))?,
        root: issuing_digest(root),
        stacks: request.stacks.clone(),
        images: request.images.clone(),
    };
    let root_ca_pem = trusted_roots(root);
    Ok(CreateApiClientResponse { client: Some(client), certificate_pem, root_ca_pem })
}

fn is_expired(client: &ApiClient, now: SystemTime) -> bool {
    client.expires_at.as_ref().is_some_and(|end| to_nanos(end) <= time::nanos_of(now))
}

pub async fn remove(
    context: &ControlContext,
    request: RemoveApiClientRequest,
) -> Result<RemoveApiClientResponse, ApiError> {
    let removed = context.write_once(|tx| {
        let mut cluster = stored_cluster(tx.view())?.clone();
        let is_meant = |known: &ApiClient| [&known.id, &known.name].contains(&&request.client);
        let at = cluster.api_clients.iter().position(is_meant);
        let missing = || ApiError::NotFound(format!("client {} not found", request.client));
        cluster.api_clients.remove(at.ok_or_else(missing)?);
        Ok(tx.update(cluster)?)
    });
    removed.await.map(|_| RemoveApiClientResponse {})
}
