//! Authorization matrix: every RPC against every kind of caller, through the production routes.

use http_body_util::{BodyExt, Full};
use prost::Message;
use swarm_access::authorize::{RequiredRole, required_role};
use swarm_api::ContainerSpec;
use swarm_api::time::UnixTime;
use swarm_ca::Caller;
use swarm_control::testing::stacks::{container, shop_with, web};
use swarm_rpc::control_client::ControlClient;
use tonic::body::Body;
use tonic::codegen::{Bytes, http};
use tonic::service::Routes;
use tonic::{Code, Request, Status};
use tower::ServiceExt;

use super::*;

/// Services that are served by the node instead of the manager.
const NODE_SERVICES: [&str; 10] = [
    "NodeControl",
    "NodeMigration",
    "NodeUpgrade",
    "Images",
    "Signatures",
    "Peer",
    "ManagerDiscovery",
    "NodeEngine",
    "VolumeData",
    "RegistryStorage",
];
/// A stream that is still open after this time is considered authorized.
const STREAM_TIMEOUT: Duration = Duration::from_millis(300);

/// Returns each kind of caller with the roles it satisfies. `identity` is the manager's
/// `NODE_ID/CLUSTER_ID`.
fn callers(identity: &str) -> Vec<(&'static str, Caller, &'static [RequiredRole])> {
    use RequiredRole::{Admins, Anyone, Nodes, Operators, RaftPeers, Viewers};
    let node = |id: &str, role, cluster: &str| Caller::Node {
        node_id: id.into(),
        role,
        cluster_id: cluster.into(),
    };
    let client = |id: &str| Caller::Client { client_id: id.into() };
    let (worker, manager) = (NodeRole::Worker, NodeRole::Manager);
    let manager_id = &identity[..identity.find('/').unwrap()];
    let cluster = &identity[manager_id.len() + 1..];
    vec![
        ("anonymous", Caller::Anonymous, &[Anyone]),
        ("local", Caller::Local, &[Anyone, Viewers, Operators, Admins]),
        ("viewer", client("viewer"), &[Anyone, Viewers]),
        ("operator", client("operator"), &[Anyone, Viewers, Operators]),
        ("admin", client("admin"), &[Anyone, Viewers, Operators, Admins]),
        ("removed client", client("revoked"), &[Anyone]),
        ("worker", node("w", worker, cluster), &[Anyone, Nodes]),
        (
            "manager",
            node(manager_id, manager, cluster),
            &[Anyone, Nodes, Viewers, Operators, Admins, RaftPeers],
        ),
        ("demoted manager", node("demoted", manager, cluster), &[Anyone, Nodes]),
        ("removed worker", node("removed", worker, cluster), &[Anyone]),
        ("removed manager", node("removed", manager, cluster), &[Anyone]),
        ("unknown worker", node("unknown", worker, cluster), &[Anyone]),
        // A lagging replica must accept entries from a leader that is not in its store yet.
        ("unknown manager", node("unknown", manager, cluster), &[Anyone, RaftPeers]),
        ("foreign worker", node("w", worker, "c9"), &[Anyone]),
        ("foreign manager", node(manager_id, manager, "c9"), &[Anyone]),
    ]
}

/// Adds a worker, a demoted manager, a removed node and a client for each role.
async fn add_callers(manager: &Manager) {
    let store = manager.store();
    let result = store.transact(UnixTime::EPOCH, |tx| {
        tx.create(Node { id: "w".into(), ..Node::default() })?;
        tx.create(Node { id: "demoted".into(), was_manager: true, ..Node::default() })?;
        let mut cluster = tx.view().cluster().cloned().unwrap();
        let removed = RemovedNode { node_id: "removed".into(), ..RemovedNode::default() };
        cluster.removed_nodes.push(removed);
        tx.update(cluster)?;

        [ClientRole::Viewer, ClientRole::Operator, ClientRole::Admin].into_iter().try_for_each(
            |role| {
                tx.put_client(ApiClient {
                    id: role.as_str().into(),
                    name: role.as_str().into(),
                    role: role.into(),
                    ..ApiClient::default()
                })
            },
        )
    });
    result.await.unwrap();
}

/// Sends an empty message to `path`. Returns the status, or `None` if the stream remains open.
pub(super) async fn call(routes: &Routes, path: &str, caller: &Caller) -> Option<Status> {
    send(routes, path, caller, &[]).await.0
}

