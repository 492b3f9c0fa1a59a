//! Handlers for the cluster's ACME account. They contact the ACME server, so that invalid settings are never stored.

use std::time::Duration;

use swarm_access::error::ApiError;
use swarm_acme::{Client, ExternalAccount, Registration};
use swarm_api::certificate::is_in_domain;
use swarm_control::context::{ControlContext, stored_cluster};
use swarm_raft_store::Transaction;
use swarm_rpc::prelude::*;

/// Maximum size of the account settings in bytes.
const MAX_ACCOUNT_BYTES: usize = 32 << 10;
/// Maximum number of certificates whose backoff a change of the settings resets. It bounds the size of the transaction.
const MAX_RETRIED: usize = 100;
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(25);

pub(crate) async fn enable(
    context: &ControlContext,
    request: EnableAcmeRequest,
) -> Result<EnableAcmeResponse, ApiError> {
    let (mut account, external) = validate(request)?;
    let view = context.view().await?;
    let cluster = stored_cluster(&view)?;
    let existing = cluster.acme_account().filter(|a| a.directory_url == account.directory_url);
    let keys = cluster.keys.as_ref().and_then(|keys| keys.certificates.as_ref());
    let register = async {
        match existing.zip(keys).filter(|_| external.is_none()) {
            Some((existing, keys)) => {
                account.url.clone_from(&existing.url);
                Client::update(&account, &keys.account_key).await
            }
            None => Client::register(&account, external.as_ref()).await,
        }
    };
    let failed = |reason: String| ApiError::Conflict(format!("failed to enable ACME: {reason}"));
    let registered = tokio::time::timeout(REGISTRATION_TIMEOUT, register).await;
    let registered = registered.map_err(|_| failed("the server did not respond in time".into()))?;
    let Registration { account, key } = registered.map_err(|error| failed(error.message))?;
    check_size(&account)?;
    let commit = context.write_idempotent(|tx| {
        update_settings(tx, None, |settings, keys| {
            (settings.account, keys.account_key) = (Some(account.clone()), key.clone());
            Ok(())
        })
    });
    commit.await?;
    let view = context.store.view();
    Ok(EnableAcmeResponse { account: stored_cluster(&view)?.acme_account().cloned() })
}

pub(crate) async fn disable(
    context: &ControlContext,
    _: DisableAcmeRequest,
) -> Result<DisableAcmeResponse, ApiError> {
    let commit = context.write_idempotent(|tx| {
        update_settings(tx, None, |settings, keys| {
            keys.account_key.clear();
            let account = settings.account.take();
            account.map(drop).ok_or_else(|| ApiError::NotFound("ACME is not enabled".into()))
        })
    });
    commit.await.map(|_| DisableAcmeResponse {})
}

/// Changes the certificate settings of the cluster, and retries the failed orders, which the change may have corrected. If it
/// affects only one `domain`, other hosts are not retried, because each failed validation counts against a rate limit. A rate
/// limit applies until the cluster uses another server.
pub(crate) fn update_settings(
    tx: &mut Transaction,
    domain: Option<&str>,
    change: impl FnOnce(&mut CertificateSettings, &mut CertificateKeys) -> Result<(), ApiError>,
) -> Result<(), ApiError> {
    let mut cluster = stored_cluster(tx.view())?.clone();
    let server = |cluster: &Cluster| cluster.acme_account().map(|a| a.directory_url.clone());
    let previous_server = server(&cluster);
    let keys = cluster.keys.get_or_insert_default().certificates.get_or_insert_default();
    change(cluster.certificates.get_or_insert_default(), keys)?;
    let has_other_server = server(&cluster) != previous_server;
    tx.update(cluster)?;
    let is_retried = |failure: &CertificateFailure| match failure.problem() {
        CertificateProblem::RateLimited => has_other_server,
        problem => problem != CertificateProblem::Secret,
    };
    let is_affected = |c: &&Certificate| domain.is_none_or(|domain| is_in_domain(c.host(), domain));
    let affected = tx.view().all::<Certificate>().filter(is_affected);
    let failed = affected.filter(|c| c.failure.as_ref().is_some_and(is_retried));
    for certificate in failed.take(MAX_RETRIED).cloned().collect::<Vec<_>>() {
        tx.update(Certificate { failure: None, ..certificate })?;
    }
    Ok(())
}

