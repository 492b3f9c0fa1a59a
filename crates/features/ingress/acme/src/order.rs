//! An order for one host. The next step is derived from the state on the server, but no step is
//! performed twice: Let's Encrypt reports a challenge as pending while it validates it, and rejects
//! a second request.

use std::time::Duration;

use http::StatusCode;
use instant_acme::{AuthorizationStatus, ChallengeStatus, ChallengeType, OrderStatus};
use swarm_api::{AcmeChallenge, CertificateProblem};

use crate::AcmeError;
use crate::transport::Transport;

const ORDER_NOT_READY: &str = "urn:ietf:params:acme:error:orderNotReady";

/// An order on the server.
pub struct Order {
    inner: instant_acme::Order,
    transport: Transport,
    /// Whether the state in `inner` has been used, and must be fetched again.
    is_outdated: bool,
    is_validation_requested: bool,
    is_finalized: bool,
}

/// The next step of an order.
pub enum Progress {
    /// The response to the challenge must be published, followed by [`Order::validate`].
    Challenge(Challenge),
    /// The server is working. Contains the polling delay that it requested.
    Processing(Option<Duration>),
    /// The host is authorized, and the order requires [`Order::finalize`].
    Ready,
    /// Contains the certificate chain as PEM.
    Issued(String),
}

/// The values from which the response to a challenge is built.
pub struct Challenge {
    /// Last path segment of the HTTP-01 request.
    pub token: String,
    /// Body of the HTTP-01 response.
    pub key_authorization: String,
    /// SHA-256 digest for the TLS-ALPN-01 certificate.
    pub digest: Vec<u8>,
    /// Value of the DNS-01 record.
    pub dns_value: String,
}

impl Order {
    pub(crate) fn new(inner: instant_acme::Order, transport: Transport) -> Self {
        Self {
            inner,
            transport,
            is_outdated: false,
            is_validation_requested: false,
            is_finalized: false,
        }
    }

    /// Returns the URL by which the order can be resumed.
    pub fn url(&self) -> &str {
        self.inner.url()
    }

    /// Returns the next step if the host is authorized with a challenge of this `kind`.
    pub async fn progress(&mut self, kind: AcmeChallenge) -> Result<Progress, AcmeError> {
        if std::mem::replace(&mut self.is_outdated, true) {
            self.inner.refresh().await.map_err(|error| self.transport.error(error))?;
        }

        let status = self.inner.state().status;
        let processing = Progress::Processing(self.transport.retry_after());
        match status {
            OrderStatus::Pending if self.is_validation_requested => Ok(processing),
            OrderStatus::Ready if self.is_finalized => Ok(processing),
            OrderStatus::Pending => self.pending_challenge(kind).await,
            OrderStatus::Ready => Ok(Progress::Ready),
            OrderStatus::Processing => Ok(processing),
            OrderStatus::Valid => {
                let chain = self.inner.certificate().await;
                let chain = chain.map_err(|error| self.transport.error(error))?;
                Ok(chain.map_or(Progress::Processing(None), Progress::Issued))
            }
            OrderStatus::Invalid => Err(self.failure().await),
        }
    }

    /// Returns the challenge of a pending order, unless its validation has already started.
    async fn pending_challenge(&mut self, kind: AcmeChallenge) -> Result<Progress, AcmeError> {
        let transport = self.transport.clone();
        let mut authorizations = self.inner.authorizations();
        let authorization = authorizations.next().await.ok_or_else(no_authorization)?;
        let mut authorization = authorization.map_err(|error| transport.error(error))?;

        let is_started = authorization.status != AuthorizationStatus::Pending
            || authorization.challenges.iter().any(|c| c.status != ChallengeStatus::Pending);
        if is_started {
            return Ok(Progress::Processing(transport.retry_after()));
        }

        let challenge = authorization.challenge(challenge_type(kind));
        let challenge = challenge.ok_or_else(|| not_offered(kind))?;
        let response = challenge.key_authorization();
        let digest = response.digest().as_ref().to_vec();
        Ok(Progress::Challenge(Challenge {
            token: challenge.token.clone(),
            key_authorization: response.as_str().to_owned(),
            digest,
            dns_value: response.dns_value(),
        }))
    }

    /// Asks the server to validate the challenge, whose response must be published.
    pub async fn validate(&mut self, kind: AcmeChallenge) -> Result<(), AcmeError> {
        let transport = self.transport.clone();
        let mut authorizations = self.inner.authorizations();
        let authorization = authorizations.next().await.ok_or_else(no_authorization)?;
        let mut authorization = authorization.map_err(|error| transport.error(error))?;

        let challenge = authorization.challenge(challenge_type(kind));
        let mut challenge = challenge.ok_or_else(|| not_offered(kind))?;
        match challenge.set_ready().await {
            Ok(()) => {}
            // An earlier process has requested the validation.
            Err(_) if transport.status() == Some(StatusCode::CONFLICT) => {}
            // The server has validated the challenge immediately.
            Err(instant_acme::Error::Api(document)) if transport.is_accepted() => {
                return Err(AcmeError::from_challenge(&document));
            }
            Err(error) => return Err(transport.error(error)),
        }

        self.is_validation_requested = true;
        Ok(())
    }

    /// Requests the certificate for a signing request in DER format.
    pub async fn finalize(&mut self, csr: &[u8]) -> Result<(), AcmeError> {
        match self.inner.finalize_csr(csr).await {
            Ok(()) => {}
            // An earlier process has finalized the order. A new order would yield a duplicate
            // certificate.
            Err(instant_acme::Error::Api(document))
                if document.r#type.as_deref() == Some(ORDER_NOT_READY) => {}
            Err(error) => return Err(self.transport.error(error)),
        }

        self.is_finalized = true;
        Ok(())
    }

    /// Returns the cause of an invalid order. The error of a challenge is more specific than that
    /// of the order.
    async fn failure(&mut self) -> AcmeError {
        let order_error = self.inner.state().error.as_ref().map(AcmeError::from_challenge);
        let mut authorizations = self.inner.authorizations();
        let challenge_error = match authorizations.next().await {
            Some(Ok(authorization)) => {
                let mut errors = authorization.challenges.iter().flat_map(|c| &c.error);
                errors.next().map(AcmeError::from_challenge)
            }
            _ => None,
        };

        match challenge_error.or(order_error) {
            Some(error) => error,
            None => AcmeError::server("the order has expired").ending_order(),
        }
    }
}

fn challenge_type(kind: AcmeChallenge) -> ChallengeType {
    match kind {
        AcmeChallenge::Http => ChallengeType::Http01,
        AcmeChallenge::TlsAlpn => ChallengeType::TlsAlpn01,
        AcmeChallenge::Dns => ChallengeType::Dns01,
    }
}

fn no_authorization() -> AcmeError {
    AcmeError::server("the pending order has no authorization").ending_order()
}

fn not_offered(kind: AcmeChallenge) -> AcmeError {
    let message = format!("the ACME server does not offer {} for this host", kind.label());
    AcmeError::new(CertificateProblem::Rejected, message)
}
