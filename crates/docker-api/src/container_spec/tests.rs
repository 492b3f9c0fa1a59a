use std::collections::BTreeMap;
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
fn echoes_fields_in_any_case_and_without_credentials() {
    let request = parse(json!({
        "image": "busybox", "env": ["KEY=hunter2"], "exposedports": {"80": null},
        "hostconfig": {
            "networkmode": "app", "memory": 8 << 20, "consolesize": [24],
            "blkiodevicereadbps": [{"path": "/dev/sda", "rate": 1}],
            "logconfig": {"config": {"token": "hunter2"}},
        },
    }));
    let ContainerCreate { spec, settings, .. } = request.unwrap();

    assert_eq!((spec.resources.memory, spec.resources.block_io.len()), (Some(8 << 20), 1));
    assert_eq!(settings.request["Config"]["ExposedPorts"], json!({"80": {}}));
    assert_eq!(settings.request["HostConfig"]["NetworkMode"], "app");
    assert_eq!(settings.request["HostConfig"]["ConsoleSize"], json!([24, 0]));
    assert!(!settings.request.to_string().contains("hunter2"));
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
    assert!(matches!(kind_at("/run"), MountKind::Tmpfs { options, .. } if options.len() == 3));
    assert_eq!(request.volumes_from.containers, [("other".to_owned(), true)]);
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
        (json!({"IpcMode": "container"}), "invalid IPC mode: container"),
        (json!({"RestartPolicy": {"Name": "sometimes"}}), "unknown policy 'sometimes'"),
        (json!({"AutoRemove": true, "RestartPolicy": {"Name": "always"}}), "AutoRemove"),
        (json!({"LogConfig": {"Type": "asdf"}}), "no log driver named 'asdf'"),
        (json!({"MemorySwap": 1000}), "Memory limit"),
        (json!({"PortBindings": {"80": [{"HostPort": "9-1"}]}}), "\"9-1\""),
        (json!({"OomScoreAdj": 1001}), "Invalid value 1001, range for oom score adj"),
        (json!({"Memory": 6_291_455}), "Minimum memory limit allowed is 6MB"),
        (json!({"MemoryReservation": 1024}), "Minimum memory reservation allowed is 6MB"),
        (json!({"Memory": 7 << 20, "MemoryReservation": 8 << 20}), "less than memory reservation"),
        (json!({"NanoCpus": 1, "CpuPeriod": 1000}), "Nano CPUs and CPU Period cannot both be set"),
        (json!({"CpuPeriod": -3}), "CPU cfs period can not be less than 1ms"),
        (json!({"CpuQuota": 999}), "CPU cfs quota can not be less than 1ms"),
        (json!({"CpuShares": -1}), "invalid CPU shares (-1)"),
        (json!({"Annotations": {"": "a"}}), "invalid Annotations"),
        (json!({"RestartPolicy": {"MaximumRetryCount": -2}}), "count cannot be negative"),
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

#[test]
fn accepts_options_without_effect_on_linux() {
    let host_config = json!({
        "CpuCount": 2, "KernelMemory": 8 << 20, "Cgroup": "x", "Isolation": "Default",
        "SecurityOpt": ["label=level:s0", "no-new-privileges=1"],
    });
    assert!(parse_host_config(host_config).unwrap().spec.no_new_privileges);
}

#[test]
fn normalizes_workdir_and_entrypoint() {
    let parse_config = |workdir: &str, entrypoint: &[&str]| {
        parse(json!({"Image": "busybox", "WorkingDir": workdir, "Entrypoint": entrypoint})).unwrap()
    };
    let spec = parse_config("/../a//./b/../c/", &["echo", ""]).spec;
    assert_eq!((spec.workdir.unwrap(), spec.entrypoint.unwrap().len()), ("/a/c".to_owned(), 2));
    for (entrypoint, keeps_image_command) in [(&[][..], true), (&[""], false)] {
        let request = parse_config("", entrypoint);
        assert_eq!(request.spec.entrypoint, Some(Vec::new()));
        assert_eq!(request.keeps_image_command, keeps_image_command);
    }
}

#[test]
fn host_uts_namespace_accepts_only_a_generated_hostname() {
    let parse_hostname = |name: &str| {
        parse(json!({"Image": "busybox", "Hostname": name, "HostConfig": {"UTSMode": "host"}}))
    };
    assert!(parse_hostname("0123456789ab").is_ok() && parse_hostname("custom.invalid").is_err());
}

#[test]
fn rejects_invalid_config() {
    let healthcheck = |check: Value| json!({"Image": "busybox", "Healthcheck": check});
    for (config, expected) in [
        (json!({}), "config cannot be empty"),
        (json!({"Image": ""}), "no command specified"),
        (json!({"Image": "busybox", "WorkingDir": "a"}), "it needs to be an absolute path"),
        (healthcheck(json!({"Interval": -1})), "Interval in Healthcheck cannot be less than 1ms"),
        (healthcheck(json!({"Timeout": 999_999})), "Timeout in Healthcheck cannot be less"),
        (healthcheck(json!({"Retries": -1})), "Retries in Healthcheck cannot be negative"),
    ] {
        let error = parse(config).unwrap_err();
        assert!(error.message.contains(expected), "{}", error.message);
    }
}