/// Sends an encoded message to `path`. Returns the status as [`call`] does, and the response body.
async fn send(
    routes: &Routes,
    path: &str,
    caller: &Caller,
    message: &[u8],
) -> (Option<Status>, Vec<u8>) {
    // A gRPC frame starts with a compression flag and the length of its message.
    let mut frame = vec![0u8];
    frame.extend(u32::try_from(message.len()).unwrap().to_be_bytes());
    frame.extend(message);

    let mut request = http::Request::post(format!("http://manager{path}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(Body::new(Full::new(Bytes::from(frame))))
        .unwrap();
    request.extensions_mut().insert(caller.clone());
    let response = routes.clone().oneshot(request).await.unwrap();
    if let Some(status) = Status::from_header_map(response.headers()) {
        return (Some(status), Vec::new());
    }

    let mut body = response.into_body();
    let mut received = Vec::new();
    while let Ok(Some(frame)) = tokio::time::timeout(STREAM_TIMEOUT, body.frame()).await {
        let frame = match frame {
            Ok(frame) => frame,
            Err(status) => return (Some(status), received),
        };
        if let Some(trailers) = frame.trailers_ref() {
            return (Status::from_header_map(trailers), received);
        }
        received.extend_from_slice(frame.data_ref().unwrap());
    }
    (None, received)
}

/// Returns the authorization error, or `None` if the caller was authorized, regardless of the RPC's
/// result.
fn denial_message(path: &str, status: Option<Status>) -> Option<String> {
    let status = status?;
    // These handlers perform additional permission checks.
    let methods = ["/IssueCertificate", "/RecoverCertificate"];
    let denied_by_handler = methods.iter().any(|call| path.ends_with(call))
        || status.message().starts_with("only the controller of stack")
        // The empty request names no stack, so it is in the scope of no operator.
        || status.message().starts_with("stack  is out of scope")
        || status.message().starts_with("the logs of all services are out of scope")
        || status.message().ends_with("is not a manager of this swarm: promote it first");
    let denied_by_handler = denied_by_handler && status.code() == Code::PermissionDenied;
    let denied = matches!(status.code(), Code::PermissionDenied | Code::Unauthenticated);
    (denied && !denied_by_handler).then(|| status.message().to_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_rpc_has_and_enforces_authorization_rule() {
    let first = TestManager::start().await;
    add_callers(&first.manager).await;
    let routes = first.manager.routes();
    let identity = first.credentials.identity();
    let callers = callers(&format!("{}/{}", identity.node_id, identity.cluster_id));
    let rpcs = swarm_rpc::schema::methods();
    assert!(rpcs.len() > 50);
    let mut failures = Vec::new();
    for rpc in rpcs {
        let required = rpc.role;
        for (kind, caller, satisfied_roles) in &callers {
            let status = call(&routes, rpc.path, caller).await;
            if NODE_SERVICES.contains(&rpc.service) {
                let served = status.as_ref().is_none_or(|s| s.code() != Code::Unimplemented);
                if served {
                    failures.push(format!("{} is served by a manager: {status:?}", rpc.path));
                }
                continue;
            }
            let denied = denial_message(rpc.path, status);
            if denied.is_none() != satisfied_roles.contains(&required) {
                failures.push(format!(
                    "{} requires {required:?}, called by {kind}: {denied:?}",
                    rpc.path
                ));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    first.stop().await;
}

const MARKER: &str = "hunter2marker";

/// Deploys two revisions of the stack `shop`, with [`MARKER`] in every setting that can hold a
/// password.
async fn plant_secrets(manager: &Manager) {
    for revision in 1..=2 {
        let password = format!("{MARKER}{revision}");
        let mut stack = shop_with(|stack| plant_in_container(container(web(stack)), &password));
        stack.secrets[0].spec.as_mut().unwrap().data = password.clone().into();
        stack.configs[0].spec.as_mut().unwrap().data = password.clone().into();
        stack.sources[0].text = format!("# {password}");

        let mut route = swarm_spec::route::parse("shop.test:80").unwrap();
        let headers = &mut route.middleware.get_or_insert_default().request_headers;
        headers.insert("Authorization".into(), password);
        web(&mut stack).routes.push(route);

        let message = ApplyStackRequest { spec: Some(stack), ..Default::default() };
        let mut request = Request::new(message);
        request.extensions_mut().insert(Caller::Local);
        ControlClient::new(manager.routes()).apply_stack(request).await.unwrap();
    }
}

/// Makes the stack `shop` follow a repository whose messages quote [`MARKER`].
async fn plant_in_sync(manager: &Manager) {
    let error = SyncError { message: MARKER.into(), ..SyncError::default() };
    let status = FollowStatus {
        state: SyncState::Retrying.into(),
        failure: Some(error.clone()),
        outage: Some(error),
        warnings: vec![MARKER.into()],
        ..FollowStatus::default()
    };
    let follow = Some(StackFollow { status: Some(status), ..StackFollow::default() });

    let store = manager.store();
    let result = store.transact(UnixTime::EPOCH, |tx| {
        let stack = tx.view().by_name::<Stack>("shop").cloned().unwrap();
        tx.update(Stack { follow: follow.clone(), ..stack })
    });
    result.await.unwrap();
}

fn plant_in_container(container: &mut ContainerSpec, password: &str) {
    let command = vec!["login".to_owned(), password.to_owned()];
    container.env.push(format!("PASSWORD={password}"));
    container.command.clone_from(&command);
    container.args.clone_from(&command);
    container.healthcheck.get_or_insert_default().test = vec!["CMD-SHELL".into(), password.into()];

    let hook = swarm_api::Hook { command, env: container.env.clone(), ..Default::default() };
    container.post_start.push(hook.clone());
    container.pre_stop.push(hook);

    let share = "src=shop_data,target=/data,volume-opt=type=nfs,volume-opt=device=:/data";
    let options = format!("{share},volume-opt=o=password={MARKER}");
    container.mounts.push(swarm_spec::mount::parse_csv(&options).unwrap());
}

/// Returns the RPCs that show [`MARKER`] to `client`, among those that require one of `roles`.
async fn rpcs_with_marker(
    routes: &Routes,
    client: &str,
    roles: &[RequiredRole],
) -> Vec<&'static str> {
    let caller = Caller::Client { client_id: client.into() };
    let mut paths = Vec::new();
    for rpc in swarm_rpc::schema::methods() {
        if !roles.contains(&rpc.role) {
            continue;
        }

        // Most requests name their object in field 1, which is how a `String` is encoded.
        for name in ["", "shop", "shop_web", "shop_key", "shop_conf", "shop_data"] {
            let message = name.to_owned().encode_to_vec();
            let (status, body) = send(routes, rpc.path, &caller, &message).await;
            let text = format!("{status:?} {}", String::from_utf8_lossy(&body));
            if text.contains(MARKER) {
                paths.push(rpc.path);
            }
        }
    }
    paths
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_rpc_shows_the_secrets_of_a_stack_to_a_viewer_or_another_operator() {
    use RequiredRole::{Anyone, Operators, Viewers};
    let first = TestManager::start().await;
    add_callers(&first.manager).await;
    plant_secrets(&first.manager).await;
    plant_in_sync(&first.manager).await;
    let routes = first.manager.routes();

    // An admin sees the values, so the requests do reach the planted objects.
    let shown = rpcs_with_marker(&routes, "admin", &[Viewers]).await;
    for method in
        ["/GetService", "/GetConfig", "/GetStack", "/ListStacks", "/DiffStack", "/ListRoutes"]
    {
        assert!(shown.iter().any(|path| path.ends_with(method)), "{method}: {shown:?}");
    }

    for client in ["viewer", "operator"] {
        let shown = rpcs_with_marker(&routes, client, &[Anyone, Viewers, Operators]).await;
        assert!(shown.is_empty(), "{client}: {shown:?}");
    }
    first.stop().await;
}

#[test]
fn unknown_rpcs_have_no_authorization_rule() {
    for path in [
        "/swarm.v1.Secrets/GetSecretData",
        "/swarm.v1.Clusters/RemoveCluster2",
        "/swarm.v1.NodeCa/Sign",
        "/swarm.v2.Clusters/GetCluster",
        "/swarm.v1.Nothing/Get",
        "",
        "/",
    ] {
        assert_eq!(required_role(path), None, "{path}");
    }
}
