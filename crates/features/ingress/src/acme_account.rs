//! Handlers for the cluster's ACME account. They contact the ACME server, so that invalid settings
//! are never stored.

use std::time::Duration;

use swarm_access::error::ApiError;
use swarm_acme::{Client, ExternalAccount, Registration};
use swarm_api::ingress::certificate::is_in_domain;
use swarm_control::context::{ControlContext, stored_cluster};
use swarm_raft_store::Transaction;
use swarm_rpc::prelude::*;

/// Maximum size of the account settings in bytes.
const MAX_ACCOUNT_BYTES: usize = 32 << 10;
/// Maximum number of certificates whose backoff a change of the settings resets. It bounds the size
/// of the transaction.
const MAX_RETRIED: usize = 100;
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(25);

/// Registers an account and stores it. If the cluster already has an account on that server, it is
/// updated instead, unless the request binds an external account.
pub(crate) async fn enable(
    context: &ControlContext,
    request: EnableAcmeRequest,
) -> Result<EnableAcmeResponse, ApiError> {
    let (mut account, external) = validate(request)?;

    let view = context.view().await?;
    let cluster = stored_cluster(&view)?;
    let existing =
        cluster.acme_account().filter(|existing| existing.directory_url == account.directory_url);
    let keys = cluster.keys.as_ref().and_then(|keys| keys.certificates.as_ref());

    let register = async {
        if external.is_none()
            && let Some(existing) = existing
            && let Some(keys) = keys
        {
            account.url.clone_from(&existing.url);
            Client::update(&account, &keys.account_key).await
        } else {
            Client::register(&account, external.as_ref()).await
        }
    };
    let Registration { account, key } =
        match tokio::time::timeout(REGISTRATION_TIMEOUT, register).await {
            Ok(Ok(registration)) => registration,
            Ok(Err(error)) => return Err(enable_failed(&error.message)),
            Err(_) => return Err(enable_failed("the server did not respond in time")),
        };
    // The server has added its own URLs to the settings.
    check_size(&account)?;

    let commit = context.write_idempotent(|tx| {
        update_settings(tx, None, |settings, keys| {
            settings.account = Some(account.clone());
            keys.account_key.clone_from(&key);
            Ok(())
        })
    });
    commit.await?;

    let view = context.store.view();
    Ok(EnableAcmeResponse { account: stored_cluster(&view)?.acme_account().cloned() })
}

fn enable_failed(reason: &str) -> ApiError {
    ApiError::Conflict(format!("failed to enable ACME: {reason}"))
}

/// Removes the account and its key from the cluster, without contacting the server.
pub(crate) async fn disable(
    context: &ControlContext,
    _: DisableAcmeRequest,
) -> Result<DisableAcmeResponse, ApiError> {
    let commit = context.write_idempotent(|tx| {
        update_settings(tx, None, |settings, keys| {
            keys.account_key.clear();
            match settings.account.take() {
                Some(_) => Ok(()),
                None => Err(ApiError::NotFound("ACME is not enabled".into())),
            }
        })
    });
    commit.await.map(|_| DisableAcmeResponse {})
}

/// Changes the certificate settings of the cluster, and retries the failed orders, which the change
/// may have corrected. If it affects only one `domain`, other hosts are not retried, because each
/// failed validation counts against a rate limit. A rate limit applies until the cluster uses
/// another server.
pub(crate) fn update_settings(
    tx: &mut Transaction,
    domain: Option<&str>,
    change: impl FnOnce(&mut CertificateSettings, &mut CertificateKeys) -> Result<(), ApiError>,
) -> Result<(), ApiError> {
    let mut cluster = stored_cluster(tx.view())?.clone();
    let previous_server = acme_server(&cluster);
    let keys = cluster.keys.get_or_insert_default().certificates.get_or_insert_default();
    change(cluster.certificates.get_or_insert_default(), keys)?;
    let has_other_server = acme_server(&cluster) != previous_server;
    tx.update(cluster)?;

    let mut retried = Vec::new();
    for certificate in tx.view().all::<Certificate>() {
        let Some(failure) = &certificate.failure else { continue };
        let is_affected = domain.is_none_or(|domain| is_in_domain(certificate.host(), domain));
        let may_be_corrected = match failure.problem() {
            CertificateProblem::RateLimited => has_other_server,
            CertificateProblem::Secret => false,
            _ => true,
        };
        if is_affected && may_be_corrected {
            retried.push(certificate.clone());
            if retried.len() == MAX_RETRIED {
                break;
            }
        }
    }

    for certificate in retried {
        tx.update(Certificate { failure: None, ..certificate })?;
    }
    Ok(())
}

fn acme_server(cluster: &Cluster) -> Option<String> {
    cluster.acme_account().map(|account| account.directory_url.clone())
}

fn validate(
    request: EnableAcmeRequest,
) -> Result<(AcmeAccount, Option<ExternalAccount>), ApiError> {
    let account = request.account.unwrap_or_default();
    check_size(&account)?;

    if !request.accept_terms {
        return Err(invalid("the terms of service of the ACME server must be accepted"));
    }
    if !is_https_url_without_credentials(&account.directory_url) {
        return Err(invalid(
            "invalid ACME directory: expected an https:// URL without credentials",
        ));
    }
    if !account.email.is_empty() && !is_single_email_address(&account.email) {
        return Err(invalid("invalid email address: expected one address, such as a@example.com"));
    }
    if !swarm_api::cluster::log_export::is_optional_ca_bundle(&account.ca_pem) {
        return Err(invalid("the ACME CA bundle must have PEM certificates and no private key"));
    }
    let challenge = AcmeChallenge::try_from(account.challenge);
    if !matches!(challenge, Ok(AcmeChallenge::Http | AcmeChallenge::TlsAlpn)) {
        return Err(invalid("the challenge must be http-01 or tls-alpn-01"));
    }

    match (request.eab_id.as_str(), request.eab_key.as_str()) {
        ("", "") => Ok((account, None)),
        ("", _) | (_, "") => Err(invalid("an external account requires an ID and a key")),
        (id, key) => match ExternalAccount::new(id, key) {
            Some(external) => Ok((account, Some(external))),
            None => Err(invalid("the external account key must be encoded in base64url")),
        },
    }
}

fn invalid(message: &str) -> ApiError {
    ApiError::Invalid(message.into())
}

fn is_https_url_without_credentials(url: &str) -> bool {
    let authority = url.strip_prefix("https://").and_then(|rest| rest.split('/').next());
    authority.is_some_and(|authority| !authority.is_empty() && !authority.contains('@'))
}

fn is_single_email_address(email: &str) -> bool {
    let Some((user, domain)) = email.split_once('@') else { return false };
    let has_separator = email.contains(|c: char| c.is_whitespace() || c == ',');
    !user.is_empty() && !domain.is_empty() && !has_separator
}

fn check_size(account: &AcmeAccount) -> Result<(), ApiError> {
    if prost::Message::encoded_len(account) <= MAX_ACCOUNT_BYTES {
        return Ok(());
    }
    Err(ApiError::Invalid(format!("the ACME settings exceed {MAX_ACCOUNT_BYTES} bytes")))
}

#[cfg(test)]
mod tests {
    use swarm_api::ingress::certificate;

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
