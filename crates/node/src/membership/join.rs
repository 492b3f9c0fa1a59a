//! Implements `init`, which creates a cluster, and `join`, which joins one. A failed attempt leaves
//! no state behind.

use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use swarm_api::{NodeRole, id};
use swarm_ca::{CaError, Identity, JoinToken, Root, new_csr};
use swarm_manager::{ClusterSeed, Mode};
use swarm_rpc::{InitRequest, JoinRequest};
use swarm_spec::data_path;
use tokio::time::timeout;
use tonic::Status;

use crate::address;
use crate::address::host::{HostAddresses, lookup_all};
use crate::host::{Host, NO_CLUSTER};
use crate::membership::enrollment::{
    self, Enrollment, enroll, with_default_port, with_reachable_address,
};
use crate::membership::member::bind_cluster_port;
use crate::membership::{Member, Membership};
use crate::recover::force;
use crate::state::settings::{RequestedAddresses, Settings};

/// Validity of the first manager's certificate: the cluster default of 90 days.
const CERTIFICATE_VALIDITY: Duration = Duration::from_secs(90 * 24 * 3600);
/// Timeout for the node to become ready after `join`. Matches Docker.
const JOIN_TIMEOUT: Duration = Duration::from_secs(20);
const ALREADY_IN_SWARM: &str = "This node is already part of a swarm. \
                                Use \"swarmctl cluster leave\" to \
                                leave this swarm and join another one.";
const JOIN_TIMED_OUT: &str = "Timeout was reached before node joined. The attempt to join the \
                              swarm will continue in the background. Use the \"swarmctl info\" \
                              command to see the current swarm status of your node.";

impl Membership {
    /// Creates a cluster with this node as its first manager. Returns the node ID.
    pub async fn init(&self, request: InitRequest) -> Result<String, Status> {
        let mut current_member = self.member.lock().await;
        self.ensure_unlocked()?;

        if request.force_new_cluster {
            return self.force_new_cluster(&mut current_member, request).await;
        }
        if current_member.is_some() {
            return Err(Status::failed_precondition(ALREADY_IN_SWARM));
        }
        validate_pools(&request)?;

        let availability = request.availability();
        let requested = RequestedAddresses {
            listen: request.listen_addr,
            advertise: request.advertise_addr,
            data_path: request.data_path_addr,
        };
        let mut settings = new_settings(&self.host, requested, request.data_path_port, &[]).await?;
        settings.managers = vec![settings.advertise_addr.clone()];

        let cluster_id = id::random_id();
        let node_id = id::random_id();
        let (root, identity) = first_identity(&cluster_id, &node_id).map_err(internal_error)?;
        let seed = ClusterSeed {
            root,
            cluster_id,
            node_id: node_id.clone(),
            hostname: self.host.args.node_name(),
            availability,
            default_addr_pool: request.default_addr_pool,
            subnet_size: request.subnet_size,
            data_path_port: settings.data_path_port.into(),
        };

        let mode = Some(Mode::Bootstrap(Box::new(seed)));
        *current_member = Some(self.start_member(identity, settings, mode).await?);
        Ok(node_id)
    }

    /// Creates a single-manager cluster from this manager's state. Containers keep running.
    async fn force_new_cluster(
        &self,
        current_member: &mut Option<Member>,
        request: InitRequest,
    ) -> Result<String, Status> {
        let Some(member) = current_member.take() else {
            let message = "cannot force a new cluster: this node is not part of a cluster";
            return Err(Status::failed_precondition(message));
        };
        let identity = member.identity();
        if identity.role != NodeRole::Manager {
            *current_member = Some(member);
            return Err(Status::failed_precondition(force::NOT_A_MANAGER));
        }

        // The member must release the Raft store before it can be rewritten.
        member.stop().await;
        drop(member);

        let addresses = force::AddressOverrides {
            listen: non_empty(request.listen_addr),
            advertise: non_empty(request.advertise_addr),
        };

        let state = self.host.state_dir.clone();
        let result = tokio::task::spawn_blocking(move || force::run(&state, &addresses)).await;

        // Reload even after a failure, so that the node resumes its previous membership.
        *current_member = Some(self.reload().await.map_err(failed_precondition)?);
        result.map_err(internal_error)?.map_err(failed_precondition)?;
        Ok(identity.node_id.clone())
    }

