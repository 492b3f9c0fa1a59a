use serde_json::{Value, json};

use super::*;
use crate::wire::decode::decode;

fn parse_spec(spec: &Value) -> Result<api::ServiceSpec> {
    decode::<ServiceSpec>(spec.clone())?.into_api()
}

fn to_json(spec: &api::ServiceSpec) -> Value {
    json!(ServiceSpec::from_api(spec))
}

/// Returns the result of updating the `stored` spec with `request`.
fn update(stored: &Value, request: &Value) -> Value {
    let mut spec: ServiceSpec = decode(request.clone()).unwrap();
    spec.inherit_extensions(ServiceSpec::from_api(&parse_spec(stored).unwrap()));
    to_json(&spec.into_api().unwrap())
}

fn set(spec: &mut Value, pointer: &str, value: Value) {
    let (parent, key) = pointer.rsplit_once('/').unwrap();
    spec.pointer_mut(parent).unwrap()[key] = value;
}

#[test]
fn update_keeps_backups_and_standby_copies_unless_it_says_off() {
    let with_labels = |source: &str, labels: Value| {
        let options = json!({"Labels": labels});
        let mount =
            json!({"Type": "volume", "Source": source, "Target": "/d", "VolumeOptions": options});
        json!({"Name": "db", "TaskTemplate": {"ContainerSpec": {"Image": "db", "Mounts": [mount]}}})
    };
    let both = json!({"swarm.backup.target": "s3", "swarm.standby.every": "1m"});
    let stored = with_labels("data", both.clone());

    for (source, requested, expected) in [
        ("data", json!({}), both.clone()),
        ("data{{.Task.SlotSuffix}}", json!({}), both),
        (
            "data",
            json!({"swarm.backup": "off"}),
            json!({"swarm.backup": "off", "swarm.standby.every": "1m"}),
        ),
        (
            "data",
            json!({"swarm.standby.failover": "auto"}),
            json!({"swarm.backup.target": "s3", "swarm.standby.failover": "auto"}),
        ),
    ] {
        let updated = update(&stored, &with_labels(source, requested));
        let mount = &updated["TaskTemplate"]["ContainerSpec"]["Mounts"][0];
        assert_eq!(mount["VolumeOptions"]["Labels"], expected, "{source}");
    }
}

/// Returns the location of each extension field, an example value and the zero value.
fn extension_fields() -> Vec<(&'static str, Value, Value)> {
    let schedule = json!({"Cron": "0 1 * * *", "Concurrency": "replace", "History": 3});
    let route = json!({
        "Host": "a.test", "Path": "/", "PathMatch": "exact", "Port": 81, "Protocol": "h2c",
        "Scheme": "both", "Middleware": {"Allow": ["10.0.0.0/8"], "Maintenance": {}},
    });
    vec![
        ("/Routes", json!([route]), json!([])),
        ("/Schedule", schedule, json!({})),
        ("/Autoscale", json!({"Min": 1, "Max": 3, "CPUPercent": 70, "Cooldown": 0}), json!({})),
        ("/DependsOn", json!([{"Service": "db", "Condition": "service_healthy"}]), json!([])),
        ("/Priority", json!(5), json!(0)),
        ("/NetworkPolicy", json!({"Egress": {"Rules": []}}), json!({})),
        ("/EndpointSpec/LBPolicy", json!("source-hash"), json!("round-robin")),
        ("/EndpointSpec/IdleTimeout", json!(5_000_000_000_u64), json!(0)),
        ("/EndpointSpec/Ports/0/HostIP", json!("10.0.0.1"), json!("")),
        ("/EndpointSpec/Ports/0/Proxy", json!("v2"), json!("")),
        ("/EndpointSpec/Ports/0/Allow", json!(["10.0.0.0/8"]), json!([])),
        ("/TaskTemplate/Singleton", json!(true), json!(false)),
        ("/TaskTemplate/ContainerSpec/UsernsMode", json!("private"), json!("")),
        ("/TaskTemplate/ContainerSpec/DockerSocket", json!("full"), json!("")),
        ("/TaskTemplate/ContainerSpec/HostAccess", json!({"HostPID": true}), json!({})),
        ("/TaskTemplate/ContainerSpec/Domainname", json!("example.com"), json!("")),
        ("/TaskTemplate/ContainerSpec/Annotations", json!({"a": "b"}), json!({})),
        ("/TaskTemplate/ContainerSpec/Cgroup", json!({"MemorySwappiness": 0}), json!({})),
        ("/TaskTemplate/ContainerSpec/PullPolicy", json!("never"), json!("missing")),
        ("/TaskTemplate/ContainerSpec/IpcMode", json!("none"), json!("private")),
        ("/TaskTemplate/ContainerSpec/Runtime", json!("runsc"), json!("")),
        ("/TaskTemplate/Networks/0/Interface", json!({"Name": "lan0"}), json!({})),
        ("/TaskTemplate/Networks/0/IPv4Address", json!("10.0.0.5"), json!("")),
        ("/TaskTemplate/Networks/0/IPv6Address", json!("fd00::5"), json!("")),
        ("/TaskTemplate/ContainerSpec/PostStart", json!([{"Command": ["a"]}]), json!([])),
        ("/TaskTemplate/ContainerSpec/Checks", json!([{"Name": "a", "Command": ["c"]}]), json!([])),
        ("/TaskTemplate/ContainerSpec/PreStop", json!([{"Command": ["b"]}]), json!([])),
        ("/TaskTemplate/ContainerSpec/Privileges/AppArmor/Profile", json!("web"), json!("")),
    ]
}

