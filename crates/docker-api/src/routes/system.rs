//! System endpoints: `/_ping`, `/version`, `/info` and `/system/df`.

pub mod df;
pub mod info;
pub mod support;

use axum::extract::State;
use axum::http::{HeaderName, header};
use axum::response::{IntoResponse, Json, Response};
use swarm_api::NodeRole;
use swarm_api::service::constraint::normalize_arch;
use swarm_docker_types::system::{Component, PlatformName, Version};
use swarm_rpc::{InfoRequest, InfoResponse, LocalState};

use crate::api::Api;
use crate::version::{MAX_VERSION, MIN_VERSION, server_version};

/// Builder version advertised to clients (BuildKit). Clients without BuildKit support use the
/// classic builder.
const BUILDER_VERSION: &str = "2";

/// `GET /_ping`
pub async fn ping(State(api): State<Api>) -> Response {
    let membership = fetch_membership(&api).await;
    let state = match (membership.state_name(), is_manager(&membership)) {
        ("active", true) => "active/manager",
        ("active", false) => "active/worker",
        (state, _) => state,
    };

    let headers = [
        (HeaderName::from_static("builder-version"), BUILDER_VERSION),
        (HeaderName::from_static("swarm"), state),
        (header::CACHE_CONTROL, "no-cache, no-store, must-revalidate"),
        (header::PRAGMA, "no-cache"),
    ];
    (headers, "OK").into_response()
}

/// `OPTIONS` for any path. The response has no CORS headers, so browsers still block cross-origin
/// requests.
pub async fn options() {}

/// `GET /version`
pub async fn version(State(api): State<Api>) -> Json<Version> {
    let system = api.system_info();
    let mut version = Version {
        platform: PlatformName { name: "swarmd".into() },
        version: server_version(&system.version),
        api_version: MAX_VERSION.to_string(),
        min_api_version: MIN_VERSION.to_string(),
        os: "linux".into(),
        arch: normalize_arch(std::env::consts::ARCH).into(),
        kernel_version: system.kernel.clone(),
        ..Version::default()
    };

    let details = [
        ("ApiVersion", version.api_version.as_str()),
        ("Arch", &version.arch),
        ("BuildTime", ""),
        ("Experimental", if system.is_experimental { "true" } else { "false" }),
        ("GitCommit", ""),
        ("GoVersion", ""),
        ("KernelVersion", &version.kernel_version),
        ("MinAPIVersion", &version.min_api_version),
        ("Os", &version.os),
    ];
    let details = details.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    version.components = vec![
        Component { name: "Engine".into(), version: version.version.clone(), details },
        Component { name: "swarmd".into(), version: system.version.clone(), details: [].into() },
    ];

    Json(version)
}

/// Returns the node's cluster membership, or the inactive state if the daemon does not respond.
async fn fetch_membership(api: &Api) -> InfoResponse {
    super::swarm::wait_for_startup(api).await;
    let result = api.client().node().info(InfoRequest {}).await;
    result.map(tonic::Response::into_inner).unwrap_or_default()
}

/// Returns whether this node serves the control API, regardless of whether the cluster has a
/// leader.
fn is_manager(membership: &InfoResponse) -> bool {
    membership.state() == LocalState::InCluster && membership.role() == NodeRole::Manager
}