    /// Joins the cluster of one of the remote managers. Returns the node ID and role.
    pub async fn join(&self, request: JoinRequest) -> Result<(String, NodeRole), Status> {
        let mut current_member = self.member.lock().await;
        self.ensure_unlocked()?;
        if current_member.is_some() {
            return Err(Status::failed_precondition(ALREADY_IN_SWARM));
        }

        if request.token.is_empty() {
            return Err(Status::invalid_argument(
                "a valid join token is necessary to join this cluster",
            ));
        }
        let token = request.token.parse::<JoinToken>().map_err(invalid_argument)?;

        let requested = RequestedAddresses {
            listen: request.listen_addr.clone(),
            advertise: request.advertise_addr.clone(),
            data_path: request.data_path_addr.clone(),
        };
        let remotes: Vec<String> =
            request.remote_addrs.iter().map(|remote| with_default_port(remote)).collect();
        let mut settings =
            new_settings(&self.host, requested, 0, &lookup_all(&remotes).await).await?;

        // Check the address before contacting a manager, so that a bind failure does not leave a
        // stale node in the cluster.
        let listener = bind_cluster_port(&settings).await.map_err(failed_precondition)?;

        let enrollment = enroll(&self.host, &request, &token).await?;
        let Enrollment { identity, manager_addr, data_path_port } = enrollment;

        // Both branches release the port, because `start_member` binds it again.
        if identity.role == NodeRole::Manager {
            settings =
                match with_reachable_address(&identity, &manager_addr, settings, listener).await {
                    Ok(settings) => settings,
                    Err(error) => {
                        return Err(enrollment::cancel(identity, &[manager_addr], error).await);
                    }
                };
        } else {
            drop(listener);
        }

        settings.join_addrs = vec![manager_addr.clone()];
        settings.managers = vec![manager_addr];
        settings.data_path_port = data_path_port;

        let node_id = identity.node_id.clone();
        let role = identity.role;
        let mode = match role {
            NodeRole::Manager => Some(Mode::Join { manager_addrs: settings.managers.clone() }),
            NodeRole::Worker => None,
        };
        let managers = settings.managers.clone();
        let member = match self.start_member(identity.clone(), settings, mode).await {
            Ok(member) => member,
            Err(error) => return Err(enrollment::cancel(identity, &managers, error).await),
        };
        *current_member = Some(member.clone());

        // Release the lock first, so that other calls need not wait until the node is ready.
        drop(current_member);
        if timeout(JOIN_TIMEOUT, wait_ready(&member)).await != Ok(true) {
            return Err(Status::failed_precondition(JOIN_TIMED_OUT));
        }

        drop(member);
        if role == NodeRole::Manager {
            self.wait_for_peers().await?;
        }
        Ok((node_id, role))
    }

    /// Saves the identity and the settings and starts the member. Deletes both on failure.
    async fn start_member(
        &self,
        identity: Identity,
        settings: Settings,
        mode: Option<Mode>,
    ) -> Result<Member, Status> {
        let host = &self.host;
        let startup = async {
            let listener = bind_cluster_port(&settings).await?;
            host.state_dir.save_identity(&identity)?;
            host.state_dir.save_settings(&settings)?;
            Member::start(host, identity, settings, listener, mode).await
        };

        match startup.await {
            Ok(member) => Ok(member),
            Err(error) => {
                if let Err(error) = host.state_dir.wipe() {
                    tracing::error!(%error, "failed to clean up after a failed init or join");
                }
                host.manager_routes.reject_with(NO_CLUSTER);
                Err(Status::internal(format!("{error:#}")))
            }
        }
    }
}

/// Waits for the first session message and, on a manager, until the manager is ready. Returns
/// `false` if the agent has stopped or the manager is not ready in time.
async fn wait_ready(member: &Member) -> bool {
    let has_session = member.session().wait_for(|state| state.message.is_some()).await.is_ok();
    match member.manager().await {
        Some(manager) => has_session && manager.wait_until_ready(JOIN_TIMEOUT).await.is_ok(),
        None => has_session,
    }
}

