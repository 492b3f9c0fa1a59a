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
const MAX_SCOPES: usize = 32;
/// Maximum length of a scope or of the name of a claim, in bytes.
const MAX_NAME_LEN: usize = 256;
/// Claims that identify a repository or its owner, and that nobody else can get: those of GitHub,
/// GitLab, Buildkite, CircleCI and Bitbucket. Other IDs, such as `actor_id`, occur in the jobs of
/// any repository.
const OWNER_CLAIMS: [&str; 9] = [
    "repository_id",
    "repository_owner_id",
    "project_id",
    "namespace_id",
    "organization_id",
    "pipeline_id",
    "oidc.circleci.com/project-id",
    "repositoryUuid",
    "workspaceUuid",
];

/// Creates or replaces a provider. Fails unless its discovery document can be read.
pub(super) async fn set(
    context: &ControlContext,
    request: SetIdentityProviderRequest,
) -> Result<SetIdentityProviderResponse, ApiError> {
    let mut provider = request.provider.unwrap_or_default();
    validate(&provider)?;
    validate_scopes(&provider, &request.scopes)?;
    oidc::Discovery::fetch(&provider).await?.apply(&mut provider, &request.scopes)?;

    let id = context.nth_new_id(0);
    let now = context.clock.system_time();
    context.write_idempotent(|tx| store(tx, &id, &provider, now)).await?;
    Ok(SetIdentityProviderResponse {})
}

/// Returns the providers without their client secrets, and their latest sign-ins.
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
    Ok(ListIdentityProvidersResponse { providers, reports: context.sign_in_reports.list() })
}

pub(super) fn validate(provider: &IdentityProvider) -> Result<(), ApiError> {
    name::validate_secret_or_config(&provider.name)
        .map_err(|error| ApiError::Invalid(error.to_string()))?;
    if provider.audience.is_empty() {
        return Err(ApiError::Invalid("a provider needs a client ID or an audience".into()));
    }
    // People can sign in without a rule, to open the routes that admit them.
    if provider.for_jobs && provider.rules.is_empty() {
        return Err(ApiError::Invalid("a provider for jobs needs a rule".into()));
    }
    if provider.rules.len() > MAX_RULES {
        return Err(ApiError::Invalid(format!("a provider can have at most {MAX_RULES} rules")));
    }
    if provider.groups_claim.len() > MAX_NAME_LEN {
        return Err(ApiError::Invalid(format!("the groups claim exceeds {MAX_NAME_LEN} bytes")));
    }

    for rule in &provider.rules {
        let location = format!("rule {}", rule.describe());
        validate_rule(provider, rule).map_err(|error| error.at(&location))?;
    }
    Ok(())
}

fn validate_scopes(provider: &IdentityProvider, scopes: &[String]) -> Result<(), ApiError> {
    if provider.for_jobs && !(scopes.is_empty() && provider.groups_claim.is_empty()) {
        return Err(ApiError::Invalid("a provider for jobs has no scopes and no groups".into()));
    }
    if scopes.len() > MAX_SCOPES {
        return Err(ApiError::Invalid(format!("a provider can have at most {MAX_SCOPES} scopes")));
    }

    for scope in scopes {
        let is_word = scope.bytes().all(|byte| byte.is_ascii_graphic());
        if !is_word || !(1..=MAX_NAME_LEN).contains(&scope.len()) {
            let message = format!("invalid scope {scope:?}: expected one word, such as groups");
            return Err(ApiError::Invalid(message));
        }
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

    if admits_strangers(provider, rule) {
        let message = "the jobs of other people could match it: add the ID of your repository or of \
                       its owner, such as repository_id at GitHub or project_id at GitLab";
        return Err(ApiError::Invalid(message.into()));
    }
    Ok(())
}

/// Returns the rules that can give a role. Version 0.1 has stored some that [`validate`] rejects.
pub(super) fn effective_rules(provider: &IdentityProvider) -> Vec<SignInRule> {
    provider.rules.iter().filter(|rule| !admits_strangers(provider, rule)).cloned().collect()
}

/// Anyone can get a token from GitHub with any audience and `ref=refs/heads/main`, and can register
/// the name of a repository that was deleted.
pub(super) fn admits_strangers(provider: &IdentityProvider, rule: &SignInRule) -> bool {
    provider.for_jobs && !rule.claims.iter().any(|(claim, value)| identifies_owner(claim, value))
}

/// Returns whether only the jobs of one owner have `value` in `claim`. That holds for a subject,
/// except for those of GitLab and GitHub, which consist of names. GitHub can add `@ID` to each name.
fn identifies_owner(claim: &str, value: &str) -> bool {
    let mut parts = value.split(':');
    match (claim, parts.next(), parts.next()) {
        ("sub", Some("project_path"), _) => false,
        ("sub", Some("repo"), repository) => repository.is_some_and(|name| name.contains('@')),
        ("sub", ..) => true,
        _ => OWNER_CLAIMS.contains(&claim),
    }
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
