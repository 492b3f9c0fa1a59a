use swarm_api::container::mount::Type;

use super::*;

fn service(spec: ServiceSpec) -> Result<ServiceSpec, ApiError> {
    super::service(spec, false)
}

fn spec() -> ServiceSpec {
    let annotations = Annotations { name: "web".into(), ..Annotations::default() };
    let container = ContainerSpec { image: "nginx:1".into(), ..ContainerSpec::default() };
    let task = TaskSpec { container: Some(container), ..TaskSpec::default() };
    ServiceSpec { annotations: Some(annotations), task: Some(task), ..ServiceSpec::default() }
}

fn validation_error(change: impl FnOnce(&mut ServiceSpec)) -> String {
    let mut spec = spec();
    change(&mut spec);
    service(spec).unwrap_err().to_string()
}

fn container(spec: &mut ServiceSpec) -> &mut ContainerSpec {
    spec.task.as_mut().unwrap().container.as_mut().unwrap()
}

fn set_ports(spec: &mut ServiceSpec, mode: EndpointMode, ports: Vec<PortConfig>) {
    spec.endpoint = Some(EndpointSpec { mode: mode.into(), ports, ..EndpointSpec::default() });
}

fn published_port(published: u32) -> PortConfig {
    PortConfig { published, target: 80, ..PortConfig::default() }
}

#[test]
fn applies_defaults_idempotently() {
    let filled = service(spec()).unwrap();
    assert_eq!(filled.mode, Some(service_spec::Mode::Replicated(ReplicatedMode { replicas: 1 })));
    assert_eq!(filled.update.as_ref().unwrap().parallelism, 1);
    let restart = filled.task.as_ref().unwrap().restart.as_ref().unwrap();
    assert_eq!(restart.delay, None, "the default delay differs from every explicit one");
    assert_eq!(service(filled.clone()).unwrap(), filled);
}

#[test]
fn device_paths_can_have_colons() {
    let with_device = |source: &str| {
        let device = Device { source: source.into(), target: "/dev/a".into(), access: "r".into() };
        let mut spec = spec();
        container(&mut spec).host_access.get_or_insert_default().devices.push(device);
        service(spec)
    };
    with_device("/dev/serial/by-path/pci-0000:00:14.0-usb-0:2:1.0").unwrap();
    assert!(with_device("/etc/a:b").unwrap_err().to_string().contains("invalid device"));
}

#[test]
fn job_defaults_to_restart_on_failure() {
    let mut job = spec();
    job.mode = Some(service_spec::Mode::ReplicatedJob(ReplicatedJobMode {
        total_completions: 3,
        max_concurrent: 0,
    }));
    let filled = service(job).unwrap();
    let restart = filled.task.unwrap().restart.unwrap();
    assert_eq!(restart.condition(), RestartCondition::OnFailure);
    let Some(service_spec::Mode::ReplicatedJob(mode)) = filled.mode else { unreachable!() };
    assert_eq!(mode.max_concurrent, 3, "max_concurrent should default to total_completions");
}

#[test]
fn validates_volume_sharing_label() {
    let mount = |sharing: &str| Mount {
        source: "db".into(),
        target: "/data".into(),
        volume_labels: [("swarm.sharing".to_owned(), sharing.to_owned())].into(),
        ..Mount::default()
    };
    let message = validation_error(|s| container(s).mounts = vec![mount("single")]);
    let expected =
        "volume db: invalid label swarm.sharing=single: expected all, onewriter or per-node";
    assert_eq!(message, format!("{expected} (service web)"));
    for sharing in ["all", "onewriter", "per-node"] {
        let mut spec = spec();
        container(&mut spec).mounts = vec![mount(sharing)];
        assert!(service(spec).is_ok(), "{sharing}");
    }
}

#[test]
fn rejects_name_with_invalid_dns_label() {
    let message = validation_error(|s| s.annotations.as_mut().unwrap().name = "a b".into());
    assert!(message.contains("DNS name component"), "{message}");
}

