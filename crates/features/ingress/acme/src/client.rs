//! Session with an ACME server on behalf of one account.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::StatusCode;
use instant_acme::{
    Account, ExternalAccountKey, Identifier, NewAccount, NewOrder, RevocationReason,
    RevocationRequest,
};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use serde::Deserialize;
use swarm_api::{AcmeAccount, CertificateProblem};

use crate::renewal::{self, RenewalId, RenewalWindow};
use crate::transport::{self, Transport};
use crate::{AcmeError, Order};

const ALREADY_REVOKED: &str = "urn:ietf:params:acme:error:alreadyRevoked";
/// Longest wait for a rate limit, which can last for days, if the next order may be exempt from it.
const MAX_EXEMPT_RETRY_DELAY: Duration = Duration::from_secs(3600);

/// Credentials that bind a new account to a customer account of the CA.
pub struct ExternalAccount(ExternalAccountKey);

impl ExternalAccount {
    /// Decodes a key in base64url or base64. Returns `None` if it is invalid.
    pub fn new(id: &str, key: &str) -> Option<Self> {
        let base64url = key.trim_end_matches('=').replace('+', "-").replace('/', "_");
        let key = URL_SAFE_NO_PAD.decode(base64url).ok()?;
        if key.is_empty() {
            return None;
        }
        Some(Self(ExternalAccountKey::new(id.to_owned(), &key)))
    }
}

/// A registered account with its key in PKCS#8 format.
pub struct Registration {
    /// The settings, with the URLs of the account and of the terms of service.
    pub account: AcmeAccount,
    /// Private key of the account.
    pub key: Vec<u8>,
}

/// The fields of the directory that the library does not expose or validate.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Directory {
    new_nonce: String,
    renewal_info: Option<String>,
    #[serde(default)]
    meta: Meta,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Meta {
    terms_of_service: String,
    profiles: std::collections::BTreeMap<String, String>,
}

/// Client for the orders of one account. It sends one request at a time.
pub struct Client {
    account: Account,
    profile: String,
    directory: Directory,
    transport: Transport,
}

impl Client {
    /// Registers a new account, and thereby accepts the server's terms of service.
    pub async fn register(
        settings: &AcmeAccount,
        external: Option<&ExternalAccount>,
    ) -> Result<Registration, AcmeError> {
        let (transport, directory) = fetch_directory(settings).await?;
        check_profile(&directory, &settings.profile)?;

        let contacts = contacts(settings);
        let contact: Vec<&str> = contacts.iter().map(String::as_str).collect();
        let request = NewAccount {
            contact: &contact,
            terms_of_service_agreed: true,
            only_return_existing: false,
        };

        let builder = Account::builder_with_http(Box::new(transport.clone()));
        let url = settings.directory_url.clone();
        let created = builder.create(&request, url, external.map(|external| &external.0)).await;
        let (account, credentials) = created.map_err(|error| transport.error(error))?;

        let url = account.id().to_owned();
        let terms_url = directory.meta.terms_of_service;
        Ok(Registration {
            account: AcmeAccount { url, terms_url, ..settings.clone() },
            key: credentials.private_key().secret_pkcs8_der().to_vec(),
        })
    }

    /// Applies new settings to the registered account at `settings.url`.
    pub async fn update(settings: &AcmeAccount, key: &[u8]) -> Result<Registration, AcmeError> {
        let client = Self::connect(settings, key).await?;
        check_profile(&client.directory, &settings.profile)?;

        let contacts = contacts(settings);
        let contact: Vec<&str> = contacts.iter().map(String::as_str).collect();
        let updated = client.account.update_contacts(&contact).await;
        updated.map_err(|error| client.transport.error(error))?;

        let terms_url = client.directory.meta.terms_of_service;
        Ok(Registration { account: AcmeAccount { terms_url, ..settings.clone() }, key: key.into() })
    }

    /// Fetches the directory of a registered account.
    pub async fn connect(settings: &AcmeAccount, key: &[u8]) -> Result<Self, AcmeError> {
        let (transport, directory) = fetch_directory(settings).await?;

        let builder = Account::builder_with_http(Box::new(transport.clone()));
        let key = PrivatePkcs8KeyDer::from(key);
        let account =
            builder.from_parts(settings.url.clone(), key, settings.directory_url.clone()).await?;

        Ok(Self { account, profile: settings.profile.clone(), directory, transport })
    }

    /// Places an order for `host`. A renewal that names the certificate it `replaces` may be exempt
    /// from rate limits.
    pub async fn place_order(
        &self,
        host: &str,
        replaces: Option<&RenewalId>,
    ) -> Result<Order, AcmeError> {
        let is_supported = self.directory.renewal_info.is_some();
        if !is_supported || replaces.is_none() {
            return self.new_order(host, None).await;
        }

        let error = match self.new_order(host, replaces).await {
            Err(error) if self.may_be_caused_by_replaces(&error) => error,
            result => return result,
        };
        let may_be_transient = !error.ends_order && !self.transport.is_accepted();

        match self.new_order(host, None).await {
            Err(limit) if may_be_transient && limit.problem == CertificateProblem::RateLimited => {
                let retry_after = limit.retry_after.map(|delay| delay.min(MAX_EXEMPT_RETRY_DELAY));
                Err(AcmeError { retry_after, ..limit })
            }
            result => result,
        }
    }

