//! Renews the node certificate before it expires, and immediately when the node's role or the root
//! CA changes. Also updates the trusted root CAs from the managers.
//!
//! If the certificate expired while the node was offline, the node proves possession of its old
//! key, and the managers check that it is still a member.

use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use swarm_ca::{
    CaError, Credentials, Identity, MAX_SKEW, new_csr, prove_recovery, recovery_channel,
};
use swarm_rpc::node_ca_client::NodeCaClient;
use swarm_rpc::node_recovery_client::NodeRecoveryClient;
use swarm_rpc::{
    RecoverCertificateRequest, RenewCertificateRequest, RenewCertificateResponse, SessionMessage,
};
use tokio::sync::{Mutex, Notify, watch};
use tokio::time::Instant;
use tonic::{Code, Status};

use crate::state::StateDir;

/// Start of the renewal window, as a fraction of the certificate's validity period. Each node
/// renews at a random point in the window to spread the load.
const RENEWAL_WINDOW_START: f64 = 0.5;
const RENEWAL_WINDOW_END: f64 = 0.8;
/// Maximum random delay before an urgent renewal, which may affect all nodes simultaneously.
const MAX_JITTER: Duration = Duration::from_millis(500);
/// Timeout for a renewal request, after which the next manager is tried.
const RENEW_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay before retrying a failed renewal.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Maximum interval between expiry checks. Polling is needed because timers do not advance while
/// the host is suspended, and because the clock can step.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Minimum time between scheduled renewals. While this node's clock is far off, every new
/// certificate is due at once.
const MIN_RENEWAL_INTERVAL: Duration = Duration::from_secs(30);

/// Error from a failed renewal, which is retried later.
#[derive(Debug, thiserror::Error)]
pub enum RenewError {
    #[error("no manager renewed the certificate: {0}")]
    Rejected(String),
    #[error(transparent)]
    Ca(#[from] CaError),
}

/// Renews the certificate in `credentials` and saves it to disk.
pub struct CertificateRenewer {
    credentials: Credentials,
    state: StateDir,
    /// Locked during identity updates, so that a slow response cannot overwrite a newer identity.
    update_lock: Mutex<()>,
    /// Notified when the certificate must be renewed ahead of schedule.
    urgent_renewal: Notify,
    /// Whether the key may be compromised because it was stored unencrypted.
    is_key_exposed: AtomicBool,
    /// Digest of the root CA that must sign the certificate. Empty until received from the
    /// managers.
    required_issuer: watch::Sender<String>,
}

impl CertificateRenewer {
    pub fn new(credentials: Credentials, state: StateDir) -> Self {
        Self {
            credentials,
            state,
            update_lock: Mutex::default(),
            urgent_renewal: Notify::new(),
            is_key_exposed: AtomicBool::new(false),
            required_issuer: watch::Sender::new(String::new()),
        }
    }

    /// Renews the certificate on schedule until dropped.
    pub async fn run(&self, managers: watch::Receiver<Vec<String>>) {
        let schedule = RenewalSchedule::default();
        let mut paused_until = Instant::now();
        loop {
            let identity = self.credentials.identity();
            if SystemTime::now() < identity.received_at {
                // The clock was set back after the last renewal, so the next one can be useful.
                paused_until = Instant::now();
            }

            let renew_at = schedule.renewal_time(&identity, SystemTime::now());
            let wait = renew_at.duration_since(SystemTime::now()).unwrap_or_default();
            let wait = wait.max(paused_until.saturating_duration_since(Instant::now()));

            let is_urgent = tokio::select! {
                () = tokio::time::sleep(wait.min(CHECK_INTERVAL)) => false,
                () = self.urgent_renewal.notified() => {
                    tokio::time::sleep(MAX_JITTER.mul_f64(rand::random())).await;
                    // The certificate may have been renewed during the delay.
                    self.is_urgent()
                }
            };
            if !is_urgent && (SystemTime::now() < renew_at || Instant::now() < paused_until) {
                continue;
            }

            let addrs = managers.borrow().clone();
            if let Err(error) = self.renew(&addrs).await {
                tracing::warn!(%error, "failed to renew certificate");
                tokio::time::sleep(RETRY_DELAY).await;
                if is_urgent {
                    self.urgent_renewal.notify_one();
                }
            } else {
                paused_until = Instant::now() + MIN_RENEWAL_INTERVAL;
            }
        }
    }

    /// Updates the trusted root CAs, and schedules a renewal if the managers require a different
    /// issuer.
    pub async fn apply_session(&self, message: &SessionMessage) {
        if let Err(error) = self.update_roots(&message.root_ca_pem).await {
            tracing::warn!(%error, "failed to update trusted root CAs");
        }

        self.required_issuer.send_replace(message.issuer.clone());
        if self.has_outdated_issuer() {
            self.urgent_renewal.notify_one();
        }
    }

    /// Schedules a renewal with a new key, because the current key may have been read from disk.
    pub fn request_new_key(&self) {
        self.is_key_exposed.store(true, Ordering::Relaxed);
        self.urgent_renewal.notify_one();
    }

    fn is_urgent(&self) -> bool {
        self.is_key_exposed.load(Ordering::Relaxed) || self.has_outdated_issuer()
    }

    fn has_outdated_issuer(&self) -> bool {
        let required = self.required_issuer.borrow();
        !required.is_empty() && self.credentials.identity().issuer_digest() != *required
    }

    async fn update_roots(&self, root_pem: &str) -> Result<(), CaError> {
        let _guard = self.update_lock.lock().await;
        let identity = self.credentials.identity();
        if root_pem.is_empty() || identity.root_pem == root_pem {
            return Ok(());
        }

        let identity = identity.with_roots(root_pem)?;
        self.state.save_roots(&identity)?;
        self.credentials.replace(identity);
        tracing::info!("updated trusted root CAs");
        Ok(())
    }