#[test]
fn rejects_resources_below_minimum() {
    let limits = |limits| {
        validation_error(move |s| {
            let resources = ResourceRequirements { limits: Some(limits), reservations: None };
            s.task.as_mut().unwrap().resources = Some(resources);
        })
    };
    let message = limits(Resources { memory_bytes: 1 << 20, ..Resources::default() });
    assert_eq!(message, "invalid memory value 1048576: Must be at least 4MiB (service web)");
    let message = limits(Resources { memory_bytes: (4 << 20) - 1, ..Resources::default() });
    assert!(message.contains("Must be at least 4MiB"), "{message}");
    let message = limits(Resources { nano_cpus: 1, ..Resources::default() });
    assert!(message.contains("must be at least 0.001"), "{message}");
}

#[test]
fn rejects_duplicate_mount_point() {
    let mount = |target: &str| Mount {
        target: target.into(),
        r#type: Type::Tmpfs.into(),
        ..Mount::default()
    };
    let message = validation_error(|s| container(s).mounts = vec![mount("/data"), mount("/data/")]);
    assert!(message.contains("ContainerSpec: duplicate mount point: /data/"), "{message}");
}

#[test]
fn rejects_shared_secret_and_config_target() {
    let file = || Some(FileTarget { name: "/etc/x".into(), mode: 0o400, ..FileTarget::default() });
    let message = validation_error(|s| {
        let secret =
            SecretReference { secret_name: "a".into(), file: file(), ..Default::default() };
        let config =
            ConfigReference { config_name: "b".into(), file: file(), ..Default::default() };
        container(s).secrets.push(secret);
        container(s).configs.push(config);
    });
    assert!(message.contains("'a' and 'b' have a conflicting target: '/etc/x'"), "{message}");
}

#[test]
fn ingress_ports_require_vip_mode() {
    let message =
        validation_error(|s| set_ports(s, EndpointMode::Dnsrr, vec![published_port(8080)]));
    assert!(message.contains("can't be used with dnsrr mode"), "{message}");
    let message = validation_error(|s| {
        set_ports(s, EndpointMode::Vip, vec![published_port(8080), published_port(8080)])
    });
    assert!(message.contains("duplicate published ports provided: 8080"), "{message}");
}

#[test]
fn limits_host_addresses_per_port() {
    let on_addresses = |count: u8| {
        let on_address =
            |last| PortConfig { host_ip: format!("10.0.0.{last}"), ..published_port(8080) };
        (1..=count).map(on_address).collect()
    };
    let mut accepted = spec();
    set_ports(&mut accepted, EndpointMode::Vip, on_addresses(64));
    service(accepted).unwrap();
    assert_rejected("at most 64 host addresses", |s| {
        set_ports(s, EndpointMode::Vip, on_addresses(65))
    });
}

#[test]
fn rejects_invalid_constraint() {
    let message = validation_error(|s| {
        let constraints = vec!["node.role=manager".to_owned()];
        let placement = Placement { constraints, ..Placement::default() };
        s.task.as_mut().unwrap().placement = Some(placement);
    });
    assert!(message.contains("expected one operator from ==, !="), "{message}");
}

#[test]
fn rejects_invalid_image_reference() {
    assert!(validation_error(|s| container(s).image = "Web".into()).contains("lowercase"));
    assert!(
        validation_error(|s| container(s).image = String::new())
            .contains("invalid image reference")
    );
}

fn assert_rejected(expected: &str, change: impl FnOnce(&mut ServiceSpec)) {
    let message = validation_error(change);
    assert!(message.contains(expected), "expected {expected:?} in: {message}");
}

