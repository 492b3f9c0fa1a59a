use swarm_api::mount::Type;

use super::*;

fn spec() -> ServiceSpec {
    let annotations = Annotations { name: "web".into(), ..Annotations::default() };
    let container = ContainerSpec { image: "nginx:1".into(), ..ContainerSpec::default() };
    let task = TaskSpec { container: Some(container), ..TaskSpec::default() };
    ServiceSpec { annotations: Some(annotations), task: Some(task), ..ServiceSpec::default() }
}

fn refused(change: impl FnOnce(&mut ServiceSpec)) -> String {
    let mut spec = spec();
    change(&mut spec);
    service(spec).unwrap_err().to_string()
}

fn container(spec: &mut ServiceSpec) -> &mut ContainerSpec {
    spec.task.as_mut().unwrap().container.as_mut().unwrap()
}

fn ports(spec: &mut ServiceSpec, mode: EndpointMode, ports: Vec<PortConfig>) {
    spec.endpoint = Some(EndpointSpec { mode: mode.into(), ports, ..EndpointSpec::default() });
}

fn port(published: u32) -> PortConfig {
    PortConfig { published, target: 80, ..PortConfig::default() }
}

#[test]
fn what_is_left_open_is_filled_in_once() {
    let filled = service(spec()).unwrap();
    assert_eq!(filled.mode, Some(service_spec::Mode::Replicated(ReplicatedMode { replicas: 1 })));
    assert_eq!(filled.update.as_ref().unwrap().parallelism, 1);
    let restart = filled.task.as_ref().unwrap().restart.as_ref().unwrap();
    assert_eq!(restart.delay.as_ref().unwrap().seconds, 5);
    assert_eq!(service(filled.clone()).unwrap(), filled);
}

#[test]
fn a_job_s_task_that_succeeded_is_not_restarted_whatever_is_asked_for() {
    let mut job = spec();
    job.mode = Some(service_spec::Mode::ReplicatedJob(ReplicatedJobMode {
        total_completions: 3,
        max_concurrent: 0,
    }));
    let filled = service(job).unwrap();
    let restart = filled.task.unwrap().restart.unwrap();
    assert_eq!(restart.condition(), RestartCondition::OnFailure);
    let Some(service_spec::Mode::ReplicatedJob(mode)) = filled.mode else { unreachable!() };
    assert_eq!(mode.max_concurrent, 3, "all at a time where nothing is said");
}

#[test]
fn a_volume_that_says_who_may_write_says_it_in_words_that_are_known() {
    let mount = |sharing: &str| Mount {
        source: "db".into(),
        target: "/data".into(),
        volume_labels: [("swarm.sharing".to_owned(), sharing.to_owned())].into(),
        ..Mount::default()
    };
    let text = refused(|s| container(s).mounts = vec![mount("single")]);
    let why = "volume db: label swarm.sharing=single: want all or onewriter";
    assert_eq!(text, format!("service web: {why}"));
    for known in ["all", "onewriter"] {
        let mut spec = spec();
        container(&mut spec).mounts = vec![mount(known)];
        assert!(service(spec).is_ok(), "{known}");
    }
}

#[test]
fn a_name_that_is_no_dns_label_is_refused() {
    let text = refused(|s| s.annotations.as_mut().unwrap().name = "a b".into());
    assert!(text.contains("DNS name component"), "{text}");
}

#[test]
fn resources_below_the_minimum_are_refused() {
    let limits = |limits| {
        refused(move |s| {
            let resources = ResourceRequirements { limits: Some(limits), reservations: None };
            s.task.as_mut().unwrap().resources = Some(resources);
        })
    };
    let text = limits(Resources { memory_bytes: 1 << 20, ..Resources::default() });
    assert_eq!(text, "service web: invalid memory value 1048576: must be at least 4MiB");
    let text = limits(Resources { memory_bytes: (4 << 20) - 1, ..Resources::default() });
    assert!(text.contains("must be at least 4MiB"), "{text}");
    let text = limits(Resources { nano_cpus: 1, ..Resources::default() });
    assert!(text.contains("must be at least 0.001"), "{text}");
}

#[test]
fn two_mounts_on_one_point_are_refused() {
    let mount = |target: &str| Mount {
        target: target.into(),
        r#type: Type::Tmpfs.into(),
        ..Mount::default()
    };
    let text = refused(|s| container(s).mounts = vec![mount("/data"), mount("/data/")]);
    assert!(text.contains("ContainerSpec: duplicate mount point: /data/"), "{text}");
}

