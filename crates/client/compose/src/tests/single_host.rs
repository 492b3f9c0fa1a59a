//! Keys and syntax of files that were written for `docker compose`.

use swarm_api::IpcMode;

use super::*;

fn spec_of<'a>(stack: &'a Stack, key: &str) -> &'a ServiceSpec {
    &stack.services.iter().find(|service| service.key == key).unwrap().spec
}

#[test]
fn resource_keys_are_equivalent_to_deploy_resources() {
    let short = "cpus: 0.5\nmem_limit: 64m\nmem_reservation: 32m\npids_limit: 9\n";
    let long = "deploy: {resources: {limits: {cpus: 0.5, memory: 64m, pids: 9}, \
                reservations: {memory: 32m}}}";
    assert_eq!(service_spec(short), service_spec(long));
    assert_eq!(service_spec(&format!("{short}{long}")), service_spec(long));
    assert_eq!(service_spec("cpu_quota: 50000"), service_spec("cpus: 0.5"));
    assert_eq!(service_spec("mem_limit: 0\ncpu_quota: -1"), service_spec(""));
    let cgroup = container_spec("mem_limit: 64m\nmemswap_limit: 64m").cgroup.unwrap();
    assert_eq!(cgroup.swap_bytes, Some(0));
}

#[test]
fn gpu_forms_are_equivalent() {
    let reservation = |device: &str| {
        container_spec(&format!("deploy: {{resources: {{reservations: {{devices: [{device}]}}}}}}"))
    };
    assert_eq!(container_spec("gpus: all"), reservation("{capabilities: [gpu]}"));
    assert_eq!(container_spec("runtime: runsc").runtime, "runsc");
    assert_eq!(container_spec("runtime: nvidia"), reservation("{driver: nvidia, count: all}"));
    let cdi = reservation("{driver: cdi, device_ids: [a.com/b=c], capabilities: [x]}");
    assert_eq!(container_spec("devices: [a.com/b=c]"), cdi);
}

#[test]
fn errors_name_the_conflict_or_the_remedy() {
    for (lines, expected) in [
        ("cpus: 1\ndeploy: {resources: {limits: {cpus: 2}}}", "cpus: conflicts with deploy.res"),
        ("cpus: 1\ncpu_quota: 5000", "cpu_quota: conflicts with the CPU limit"),
        ("memswap_limit: 1g", "memswap_limit: requires mem_limit"),
        ("mem_limit: 2g\nmemswap_limit: 1g", "must be at least the memory limit"),
        ("cpuset: 3-1", "invalid cpuset"),
        ("gpus: [{count: 1, device_ids: [a]}]", "both a count and device IDs"),
        ("gpus: [{capabilities: [tpu]}]", "unknown GPU capability"),
        ("runtime: /usr/bin/runsc", "invalid runtime name"),
        ("uts: host\nhostname: h", "hostname: conflicts with uts: host"),
        ("network_mode: container:vpn", "define it as a service in this stack"),
        ("pid: service:other", "service \"other\" is not defined"),
        ("volumes_from: [web]", "tasks cannot share anonymous volumes"),
        ("mac_address: 01:00:5e:00:00:01", "expected a unicast address"),
    ] {
        let message = service_errors(lines);
        assert!(message.contains(expected), "{lines}: {message}");
    }
}

#[test]
fn references_to_other_services_are_resolved_and_order_the_start() {
    let stack = load_text(
        "services:
  app: {image: i, network_mode: 'container:gateway', ipc: 'service:vpn', volumes_from: ['vpn:ro']}
  laravel.test: {image: i, links: ['vpn:proxy', 'vpn:laravel.test']}
  vpn: {image: i, container_name: gateway, volumes: ['data:/data']}
volumes: {data: }",
    )
    .unwrap();
    let [app, web, vpn] = ["app", "laravel.test", "vpn"].map(|key| spec_of(&stack, key));
    let container = app.container().unwrap();
    assert_eq!(container.host_access.as_ref().unwrap().network_service, "shop_vpn");
    assert!(app.networks().is_empty() && container.mounts[0].read_only);
    assert_eq!(container.mounts[0].source, "shop_data");
    assert_eq!(vpn.container().unwrap().ipc_mode(), IpcMode::Shareable);
    assert_eq!(vpn.networks()[0].aliases, ["vpn", "gateway", "proxy"]);
    assert_eq!(web.name(), "shop_laravel-test");
    assert!([app, web].iter().all(|spec| spec.depends_on[0].service == "shop_vpn"));
    assert!(stack.warnings.join("\n").contains("already refers to service laravel.test"));
}

#[test]
fn env_file_that_docker_swarm_rejects_is_parsed_as_in_compose() {
    let dir = TestDir::new(&[
        ("c.yaml", "services: {web: {image: i, env_file: a.env}}"),
        ("a.env", "export A=1\nB = \"x y\"\n"),
    ]);
    let stack = dir.load(&["c.yaml"]).unwrap();
    assert_eq!(spec_of(&stack, "web").container().unwrap().env, ["A=1", "B=x y"]);
}

#[test]
fn long_syntax_of_a_device_allows_colons() {
    let source = "/dev/serial/by-path/pci-0000:00:14.0-usb-0:2:1.0";
    let container =
        container_spec(&format!("devices: [{{source: '{source}', target: /dev/ttyUSB0}}]"));
    let device = &container.host_access.unwrap().devices[0];
    assert_eq!([&device.source, &device.target, &device.access], [source, "/dev/ttyUSB0", "rwm"]);
}

#[test]
fn shell_health_check_accepts_several_items() {
    let lines = "healthcheck: {test: [CMD-SHELL, pg_isready, -d, shop]}";
    assert_eq!(container_spec(lines).healthcheck.unwrap().test.len(), 4);
    let warnings = load_text(&compose_file_with(lines)).unwrap().warnings;
    assert!(warnings[0].contains("joined with spaces"), "{warnings:?}");
}

#[test]
fn empty_optional_keys_count_as_unset() {
    let keys = "platform restart pull_policy stop_signal stop_grace_period mem_limit cpus \
                pids_limit shm_size network_mode read_only dns";
    for key in keys.split(' ') {
        assert_eq!(service_spec(&format!("{key}: ''")), service_spec(""), "{key}");
    }
    assert_eq!(service_spec("deploy: {replicas: '', mode: ''}"), service_spec(""));

    let errors = service_errors("deploy: {x-singleton: ''}");
    assert!(errors.contains("must be true or false"), "{errors}");
}