#[test]
fn rejects_unsupported_mount_options() {
    let mount = || Mount { target: "/d".into(), ..Mount::default() };
    assert_rejected("bind propagation", |s| {
        container(s).mounts.push(Mount {
            r#type: Type::Bind.into(),
            source: "/d".into(),
            bind_propagation: "sideways".into(),
            ..mount()
        });
    });
    assert_rejected("subpath must be a relative path within the volume", |s| {
        let (source, volume_subpath) = ("data".into(), "../other".into());
        container(s).mounts.push(Mount { source, volume_subpath, ..mount() });
    });
    for source in ["", "data", "{{.Task.Slot}}"] {
        assert_rejected("missing required option: \"type\"", |s| {
            let volume_driver_opts = [("o".to_owned(), "bind".to_owned())].into();
            let source = source.into();
            container(s).mounts.push(Mount { source, volume_driver_opts, ..mount() });
        });
    }
}

#[test]
fn rejects_invalid_container_settings() {
    assert_rejected("unknown stop signal \"SIGFOO\"", |s| {
        container(s).stop_signal = "SIGFOO".into();
    });
    assert_rejected("unknown capability \"FLY\"", |s| container(s).cap_add.push("FLY".into()));
    assert_rejected("unknown capability \"FLY\"", |s| container(s).cap_drop.push("FLY".into()));
    assert_rejected("unknown ulimit \"files\"", |s| {
        container(s).ulimits.push(Ulimit { name: "files".into(), soft: 1, hard: 2 });
    });
    for line in ["10.0.0.1 ", "db 10.0.0.1", "10.0.0.1"] {
        assert_rejected("expected \"IP NAME\"", |s| container(s).hosts.push(line.into()));
    }
    assert_rejected("{{ is not closed", |s| container(s).hostname = "{{.Task.Slot".into());
    assert_rejected("directory \"app\" must be", |s| container(s).dir = "app".into());
    assert_rejected("invalid hostname", |s| container(s).hostname = "x\n6.6.6.6 a.com".into());
    assert_rejected("expected a number", |s| {
        let file = Some(FileTarget { uid: "root".into(), mode: 0o400, ..FileTarget::default() });
        let secret = SecretReference { secret_name: "a".into(), file, ..Default::default() };
        container(s).secrets.push(secret);
    });
    let mut valid = spec();
    let container = container(&mut valid);
    container.stop_signal = "SIGRTMIN+3".into();
    container.cap_add = vec!["net_admin".into(), "ALL".into()];
    container.hosts = vec!["10.0.0.1 db".into(), "::1 a b".into()];
    container.ulimits.push(Ulimit { name: "nofile".into(), soft: 1, hard: 2 });
    service(valid).unwrap();
}

#[test]
fn validates_log_options() {
    let driver = |key: &str, value: &str| {
        let options = [(key.to_owned(), value.to_owned())].into();
        let driver = LogDriver { name: "json-file".into(), options };
        let mut spec = spec();
        spec.task.as_mut().unwrap().log_driver = Some(driver);
        service(spec).map(drop).map_err(|r| r.to_string())
    };
    for (key, value) in [("max-size", "10m"), ("max-file", "3"), ("tag", "{{.Name}}")] {
        driver(key, value).unwrap();
    }
    for (key, value) in [("max-size", "much"), ("max-size", "0"), ("max-file", "0")] {
        assert!(driver(key, value).unwrap_err().contains("invalid value"), "{key}={value}");
    }
    let unknown = driver("colour", "blue").unwrap_err();
    let expected = "unknown log opt 'colour' for json-file log driver";
    assert!(unknown.contains(expected), "{unknown}");
}

