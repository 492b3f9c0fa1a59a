//! Obtains the first certificate of a joining node. Tries each specified manager until one issues
//! it, and waits if the cluster has no leader.

use std::time::{Duration, SystemTime};

use futures::{StreamExt, stream};
use swarm_api::NodeAvailability;
use swarm_ca::{
    CaError, Connection, Credentials, Identity, JoinToken, anonymous_channel, fetch_root, new_csr,
};
use swarm_rpc::node_ca_client::NodeCaClient;
use swarm_rpc::raft_membership_client::RaftMembershipClient;
use swarm_rpc::{
    CancelJoinRequest, ErrorReason, IssueCertificateRequest, IssueCertificateResponse, JoinRequest,
    RaftJoinRequest,
};
use tokio::net::TcpListener;
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::address;
use crate::address::host::HostAddresses;
use crate::host::Host;
use crate::membership::public_address;
use crate::state::settings::Settings;

/// Timeout for a certificate request, after which the next manager is tried.
const ISSUE_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum time to retry while the managers have no leader. Short enough to report the cause before
/// the client times out.
const LEADER_TIMEOUT: Duration = Duration::from_secs(15);
/// Delay between rounds of requests to all managers.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Maximum number of concurrent handshakes while the leader checks this node's address.
const MAX_HANDSHAKES: usize = 16;

/// Result of enrolling a node.
pub struct Enrollment {
    pub identity: Identity,
    /// Address of the manager that issued the certificate.
    pub manager_addr: String,
    pub data_path_port: u16,
}

/// Reason that a manager did not issue a certificate.
enum EnrollError {
    /// No manager is reachable at the address.
    Unreachable { status: Status, port: u16 },
    /// The manager has no leader, or the leader did not respond in time.
    Leaderless(Status),
    /// The request was rejected, and other managers would also reject it.
    Rejected(Status),
}

/// Obtains a certificate from the first manager that issues one.
pub async fn enroll(
    host: &Host,
    request: &JoinRequest,
    token: &JoinToken,
) -> Result<Enrollment, Status> {
    // Use one key for all attempts, so that the managers recognize retries from the same node.
    let (key, csr_der) = new_csr().map_err(internal_error)?;
    let issue_request = IssueCertificateRequest {
        csr_der,
        token: token.to_string(),
        availability: NodeAvailability::try_from(request.availability).unwrap_or_default().into(),
        hostname: host.args.node_name(),
        version: swarm_api::cluster::version::binary().into(),
    };

    let deadline = Instant::now() + LEADER_TIMEOUT;
    let (manager_addr, response) = loop {
        match try_managers(&request.remote_addrs, token, &issue_request).await {
            Ok(issued) => break issued,
            Err(EnrollError::Leaderless(status)) if Instant::now() < deadline => {
                tracing::debug!(
                    reason = status.message(),
                    "managers cannot admit this node yet; retrying"
                );
                sleep(RETRY_DELAY).await;
            }
            Err(failure) => return Err(failure.into()),
        }
    };

    // All nodes of a cluster use the same port for overlay traffic.
    let data_path_port = match u16::try_from(response.data_path_port) {
        Ok(port) if port > 0 => port,
        _ => return Err(internal_error("the manager response has no data path port")),
    };

    let identity = Identity::new(response.certificate_pem, key, response.root_ca_pem)
        .map_err(internal_error)?
        .with_received_at(SystemTime::now());
    Ok(Enrollment { identity, manager_addr, data_path_port })
}

/// Returns `settings` with an advertised address at which the leader reaches `listener`. If none was
/// requested and the local one does not work, that is the address from which this node connects.
///
/// A new manager calls this before it registers, because its join can be canceled only until then.
pub async fn with_reachable_address(
    identity: &Identity,
    manager_addr: &str,
    settings: Settings,
    listener: TcpListener,
) -> Result<Settings, Status> {
    let credentials = Credentials::new(identity.clone());
    let channel = credentials.manager_channel(manager_addr).map_err(internal_error)?;

    let first = check_address(&credentials, channel.clone(), &settings.advertise_addr, &listener);
    let Err(error) = first.await else { return Ok(settings) };
    if !settings.requested.advertise.is_empty() {
        return Err(error);
    }

    // Without NAT, the source address is a local one, and the cause is a firewall.
    let host = HostAddresses::read(&[]);
    let source = public_address::observe(channel.clone(), None).await.map(|seen| seen.source);
    let Some(public) = source.filter(|source| host.interface_of(*source).is_none()) else {
        return Err(error);
    };

    let learned = Settings { learned_addr: Some(public), ..settings };
    let learned = address::node::resolve(&learned, &host).map_err(internal_error)?;
    check_address(&credentials, channel, &learned.advertise_addr, &listener).await?;
    Ok(learned)
}

