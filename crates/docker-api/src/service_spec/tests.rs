use serde_json::{Value, json};
use swarm_api::{Autoscale, LbPolicy};
use swarm_docker_types::spec;

use super::*;

fn parse_spec(spec: &Value) -> Result<ServiceSpec> {
    parse(Fields::parse(spec.to_string().as_bytes())?)
}

/// Returns the spec that `docker service create` sends with nearly every flag set.
fn full_spec() -> Value {
    serde_json::from_str(include_str!("full.json")).unwrap()
}

#[test]
fn full_spec_round_trips() {
    assert_eq!(spec::service(&parse_spec(&full_spec()).unwrap()), full_spec());
    // Extension fields round-trip too.
    let mut extended = full_spec();
    extended["Schedule"] = json!({"Cron": "0 1 * * *", "Concurrency": "replace", "History": 3});
    extended["Autoscale"] = json!({"Min": 1, "Max": 3, "CPUPercent": 70, "Cooldown": 9});
    extended["DependsOn"] = json!([{"Service": "db", "Condition": "service_healthy"}]);
    extended["Priority"] = json!(5);
    extended["EndpointSpec"]["LBPolicy"] = json!("source-hash");
    extended["EndpointSpec"]["Ports"][0]["HostIP"] = json!("10.0.0.1");
    extended["TaskTemplate"]["Singleton"] = json!(true);
    extended["TaskTemplate"]["ContainerSpec"]["UsernsMode"] = json!("private");
    assert_eq!(spec::service(&parse_spec(&extended).unwrap()), extended);
}

#[test]
fn minimal_spec_uses_docker_defaults() {
    let task = json!({"ContainerSpec": {"Image": "web", "Command": "run"}});
    let spec = parse_spec(&json!({"taskTemplate": task, "mode": {"replicatedJob": {}}})).unwrap();
    assert!(swarm_api::name::validate_service(spec.name()).is_ok());
    assert_eq!(spec.container().unwrap().command, ["run"]);
    let job = ReplicatedJobMode { max_concurrent: 1, total_completions: 1 };
    assert_eq!(spec.mode, Some(Mode::ReplicatedJob(job)));
}

#[test]
fn legacy_networks_field_round_trips() {
    let mut old = full_spec();
    old["Networks"] = old["TaskTemplate"]["Networks"].take();
    old["TaskTemplate"].as_object_mut().unwrap().remove("Networks");
    let parsed = parse_spec(&old).unwrap();
    assert_eq!(parsed.networks()[0].target, "yiy4");
    assert_eq!(spec::service(&parsed), old);
}

#[test]
fn unsupported_field_error_contains_full_path() {
    for (pointer, value) in [
        ("/TaskTemplate/PluginSpec", json!({"Name": "x"})),
        ("/TaskTemplate/Resources/SwapBytes", json!(5)),
        ("/TaskTemplate/ContainerSpec/Mounts/0/VolumeOptions/Subpath", json!("x")),
        ("/TaskTemplate/ContainerSpec/Mounts/1/BindOptions/CreateMountpoint", json!(true)),
        ("/TaskTemplate/ContainerSpec/Privileges/CredentialSpec", json!({"File": "x"})),
        ("/TaskTemplate/ContainerSpec/Privileges/SELinuxContext/Type", json!("x")),
        ("/TaskTemplate/ContainerSpec/Configs/0/Runtime", json!({})),
    ] {
        let mut spec = full_spec();
        let (parent, key) = pointer.rsplit_once('/').unwrap();
        spec.pointer_mut(parent).unwrap()[key] = value;
        let error = parse_spec(&spec).unwrap_err();
        let name = pointer[1..].replace("/0", "[0]").replace("/1", "[1]").replace('/', ".");
        assert!(error.message.starts_with(&name), "{name}: {error}");
        assert_eq!(error.status.as_u16(), 501);
    }
    let two_modes = json!({"Replicated": {}, "Global": {}});
    let mut spec = full_spec();
    spec["Mode"] = two_modes;
    assert_eq!(parse_spec(&spec).unwrap_err().message, "must specify only one service mode");
}

#[test]
fn update_preserves_omitted_extension_fields() {
    let mut stored = parse_spec(&full_spec()).unwrap();
    stored.autoscale = Some(Autoscale { min: 1, max: 2, cpu_percent: 50, cooldown: None });
    let endpoint = stored.endpoint.as_mut().unwrap();
    endpoint.set_lb_policy(LbPolicy::Random);
    endpoint.ports[0].host_ip = "127.0.0.1".into();
    let mut spec = parse_spec(&full_spec()).unwrap();
    preserve_extensions(&mut spec, &stored);
    assert_eq!(spec, stored);
    // A new port does not inherit a host IP.
    spec = parse_spec(&full_spec()).unwrap();
    spec.endpoint.as_mut().unwrap().ports[0].published = 8081;
    preserve_extensions(&mut spec, &stored);
    assert_eq!(spec.ports()[0].host_ip, "");
}