#[test]
fn a_secret_and_a_config_cannot_share_a_target() {
    let file = || Some(FileTarget { name: "/etc/x".into(), mode: 0o400, ..FileTarget::default() });
    let text = refused(|s| {
        let secret =
            SecretReference { secret_name: "a".into(), file: file(), ..Default::default() };
        let config =
            ConfigReference { config_name: "b".into(), file: file(), ..Default::default() };
        container(s).secrets.push(secret);
        container(s).configs.push(config);
    });
    assert!(text.contains("duplicate config target for b not allowed"), "{text}");
}

#[test]
fn ingress_ports_need_a_virtual_ip() {
    let text = refused(|s| ports(s, EndpointMode::Dnsrr, vec![port(8080)]));
    assert!(text.contains("can't be used with dnsrr mode"), "{text}");
    let text = refused(|s| ports(s, EndpointMode::Vip, vec![port(8080), port(8080)]));
    assert!(text.contains("duplicate published ports provided: 8080"), "{text}");
}

#[test]
fn host_addresses_of_one_port_are_limited() {
    let on_addresses = |count: u8| {
        let on_address = |last| PortConfig { host_ip: format!("10.0.0.{last}"), ..port(8080) };
        (1..=count).map(on_address).collect()
    };
    let mut accepted = spec();
    ports(&mut accepted, EndpointMode::Vip, on_addresses(64));
    service(accepted).unwrap();
    assert_refused("at most 64 host addresses", |s| ports(s, EndpointMode::Vip, on_addresses(65)));
}

#[test]
fn a_constraint_that_does_not_parse_is_refused() {
    let text = refused(|s| {
        let constraints = vec!["node.role=manager".to_owned()];
        let placement = Placement { constraints, ..Placement::default() };
        s.task.as_mut().unwrap().placement = Some(placement);
    });
    assert!(text.contains("expected one operator from ==, !="), "{text}");
}

#[test]
fn an_image_that_does_not_parse_is_refused() {
    assert!(refused(|s| container(s).image = "Web".into()).contains("lowercase"));
    assert!(refused(|s| container(s).image = String::new()).contains("invalid image reference"));
}

fn assert_refused(want: &str, change: impl FnOnce(&mut ServiceSpec)) {
    let text = refused(change);
    assert!(text.contains(want), "want {want:?} in: {text}");
}

#[test]
fn what_no_node_carries_out_is_refused() {
    let mount = || Mount { target: "/d".into(), ..Mount::default() };
    for propagation in ["shared", "rshared", "sideways"] {
        assert_refused("bind propagation", |s| {
            container(s).mounts.push(Mount {
                r#type: Type::Bind.into(),
                source: "/d".into(),
                bind_propagation: propagation.into(),
                ..mount()
            });
        });
    }
    for source in ["", "data", "{{.Task.Slot}}"] {
        assert_refused("volume driver nfs is not supported", |s| {
            let source = source.into();
            container(s).mounts.push(Mount { source, volume_driver: "nfs".into(), ..mount() });
        });
        assert_refused("volume options: type is missing", |s| {
            let volume_driver_opts = [("o".to_owned(), "bind".to_owned())].into();
            let source = source.into();
            container(s).mounts.push(Mount { source, volume_driver_opts, ..mount() });
        });
    }
}

