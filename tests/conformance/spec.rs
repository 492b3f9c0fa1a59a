//! Service spec validation cases, run against `manager::control` with a non-replicated store.

use futures::executor::block_on;
use serde_json::{Value, json};
use swarm_access::managers::Managers;
use swarm_api::container::mount;
use swarm_api::network::port;
use swarm_api::time::UnixTime;
use swarm_api::{
    Annotations, Cluster, ClusterSpec, ContainerSpec, EndpointMode, EndpointSpec, FileTarget,
    Mount, Network, NetworkSpec, PortConfig, PublishMode, Resources, RestartPolicy, Secret,
    SecretReference, SecretSpec, ServiceSpec, UpdateConfig,
};
use swarm_control::Control;
use swarm_controller::clock::Clock;
use swarm_manager::quorum_of;
use swarm_raft_store::{Store, StoreError};
use swarm_rpc::CreateServiceRequest;
use swarm_rpc::services_server::Services as _;
use tonic::{Code, Request, Status};

use crate::case::{Case, CaseResult};

pub fn evaluate(case: &Case) -> CaseResult {
    match case.op.as_str() {
        "service.spec_valid" => validate_spec(&case.input).unwrap_or(CaseResult::Unsupported),
        "raft.tolerates" => fault_tolerance(&case.input).unwrap_or(CaseResult::Unsupported),
        _ => CaseResult::Unsupported,
    }
}

fn fault_tolerance(input: &Value) -> Option<CaseResult> {
    let managers = usize::try_from(input.get("managers")?.as_u64()?).ok()?;
    Some(CaseResult::Value(json!({"failures": managers.saturating_sub(quorum_of(managers))})))
}

/// Returns the control API of a new cluster that contains the secrets `A` and `B`.
pub fn new_control() -> Option<Control> {
    let store = Store::standalone();
    let init = store.transact(UnixTime::EPOCH, |tx| {
        tx.create(Cluster {
            id: "cluster".into(),
            spec: Some(ClusterSpec {
                annotations: annotations_named("default"),
                ..ClusterSpec::default()
            }),
            ..Cluster::default()
        })?;
        let ingress = NetworkSpec {
            annotations: annotations_named("ingress"),
            ingress: true,
            ..NetworkSpec::default()
        };
        tx.create(Network { id: "ingress".into(), spec: Some(ingress), ..Network::default() })?;
        for name in ["A", "B"] {
            let spec = SecretSpec {
                annotations: annotations_named(name),
                data: b"x".to_vec(),
                ..Default::default()
            };
            tx.create(Secret { id: name.into(), spec: Some(spec), ..Secret::default() })?;
        }
        Ok::<_, StoreError>(())
    });
    block_on(init).ok()?;
    Some(Control::new(store, Managers::Standalone, Clock::system()))
}

/// Returns annotations with the given name.
pub fn annotations_named(name: &str) -> Option<Annotations> {
    Some(Annotations { name: name.into(), ..Annotations::default() })
}

pub fn create_service(control: &Control, spec: ServiceSpec) -> Result<(), Status> {
    let request = CreateServiceRequest { spec: Some(spec), ..CreateServiceRequest::default() };
    block_on(control.create_service(Request::new(request))).map(|_| ())
}

fn to_case_result(result: Result<(), Status>) -> CaseResult {
    match result {
        Ok(()) => CaseResult::Value(json!({"ok": true})),
        Err(status) => {
            let http_status = match status.code() {
                Code::InvalidArgument => 400,
                Code::NotFound => 404,
                Code::AlreadyExists | Code::FailedPrecondition => 409,
                Code::Unimplemented => 501,
                _ => 500,
            };
            CaseResult::rejected(status.message()).with("http_status", http_status)
        }
    }
}

/// Parses a port. Accepts both Docker's keys and the keys used in case files.
pub fn parse_port(input: &Value) -> Option<PortConfig> {
    let number =
        |key: &str| input.get(key).and_then(Value::as_u64).and_then(|n| u32::try_from(n).ok());
    let mut port = PortConfig {
        target: number("target").or(number("TargetPort")).unwrap_or(0),
        published: number("published").or(number("PublishedPort")).unwrap_or(0),
        ..PortConfig::default()
    };

    let text = |keys: [&str; 2]| keys.iter().find_map(|key| input.get(*key)?.as_str());
    if let Some(protocol) = text(["protocol", "Protocol"]) {
        port.set_protocol(port::parse_protocol(protocol).ok()?);
    }
    port.set_mode(match text(["mode", "PublishMode"]) {
        Some("host") => PublishMode::Host,
        Some("ingress") | None => PublishMode::Ingress,
        Some(_) => return None,
    });
    Some(port)
}

