//! `/swarm`: cluster membership of this node (init, join, leave) and cluster settings.

use std::time::Duration;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Json;
use swarm_api::{Cluster, Node};
use swarm_client::call;
use swarm_docker_types::cluster::spec::ClusterSpec;
use swarm_docker_types::cluster::{InitRequest, JoinRequest, Swarm, UnlockKey, swarm as to_json};
use swarm_docker_types::wire::Mirror;
use swarm_docker_types::wire::value::Sensitive;
use swarm_rpc::{
    GetClusterRequest, GetNodeRequest, GetUnlockKeyRequest, InfoRequest, LeaveRequest, LocalState,
    RotateRootCaRequest, UnlockRequest, UpdateClusterRequest,
};
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

use crate::api::Api;
use crate::error::{Error, Result};
use crate::fields::Fields;
use crate::query::Query;

/// Maximum wait for the node to become ready. This usually takes under a second, and clients should
/// not block much longer on a busy machine.
const READY_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum wait for a pending node to reach the managers. Covers several elections; a longer wait
/// indicates a lost quorum.
const ACTIVE_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval for polling the node.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

const ALREADY_IN_SWARM_MESSAGE: &str = "This node is already part of a swarm. Use \"docker swarm \
                                        leave\" to leave this swarm and join another one.";
const NOT_IN_SWARM_MESSAGE: &str = "This node is not part of a swarm";

async fn fetch_cluster(api: &Api) -> Result<Cluster> {
    Ok(call!(api, get_cluster, GetClusterRequest {})?.cluster.unwrap_or_default())
}

/// `GET /swarm`
pub async fn inspect(State(api): State<Api>) -> Result<Json<Swarm>> {
    Ok(Json(to_json(&fetch_cluster(&api).await?)))
}

/// Returns this node's local membership state.
async fn local_state(api: &Api) -> Result<LocalState> {
    Ok(api.client().node().info(InfoRequest {}).await?.into_inner().state())
}

fn unavailable(message: &str) -> Error {
    Error::new(StatusCode::SERVICE_UNAVAILABLE, message)
}

/// Maps errors caused by the node's current state to 503, as Docker does.
fn to_api_error(status: Status) -> Error {
    if status.code() == Code::FailedPrecondition {
        unavailable(status.message())
    } else {
        status.into()
    }
}

/// `POST /swarm/init`
pub async fn init(State(api): State<Api>, body: Fields) -> Result<Json<String>> {
    let mut request: InitRequest = body.decode()?;
    let mut changes = std::mem::take(&mut request.spec);
    if request.auto_lock_managers {
        changes.encryption_config.auto_lock_managers = Some(true);
    }
    let mut request = to_init_request(request)?;

    if local_state(&api).await? == LocalState::Inactive {
        request.force_new_cluster = false;
    } else if !request.force_new_cluster {
        return Err(unavailable(ALREADY_IN_SWARM_MESSAGE));
    }
    require_address("ListenAddr", &request.listen_addr)?;

    let is_new_swarm = !request.force_new_cluster;
    let response = api.client().node().init(request).await.map_err(to_api_error)?.into_inner();

    // This call waits until the new manager is serving requests.
    let cluster = fetch_cluster(&api).await?;
    if let Err(error) = apply_initial_settings(&api, cluster, changes).await {
        if is_new_swarm {
            // Undo the initialization, so that a failed request does not leave a swarm behind.
            let result = api.client().node().leave(LeaveRequest { force: true }).await;
            result.map_err(to_api_error)?;
        }
        return Err(error);
    }

    wait_until_active(&api, Instant::now() + ACTIVE_TIMEOUT).await;
    wait_until_ready(&api, &response.node_id).await?;
    Ok(Json(response.node_id))
}

fn to_init_request(body: InitRequest) -> Result<swarm_rpc::InitRequest> {
    Ok(swarm_rpc::InitRequest {
        listen_addr: body.listen_addr,
        advertise_addr: body.advertise_addr,
        data_path_addr: body.data_path_addr,
        data_path_port: body.data_path_port,
        default_addr_pool: body.default_addr_pool,
        subnet_size: body.subnet_size,
        availability: body.availability.into_api()?,
        force_new_cluster: body.force_new_cluster,
    })
}

fn to_join_request(body: JoinRequest) -> Result<swarm_rpc::JoinRequest> {
    Ok(swarm_rpc::JoinRequest {
        listen_addr: body.listen_addr,
        advertise_addr: body.advertise_addr,
        data_path_addr: body.data_path_addr,
        remote_addrs: body.remote_addrs,
        token: body.token.into_api()?,
        availability: body.availability.into_api()?,
    })
}

fn require_address(field: &str, address: &str) -> Result<()> {
    match address {
        "" => Err(Error::invalid(format!("invalid {field} \"\": invalid empty address"))),
        _ => Ok(()),
    }
}

/// Waits while the node is pending after the daemon has started. Docker serves its API only after
/// this wait, and clients take a response from `/_ping` or `/info` to mean that the node is usable.
pub async fn wait_for_startup(api: &Api) {
    wait_until_active(api, api.started_at() + ACTIVE_TIMEOUT).await;
}

