//! Fixtures for tests that call handlers directly, on a store without Raft.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "test code")]

pub mod stacks;
pub mod volumes;

use std::time::{Duration, SystemTime};

use swarm_access::error::ApiError;
use swarm_access::managers::Managers;
use swarm_api::cluster::version::MinorVersion;
use swarm_api::time::UnixTime;
use swarm_controller::clock::Clock;
use swarm_raft_store::{Store, StoreError};
use swarm_rpc::prelude::*;
use swarm_rpc::request_id;
use tonic::Request;

use crate::{ControlContext, network, policy, secret, service};

/// Returns a context for a swarm with a cluster object and an ingress network. Its feature gates
/// are open, and it accepts the settings of all features, but has none of their write checks.
pub async fn test_context() -> ControlContext {
    let store = Store::standalone();
    let named = |name: &str| Some(Annotations { name: name.into(), ..Annotations::default() });

    let cluster = Cluster {
        id: "c1".into(),
        spec: Some(ClusterSpec { annotations: named("default"), ..ClusterSpec::default() }),
        root_ca: Some(RootCa { key_pem: "hidden".into(), ..RootCa::default() }),
        cluster_version: MinorVersion::of_binary().to_string(),
        ..Cluster::default()
    };

    let spec = NetworkSpec { annotations: named("ingress"), ingress: true, ..Default::default() };
    let ingress = Network { id: "in".into(), spec: Some(spec), ..Network::default() };

    store
        .transact(UnixTime::EPOCH, |tx| {
            tx.create(cluster.clone())?;
            tx.create(ingress.clone())?;
            Ok::<_, StoreError>(())
        })
        .await
        .unwrap();
    let clock = Clock::new(|| SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000));

    let mut context = ControlContext::new(store, Managers::Standalone, clock);
    for feature in ["ingress", "backup", "registry"] {
        context.write_checks.enable_feature(feature);
    }
    context
}

/// Returns a context for the RPC `call` with the given request ID.
pub fn with_request_id(context: &ControlContext, call: &str, id: &str) -> ControlContext {
    let mut request = Request::new(());
    request.metadata_mut().insert(request_id::HEADER, id.parse().unwrap());
    context.for_request(call, &request).unwrap()
}

pub fn annotations(name: &str) -> Option<Annotations> {
    Some(Annotations { name: name.into(), ..Annotations::default() })
}

pub async fn create_secret(context: &ControlContext, name: &str) -> Secret {
    let spec = SecretSpec {
        annotations: annotations(name),
        data: b"hidden".to_vec(),
        ..Default::default()
    };
    let request = CreateSecretRequest { spec: Some(spec) };
    secret::create(context, request).await.unwrap().secret.unwrap()
}

pub async fn create_network(
    context: &ControlContext,
    name: &str,
    subnet: &str,
) -> Result<Network, ApiError> {
    let ipam = match subnet {
        "" => Vec::new(),
        subnet => vec![IpamConfig { subnet: subnet.into(), ..IpamConfig::default() }],
    };
    let spec = NetworkSpec { annotations: annotations(name), ipam, ..NetworkSpec::default() };
    let request = CreateNetworkRequest { spec: Some(spec) };
    Ok(network::create(context, request).await?.network.unwrap())
}

/// Returns contexts for root and for an operator with the given stacks.
pub async fn root_and_operator(stacks: &[&str]) -> (ControlContext, ControlContext) {
    let root = test_context().await;
    let operator = add_operator(&root, stacks).await;
    (root, operator)
}

/// Stores the operator `ci` with the policies of its stacks, and returns its context.
pub async fn add_operator(root: &ControlContext, stacks: &[&str]) -> ControlContext {
    let client = ApiClient {
        id: "ci-id".into(),
        name: "ci".into(),
        role: ClientRole::Operator.into(),
        stacks: stacks.iter().map(|stack| (*stack).to_owned()).collect(),
        ..ApiClient::default()
    };

    root.write(|tx| {
        tx.put_client(client.clone())?;
        stacks.iter().try_for_each(|stack| policy::change::assign_operator(tx, stack, &[]))
    })
    .await
    .unwrap();
    current_operator(root)
}

/// Returns the context of a new request by the operator `ci`, which reflects the current policies.
pub fn current_operator(root: &ControlContext) -> ControlContext {
    let view = root.store.view();
    let client = view.clients().find(|client| client.name == "ci");

    let mut operator = root.clone();
    operator.client = Some(client.unwrap().clone());
    operator
}

/// Returns a request that adds the space-separated `permissions` to the policy of `stack`.
pub fn allow_request(stack: &str, permissions: &str) -> UpdateStackPolicyRequest {
    let allow = permissions.split_whitespace().map(str::to_owned).collect();
    UpdateStackPolicyRequest { stack: stack.into(), allow, ..Default::default() }
}

pub async fn update_policy(
    root: &ControlContext,
    request: UpdateStackPolicyRequest,
) -> Result<(), String> {
    policy::handlers::update(root, request).await.map(drop).map_err(|error| error.to_string())
}

/// Adds the space-separated `permissions` to the policy of `stack`, with a confirmation.
pub async fn allow(root: &ControlContext, stack: &str, permissions: &str) {
    let request = UpdateStackPolicyRequest { confirm: true, ..allow_request(stack, permissions) };
    update_policy(root, request).await.unwrap();
}

pub fn spec(name: &str) -> ServiceSpec {
    let container = ContainerSpec { image: "nginx".into(), ..ContainerSpec::default() };
    let task = TaskSpec { container: Some(container), ..TaskSpec::default() };
    ServiceSpec { annotations: annotations(name), task: Some(task), ..ServiceSpec::default() }
}

pub fn spec_with_port(name: &str, published: u32, mode: PublishMode) -> ServiceSpec {
    let port = PortConfig { published, target: 80, mode: mode.into(), ..PortConfig::default() };
    let endpoint = EndpointSpec { ports: vec![port], ..EndpointSpec::default() };
    ServiceSpec { endpoint: Some(endpoint), ..spec(name) }
}

pub async fn create_service(
    context: &ControlContext,
    spec: ServiceSpec,
) -> Result<Service, ApiError> {
    let request = CreateServiceRequest { spec: Some(spec), ..CreateServiceRequest::default() };
    Ok(service::create(context, request).await?.service.unwrap())
}

pub fn update_request(service: &Service, spec: ServiceSpec) -> UpdateServiceRequest {
    UpdateServiceRequest {
        service_id: service.id.clone(),
        version: service.meta.as_ref().unwrap().version,
        spec: Some(spec),
        ..UpdateServiceRequest::default()
    }
}