/// Has the leader connect to `advertise_addr`, which must lead to `listener`.
///
/// Fails only if the leader reports that it cannot connect. Without an answer, the join continues,
/// and retries until it reaches a leader.
async fn check_address(
    credentials: &Credentials,
    channel: Channel,
    advertise_addr: &str,
    listener: &TcpListener,
) -> Result<(), Status> {
    let mut client = RaftMembershipClient::new(channel);
    let request = RaftJoinRequest { addr: advertise_addr.to_owned(), raft_id: 0, check_only: true };

    tokio::select! {
        response = timeout(ISSUE_TIMEOUT, client.join(request)) => match response {
            Ok(Err(status)) if status.code() == Code::FailedPrecondition => {
                Err(Status::failed_precondition(status.message()))
            }
            _ => Ok(()),
        },
        () = answer_handshakes(listener, credentials) => Ok(()),
    }
}

/// Proves this node's identity to each client, and closes the connection. Returns if the listener
/// fails.
async fn answer_handshakes(listener: &TcpListener, credentials: &Credentials) {
    let clients = stream::unfold((), move |()| async move {
        let (tcp, _) = listener.accept().await.ok()?;
        Some((tcp, ()))
    });
    let answer = move |tcp| async move { drop(Connection::accept(credentials, tcp).await) };
    clients.for_each_concurrent(MAX_HANDSHAKES, answer).await;
}

/// Removes the node of a join that has failed with `error` from the cluster, where it would keep
/// its hostname. Returns `error`, with the remedy if the node remains.
pub async fn cancel(identity: Identity, managers: &[String], error: Status) -> Status {
    let request = CancelJoinRequest { node_id: identity.node_id.clone() };
    let credentials = Credentials::new(identity);

    for manager in managers {
        let Ok(channel) = credentials.manager_channel(manager) else { continue };
        let mut client = NodeCaClient::new(channel);
        if let Ok(Ok(_)) = timeout(ISSUE_TIMEOUT, client.cancel_join(request.clone())).await {
            return error;
        }
    }

    let message = format!(
        "{}; the cluster still lists this attempt as node {}: remove it with 'swarmctl node rm'",
        error.message(),
        request.node_id
    );
    Status::new(error.code(), message)
}

/// Tries each manager in order. A leaderless failure takes precedence over an unreachable manager.
async fn try_managers(
    remotes: &[String],
    token: &JoinToken,
    issue_request: &IssueCertificateRequest,
) -> Result<(String, IssueCertificateResponse), EnrollError> {
    let missing = Status::invalid_argument("at least one manager address is required");
    let mut failure = EnrollError::Rejected(missing);

    for remote in remotes {
        let remote = with_default_port(remote);
        match request_certificate(&remote, token, issue_request).await {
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
    issue_request: &IssueCertificateRequest,
) -> Result<IssueCertificateResponse, EnrollError> {
    let root = fetch_root(remote, token).await.map_err(|error| match error {
        CaError::RootMismatch { .. } => {
            EnrollError::Rejected(Status::permission_denied(error.to_string()))
        }
        _ => {
            let port = remote.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
            let status = Status::unavailable(error.to_string());
            EnrollError::Unreachable { status, port: port.unwrap_or(address::DEFAULT_PORT) }
        }
    })?;

    let channel = anonymous_channel(remote, &root)
        .await
        .map_err(|error| EnrollError::Rejected(internal_error(error)))?;

    let mut client = NodeCaClient::new(channel);
    match timeout(ISSUE_TIMEOUT, client.issue_certificate(issue_request.clone())).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) if status.code() == Code::Unavailable => {
            Err(EnrollError::Leaderless(status))
        }
        Ok(Err(status)) => Err(EnrollError::Rejected(status)),
        Err(_) => {
            let message = format!("{remote}: no response within {ISSUE_TIMEOUT:?}");
            Err(EnrollError::Leaderless(Status::unavailable(message)))
        }
    }
}

/// Replaces the `Unavailable` code, which the client would interpret as this daemon being
/// unreachable.
impl From<EnrollError> for Status {
    fn from(failure: EnrollError) -> Self {
        match failure {
            EnrollError::Rejected(status) => status,
            EnrollError::Leaderless(status) => {
                let cause = ErrorReason::cause(&status);
                ErrorReason::NoLeader.status(Code::FailedPrecondition, status.message(), &cause)
            }
            EnrollError::Unreachable { status, port } => Status::failed_precondition(format!(
                "{}: specify the address of a running manager, as printed by 'swarmctl \
                 cluster join-token'. If that host has a firewall, open the port there with {}",
                status.message(),
                swarm_api::network::firewall::open_port_hint(port)
            )),
        }
    }
}

/// Appends the default port to a manager address that has no port.
pub fn with_default_port(remote: &str) -> String {
    let remote = remote.trim();
    match remote.parse::<std::net::IpAddr>() {
        Ok(ip) => std::net::SocketAddr::new(ip, address::DEFAULT_PORT).to_string(),
        Err(_) if remote.contains(':') => remote.to_owned(),
        Err(_) => format!("{remote}:{}", address::DEFAULT_PORT),
    }
}

fn internal_error(error: impl std::fmt::Display) -> Status {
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
        let status = Status::unavailable("refused");
        let status = Status::from(EnrollError::Unreachable { status, port: 2400 });
        assert!(status.message().contains("ufw allow 2400/tcp"), "{status}");
        assert!(status.message().contains("the address of a running manager"), "{status}");
    }
}
