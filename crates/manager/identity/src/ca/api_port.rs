//! Server certificates for a node's API, UI and metrics ports.
//!
//! Clients trust every name in these certificates. A worker therefore receives only names that the
//! managers have verified: its join hostname and its source address. It never receives a manager's
//! name or address.

use std::net::IpAddr;

use swarm_access::authorize::find_member;
use swarm_access::error::ApiError;
use swarm_api::id::Id;
use swarm_api::{Cluster, Node, NodeRole, name};
use swarm_controller::clock::Clock;
use swarm_raft_store::View;
use swarm_rpc::{IssueApiCertificateRequest, IssueApiCertificateResponse};

use super::signer::Signer;

/// Maximum number of names and addresses per certificate.
const MAX_NAMES: usize = 64;

/// Signs a certificate for node `node_id`, which connects from `remote_ip`. Disallowed names are
/// omitted.
pub fn issue(
    view: &View,
    node_id: &str,
    remote_ip: Option<IpAddr>,
    request: IssueApiCertificateRequest,
    clock: &Clock,
) -> Result<IssueApiCertificateResponse, ApiError> {
    let cluster = view.cluster().ok_or_else(ApiError::initializing)?;
    let node = find_member(view, Id::new(node_id))?;

    let allowed =
        request.names.into_iter().filter(|name| is_name_allowed(view, node, remote_ip, name));
    let names: Vec<String> = allowed.take(MAX_NAMES).collect();

    let time = clock.issue_time();
    let signer = Signer::new(cluster)?;
    let certificate_pem = signer.sign_for_api(&request.csr_der, node_id, names.clone(), time)?;
    Ok(IssueApiCertificateResponse { certificate_pem, names })
}

fn is_name_allowed(view: &View, node: &Node, remote_ip: Option<IpAddr>, name: &str) -> bool {
    let address = name.parse::<IpAddr>().ok().map(|address| address.to_canonical());
    if address.is_none() && name::validate_container_hostname(name).is_err() {
        return false;
    }

    let is_loopback = name == "localhost" || address.is_some_and(|address| address.is_loopback());
    // A manager holds the root CA key and could sign any name anyway.
    if node.role() == NodeRole::Manager || is_loopback {
        return true;
    }

    let is_verified = match address {
        Some(address) => remote_ip.is_some_and(|remote_ip| remote_ip.to_canonical() == address),
        None => node.verified_hostname() == Some(name),
    };
    let shared_names = view.cluster().map(Cluster::remote_access).unwrap_or_default().names;
    let mut managers = view.all::<Node>().filter(|other| other.role() == NodeRole::Manager);
    is_verified && !managers.any(|manager| is_reachable_at(manager, &shared_names, name, address))
}

/// Returns whether clients may use `name` to reach the manager. `address` is the parsed `name` if
/// it is an IP address. `shared_names` are the names of all managers.
fn is_reachable_at(
    manager: &Node,
    shared_names: &[String],
    name: &str,
    address: Option<IpAddr>,
) -> bool {
    let configured = manager.description.iter().flat_map(|d| &d.certificate_names);
    let mut names = configured.chain(shared_names).map(String::as_str).chain([manager.hostname()]);
    match address {
        Some(address) => {
            manager.has_address(address)
                || manager.endpoints().contains(&address)
                || names.any(|known_name| known_name.parse() == Ok(address))
        }
        None => names.any(|known_name| known_name.trim_end_matches('.').eq_ignore_ascii_case(name)),
    }
}