fn validate(
    request: EnableAcmeRequest,
) -> Result<(AcmeAccount, Option<ExternalAccount>), ApiError> {
    let invalid = |message: &str| ApiError::Invalid(message.into());
    let account = request.account.unwrap_or_default();
    check_size(&account)?;
    let AcmeAccount { directory_url: url, email, ca_pem, .. } = &account;
    let authority = url.strip_prefix("https://").and_then(|rest| rest.split('/').next());
    let is_email = email.split_once('@').is_some_and(|(a, b)| !a.is_empty() && !b.is_empty())
        && !email.contains(|c: char| c.is_whitespace() || c == ',');
    let challenge = AcmeChallenge::try_from(account.challenge);
    if !request.accept_terms {
        return Err(invalid("the terms of service of the ACME server must be accepted"));
    } else if authority.is_none_or(|authority| authority.is_empty() || authority.contains('@')) {
        return Err(invalid(
            "invalid ACME directory: expected an https:// URL without credentials",
        ));
    } else if !email.is_empty() && !is_email {
        return Err(invalid("invalid email address: expected one address, such as a@example.com"));
    } else if !swarm_api::log_export::is_optional_ca_bundle(ca_pem) {
        return Err(invalid("the ACME CA bundle must have PEM certificates and no private key"));
    } else if !matches!(challenge, Ok(AcmeChallenge::Http | AcmeChallenge::TlsAlpn)) {
        return Err(invalid("the challenge must be http-01 or tls-alpn-01"));
    }
    let external = match (request.eab_id.as_str(), request.eab_key.as_str()) {
        ("", "") => None,
        ("", _) | (_, "") => return Err(invalid("an external account requires an ID and a key")),
        (id, key) => Some(
            ExternalAccount::new(id, key)
                .ok_or_else(|| invalid("the external account key must be encoded in base64url"))?,
        ),
    };
    Ok((account, external))
}

fn check_size(account: &AcmeAccount) -> Result<(), ApiError> {
    if prost::Message::encoded_len(account) <= MAX_ACCOUNT_BYTES {
        return Ok(());
    }
    Err(ApiError::Invalid(format!("the ACME settings exceed {MAX_ACCOUNT_BYTES} bytes")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_invalid_settings() {
        let error = |change: fn(&mut EnableAcmeRequest, &mut AcmeAccount)| {
            let directory_url = certificate::LETS_ENCRYPT.into();
            let mut account = AcmeAccount { directory_url, ..Default::default() };
            let mut request = EnableAcmeRequest { accept_terms: true, ..Default::default() };
            change(&mut request, &mut account);
            request.account = Some(account);
            validate(request).err().map(|error| error.to_string()).unwrap_or_default()
        };
        assert_eq!(error(|_, account| account.email = "a@example.com".into()), "");
        assert!(error(|request, _| request.accept_terms = false).contains("terms of service"));
        assert!(error(|_, a| a.directory_url = "http://ca/dir".into()).contains("https://"));
        assert!(error(|_, a| a.directory_url = "https://u:p@ca/".into()).contains("credentials"));
        assert!(error(|_, account| account.email = "nobody".into()).contains("email"));
        assert!(error(|_, account| account.ca_pem = "text".into()).contains("CA bundle"));
        assert!(error(|_, account| account.set_challenge(AcmeChallenge::Dns)).contains("http-01"));
        assert!(error(|request, _| request.eab_id = "id".into()).contains("an ID and a key"));
    }
}
