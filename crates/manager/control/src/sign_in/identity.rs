//! Turns an authorization code or an ID token into verified claims.

use swarm_access::error::ApiError;
use swarm_api::IdentityProvider;
use swarm_rpc::{SignInReport, SignInRequest};

use super::claims::Claims;
use super::id_token::{self, TokenError};
use super::oidc::{Discovery, KeyCache};
use super::provider::admits_strangers;
use super::sha256;

/// A person or a job, as the provider describes it.
pub(super) struct Identity {
    /// Contains a colon, unlike the name of any user or other client.
    pub name: String,
    pub claims: Claims,
    pub id_token: String,
}

/// Verifies the credential of `request`, and describes in `report` what has arrived.
pub(super) async fn verify(
    provider: &IdentityProvider,
    keys: &KeyCache,
    request: &SignInRequest,
    redirect_url: String,
    report: &mut SignInReport,
) -> Result<Identity, ApiError> {
    let (id_token, claims) = if provider.for_jobs {
        let claims = verify_token(provider, keys, &request.id_token, None).await?;
        (request.id_token.clone(), claims)
    } else {
        redeem_code(provider, keys, request, redirect_url, &mut report.notes).await?
    };

    let name = format!("{}:{}", provider.name, claims.name());
    let matching = provider.rules.iter().filter(|rule| claims.matches(rule));
    report.name.clone_from(&name);
    report.claims = claims.describe();
    for rule in matching {
        if admits_strangers(provider, rule) {
            let note = "a matching rule is disabled, because it lacks the ID of a repository or of \
                        its owner";
            report.notes.push(note.to_owned());
        } else {
            report.matching_rules.push(rule.clone());
        }
    }
    report.notes.extend(claims.pitfalls(&provider.rules));
    Ok(Identity { name, claims, id_token })
}

/// Returns the ID token for a code, and its claims together with those of UserInfo.
async fn redeem_code(
    provider: &IdentityProvider,
    keys: &KeyCache,
    request: &SignInRequest,
    redirect_url: String,
    notes: &mut Vec<String>,
) -> Result<(String, Claims), ApiError> {
    let discovery = Discovery::fetch(provider).await?;
    let tokens =
        discovery.exchange_code(provider, &request.code, &request.verifier, redirect_url).await?;

    // The nonce is the PKCE challenge. A stolen code is therefore useless without the verifier, even
    // if the provider ignores PKCE.
    let nonce = sha256(&request.verifier);
    let mut claims = verify_token(provider, keys, &tokens.id_token, Some(&nonce)).await?;

    // Claims only grant access, so the ID token alone is safe, and it is enough at many providers.
    let failure = match discovery.user_info(provider, &tokens.access_token).await {
        Ok(Some(user_info)) => claims.merge(user_info).err().map(|error| error.to_string()),
        Ok(None) => None,
        Err(error) => Some(error.to_string()),
    };
    notes.extend(failure.map(|reason| format!("UserInfo was not used: {reason}")));
    Ok((tokens.id_token, claims))
}

/// Fetches the keys again if the provider may have a new one (OpenID Connect Core 1.0, section
/// 10.1.1). The limit on attempts bounds the requests that forged tokens cause.
async fn verify_token(
    provider: &IdentityProvider,
    keys: &KeyCache,
    token: &str,
    nonce: Option<&str>,
) -> Result<Claims, ApiError> {
    let cached = keys.recent(provider).map(|keys| id_token::verify(token, provider, &keys, nonce));
    let result = match cached {
        Some(result) if !result.as_ref().is_err_and(TokenError::may_need_new_key) => result,
        _ => id_token::verify(token, provider, &keys.refresh(provider).await?, nonce),
    };
    result.map_err(|error| ApiError::Denied(error.to_string()))
}
