//! The identity providers and their rules.
//!
//! Each provider has an API client without a credential, which is an operator of
//! all stacks that its rules name. These stacks therefore have a policy, and count as written by
//! operators, even while nobody is signed in. A sign-in never has to change a policy.

use std::collections::BTreeSet;
use std::time::SystemTime;

use swarm_access::error::ApiError;
use swarm_api::time::timestamp;
use swarm_api::{ApiClient, ClientKind, ClientRole, IdentityProvider, SignInRule, name};
use swarm_raft_store::{Transaction, View};
use swarm_rpc::{
    ListIdentityProvidersRequest, ListIdentityProvidersResponse, SetIdentityProviderRequest,
    SetIdentityProviderResponse,
};

use super::{CENTURY, oidc};
use crate::api_client;
use crate::context::{ControlContext, stored_cluster};

const MAX_RULES: usize = 64;

/// Creates or replaces a provider. Fails unless its discovery document can be read.
pub(super) async fn set(
    context: &ControlContext,
    request: SetIdentityProviderRequest,
) -> Result<SetIdentityProviderResponse, ApiError> {
    let mut provider = request.provider.unwrap_or_default();
    validate(&provider)?;
    oidc::discover(&mut provider).await?;

    let id = context.nth_new_id(0);
    let now = context.clock.system_time();
    context.write_idempotent(|tx| store(tx, &id, &provider, now)).await?;
    Ok(SetIdentityProviderResponse {})
}

/// Returns the providers without their client secrets.
pub(super) async fn list(
    context: &ControlContext,
    _: ListIdentityProvidersRequest,
) -> Result<ListIdentityProvidersResponse, ApiError> {
    let view = context.view().await?;
    let mut providers = Vec::new();
    for (_, provider) in view.identity_providers() {
        providers.push(IdentityProvider { client_secret: String::new(), ..provider.clone() });
    }

    providers.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(ListIdentityProvidersResponse { providers })
}

pub(super) fn validate(provider: &IdentityProvider) -> Result<(), ApiError> {
    name::validate_secret_or_config(&provider.name)
        .map_err(|error| ApiError::Invalid(error.to_string()))?;
    if provider.audience.is_empty() {
        return Err(ApiError::Invalid("a provider needs a client ID or an audience".into()));
    }
    if !(1..=MAX_RULES).contains(&provider.rules.len()) {
        return Err(ApiError::Invalid(format!("a provider needs 1 to {MAX_RULES} rules")));
    }

    for rule in &provider.rules {
        let location = format!("rule {}", rule.describe());
        validate_rule(provider, rule).map_err(|error| error.at(&location))?;
    }
    Ok(())
}

fn validate_rule(provider: &IdentityProvider, rule: &SignInRule) -> Result<(), ApiError> {
    let Some(role) = ClientRole::from_name(&rule.role) else {
        return Err(ApiError::Invalid("the role must be viewer, operator or admin".into()));
    };
    api_client::check_stacks(role, &rule.stacks, &[])?;

    if rule.claims.is_empty() {
        let message = "it would admit everyone at the provider: add a claim, such as groups=ops";
        return Err(ApiError::Invalid(message.into()));
    }

    // Anyone can get a token from GitHub with any audience and `ref=refs/heads/main`, and can
    // register the name of a repository that was deleted.
    let has_id = rule.claims.keys().any(|claim| claim == "sub" || claim.ends_with("_id"));
    if provider.for_jobs && !has_id {
        let message = "the jobs of other people could match it: add the claim sub or an ID, such as \
                       repository_id=123456";
        return Err(ApiError::Invalid(message.into()));
    }
    Ok(())
}

/// Stores the provider under the new ID `id`, which ends the sessions of the one that it replaces.
pub(super) fn store(
    tx: &mut Transaction,
    id: &str,
    provider: &IdentityProvider,
    now: SystemTime,
) -> Result<(), ApiError> {
    let replaced = tx.view().identity_providers().find(|(_, other)| other.name == provider.name);
    if let Some(replaced_id) = replaced.map(|(id, _)| id.clone()) {
        api_client::remove_with_sessions(tx, &replaced_id, now.into())?;
    }
    check_conflicts(tx.view(), provider)?;

    let stacks: BTreeSet<&String> = provider.rules.iter().flat_map(|rule| &rule.stacks).collect();
    let role = if stacks.is_empty() { ClientRole::Viewer } else { ClientRole::Operator };
    let entry = ApiClient {
        id: id.to_owned(),
        name: provider.name.clone(),
        kind: ClientKind::Provider.into(),
        role: role.into(),
        stacks: stacks.into_iter().cloned().collect(),
        created_at: Some(timestamp(now)),
        expires_at: Some(timestamp(now + CENTURY)),
        ..ApiClient::default()
    };
    api_client::insert(tx, &entry, &[], now)?;
    Ok(tx.put_provider(id, provider.clone())?)
}

/// Ensures that each code and each token belongs to one provider. With two providers for people,
/// one could receive the codes of the other (the mix-up attack of RFC 9700, section 4.4).
fn check_conflicts(view: &View, provider: &IdentityProvider) -> Result<(), ApiError> {
    if !provider.for_jobs && stored_cluster(view)?.remote_access().ui_url().is_none() {
        let message = "the web UI has no hostname: run 'swarmctl ui enable HOST' first";
        return Err(ApiError::Conflict(message.into()));
    }

    for (_, other) in view.identity_providers() {
        let is_same_issuer = other.issuer == provider.issuer;
        let reason = match (other.for_jobs, provider.for_jobs) {
            (false, false) => "people already sign in through",
            (true, true) if is_same_issuer => "the jobs of this issuer already use",
            _ if is_same_issuer && other.audience == provider.audience => {
                "this audience belongs to"
            }
            _ => continue,
        };
        let message = format!("{reason} provider {}: change or remove that provider", other.name);
        return Err(ApiError::Conflict(message));
    }
    Ok(())
}
