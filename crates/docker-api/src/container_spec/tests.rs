use std::path::Path;

use swarm_engine::{MountKind, Seccomp};
use swarm_standalone::host_config::NetworkMode;

use super::*;

fn parse(json: Value) -> Result<ContainerCreate> {
    super::parse("", Fields::parse(json.to_string().as_bytes()).unwrap())
}

fn parse_host_config(json: Value) -> Result<ContainerCreate> {
    parse(json!({ "Image": "busybox", "HostConfig": json }))
}

#[test]
fn accepts_default_docker_run_request() {
    let request = parse(json!({
        "Hostname": "", "AttachStdin": false, "AttachStdout": true, "Tty": false, "Env": null,
        "Cmd": ["true"], "Image": "alpine", "Volumes": {}, "Entrypoint": null, "Labels": {},
        "HostConfig": {
            "Binds": null, "LogConfig": {"Type": "", "Config": {}}, "NetworkMode": "default",
            "PortBindings": {}, "RestartPolicy": {"Name": "no", "MaximumRetryCount": 0},
            "ConsoleSize": [0, 0], "MemorySwappiness": -1, "PidsLimit": 0, "Devices": [],
            "MaskedPaths": null, "OomKillDisable": false, "CgroupParent": "",
        },
        "NetworkingConfig": {"EndpointsConfig": {"default": {"IPAMConfig": null}}},
    }));
    let request = request.unwrap();
    assert_eq!(request.endpoints, [("bridge".to_owned(), Endpoint::default())]);
    assert_eq!(
        (&request.spec.cmd[..], &request.spec.entrypoint),
        (&["true".to_owned()][..], &None)
    );
    assert_eq!(request.settings.request["Config"]["AttachStdout"], true);
}

#[test]
fn parses_ports_and_networks() {
    let request = parse_host_config(json!({
        "NetworkMode": "app",
        "PortBindings": {"80/tcp": [{"HostPort": "8080"}, {"HostIp": "127.0.0.1"}],
                         "53/udp": [{"HostPort": "5000-5010"}]},
        "Links": ["db:store"],
    }));
    let request = request.unwrap();
    assert_eq!(request.endpoints[0].0, "app");
    let ranges: Vec<_> = request.settings.ports.iter().map(|p| (p.target, p.published)).collect();
    assert_eq!(ranges, [(53, (5000, 5010)), (80, (8080, 8080)), (80, (0, 0))]);
    assert_eq!(request.settings.links, [("db".to_owned(), "store".to_owned())]);
    let shared = parse_host_config(json!({"NetworkMode": "container:db"})).unwrap();
    assert_eq!(shared.settings.network, NetworkMode::Container("db".to_owned()));
    assert!(shared.endpoints.is_empty());
}

#[test]
fn parses_all_mount_forms() {
    let request = parse(json!({
        "Image": "busybox",
        "Volumes": {"/anonymous": {}, "/data": {}},
        "HostConfig": {
            "Binds": ["/tmp:/host:ro,rslave", "named:/data", "/only"],
            "Tmpfs": {"/run": "rw,size=64m,mode=700"},
            "Mounts": [{"Type": "volume", "Source": "v", "Target": "/v", "ReadOnly": true}],
            "VolumesFrom": ["other:ro"],
        },
    }));
    let request = request.unwrap();
    let kind_at = |path: &str| {
        let mount = request.spec.mounts.iter().find(|mount| mount.target == Path::new(path));
        &mount.unwrap().kind
    };
    assert!(matches!(kind_at("/host"), MountKind::Bind { read_only: true, .. }));
    assert!(matches!(kind_at("/data"), MountKind::Volume { name, .. } if name == "named"));
    assert!(matches!(kind_at("/only"), MountKind::Volume { name, .. } if name.is_empty()));
    assert!(matches!(kind_at("/anonymous"), MountKind::Volume { .. }));
    assert!(matches!(kind_at("/v"), MountKind::Volume { read_only: true, .. }));
    assert!(matches!(
        kind_at("/run"),
        MountKind::Tmpfs { size: Some(67_108_864), mode: Some(448), .. }
    ));
    assert_eq!(request.volumes_from, [("other".to_owned(), true)]);
    assert!(parse_host_config(json!({"Binds": ["a:/x", "b:/x"]})).is_err());
}

#[test]
fn handles_100k_volumes_efficiently() {
    let volumes: BTreeMap<String, Value> =
        (0..100_000).map(|number| (format!("/{number}"), json!({}))).collect();
    let request = parse(json!({ "Image": "busybox", "Volumes": volumes })).unwrap();
    assert_eq!(request.spec.mounts.len(), 100_000);
}

#[test]
fn rejects_unsupported_and_invalid_options() {
    for (host_config, expected) in [
        (json!({"DeviceRequests": [{"Driver": "nvidia"}]}), "select device driver \"nvidia\""),
        (json!({"IpcMode": "container:x"}), "IpcMode container:x"),
        (json!({"RestartPolicy": {"Name": "sometimes"}}), "unknown policy 'sometimes'"),
        (json!({"AutoRemove": true, "RestartPolicy": {"Name": "always"}}), "AutoRemove"),
        (json!({"LogConfig": {"Type": "asdf"}}), "no log driver named 'asdf'"),
        (json!({"MemorySwap": 1000}), "Memory limit"),
        (json!({"PortBindings": {"80": [{"HostPort": "9-1"}]}}), "\"9-1\""),
        (json!({"Runtime": "gvisor"}), "gvisor"),
        (json!({"OomScoreAdj": 1001}), "Invalid value 1001, range for oom score adj"),
        (json!({"BlkioWeight": 5}), "from 10 to 1000"),
        (json!({"ShmSize": -1}), "SHM size can not be less than 0"),
        (json!({"DeviceCgroupRules": ["x 1:2 r"]}), "x 1:2 r"),
        (json!({"SecurityOpt": ["what=ever"]}), "what=ever"),
    ] {
        let error = parse_host_config(host_config).unwrap_err();
        assert!(error.message.contains(expected), "{}", error.message);
    }
    let env = json!({ "Image": "busybox", "Env": ["A=1", "=x"] });
    assert_eq!(parse(env).unwrap_err().message, "invalid environment variable: =x");
    assert!(
        validate_name("-x").is_err()
            && validate_name("a b").is_err()
            && validate_name("a").is_err()
    );
    assert_eq!(validate_name("web.1_x-2").unwrap(), "web.1_x-2");
}

#[test]
fn parses_security_options() {
    let options = json!({"SecurityOpt": ["no-new-privileges", "seccomp:unconfined"]});
    let spec = parse_host_config(options).unwrap().spec;
    assert!(spec.no_new_privileges && spec.seccomp == Seccomp::Unconfined);
}