/// Generates the root CA of a new cluster, and the identity of its first manager.
fn first_identity(cluster_id: &str, node_id: &str) -> Result<(Root, Identity), CaError> {
    let now = SystemTime::now();
    let root = Root::generate(cluster_id, now)?;
    let (key, csr) = new_csr()?;

    let pem = root.issue_node_cert(
        &csr,
        node_id,
        NodeRole::Manager,
        cluster_id,
        CERTIFICATE_VALIDITY,
        now,
    )?;
    let identity = Identity::new(pem, key, root.certificate_pem().to_owned())?;
    Ok((root, identity))
}

/// Builds the settings of a new member, using the daemon's flags for unspecified addresses. Port 0
/// selects the default. Without any address, the route to one of `managers` determines it.
/// Without a cluster port, a free one is chosen and saved like a requested one.
async fn new_settings(
    host: &Host,
    requested: RequestedAddresses,
    data_path_port: u32,
    managers: &[IpAddr],
) -> Result<Settings, Status> {
    let flags = RequestedAddresses::from_args(&host.args);
    let is_port_chosen = address::port::is_chosen(&requested, &flags);
    let mut unresolved = Settings {
        data_path_port: data_path::resolve_port(data_path_port).map_err(invalid_argument)?,
        requested: requested.with_fallback(&flags),
        flags,
        ..Settings::default()
    };

    let addresses = HostAddresses::read(managers);
    if !is_port_chosen {
        let listen = &mut unresolved.requested.listen;
        let default = address::parse(listen, &addresses.assigned).map_err(invalid_argument)?;
        let port = address::port::choose(default.ip()).await;
        if port != default.port() {
            *listen = address::port::with_port(listen, port);
        }
    }
    address::node::resolve(&unresolved, &addresses).map_err(invalid_argument)
}

/// Checks the default address pools and the subnet size. A size of 0 selects the default.
fn validate_pools(request: &InitRequest) -> Result<(), Status> {
    let size = request.subnet_size;
    if size > 29 {
        let message = format!("subnet size is out of range: {size}, expected at most 29");
        return Err(Status::invalid_argument(message));
    }

    for pool in &request.default_addr_pool {
        let Ok(subnet) = pool.parse::<ipnet::IpNet>() else {
            return Err(invalid_pool(pool, "expected a subnet such as 10.20.0.0/16"));
        };
        if subnet.addr() != subnet.network() {
            return Err(invalid_pool(pool, &format!("did you mean {}", subnet.trunc())));
        }

        match subnet {
            ipnet::IpNet::V6(net) if net.prefix_len() > 64 => {
                return Err(invalid_pool(
                    pool,
                    "an IPv6 pool must be large enough for /64 subnets",
                ));
            }
            ipnet::IpNet::V4(net) if size != 0 && size < u32::from(net.prefix_len()) => {
                let message =
                    format!("invalid CIDR: \"{pool}\". Subnet size {size} is too small for pool");
                return Err(Status::invalid_argument(message));
            }
            _ => {}
        }
    }
    Ok(())
}

fn invalid_pool(pool: &str, reason: &str) -> Status {
    Status::invalid_argument(format!("invalid address pool \"{pool}\": {reason}"))
}

fn non_empty(value: String) -> Option<String> {
    if value.is_empty() { None } else { Some(value) }
}

fn invalid_argument(error: impl std::fmt::Display) -> Status {
    Status::invalid_argument(error.to_string())
}

fn failed_precondition(error: anyhow::Error) -> Status {
    Status::failed_precondition(format!("{error:#}"))
}

fn internal_error(error: impl std::fmt::Display) -> Status {
    Status::internal(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_invalid_address_pools() {
        let request = |pool: &str, subnet_size| InitRequest {
            default_addr_pool: vec![pool.into()],
            subnet_size,
            ..InitRequest::default()
        };
        assert!(validate_pools(&request("10.20.0.0/16", 24)).is_ok());
        assert!(validate_pools(&request("10.20.0.0/24", 20)).is_err());
        assert!(validate_pools(&request("10.20.0.0/16", 30)).is_err());
        assert!(validate_pools(&request("nonsense", 24)).is_err());
        assert!(validate_pools(&request("10.20.0.1/16", 24)).is_err());
        assert!(validate_pools(&request("fd00:1::/48", 24)).is_ok());
        assert!(validate_pools(&request("fd00:1::/96", 24)).is_err());
    }
}
