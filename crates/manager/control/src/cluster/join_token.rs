//! Creation and revocation of temporary join tokens. The client generates a token and sends only
//! its digest.

use std::time::Duration;

use swarm_access::error::ApiError;
use swarm_api::text::duration;
use swarm_api::time::{timestamp, to_std};
use swarm_ca::JoinToken;
use swarm_identity::temporary_token::is_expired;
use swarm_rpc::prelude::*;

use crate::context::{ControlContext, stored_cluster};

/// Maximum lifetime of a temporary token.
const MAX_VALIDITY: Duration = Duration::from_secs(30 * 24 * 3600);
/// Maximum number of unexpired temporary tokens, which bounds the size of the cluster object.
const MAX_TOKENS: usize = 1000;

/// Stores the digest of a temporary token, and deletes the tokens that have expired.
pub async fn create(
    context: &ControlContext,
    request: CreateJoinTokenRequest,
) -> Result<CreateJoinTokenResponse, ApiError> {
    let validity = validate(&request)?;

    // After a backward step of the clock, tokens are checked against the later of both times.
    let now = context.clock.system_time() + context.clock.lag();
    let token = TemporaryJoinToken {
        role: request.role().into(),
        digest: request.digest,
        created_at: Some(timestamp(now)),
        expires_at: Some(timestamp(now + validity)),
        single_use: request.single_use,
        used_by: String::new(),
    };

    context
        .write_idempotent(|tx| {
            let mut cluster = stored_cluster(tx.view())?.clone();
            let root_ca = cluster.root_ca.as_mut().ok_or_else(ApiError::initializing)?;
            root_ca.temporary_tokens.retain(|existing| !is_expired(existing, now));
            insert(&mut root_ca.temporary_tokens, token.clone())?;
            tx.update(cluster)?;
            Ok(())
        })
        .await?;

    Ok(CreateJoinTokenResponse {})
}

/// Validates the request and returns the lifetime of the token.
fn validate(request: &CreateJoinTokenRequest) -> Result<Duration, ApiError> {
    if !JoinToken::is_valid_digest(&request.digest) {
        let message = "invalid join token digest: expected a SHA-256 hash as 50 base 36 digits";
        return Err(ApiError::Invalid(message.into()));
    }

    let validity = request.validity.as_ref().map(to_std).unwrap_or_default();
    if validity.is_zero() || validity > MAX_VALIDITY {
        let validity = duration::format(validity);
        let max = duration::format(MAX_VALIDITY);
        return Err(ApiError::Invalid(format!(
            "invalid join token lifetime {validity}: must be greater than 0 and at most {max}"
        )));
    }
    Ok(validity)
}

fn insert(tokens: &mut Vec<TemporaryJoinToken>, token: TemporaryJoinToken) -> Result<(), ApiError> {
    if tokens.iter().any(|existing| existing.digest == token.digest) {
        return Err(ApiError::Conflict("the join token already exists".into()));
    }
    if tokens.len() >= MAX_TOKENS {
        return Err(ApiError::Conflict(format!(
            "the swarm has reached the limit of {MAX_TOKENS} temporary join tokens: wait until \
             some expire, or revoke them with 'swarmctl cluster join-token --rotate'"
        )));
    }

    tokens.push(token);
    Ok(())
}

/// Expires the token immediately. Its record is kept until the next token is created, so that a
/// retried request also returns the node that used it.
pub async fn revoke(
    context: &ControlContext,
    request: RevokeJoinTokenRequest,
) -> Result<RevokeJoinTokenResponse, ApiError> {
    let used_by = context
        .write(|tx| {
            let mut cluster = stored_cluster(tx.view())?.clone();
            let mut tokens = cluster.root_ca.iter_mut().flat_map(|root| &mut root.temporary_tokens);
            let Some(token) = tokens.find(|token| token.digest == request.digest) else {
                // Revoking an unknown token succeeds, and no node is reported as its user.
                return Ok(String::new());
            };

            // A token without an expiry time counts as expired.
            token.expires_at = None;
            let used_by = token.used_by.clone();
            tx.update(cluster)?;
            Ok(used_by)
        })
        .await?;

    Ok(RevokeJoinTokenResponse { used_by })
}

#[cfg(test)]
mod tests {
    use swarm_api::time::to_proto;

    use super::*;

    #[test]
    fn rejects_invalid_digest_and_lifetime() {
        let request = |digest: &str, seconds| CreateJoinTokenRequest {
            digest: digest.into(),
            validity: Some(to_proto(Duration::from_secs(seconds))),
            ..Default::default()
        };
        let digest = JoinToken::random("root").digest();
        assert!(validate(&request(&digest, 60)).is_ok());
        assert!(validate(&request("abc", 60)).is_err());
        assert!(validate(&request(&digest, 0)).is_err());
        assert!(validate(&request(&digest, MAX_VALIDITY.as_secs() + 1)).is_err());
    }

    #[test]
    fn rejects_duplicate_and_excess_tokens() {
        let token = |n: usize| TemporaryJoinToken { digest: n.to_string(), ..Default::default() };
        let mut tokens: Vec<_> = (1..MAX_TOKENS).map(token).collect();
        assert!(insert(&mut tokens, token(1)).is_err());
        assert!(insert(&mut tokens, token(0)).is_ok());
        assert!(insert(&mut tokens, token(MAX_TOKENS)).is_err());
    }
}