    /// Returns whether the order that has just failed could succeed without `replaces`. That field
    /// is optional, so it must never prevent a renewal.
    ///
    /// A server rejects it if the certificate belongs to another account or was already replaced,
    /// and may report an internal error if it does not find the certificate. The library rejects an
    /// accepted order that lacks the field, which happens if the server reuses an existing order.
    fn may_be_caused_by_replaces(&self, error: &AcmeError) -> bool {
        let is_unavailable = matches!(
            self.transport.status(),
            None | Some(
                StatusCode::TOO_MANY_REQUESTS
                    | StatusCode::BAD_GATEWAY
                    | StatusCode::SERVICE_UNAVAILABLE
                    | StatusCode::GATEWAY_TIMEOUT
            )
        );
        !is_unavailable && error.problem != CertificateProblem::RateLimited
    }

    async fn new_order(
        &self,
        host: &str,
        replaces: Option<&RenewalId>,
    ) -> Result<Order, AcmeError> {
        let identifiers = match host.parse() {
            Ok(address) => [Identifier::Ip(address)],
            Err(_) => [Identifier::Dns(host.to_owned())],
        };
        let mut request = NewOrder::new(&identifiers);
        if let Some(id) = replaces {
            request = request.replaces(id.0.clone());
        }
        if !self.profile.is_empty() {
            request = request.profile(&self.profile);
        }

        let order = self.account.new_order(&request).await;
        let order = order.map_err(|error| self.transport.error(error))?;
        Ok(Order::new(order, self.transport.clone()))
    }

    /// Fetches the current state of an order.
    pub async fn order(&self, url: &str) -> Result<Order, AcmeError> {
        let order = self.account.order(url.to_owned()).await;
        let order = order.map_err(|error| self.transport.error(error))?;
        Ok(Order::new(order, self.transport.clone()))
    }

    /// Revokes the first certificate of a chain. Succeeds if it is already revoked.
    pub async fn revoke(&self, chain_pem: &str) -> Result<(), AcmeError> {
        let certificate = CertificateDer::from_pem_slice(chain_pem.as_bytes())
            .map_err(|_| AcmeError::server("the certificate to revoke is malformed"))?;

        // Some servers accept the reason `keyCompromise` only if the key itself signs the request.
        let reason = Some(RevocationReason::Superseded);
        match self.account.revoke(&RevocationRequest { certificate: &certificate, reason }).await {
            Err(instant_acme::Error::Api(problem))
                if problem.r#type.as_deref() == Some(ALREADY_REVOKED) =>
            {
                Ok(())
            }
            result => result.map_err(|error| self.transport.error(error)),
        }
    }

    /// Returns the period in which a certificate should be renewed, or `None` if the server does
    /// not suggest any.
    pub async fn renewal_window(&self, id: &RenewalId) -> Result<Option<RenewalWindow>, AcmeError> {
        let Some(url) = &self.directory.renewal_info else { return Ok(None) };
        renewal::fetch(&self.transport.client, url, id).await.map(Some)
    }
}

async fn fetch_directory(settings: &AcmeAccount) -> Result<(Transport, Directory), AcmeError> {
    let url = &settings.directory_url;
    url.parse::<http::Uri>().map_err(|_| invalid_directory(url, "invalid URL"))?;

    let client = transport::new_client(url, &settings.ca_pem)?;
    let response = transport::send(client.get(url)).await?;
    if !response.status().is_success() {
        let retry_after = swarm_http_client::retry_after(response.headers());
        let message = format!("{url} responded with {}", response.status());
        return Err(AcmeError { retry_after, ..AcmeError::server(message) });
    }

    let body = response.into_body();
    let directory: Directory =
        serde_json::from_slice(&body).map_err(|error| invalid_directory(url, error))?;
    if directory.new_nonce.parse::<http::Uri>().is_err() {
        return Err(invalid_directory(url, "invalid newNonce URL"));
    }

    Ok((Transport::new(client, url.clone(), body), directory))
}

fn invalid_directory(url: &str, reason: impl std::fmt::Display) -> AcmeError {
    AcmeError::server(format!("{url} is not an ACME directory: {reason}"))
}

fn check_profile(directory: &Directory, profile: &str) -> Result<(), AcmeError> {
    let profiles = &directory.meta.profiles;
    if profile.is_empty() || profiles.contains_key(profile) {
        return Ok(());
    }

    let names: Vec<&str> = profiles.keys().map(String::as_str).collect();
    let offered = if names.is_empty() { "no profiles".to_owned() } else { names.join(", ") };
    let message = format!("unknown profile {profile}: the server offers {offered}");
    Err(AcmeError::new(CertificateProblem::Rejected, message))
}

fn contacts(settings: &AcmeAccount) -> Vec<String> {
    if settings.email.is_empty() {
        return Vec::new();
    }
    vec![format!("mailto:{}", settings.email)]
}