#[test]
fn host_network_excludes_other_networks_and_ingress() {
    let attach = |s: &mut ServiceSpec, names: &[&str]| {
        let attach = |target: &&str| NetworkAttachmentConfig {
            target: (*target).into(),
            ..NetworkAttachmentConfig::default()
        };
        s.task.as_mut().unwrap().networks = names.iter().map(attach).collect();
    };
    for names in [["host", "app"], ["app", "host"], ["none", "bridge"]] {
        assert_rejected("cannot be combined with network", |s| attach(s, &names));
    }
    assert_rejected("cannot publish ports in ingress mode", |s| {
        attach(s, &["host"]);
        set_ports(s, EndpointMode::Vip, vec![published_port(8080)]);
    });
    assert_rejected("driver option com.docker.a=b is not supported", |s| {
        attach(s, &["app"]);
        let networks = &mut s.task.as_mut().unwrap().networks;
        networks[0].driver_opts.insert("com.docker.a".into(), "b".into());
    });
    let mut valid = spec();
    attach(&mut valid, &["host"]);
    set_ports(
        &mut valid,
        EndpointMode::Vip,
        vec![PortConfig { mode: PublishMode::Host.into(), ..published_port(8080) }],
    );
    service(valid).unwrap();
}

#[test]
fn rejects_whitespace_in_dns_settings() {
    for dns in [
        DnsConfig { search: vec!["a b".into()], ..DnsConfig::default() },
        DnsConfig { options: vec!["ndots:1\nnameserver 192.0.2.1".into()], ..DnsConfig::default() },
    ] {
        assert_rejected("invalid dns search domain or option", |s| {
            s.task.as_mut().unwrap().container.as_mut().unwrap().dns = Some(dns);
        });
    }
}

#[test]
fn rejects_invalid_endpoint_settings() {
    let endpoint = |port: PortConfig, change: fn(&mut EndpointSpec)| {
        move |s: &mut ServiceSpec| {
            let mut endpoint = EndpointSpec { ports: vec![port], ..EndpointSpec::default() };
            change(&mut endpoint);
            s.endpoint = Some(endpoint);
        }
    };
    let sctp = PortConfig { protocol: Protocol::Sctp.into(), ..published_port(80) };
    assert_rejected("sctp ports is not supported", endpoint(sctp, |_| {}));
    let v6 = PortConfig { host_ip: "fd00::/8".into(), ..published_port(80) };
    assert_rejected("or an IPv4 subnet", endpoint(v6, |_| {}));
    let name = PortConfig { host_ip: "localhost".into(), ..published_port(80) };
    assert_rejected("invalid host address \"localhost\"", endpoint(name, |_| {}));
    let both = PortConfig { local: true, mode: PublishMode::Host.into(), ..published_port(80) };
    assert_rejected("mode host or local", endpoint(both, |_| {}));
    let proxy = PortConfig { proxy: true, ..published_port(80) };
    let udp = PortConfig { protocol: Protocol::Udp.into(), ..proxy.clone() };
    assert_rejected("port 80 with proxy=v2 must be tcp", endpoint(udp, |_| {}));
    let host = PortConfig { mode: PublishMode::Host.into(), ..proxy.clone() };
    assert_rejected("mode ingress or local, not host", endpoint(host, |_| {}));
    let dynamic = PortConfig { published: 0, ..proxy.clone() };
    assert_rejected("must have a published port", endpoint(dynamic, |_| {}));
    assert_rejected(
        "the only one with this target",
        endpoint(proxy, |e| e.ports.push(published_port(81))),
    );
    let idle = |seconds| Some(prost_types::Duration { seconds, nanos: 0 });
    for seconds in [-1, 0, 432_001] {
        assert_rejected("idle timeout must be whole seconds from 1s to 120h", |s| {
            s.endpoint.get_or_insert_default().idle_timeout = idle(seconds);
        });
    }
    assert_rejected("can't be used with dnsrr mode", |s| {
        let endpoint = s.endpoint.get_or_insert_default();
        endpoint.set_mode(EndpointMode::Dnsrr);
        endpoint.set_lb_policy(LbPolicy::SourceHash);
    });
    let overlapping = PortConfig { host_ip: "127.0.0.1".into(), ..published_port(80) };
    assert_rejected("duplicate published ports provided: 80", |s| {
        s.endpoint.get_or_insert_default().ports = vec![published_port(80), overlapping];
    });
}