/// Returns the spec that `docker service create` sends with nearly every flag set.
fn full_spec() -> Value {
    serde_json::from_str(include_str!("full.json")).unwrap()
}

#[test]
fn full_spec_round_trips() {
    assert_eq!(to_json(&parse_spec(&full_spec()).unwrap()), full_spec());
}

#[test]
fn minimal_spec_uses_docker_defaults() {
    let task = json!({"ContainerSpec": {"Image": "web", "Command": "run"}});
    let spec = parse_spec(&json!({"taskTemplate": task, "mode": {"replicatedJob": {}}})).unwrap();
    assert!(swarm_api::name::validate_service(spec.name()).is_ok());
    assert_eq!(spec.container().unwrap().command, ["run"]);
    let job = api::ReplicatedJobMode { max_concurrent: 1, total_completions: 1 };
    assert_eq!(spec.mode, Some(Mode::ReplicatedJob(job)));
}

#[test]
fn legacy_networks_field_round_trips() {
    let mut old = full_spec();
    old["Networks"] = old["TaskTemplate"]["Networks"].take();
    old["TaskTemplate"].as_object_mut().unwrap().remove("Networks");
    let parsed = parse_spec(&old).unwrap();
    assert_eq!(parsed.networks()[0].target, "yiy4");
    assert_eq!(to_json(&parsed), old);
}

#[test]
fn unsupported_field_error_contains_full_path() {
    for (pointer, value) in [
        ("/TaskTemplate/PluginSpec", json!({"Name": "x"})),
        ("/TaskTemplate/ContainerSpec/Privileges/CredentialSpec", json!({"File": "x"})),
        ("/TaskTemplate/ContainerSpec/Configs/0/Runtime", json!({})),
    ] {
        let mut spec = full_spec();
        set(&mut spec, pointer, value);
        let error = parse_spec(&spec).unwrap_err();
        let name = pointer[1..].replace("/0", "[0]").replace("/1", "[1]").replace('/', ".");
        assert_eq!(error, DecodeError::Unsupported(name));
    }
    let two_modes = json!({"Replicated": {}, "Global": {}});
    let mut spec = full_spec();
    spec["Mode"] = two_modes;
    assert_eq!(parse_spec(&spec).unwrap_err().to_string(), "must specify only one service mode");
}