/// Waits until the node has a session with the managers or is in no swarm, or until `deadline`.
async fn wait_until_active(api: &Api, deadline: Instant) {
    while Instant::now() < deadline && local_state(api).await == Ok(LocalState::Joining) {
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits for the first node to become ready, as Docker does. A timeout is not an error, because the
/// swarm already exists.
async fn wait_until_ready(api: &Api, node: &str) -> Result<()> {
    let deadline = Instant::now() + READY_TIMEOUT;
    while Instant::now() < deadline {
        let response = call!(api, get_node, GetNodeRequest { node: node.to_owned() })?;
        if response.node.as_ref().is_some_and(is_initialized) {
            break;
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Returns whether the node is ready and has its ingress address and WireGuard key. Each is stored
/// in a separate write, which would invalidate the node version that a client reads right after
/// `init`.
fn is_initialized(node: &Node) -> bool {
    let has_key =
        node.description.as_ref().is_some_and(|description| !description.tunnel_keys.is_empty());
    node.is_ready() && has_key && !node.attachments.is_empty()
}

/// Applies the requested settings to a new cluster.
async fn apply_initial_settings(api: &Api, cluster: Cluster, changes: ClusterSpec) -> Result<()> {
    if changes.has_signing_ca() {
        return Err(Error::unsupported(
            "initializing a swarm with a custom root CA (SigningCACert)",
        ));
    }

    let current = cluster.spec.unwrap_or_default();
    let mut spec = current.clone();
    changes.apply(&mut spec)?;
    if spec == current {
        return Ok(());
    }

    let version = cluster.meta.and_then(|meta| meta.version);
    let request = UpdateClusterRequest { version, spec: Some(spec), ..Default::default() };
    call!(api, update_cluster, request)?;
    Ok(())
}

/// `POST /swarm/join`
pub async fn join(State(api): State<Api>, body: Fields) -> Result<()> {
    let request = to_join_request(body.decode()?)?;
    if local_state(&api).await? != LocalState::Inactive {
        return Err(unavailable(ALREADY_IN_SWARM_MESSAGE));
    }

    require_address("ListenAddr", &request.listen_addr)?;
    if request.remote_addrs.is_empty() {
        return Err(Error::invalid("at least 1 RemoteAddr is required to join"));
    }
    for address in &request.remote_addrs {
        require_address("remoteAddr", address)?;
    }

    api.client().node().join(request).await.map_err(to_api_error)?;
    Ok(())
}

/// `POST /swarm/leave`
pub async fn leave(State(api): State<Api>, query: Query) -> Result<()> {
    if local_state(&api).await? == LocalState::Inactive {
        return Err(unavailable(NOT_IN_SWARM_MESSAGE));
    }

    let request = LeaveRequest { force: query.flag("force") };
    api.client().node().leave(request).await.map_err(to_api_error)?;
    Ok(())
}

/// `POST /swarm/update`
pub async fn update(State(api): State<Api>, query: Query, body: Fields) -> Result<()> {
    let mut version = query.object_version("swarm")?;
    let changes: ClusterSpec = body.decode()?;
    let mut spec = fetch_cluster(&api).await?.spec.unwrap_or_default();

    if changes.requests_ca_rotation(&spec) {
        let request = RotateRootCaRequest {
            version: Some(version),
            certificate_pem: changes.ca_config.signing_cert.clone(),
            key_pem: changes.ca_config.signing_key.0.clone(),
        };
        let rotated = call!(api, rotate_root_ca, request)?.cluster.unwrap_or_default();
        version = rotated.meta.and_then(|meta| meta.version).unwrap_or(version);
    }

    changes.apply(&mut spec)?;
    let request = UpdateClusterRequest {
        version: Some(version),
        spec: Some(spec),
        rotate_worker_token: query.flag("rotateWorkerToken"),
        rotate_manager_token: query.flag("rotateManagerToken"),
        rotate_unlock_key: query.flag("rotateManagerUnlockKey"),
        ..UpdateClusterRequest::default()
    };
    call!(api, update_cluster, request)?;
    Ok(())
}

/// `GET /swarm/unlockkey`
pub async fn get_unlock_key(State(api): State<Api>) -> Result<Json<UnlockKey>> {
    let key = call!(api, get_unlock_key, GetUnlockKeyRequest {})?.unlock_key;
    Ok(Json(UnlockKey { unlock_key: Sensitive(key) }))
}

/// `POST /swarm/unlock`
pub async fn unlock(State(api): State<Api>, body: Fields) -> Result<()> {
    let key = body.decode::<UnlockKey>()?.unlock_key.0;
    match local_state(&api).await? {
        LocalState::Locked => {}
        LocalState::Inactive => return Err(unavailable(NOT_IN_SWARM_MESSAGE)),
        _ => return Err(Error::new(StatusCode::CONFLICT, "swarm is not locked")),
    }

    api.client().node().unlock(UnlockRequest { key }).await.map_err(|status| {
        if status.code() == Code::PermissionDenied {
            Error::invalid(status.message())
        } else {
            to_api_error(status)
        }
    })?;

    wait_until_active(&api, Instant::now() + ACTIVE_TIMEOUT).await;
    Ok(())
}
