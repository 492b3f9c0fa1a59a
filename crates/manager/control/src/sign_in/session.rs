//! Exchanges an ID token for a short-lived API client, and for a pass to the routes with sign-in.
//! The provider is not contacted again, so both keep working while the provider is down.

use std::time::{Duration, SystemTime};

use swarm_access::error::ApiError;
use swarm_api::cluster::sign_in::CALLBACK_PATH;
use swarm_api::id::random_id;
use swarm_api::time::{UnixTime, timestamp};
use swarm_api::{ApiClient, ClientKind, IdentityProvider, SiteTicket};
use swarm_raft_store::{Transaction, View};
use swarm_rpc::audit::ObjectName;
use swarm_rpc::{SignInReport, SignInRequest, SignInResponse};

use super::id_token::{self, LEEWAY_SECS};
use super::identity::{self, Identity};
use super::oidc::KeyCache;
use super::provider::effective_rules;
use super::{new_browser_digest, people, sha256, site};
use crate::context::{ControlContext, stored_cluster};
use crate::{api_client, policy};

const PERSON_LIFETIME: Duration = Duration::from_secs(12 * 3600);
const JOB_LIFETIME: Duration = Duration::from_secs(3600);
/// Maximum number of sessions, which are sent to every node.
const MAX_SESSIONS: usize = 512;
/// Sessions of one person or pipeline. A further one ends the oldest.
const MAX_SESSIONS_PER_SUBJECT: usize = 32;
const MAX_USED_TOKENS: usize = 2048;

/// Verifies the code or the ID token of `request`, and admits its owner. Admins can read a report
/// about the attempt.
pub(super) async fn start(
    context: &ControlContext,
    keys: &KeyCache,
    request: &SignInRequest,
    audit: &ObjectName,
) -> Result<SignInResponse, ApiError> {
    let view = context.view().await?;
    let (provider_id, provider) = find_provider(&view, request)?;
    let ui_url = stored_cluster(&view)?.remote_access().ui_url().unwrap_or_default();

    let mut report = SignInReport {
        provider: provider.name.clone(),
        time: Some(context.clock.now().into()),
        ..SignInReport::default()
    };
    let verified = identity::verify(provider, keys, request, ui_url + CALLBACK_PATH, &mut report);
    let result = match verified.await {
        Ok(identity) => {
            audit.set(format!("user {}", identity.name));
            let attempt = Attempt { provider_id, provider, identity, csr_der: &request.csr_der };
            let admitted = attempt.admit(context, &view, &report.notes).await;
            // A visitor has no client whose name the caller could use.
            admitted.inspect(|_| audit.set_user(attempt.identity.name.clone()))
        }
        Err(error) => Err(error),
    };

    report.error = result.as_ref().err().map(ToString::to_string).unwrap_or_default();
    context.sign_in_reports.add(report);
    result
}

/// The sign-in of a person or job whose claims have been verified.
struct Attempt<'a> {
    provider_id: &'a str,
    provider: &'a IdentityProvider,
    identity: Identity,
    /// Empty for a browser.
    csr_der: &'a [u8],
}

impl Attempt<'_> {
    /// Stores a client if the rules give a role, and issues a pass to a person's browser. Fails unless
    /// one of the two opens something. `notes` explain missing claims.
    async fn admit(
        &self,
        context: &ControlContext,
        view: &View,
        notes: &[String],
    ) -> Result<SignInResponse, ApiError> {
        let now = context.clock.system_time();
        let mut response = SignInResponse { client: self.client(now), ..Default::default() };
        let is_browser = !self.provider.for_jobs && self.csr_der.is_empty();
        let pass = is_browser.then(|| self.pass(response.client.is_some()));
        let opens_site =
            || pass.as_ref().is_some_and(|pass| site::is_admitted_anywhere(view, pass));
        if response.client.is_none() && !opens_site() {
            return Err(self.rejection(is_browser, notes));
        }

        if let Some(client) = response.client.as_mut().filter(|_| !self.csr_der.is_empty()) {
            let cluster = stored_cluster(view)?;
            let issued = api_client::certify(cluster, client, self.csr_der, self.lifetime(), now)?;
            response.certificate_pem = issued.certificate_pem;
            response.root_ca_pem = issued.root_ca_pem;
        }

        // This bypasses the checks of `ControlContext::write`, which concern specs. On a nearly full
        // disk they would also lock out the admin who could free it.
        let stored = context.store.transact(now.into(), |tx| {
            // Visitors must not use up either limit. The provider accepts their codes only once.
            if let Some(client) = &response.client {
                mark_used(tx, &self.identity.id_token, self.identity.claims.exp, now)?;
                add_session(tx, client, now)?;
            }
            match &pass {
                Some(pass) => site::issue_pass(tx, pass, self.provider_id, now.into()),
                None => Ok(String::new()),
            }
        });
        let site_pass = stored.await?;
        Ok(SignInResponse { site_pass, ..response })
    }

    fn lifetime(&self) -> Duration {
        if self.provider.for_jobs { JOB_LIFETIME } else { PERSON_LIFETIME }
    }

    /// Returns the session, or `None` if no rule gives a role.
    fn client(&self, now: SystemTime) -> Option<ApiClient> {
        let Identity { name, claims, .. } = &self.identity;
        let (role, stacks) = claims.access(&effective_rules(self.provider))?;
        Some(ApiClient {
            id: random_id(),
            name: name.clone(),
            kind: ClientKind::Session.into(),
            provider_id: self.provider_id.to_owned(),
            subject_digest: sha256(&claims.sub),
            role: role.into(),
            stacks,
            created_at: Some(timestamp(now)),
            expires_at: Some(timestamp(now + self.lifetime())),
            digest: new_browser_digest(),
            ..ApiClient::default()
        })
    }

    fn pass(&self, has_role: bool) -> SiteTicket {
        let Identity { name, claims, .. } = &self.identity;
        let email = claims.verified_email().filter(|email| !email.contains(char::is_control));
        SiteTicket {
            person_id: people::sso_id(self.provider_id, &claims.sub),
            name: name.clone(),
            email: email.unwrap_or_default().to_owned(),
            groups: Vec::from_iter(claims.values(self.provider.groups_claim_or_default())),
            has_role,
            ..SiteTicket::default()
        }
    }

    fn rejection(&self, is_browser: bool, notes: &[String]) -> ApiError {
        let mut message = format!("no rule gives {} a role", self.identity.name);
        if is_browser {
            message += ", and no site admits this person";
        }
        if !notes.is_empty() {
            message += &format!(" ({})", notes.join("; "));
        }

        let command = format!("swarmctl sso inspect {}", self.provider.name);
        ApiError::Denied(format!("{message}: an admin can see the claims with '{command}'"))
    }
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
    let Some(provider) = tx.view().client(&new.provider_id) else {
        return Err(ApiError::Conflict("the provider has just changed: sign in again".into()));
    };
    crate::cluster::suspension::check_active(provider)?;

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