/// Returns a minimal valid service spec.
pub fn minimal_spec(name: &str) -> ServiceSpec {
    let mut spec = ServiceSpec { annotations: annotations_named(name), ..ServiceSpec::default() };
    spec.task.get_or_insert_default().container =
        Some(ContainerSpec { image: "img".into(), ..ContainerSpec::default() });
    spec
}

/// Validates a service spec in Docker's format. Returns `None` if the spec has a field that this
/// function does not convert.
fn validate_spec(input: &Value) -> Option<CaseResult> {
    let mut spec = minimal_spec("case");
    for (key, value) in input.as_object()? {
        match key.as_str() {
            "Name" => spec.annotations = annotations_named(value.as_str()?),
            "Resources" => {
                let resources = spec.task.get_or_insert_default().resources.get_or_insert_default();
                resources.limits = value.get("Limits").map(parse_resources);
                resources.reservations = value.get("Reservations").map(parse_resources);
            }
            "UpdateConfig" => spec.update = Some(parse_update(value)),
            "RollbackConfig" => spec.rollback = Some(parse_update(value)),
            "RestartPolicy" => {
                spec.task.get_or_insert_default().restart = Some(parse_restart(value))
            }
            "EndpointSpec" => spec.endpoint = Some(parse_endpoint(value)?),
            "ContainerSpec" => {
                spec.task.get_or_insert_default().container = Some(parse_container(value)?)
            }
            _ => return None,
        }
    }
    Some(to_case_result(create_service(&new_control()?, spec)))
}

fn integer_field(input: &Value, key: &str) -> i64 {
    input.get(key).and_then(Value::as_i64).unwrap_or(0)
}

fn text_field(input: &Value, key: &str) -> String {
    input.get(key).and_then(Value::as_str).unwrap_or_default().to_owned()
}

fn list_field<'a>(input: &'a Value, key: &str) -> &'a [Value] {
    input.get(key).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

fn parse_resources(input: &Value) -> Resources {
    Resources {
        nano_cpus: integer_field(input, "NanoCPUs"),
        memory_bytes: integer_field(input, "MemoryBytes"),
        pids: integer_field(input, "Pids"),
        ..Resources::default()
    }
}

fn parse_duration(input: &Value, key: &str) -> Option<prost_types::Duration> {
    let nanos = input.get(key)?.as_i64()?;
    let rest = i32::try_from(nanos % 1_000_000_000).ok()?;
    Some(prost_types::Duration { seconds: nanos / 1_000_000_000, nanos: rest })
}

fn parse_update(input: &Value) -> UpdateConfig {
    UpdateConfig {
        parallelism: input.get("Parallelism").and_then(Value::as_u64).unwrap_or(0),
        delay: parse_duration(input, "Delay"),
        monitor: parse_duration(input, "Monitor"),
        max_failure_ratio: input.get("MaxFailureRatio").and_then(Value::as_f64).unwrap_or(0.0)
            as f32,
        ..UpdateConfig::default()
    }
}

fn parse_restart(input: &Value) -> RestartPolicy {
    RestartPolicy {
        delay: parse_duration(input, "Delay"),
        window: parse_duration(input, "Window"),
        ..RestartPolicy::default()
    }
}

fn parse_endpoint(input: &Value) -> Option<EndpointSpec> {
    let mut endpoint = EndpointSpec::default();
    endpoint.set_mode(match input.get("Mode").and_then(Value::as_str) {
        Some("dnsrr") => EndpointMode::Dnsrr,
        Some("vip") | None => EndpointMode::Vip,
        Some(_) => return None,
    });
    endpoint.ports = list_field(input, "Ports").iter().map(parse_port).collect::<Option<_>>()?;
    Some(endpoint)
}

fn parse_container(input: &Value) -> Option<ContainerSpec> {
    Some(ContainerSpec {
        image: text_field(input, "Image"),
        mounts: list_field(input, "Mounts").iter().map(parse_mount).collect::<Option<_>>()?,
        secrets: list_field(input, "Secrets").iter().map(parse_secret).collect(),
        ..ContainerSpec::default()
    })
}

fn parse_mount(input: &Value) -> Option<Mount> {
    let kind = match text_field(input, "Type").as_str() {
        "bind" => mount::Type::Bind,
        "tmpfs" => mount::Type::Tmpfs,
        "volume" | "" => mount::Type::Volume,
        _ => return None,
    };
    Some(Mount {
        r#type: kind.into(),
        source: text_field(input, "Source"),
        target: text_field(input, "Target"),
        ..Mount::default()
    })
}

fn parse_secret(input: &Value) -> SecretReference {
    SecretReference {
        secret_id: text_field(input, "id"),
        secret_name: text_field(input, "id"),
        file: Some(FileTarget { name: text_field(input, "File"), ..FileTarget::default() }),
        env: None,
    }
}