#[test]
fn update_preserves_absent_extension_fields_and_clears_zero_ones() {
    for (pointer, value, zero) in extension_fields() {
        let (mut stored, mut null, mut cleared) = (full_spec(), full_spec(), full_spec());
        set(&mut stored, pointer, value);
        set(&mut null, pointer, Value::Null);
        set(&mut cleared, pointer, zero);
        assert_eq!(update(&full_spec(), &stored), stored, "{pointer}");
        assert_eq!(update(&stored, &full_spec()), stored, "{pointer}");
        assert_eq!(update(&stored, &null), stored, "{pointer}");
        assert_eq!(update(&stored, &cleared), full_spec(), "{pointer}");
    }
}

/// A field that is not inherited would be cleared by every `docker service update`.
#[test]
fn every_extension_field_is_inherited() {
    let mut declarations = include_str!("../spec.rs").to_owned();
    for entry in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/src/spec")).unwrap() {
        let path = entry.unwrap().path();
        if path.is_file() && !path.ends_with("tests.rs") {
            declarations.push_str(&std::fs::read_to_string(path).unwrap());
        }
    }

    let mut names = Vec::new();
    for line in declarations.lines() {
        names.extend(line.trim().split_once(": Extension<").map(|(name, _)| name));
    }
    assert!(names.contains(&"singleton"));

    for name in &names {
        let declared = names.iter().filter(|other| *other == name).count();
        let inherited = include_str!("extensions.rs").matches(&format!(".{name}.inherit(")).count();
        assert_eq!(inherited, declared, "inherit `{name}` in docker-types/src/spec/extensions.rs");
    }
}

#[test]
fn changed_port_stays_restricted() {
    let mut stored = full_spec();
    set(&mut stored, "/EndpointSpec/Ports/0/Allow", json!(["10.0.0.0/8"]));

    for (field, value) in [
        ("PublishedPort", json!(5433)),
        ("TargetPort", json!(5433)),
        ("PublishMode", json!("host")),
    ] {
        let mut changed = full_spec();
        set(&mut changed, &format!("/EndpointSpec/Ports/0/{field}"), value);
        let updated = update(&stored, &changed);
        assert_eq!(updated["EndpointSpec"]["Ports"][0]["Allow"], json!(["10.0.0.0/8"]), "{field}");
    }
}

#[test]
fn port_inherits_host_ip_only_from_same_port() {
    let with_ports = |ports: &[(u32, Option<&str>)]| {
        let port = |(published, ip): &(u32, _)| json!({"PublishedPort": published, "HostIP": ip});
        let mut spec = full_spec();
        spec["EndpointSpec"]["Ports"] = ports.iter().map(port).collect();
        to_json(&parse_spec(&spec).unwrap())
    };
    let (first, second) = (Some("10.0.0.1"), Some("10.0.0.2"));
    let stored = with_ports(&[(80, first), (80, second)]);
    assert_eq!(update(&stored, &with_ports(&[(80, None), (80, None)])), stored);
    assert_eq!(
        update(&stored, &with_ports(&[(81, None), (80, None), (80, first)])),
        with_ports(&[(81, None), (80, second), (80, first)])
    );
}

#[test]
fn invalid_value_error_contains_full_path() {
    for (pointer, value, expected) in [
        ("/Labels/l1", json!(1), "invalid JSON: Labels.l1 must be a string, not a number"),
        ("/Mode", json!([]), "invalid JSON: Mode must be an object, not a list"),
        (
            "/EndpointSpec/Ports/1/TargetPort",
            json!(-1),
            "invalid JSON: EndpointSpec.Ports[1].TargetPort must be an integer from 0 to \
             4294967295, not -1",
        ),
        (
            "/EndpointSpec/Mode",
            json!("x"),
            "invalid EndpointSpec.Mode \"x\": expected vip or dnsrr",
        ),
    ] {
        let mut spec = full_spec();
        set(&mut spec, pointer, value);
        assert_eq!(parse_spec(&spec).unwrap_err().to_string(), expected);
    }
}
