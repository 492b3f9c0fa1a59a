//! Compose keys that were designed for a single host: cgroup limits, GPUs and namespaces that are
//! shared between services.

use support::{Cluster, Outcome, eventually};
use tempfile::TempDir;

use crate::engine::cgroup_value;

const GPU_SPEC: &str = r#"{"cdiVersion": "1.0.0", "kind": "nvidia.com/gpu", "devices":
    [{"name": "0", "containerEdits":
        {"deviceNodes": [{"path": "/dev/gpu0", "hostPath": "/dev/null"}]}}]}"#;

/// Only `w1` has a GPU, so `gateway` must run there, and `app` must follow it.
const STACK: &str = r#"
x-common: &common
  image: busybox
  stop_signal: SIGKILL
  command: httpd -f -p 80 -h /etc
services:
  gateway:
    <<: *common
    container_name: vpn
    mac_address: 02:42:ac:11:00:09
    networks: {default: {interface_name: lan0}}
    shm_size: 8m
    deploy:
      resources: {reservations: {devices: [{driver: nvidia, count: 1, capabilities: [gpu]}]}}
      update_config: {monitor: 10ms}
  app:
    <<: *common
    command: httpd -f -p 81 -h /etc
    network_mode: service:gateway
    ipc: container:vpn
    deploy: {restart_policy: {delay: 10ms}}
  limited:
    <<: *common
    mem_limit: 32m
    cpu_period: 50000
    cpu_quota: 25000
    cpu_shares: 512
    cpuset: "0"
    pids_limit: 20
    domainname: example.com
    links: ["gateway:proxy"]
    deploy: {placement: {constraints: [node.hostname==m1]}}
"#;

#[test]
#[ignore = "needs root"]
fn limits_gpus_and_joined_namespaces_take_effect() {
    let cluster = Cluster::with_busybox(1, 1);
    let write = format!("mkdir -p /run/cdi && cat > /run/cdi/gpu.json <<'END'\n{GPU_SPEC}\nEND");
    cluster.run_on_host("w1", &write).ok();
    // A restart reports the device at once.
    cluster.lab().kill("w1").unwrap();
    cluster.lab().start("w1").unwrap();
    let dir = TempDir::new().unwrap();
    std::fs::write(dir.path().join("compose.yaml"), STACK).unwrap();
    let deploy = "swarmctl stack deploy -c compose.yaml s";
    Outcome::run(cluster.shell_command("m1", deploy).current_dir(dir.path())).ok();

    let limited = cluster.wait_container("s_limited", "m1");
    for (controller, v1_file, v2_file, expected) in [
        ("memory", "memory.limit_in_bytes", "memory.max", &["33554432"][..]),
        ("cpu", "cpu.cfs_quota_us", "cpu.max", &["25000", "25000 50000"]),
        ("cpu", "cpu.cfs_period_us", "cpu.max", &["50000", "25000 50000"]),
        // The conversion of shares to a weight depends on the version of the cgroup library.
        ("cpu", "cpu.shares", "cpu.weight", &["512", "20", "59"]),
        ("cpuset", "cpuset.cpus", "cpuset.cpus", &["0"]),
        ("pids", "pids.max", "pids.max", &["20"]),
    ] {
        let actual = cgroup_value(limited.pid, controller, v1_file, v2_file);
        assert!(expected.contains(&actual.as_str()), "{v1_file}: {actual}");
    }
    assert_eq!(limited.run("cat /proc/sys/kernel/domainname").ok(), "example.com");

    let gateway = cluster.wait_container("s_gateway", "w1");
    gateway.run("test -c /dev/gpu0 && touch /dev/shm/shared").ok();
    let app = cluster.wait_container("s_app", "w1");
    app.run("test -e /dev/shm/shared && ip link show lan0 | grep 02:42:ac:11:00:09").ok();
    let wait_for_app = |name: &str| {
        eventually(&format!("app responds at {name}"), || {
            let response = limited.run(&format!("timeout 2 wget -qO- http://{name}:81/passwd"));
            if response.stdout.contains("root") { Ok(()) } else { Err(response.stderr) }
        });
    };
    wait_for_app("vpn");
    cluster.shell("m1", "swarmctl service update --force s_gateway").ok();
    cluster.wait_task_error("m1", "s_app", "the task whose namespaces this task shares has exited");
    wait_for_app("proxy");
}