#[test]
fn names_that_no_kernel_knows_are_refused() {
    assert_refused("unknown stop signal \"SIGFOO\"", |s| {
        container(s).stop_signal = "SIGFOO".into();
    });
    assert_refused("unknown capability \"FLY\"", |s| container(s).cap_add.push("FLY".into()));
    assert_refused("unknown capability \"FLY\"", |s| container(s).cap_drop.push("FLY".into()));
    assert_refused("unknown ulimit \"files\"", |s| {
        container(s).ulimits.push(Ulimit { name: "files".into(), soft: 1, hard: 2 });
    });
    for line in ["10.0.0.1\tdb", "10.0.0.1  db", "10.0.0.1 ", "db 10.0.0.1", "10.0.0.1"] {
        assert_refused("want \"IP NAME\"", |s| container(s).hosts.push(line.into()));
    }
    assert_refused("{{ is not closed", |s| container(s).hostname = "{{.Task.Slot".into());
    assert_refused("directory \"app\" must be", |s| container(s).dir = "app".into());
    assert_refused("invalid hostname", |s| container(s).hostname = "x\n6.6.6.6 a.com".into());
    assert_refused("want a number", |s| {
        let file = Some(FileTarget { uid: "root".into(), mode: 0o400, ..FileTarget::default() });
        let secret = SecretReference { secret_name: "a".into(), file, ..Default::default() };
        container(s).secrets.push(secret);
    });
    let mut sound = spec();
    let container = container(&mut sound);
    container.stop_signal = "SIGRTMIN+3".into();
    container.cap_add = vec!["net_admin".into(), "ALL".into()];
    container.hosts = vec!["10.0.0.1 db".into(), "::1 a b".into()];
    container.ulimits.push(Ulimit { name: "nofile".into(), soft: 1, hard: 2 });
    service(sound).unwrap();
}

#[test]
fn log_options_are_those_that_nodes_know() {
    let driver = |key: &str, value: &str| {
        let options = [(key.to_owned(), value.to_owned())].into();
        let driver = LogDriver { name: "json-file".into(), options };
        let mut spec = spec();
        spec.task.as_mut().unwrap().log_driver = Some(driver);
        service(spec).map(drop).map_err(|r| r.to_string())
    };
    // A tag is known to the driver, and changes nothing here.
    for (key, value) in [("max-size", "10m"), ("max-file", "3"), ("tag", "{{.Name}}")] {
        driver(key, value).unwrap();
    }
    for (key, value) in [("max-size", "much"), ("max-size", "0"), ("max-file", "0")] {
        assert!(driver(key, value).unwrap_err().contains("invalid log option"), "{key}={value}");
    }
    let unknown = driver("colour", "blue").unwrap_err();
    assert!(unknown.ends_with("unknown log option colour: want max-size or max-file"), "{unknown}");
}

#[test]
fn the_hosts_network_stands_alone_and_publishes_nothing_on_every_node() {
    let attach = |s: &mut ServiceSpec, names: &[&str]| {
        let attach = |target: &&str| NetworkAttachmentConfig {
            target: (*target).into(),
            ..NetworkAttachmentConfig::default()
        };
        s.task.as_mut().unwrap().networks = names.iter().map(attach).collect();
    };
    for names in [["host", "app"], ["app", "host"], ["none", "bridge"]] {
        assert_refused("cannot be combined with network", |s| attach(s, &names));
    }
    assert_refused("cannot publish ports in ingress mode", |s| {
        attach(s, &["host"]);
        ports(s, EndpointMode::Vip, vec![port(8080)]);
    });
    assert_refused("driver option com.docker.a=b of a service's network is not built yet", |s| {
        attach(s, &["app"]);
        let networks = &mut s.task.as_mut().unwrap().networks;
        networks[0].driver_opts.insert("com.docker.a".into(), "b".into());
    });
    let mut sound = spec();
    attach(&mut sound, &["host"]);
    ports(
        &mut sound,
        EndpointMode::Vip,
        vec![PortConfig { mode: PublishMode::Host.into(), ..port(8080) }],
    );
    service(sound).unwrap();
}

#[test]
fn a_search_domain_or_option_that_would_be_two_is_refused() {
    for dns in [
        DnsConfig { search: vec!["a b".into()], ..DnsConfig::default() },
        DnsConfig { options: vec!["ndots:1\nnameserver 192.0.2.1".into()], ..DnsConfig::default() },
    ] {
        assert_refused("invalid dns search domain or option", |s| {
            s.task.as_mut().unwrap().container.as_mut().unwrap().dns = Some(dns);
        });
    }
}

