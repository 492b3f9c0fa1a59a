//! How a node that joins gets its certificate: it asks the managers that it was told of until one issues it. While they have no
//! leader, it waits for one.

use std::time::{Duration, SystemTime};

use swarm_api::node_ca_client::NodeCaClient;
use swarm_api::{
    ErrorReason, IssueCertificateRequest, IssueCertificateResponse, JoinRequest, NodeAvailability,
};
use swarm_ca::{CaError, Identity, JoinToken, anonymous_channel, fetch_root, new_csr};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status};

use crate::address;
use crate::host::Host;

/// After this time without a certificate, the next manager is asked.
const ISSUE_TIMEOUT: Duration = Duration::from_secs(15);
/// How long managers are asked again that have no leader. Whoever waits for the join is told the reason in time.
const LEADER_TIMEOUT: Duration = Duration::from_secs(15);
/// Between two rounds over the managers.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// What a node gets when it joins.
pub struct Enrollment {
    pub identity: Identity,
    /// Address of the manager that issued the certificate.
    pub remote: String,
    pub data_path_port: u16,
}

/// Why a manager issued no certificate.
enum EnrollError {
    /// There is none at this address.
    Unreachable(Status),
    /// There is one, but it finds no leader, or none that answers in time.
    Leaderless(Status),
    /// The others would say the same.
    Rejected(Status),
}

/// Gets a certificate from the first manager that gives one.
pub async fn enroll(
    host: &Host,
    request: &JoinRequest,
    token: &JoinToken,
) -> Result<Enrollment, Status> {
    // One for all attempts: by it the managers know that it is the same node.
    let (key, csr_der) = new_csr().map_err(internal)?;
    let issue = IssueCertificateRequest {
        csr_der,
        token: token.to_string(),
        availability: NodeAvailability::try_from(request.availability).unwrap_or_default().into(),
        hostname: host.args.node_name(),
    };
    let deadline = Instant::now() + LEADER_TIMEOUT;
    let (remote, response) = loop {
        match try_managers(&request.remote_addrs, token, &issue).await {
            Ok(issued) => break issued,
            Err(EnrollError::Leaderless(status)) if Instant::now() < deadline => {
                tracing::debug!(
                    reason = status.message(),
                    "the managers cannot let this node in yet"
                );
                sleep(RETRY_DELAY).await;
            }
            Err(failure) => return Err(failure.into()),
        }
    };
    // All nodes of a cluster use the same port for overlay traffic.
    let port = u16::try_from(response.data_path_port).ok().filter(|port| *port > 0);
    let data_path_port = port.ok_or_else(|| internal("the manager sent no data path port"))?;
    let identity = Identity::new(response.certificate_pem, key, response.root_ca_pem);
    let identity = identity.map_err(internal)?.with_received_at(SystemTime::now());
    Ok(Enrollment { identity, remote, data_path_port })
}

/// Asks one manager after the other. Where some are out of reach and others have no leader, the latter counts.
async fn try_managers(
    remotes: &[String],
    token: &JoinToken,
    issue: &IssueCertificateRequest,
) -> Result<(String, IssueCertificateResponse), EnrollError> {
    let missing = Status::invalid_argument("the address of a manager is missing");
    let mut failure = EnrollError::Rejected(missing);
    for remote in remotes {
        let remote = with_default_port(remote);
        match request_certificate(&remote, token, issue).await {
            Ok(response) => return Ok((remote, response)),
            Err(rejected @ EnrollError::Rejected(_)) => return Err(rejected),
            Err(_) if matches!(failure, EnrollError::Leaderless(_)) => {}
            Err(other) => failure = other,
        }
    }
    Err(failure)
}

async fn request_certificate(
    remote: &str,
    token: &JoinToken,
    issue: &IssueCertificateRequest,
) -> Result<IssueCertificateResponse, EnrollError> {
    let root = fetch_root(remote, token).await.map_err(|error| match error {
        CaError::RootMismatch { .. } => {
            EnrollError::Rejected(Status::permission_denied(error.to_string()))
        }
        _ => EnrollError::Unreachable(Status::unavailable(error.to_string())),
    })?;
    let channel = anonymous_channel(remote, &root).await;
    let channel = channel.map_err(|error| EnrollError::Rejected(internal(error)))?;
    let mut client = NodeCaClient::new(channel);
    match timeout(ISSUE_TIMEOUT, client.issue_certificate(issue.clone())).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) if status.code() == Code::Unavailable => {
            Err(EnrollError::Leaderless(status))
        }
        Ok(Err(status)) => Err(EnrollError::Rejected(status)),
        Err(_) => {
            let message = format!("{remote}: no answer within {ISSUE_TIMEOUT:?}");
            Err(EnrollError::Leaderless(Status::unavailable(message)))
        }
    }
}

/// Changes the code: to the client, `Unavailable` means that this daemon does not answer.
impl From<EnrollError> for Status {
    fn from(failure: EnrollError) -> Self {
        match failure {
            EnrollError::Rejected(status) => status,
            EnrollError::Leaderless(status) => {
                let (message, cause) = (status.message(), ErrorReason::cause(&status));
                ErrorReason::NoLeader.status(Code::FailedPrecondition, message, &cause)
            }
            EnrollError::Unreachable(status) => Status::failed_precondition(format!(
                "{}: give the address of a running manager, as 'swarmctl join-token' prints it",
                status.message()
            )),
        }
    }
}

/// Adds the default port to a manager's address if it has none.
pub fn with_default_port(remote: &str) -> String {
    let remote = remote.trim();
    match remote.parse::<std::net::IpAddr>() {
        Ok(ip) => std::net::SocketAddr::new(ip, address::DEFAULT_PORT).to_string(),
        Err(_) if remote.contains(':') => remote.to_owned(),
        Err(_) => format!("{remote}:{}", address::DEFAULT_PORT),
    }
}

fn internal(error: impl std::fmt::Display) -> Status {
    Status::internal(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn appends_default_port() {
        assert_eq!(with_default_port("192.0.2.1"), "192.0.2.1:2377");
        assert_eq!(with_default_port("192.0.2.1:99"), "192.0.2.1:99");
        assert_eq!(with_default_port("host"), "host:2377");
        assert_eq!(with_default_port("2001:db8::1"), "[2001:db8::1]:2377");
    }

    #[test]
    fn distinguishes_no_leader_from_wrong_address() {
        let no_leader = || ErrorReason::NoLeader.status(Code::Unavailable, "no leader: m2", "m2");
        let status = Status::from(EnrollError::Leaderless(no_leader()));
        assert_eq!((status.code(), status.message()), (Code::FailedPrecondition, "no leader: m2"));
        assert_eq!(ErrorReason::from_status(&status), ErrorReason::NoLeader);
        let status = Status::from(EnrollError::Unreachable(Status::unavailable("refused")));
        assert!(status.message().contains("the address of a running manager"), "{status}");
    }
}