#[test]
fn rejects_overflowing_durations_and_counts() {
    let huge = Some(prost_types::Duration { seconds: i64::MAX, nanos: 0 });
    assert_rejected("healthcheck start period must be at most 87600h", |s| {
        container(s).healthcheck = Some(HealthConfig { start_period: huge, ..Default::default() });
    });
    assert_rejected("restart delay must be at most", |s| {
        let restart = RestartPolicy { delay: huge, ..RestartPolicy::default() };
        s.task.as_mut().unwrap().restart = Some(restart);
    });
    for count in [-5, i64::MAX] {
        assert_rejected("of resource gpu: must be from 0 to 1000000000", |s| {
            let gpu = GenericResource { kind: "gpu".into(), count, names: Vec::new() };
            let reservations = Some(Resources { generic: vec![gpu], ..Resources::default() });
            let resources = ResourceRequirements { reservations, ..Default::default() };
            s.task.as_mut().unwrap().resources = Some(resources);
        });
    }
}

#[test]
fn limits_published_port_count() {
    let range = |last: u32| (1..=last).map(published_port).collect::<Vec<_>>();
    let mut valid = spec();
    set_ports(&mut valid, EndpointMode::Vip, range(20_000));
    service(valid).unwrap();
    let error = validation_error(|s| set_ports(s, EndpointMode::Vip, range(65_535)));
    assert!(error.starts_with("65535 ports exceed the limit of 20000"), "{error}");
}

#[test]
fn rejects_oversized_lists_and_specs() {
    assert_rejected("100000 placement constraints exceed the limit of 1000", |s| {
        let constraints = vec!["node.role==worker".to_owned(); 100_000];
        let placement = Placement { constraints, ..Placement::default() };
        s.task.as_mut().unwrap().placement = Some(placement);
    });
    assert_rejected("100000 host entries exceed the limit", |s| {
        container(s).hosts = vec!["10.0.0.1 a".into(); 100_000];
    });
    assert_rejected("100000 dependencies exceed the limit", |s| {
        s.depends_on = vec![Dependency::default(); 100_000];
    });
    assert_rejected("put large data into configs", |s| {
        container(s).env.push(format!("A={}", "x".repeat(2 << 20)));
    });
}

#[test]
fn unrunnable_spec_is_accepted_on_request() {
    let mut spec = spec();
    container(&mut spec).mounts = vec![Mount { target: "relative".into(), ..Mount::default() }];
    assert!(service(spec.clone()).unwrap_err().to_string().contains("must be an absolute path"));
    assert!(super::service(spec, true).is_ok());
}

#[test]
fn templates_are_expanded_for_a_sample_task() {
    let env =
        |value: &'static str| move |s: &mut ServiceSpec| container(s).env = vec![value.into()];
    assert_rejected("map has no entry for key", env("A={{.Service.Labels.none}}"));
    assert_rejected("incompatible types", env("A={{eq .Task.Slot 1}}"));
    assert_rejected("exceed their limit", env("A={{range 1000000}}{{end}}"));
    assert_rejected("duplicate mount point", |s| {
        let mount = |target: &str| Mount { target: target.into(), ..Mount::default() };
        container(s).mounts = vec![mount("/1"), mount("{{printf \"/%s\" .Task.Slot}}")];
    });
}

#[test]
fn templated_volume_name_is_validated_after_its_expansion() {
    for source in ["data{{\"/./\"}}x", "data{{printf \"%0300d\" 1}}"] {
        assert_rejected("volume at /data: invalid name", |s| {
            let mount = Mount { source: source.into(), target: "/data".into(), ..Mount::default() };
            container(s).mounts = vec![mount];
        });
    }
}

#[test]
fn accepts_target_port_zero_and_rollback_action_in_rollback_config() {
    let mut spec = spec();
    set_ports(&mut spec, EndpointMode::Vip, vec![PortConfig { target: 0, ..published_port(80) }]);
    let failure_action = FailureAction::FailureRollback.into();
    spec.rollback = Some(UpdateConfig { failure_action, ..UpdateConfig::default() });
    service(spec).unwrap();
}