#[test]
fn what_is_asked_of_ports_and_virtual_addresses_is_refused_where_it_cannot_be() {
    let endpoint = |port: PortConfig, change: fn(&mut EndpointSpec)| {
        move |s: &mut ServiceSpec| {
            let mut endpoint = EndpointSpec { ports: vec![port], ..EndpointSpec::default() };
            change(&mut endpoint);
            s.endpoint = Some(endpoint);
        }
    };
    let sctp = PortConfig { protocol: Protocol::Sctp.into(), ..port(80) };
    assert_refused("sctp ports is not built", endpoint(sctp, |_| {}));
    let v6 = PortConfig { host_ip: "::1".into(), ..port(80) };
    assert_refused("::1", endpoint(v6, |_| {}));
    let name = PortConfig { host_ip: "localhost".into(), ..port(80) };
    assert_refused("invalid host address \"localhost\"", endpoint(name, |_| {}));
    let both = PortConfig { local: true, mode: PublishMode::Host.into(), ..port(80) };
    assert_refused("mode host or local", endpoint(both, |_| {}));
    let proxy = PortConfig { proxy: true, ..port(80) };
    let udp = PortConfig { protocol: Protocol::Udp.into(), ..proxy.clone() };
    assert_refused("port 80 with proxy=v2 must be tcp", endpoint(udp, |_| {}));
    let host = PortConfig { mode: PublishMode::Host.into(), ..proxy.clone() };
    assert_refused("mode ingress or local, not host", endpoint(host, |_| {}));
    let chosen = PortConfig { published: 0, ..proxy.clone() };
    assert_refused("must have a published port", endpoint(chosen, |_| {}));
    assert_refused("the only one with this target", endpoint(proxy, |e| e.ports.push(port(81))));
    let idle = |seconds| Some(prost_types::Duration { seconds, nanos: 0 });
    for wrong in [-1, 0, 432_001] {
        assert_refused("idle timeout must be whole seconds from 1s to 120h", |s| {
            s.endpoint.get_or_insert_default().idle_timeout = idle(wrong);
        });
    }
    assert_refused("can't be used with dnsrr mode", |s| {
        let endpoint = s.endpoint.get_or_insert_default();
        endpoint.set_mode(EndpointMode::Dnsrr);
        endpoint.set_lb_policy(LbPolicy::SourceHash);
    });
    let overlapping = PortConfig { host_ip: "127.0.0.1".into(), ..port(80) };
    assert_refused("duplicate published ports provided: 80", |s| {
        s.endpoint.get_or_insert_default().ports = vec![port(80), overlapping];
    });
}

#[test]
fn times_and_counts_that_cannot_be_are_refused_before_anybody_adds_them_up() {
    let ages = Some(prost_types::Duration { seconds: i64::MAX, nanos: 0 });
    assert_refused("healthcheck start period must be at most 87600h", |s| {
        container(s).healthcheck = Some(HealthConfig { start_period: ages, ..Default::default() });
    });
    assert_refused("restart delay must be at most", |s| {
        let restart = RestartPolicy { delay: ages, ..RestartPolicy::default() };
        s.task.as_mut().unwrap().restart = Some(restart);
    });
    for count in [-5, i64::MAX] {
        assert_refused("of resource gpu: must be from 0 to 1000000000", |s| {
            let gpu = GenericResource { kind: "gpu".into(), count, names: Vec::new() };
            let reservations = Some(Resources { generic: vec![gpu], ..Resources::default() });
            let resources = ResourceRequirements { reservations, ..Default::default() };
            s.task.as_mut().unwrap().resources = Some(resources);
        });
    }
}

#[test]
fn a_service_has_as_many_ports_as_it_can_use_and_no_more() {
    let range = |last: u32| (1..=last).map(port).collect::<Vec<_>>();
    let mut sound = spec();
    ports(&mut sound, EndpointMode::Vip, range(1000));
    service(sound).unwrap();
    let all = refused(|s| ports(s, EndpointMode::Vip, range(65_535)));
    assert!(all.starts_with("service web: 65535 ports are more than the 1000 allowed"), "{all}");
}

#[test]
fn lists_and_specs_without_an_end_are_refused_by_what_is_too_much() {
    assert_refused("100000 placement constraints are more than the 1000 allowed", |s| {
        let constraints = vec!["node.role==worker".to_owned(); 100_000];
        let placement = Placement { constraints, ..Placement::default() };
        s.task.as_mut().unwrap().placement = Some(placement);
    });
    assert_refused("100000 host entries are more than", |s| {
        container(s).hosts = vec!["10.0.0.1 a".into(); 100_000];
    });
    assert_refused("100000 dependencies are more than", |s| {
        s.depends_on = vec![Dependency::default(); 100_000];
    });
    assert_refused("put large data into configs", |s| {
        container(s).env.push(format!("A={}", "x".repeat(2 << 20)));
    });
}
