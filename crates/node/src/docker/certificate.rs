//! Server certificate for the Docker API, web UI and metrics ports. The managers issue it for the
//! names that clients use to reach this host. It is renewed before it expires, and immediately when
//! the names or the root CA change. The private key is only kept in memory.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use swarm_agent::session_state::SessionState;
use swarm_api::ApiClient;
use swarm_ca::{ApiTls, CaError, new_csr};
use swarm_rpc::node_ca_client::NodeCaClient;
use swarm_rpc::{IssueApiCertificateRequest, SessionMessage};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::Status;

use crate::address::interface_addrs;

/// Interval between checks of the host's names and the renewal time. Polling is needed because
/// timers do not advance while the host is suspended.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Delay before retrying a failed request.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Timeout for a manager's response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Names used by clients on the same host or behind a tunnel.
const LOOPBACK_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// Error returned when no certificate could be obtained.
#[derive(Debug, thiserror::Error)]
enum RenewError {
    #[error("timed out waiting for a manager")]
    Timeout,
    #[error("{}", .0.message())]
    Rejected(#[from] Status),
    #[error(transparent)]
    Certificate(#[from] CaError),
}

/// Inputs that a certificate was issued for. Any change triggers a renewal.
#[derive(Debug, PartialEq)]
struct CertificateInputs {
    names: Vec<String>,
    /// Digest of the signing root CA.
    issuer: String,
}

/// Obtains and renews the server certificate.
pub struct CertificateRenewer {
    /// Whether the node's own configuration opens a port that needs the certificate.
    pub has_configured_ports: bool,
    /// Additional names from the node's own configuration.
    pub configured_names: Vec<String>,
    pub session: watch::Receiver<SessionState>,
    pub tls: watch::Sender<Option<ApiTls>>,
}

impl CertificateRenewer {
    /// Runs until dropped.
    pub async fn run(mut self) {
        let mut issued_for = None;
        let mut last_error = String::new();

        loop {
            let session = self.session.borrow_and_update().clone();
            let delay = match self.renew_if_needed(&session, &mut issued_for).await {
                Ok(()) => {
                    last_error.clear();
                    CHECK_INTERVAL
                }
                Err(error) => {
                    // Retries are frequent, so a repeated error is logged only once.
                    let error = error.to_string();
                    if error != last_error {
                        tracing::warn!(
                            error,
                            "failed to obtain server certificate for client ports"
                        );
                        last_error = error;
                    }
                    RETRY_DELAY
                }
            };

            tokio::select! {
                () = sleep(delay) => {}
                Ok(()) = self.session.changed() => {}
            }
        }
    }

    /// Requests a certificate if the current one is missing, outdated or due for renewal.
    async fn renew_if_needed(
        &self,
        session: &SessionState,
        issued_for: &mut Option<CertificateInputs>,
    ) -> Result<(), RenewError> {
        let Some(message) = &session.message else {
            // The node is not in a cluster.
            *issued_for = None;
            self.tls.send_replace(None);
            return Ok(());
        };

        let cluster_ports = message.remote_access.clone().unwrap_or_default().ports();
        if !self.has_configured_ports && cluster_ports.is_empty() {
            return Ok(());
        }

        let inputs = CertificateInputs {
            names: self.subject_names(message),
            issuer: message.issuer.clone(),
        };
        let fresh_period = self.tls.borrow().as_ref().map(|tls| tls.not_before..tls.renew_at);
        let is_fresh = fresh_period.is_some_and(|period| period.contains(&SystemTime::now()));
        if is_fresh && issued_for.as_ref() == Some(&inputs) {
            return Ok(());
        }

        // Keep the current certificate while no manager is reachable.
        let Some(connection) = &session.connection else { return Ok(()) };

        let (key, csr_der) = new_csr()?;
        let request = IssueApiCertificateRequest { csr_der, names: inputs.names.clone() };
        let mut client = NodeCaClient::new(connection.channel.clone());
        let response = match timeout(REQUEST_TIMEOUT, client.issue_api_certificate(request)).await {
            Ok(response) => response?.into_inner(),
            Err(_) => return Err(RenewError::Timeout),
        };

        let latest_session = self.session.clone();
        let tls = ApiTls::new(
            &response.certificate_pem,
            &key,
            Arc::new(move |digest: &str| find_tls_client(&latest_session.borrow(), digest)),
        )?;
        self.tls.send_replace(Some(tls));

        let missing = self.configured_names.iter().filter(|name| !response.names.contains(name));
        for name in missing {
            tracing::warn!(
                name,
                "name omitted from the Docker API certificate: workers may only use their own names"
            );
        }

        *issued_for = Some(inputs);
        Ok(())
    }

    /// Returns the names to request for the certificate, without duplicates.
    fn subject_names(&self, message: &SessionMessage) -> Vec<String> {
        let hostname = message.node.iter().map(|node| node.hostname().to_owned());
        let addresses = interface_addrs().into_iter().map(|(_, address)| address.to_string());
        // Behind NAT, clients connect to an address that no interface has.
        let public = message.node.iter().filter_map(|node| node.external_addr());
        let candidates = hostname
            .chain(LOOPBACK_NAMES.map(str::to_owned))
            .chain(self.configured_names.iter().cloned())
            .chain(message.remote_access.iter().flat_map(|settings| settings.names.clone()))
            .chain(public.map(str::to_owned))
            .chain(addresses);

        let mut names: Vec<String> = Vec::new();
        for name in candidates {
            if !names.contains(&name) {
                names.push(name);
            }
        }
        names
    }
}

/// Returns the client that may complete a handshake with this certificate digest. The ports share
/// the verifier, so it applies the most lenient rule, and each port checks the client again.
fn find_tls_client(session: &SessionState, digest: &str) -> Option<ApiClient> {
    session.find_metrics_client(|client| client.digest == digest).cloned()
}

#[cfg(test)]
mod tests {
    use swarm_agent::session_state::AccessListAge;

    use super::*;
    use crate::docker::port::find_client;

    #[test]
    fn outdated_client_passes_the_handshake_but_not_the_api_port() {
        let api_clients = vec![ApiClient { digest: "d".into(), ..ApiClient::default() }];
        let message = Some(SessionMessage { api_clients, ..SessionMessage::default() });
        let access_lists = AccessListAge::Outdated;
        let mut session = SessionState { message, access_lists, ..SessionState::default() };
        assert!(find_tls_client(&session, "d").is_some());
        assert!(find_client(&session, "d").is_none());

        session.access_lists = AccessListAge::Expired;
        assert!(find_tls_client(&session, "d").is_none());
    }
}