    /// Requests a certificate for the node's current role from one of `managers`, then saves and
    /// activates it.
    pub async fn renew(&self, managers: &[String]) -> Result<(), RenewError> {
        let _guard = self.update_lock.lock().await;
        let current = self.credentials.identity();
        let (key, csr_der) = new_csr()?;

        let mut reason = "no known managers".to_owned();
        for addr in managers {
            match self.request_renewal(&current, addr, &csr_der).await {
                Ok(response) => {
                    let next = Identity::new(response.certificate_pem, key, response.root_ca_pem)?
                        .with_received_at(SystemTime::now());
                    let next = current.validate_renewal(next)?;

                    self.state.save_identity(&next)?;
                    tracing::info!(role = ?next.role, "renewed certificate");
                    self.credentials.replace(next);
                    self.is_key_exposed.store(false, Ordering::Relaxed);
                    return Ok(());
                }
                Err(status) => reason = format!("{addr}: {}", status.message()),
            }
        }

        Err(RenewError::Rejected(reason))
    }

    /// Requests a renewal, authenticating with the certificate or, if it has expired, with its key.
    async fn request_renewal(
        &self,
        current: &Identity,
        addr: &str,
        csr_der: &[u8],
    ) -> Result<RenewCertificateResponse, Status> {
        let now = SystemTime::now();
        let cert_error = if current.is_expired(now) {
            Status::unavailable("the certificate has expired")
        } else {
            match renew_by_certificate(&self.credentials, addr, csr_der).await {
                Ok(response) => return Ok(response),
                Err(status) => status,
            }
        };

        // The local clock may be behind. If the connection fails late in the certificate's
        // lifetime, the manager may already consider the certificate expired. It also rejects one
        // that is not valid yet.
        let no_connection = matches!(cert_error.code(), Code::Unavailable | Code::Unknown);
        let is_outside_validity = now >= renewal_time(current, 1.0) || now < current.not_before;
        let may_be_invalid = no_connection && is_outside_validity;
        if !current.is_expired(now) && !may_be_invalid {
            return Err(cert_error);
        }

        renew_by_key(current, addr, csr_der).await.map_err(|status| {
            let message = format!("{}; {}", cert_error.message(), status.message());
            Status::new(status.code(), message)
        })
    }
}

/// Selects one random point in the renewal window per certificate. Selecting a new point at every
/// check would move all renewals to the start of the window.
#[derive(Default)]
struct RenewalSchedule(RandomState);

impl RenewalSchedule {
    fn renewal_time(&self, identity: &Identity, now: SystemTime) -> SystemTime {
        // The certificate dates from a clock that was ahead. Either no other node accepts it, or
        // its lifetime can include the error.
        if now < identity.not_before || now + MAX_SKEW < identity.received_at {
            return SystemTime::UNIX_EPOCH;
        }

        let hash = self.0.hash_one(&identity.certificate_pem);
        renewal_time(identity, hash as f64 / u64::MAX as f64)
    }
}

/// Returns the renewal time of `identity`. `fraction`, from 0 to 1, selects a point in the renewal
/// window.
fn renewal_time(identity: &Identity, fraction: f64) -> SystemTime {
    let window = RENEWAL_WINDOW_END - RENEWAL_WINDOW_START;
    let elapsed = RENEWAL_WINDOW_START + window * fraction;

    // After a forward step, such as a long outage, the managers date certificates from the time
    // before it. If that part of the lifetime counted, each new one could be due at once.
    if identity.received_at > identity.issued_at() + MAX_SKEW
        && let Ok(remaining) = identity.not_after.duration_since(identity.received_at)
    {
        return identity.received_at + remaining.mul_f64(elapsed);
    }
    identity.renewal_time(elapsed)
}

async fn renew_by_certificate(
    credentials: &Credentials,
    addr: &str,
    csr_der: &[u8],
) -> Result<RenewCertificateResponse, Status> {
    let channel = credentials.manager_channel(addr).map_err(internal_error)?;
    let request = RenewCertificateRequest { csr_der: csr_der.to_vec() };

    let mut client = NodeCaClient::new(channel);
    let response = tokio::time::timeout(RENEW_TIMEOUT, client.renew_certificate(request)).await;
    Ok(response.map_err(|_| timeout_error())??.into_inner())
}

async fn renew_by_key(
    current: &Identity,
    addr: &str,
    csr_der: &[u8],
) -> Result<RenewCertificateResponse, Status> {
    let request = RecoverCertificateRequest {
        csr_der: csr_der.to_vec(),
        certificate_pem: current.certificate_pem.clone(),
        signature: prove_recovery(current, csr_der).map_err(internal_error)?,
    };

    let channel = recovery_channel(addr, current).map_err(internal_error)?;
    let mut client = NodeRecoveryClient::new(channel);
    let response = tokio::time::timeout(RENEW_TIMEOUT, client.recover_certificate(request)).await;
    let mut response = response.map_err(|_| timeout_error())??.into_inner();

    // The recovery connection verifies the manager's certificate only partially, so keep the
    // current root CAs. New ones are accepted later, over a fully verified connection.
    response.root_ca_pem.clone_from(&current.root_pem);
    Ok(response)
}

fn internal_error(error: CaError) -> Status {
    Status::internal(error.to_string())
}
fn timeout_error() -> Status {
    Status::unavailable(format!("no response within {RENEW_TIMEOUT:?}"))
}

#[cfg(test)]
mod tests;
