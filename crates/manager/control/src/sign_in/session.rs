//! Exchanges an ID token for a short-lived API client. The provider is not contacted again, so the
//! client keeps working while the provider is down.

use std::time::{Duration, SystemTime};

use swarm_access::error::ApiError;
use swarm_api::id::random_id;
use swarm_api::sanitize::escape_single_line;
use swarm_api::sign_in::CALLBACK_PATH;
use swarm_api::time::{UnixTime, timestamp};
use swarm_api::{ApiClient, ClientKind, IdentityProvider};
use swarm_raft_store::{Transaction, View};
use swarm_rpc::audit::ObjectName;
use swarm_rpc::{SignInRequest, SignInResponse};

use super::id_token::{self, LEEWAY_SECS};
use super::oidc::{self, KeyCache};
use super::{new_browser_digest, sha256};
use crate::context::{ControlContext, stored_cluster};
use crate::{api_client, policy};

const PERSON_LIFETIME: Duration = Duration::from_secs(12 * 3600);
const JOB_LIFETIME: Duration = Duration::from_secs(3600);
/// Maximum number of sessions, which are sent to every node.
const MAX_SESSIONS: usize = 512;
/// Sessions of one person or pipeline. A further one ends the oldest.
const MAX_SESSIONS_PER_SUBJECT: usize = 32;
const MAX_USED_TOKENS: usize = 2048;

/// Verifies the code or the ID token of `request`, and stores a client with the role that the
/// provider's rules give it.
pub(super) async fn start(
    context: &ControlContext,
    keys: &KeyCache,
    request: &SignInRequest,
    audit: &ObjectName,
) -> Result<SignInResponse, ApiError> {
    let view = context.view().await?;
    let cluster = stored_cluster(&view)?;
    let (provider_id, provider) = find_provider(&view, request)?;

    // The nonce is the PKCE challenge. A stolen code is therefore useless without the verifier, even
    // if the provider ignores PKCE.
    let (token, nonce, lifetime) = if provider.for_jobs {
        (request.id_token.clone(), None, JOB_LIFETIME)
    } else {
        let url = cluster.remote_access().ui_url().unwrap_or_default() + CALLBACK_PATH;
        let token = oidc::exchange_code(provider, &request.code, &request.verifier, &url).await?;
        (token, Some(sha256(&request.verifier)), PERSON_LIFETIME)
    };
    let signing_keys = keys.get(provider).await?;
    let claims = id_token::verify(&token, provider, &signing_keys, nonce.as_deref())
        .map_err(|error| ApiError::Denied(error.to_string()))?;

    // The name of no user and no other client contains a colon.
    let name = format!("{}:{:.200}", provider.name, escape_single_line(claims.display_name()));
    audit.set(format!("user {name}"));
    let Some((role, stacks)) = claims.access(&provider.rules) else {
        return Err(ApiError::Denied(format!("no rule gives {name} a role: ask an admin")));
    };

    let now = context.clock.system_time();
    let mut client = ApiClient {
        id: random_id(),
        name,
        kind: ClientKind::Session.into(),
        provider_id: provider_id.clone(),
        subject_digest: sha256(&claims.sub),
        role: role.into(),
        stacks,
        created_at: Some(timestamp(now)),
        expires_at: Some(timestamp(now + lifetime)),
        digest: new_browser_digest(),
        ..ApiClient::default()
    };
    let mut response = SignInResponse::default();
    if !request.csr_der.is_empty() {
        let issued = api_client::certify(cluster, &mut client, &request.csr_der, lifetime, now)?;
        response.certificate_pem = issued.certificate_pem;
        response.root_ca_pem = issued.root_ca_pem;
    }

    // This bypasses the checks of `ControlContext::write`, which concern specs. On a nearly full disk
    // they would also lock out the admin who could free it.
    let stored = context.store.transact(now.into(), |tx| {
        mark_used(tx, &token, claims.exp, now)?;
        add_session(tx, &client, now)
    });
    stored.await?;

    response.client = Some(client);
    Ok(response)
}

/// A code belongs to the provider for people, and a token only to a provider for jobs. A person's
/// token can therefore not be presented without its nonce.
fn find_provider<'a>(
    view: &'a View,
    request: &SignInRequest,
) -> Result<(&'a String, &'a IdentityProvider), ApiError> {
    let found = if request.id_token.is_empty() {
        view.provider_for_people()
    } else {
        let issuer = id_token::unverified_issuer(&request.id_token);
        let mut providers = view.identity_providers();
        providers.find(|(_, other)| other.for_jobs && issuer.as_ref() == Some(&other.issuer))
    };

    let message = "the cluster has no provider for this credential: see 'swarmctl sso ls'";
    found.ok_or_else(|| ApiError::Denied(message.into()))
}

/// Remembers a token until it expires. Fails if it has been used.
fn mark_used(
    tx: &mut Transaction,
    token: &str,
    expiry_secs: u64,
    now: SystemTime,
) -> Result<(), ApiError> {
    let now_secs = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
    tx.forget_tokens(now_secs.saturating_sub(2 * LEEWAY_SECS))?;
    if tx.view().used_token_count() >= MAX_USED_TOKENS {
        return Err(too_many_sessions());
    }

    // The signature is left out, because anyone can turn an ECDSA signature into another valid one.
    let signed_part = token.rsplit_once('.').map_or(token, |(signed_part, _)| signed_part);
    if tx.use_token(&sha256(signed_part), expiry_secs)? {
        Ok(())
    } else {
        Err(ApiError::Denied("the ID token was already used: request another".into()))
    }
}

fn add_session(tx: &mut Transaction, new: &ApiClient, now: SystemTime) -> Result<(), ApiError> {
    // A provider gets another ID when its rules change.
    if tx.view().client(&new.provider_id).is_none() {
        return Err(ApiError::Conflict("the provider has just changed: sign in again".into()));
    }

    let is_session = |client: &ApiClient| client.kind() == ClientKind::Session;
    let is_own = |client: &ApiClient| {
        client.provider_id == new.provider_id && client.subject_digest == new.subject_digest
    };
    tx.retain_clients(|client| !is_session(client) || !api_client::is_expired(client, now))?;

    let own: Vec<&ApiClient> = tx.view().clients().filter(|client| is_own(client)).collect();
    let oldest = own.iter().min_by_key(|client| client.created_at.map(UnixTime::from));
    let evicted = oldest.filter(|_| own.len() >= MAX_SESSIONS_PER_SUBJECT);
    if let Some(evicted_id) = evicted.map(|client| client.id.clone()) {
        tx.retain_clients(|client| client.id != evicted_id)?;
    }
    if tx.view().clients().filter(|client| is_session(client)).count() >= MAX_SESSIONS {
        return Err(too_many_sessions());
    }

    tx.put_client(new.clone())?;
    policy::change::update_clients(tx)
}

fn too_many_sessions() -> ApiError {
    ApiError::RateLimited("the cluster has too many recent sign-ins: try again later".into())
}
