//! Services that run with gVisor.

use std::net::SocketAddr;

use support::{Cluster, Target, eventually, find_tool, get, under_load};
use tempfile::NamedTempFile;

/// Starts a node that has registered gVisor. Its configuration file must outlive it.
pub fn node_with_gvisor() -> (NamedTempFile, Cluster) {
    let runsc = find_tool("runsc/usr/bin/runsc");
    let config = NamedTempFile::new().unwrap();
    let entry = format!("add-runtime = [\"runsc={} --network=host\"]\n", runsc.display());
    std::fs::write(config.path(), entry).unwrap();

    let cluster = Cluster::with_flags(1, 0, &format!("--config {}", config.path().display()));
    (config, cluster)
}

#[test]
#[ignore = "needs root, runsc"]
fn gvisor_service_resolves_names_and_updates_without_failed_requests() {
    let (_config, cluster) = node_with_gvisor();
    assert!(cluster.shell("m1", "swarmctl node inspect --pretty self").ok().contains("runsc"));

    cluster.shell("m1", "swarmctl network create --attachable net").ok();
    let flags = "--runtime runsc --network net --publish 8097:80 --replicas 2 --update-monitor 1ms";
    cluster.create_web("web", flags);
    cluster.wait_running("m1", "web", 2);
    eventually("the published port responds", || get(&cluster.address("m1"), 8097));

    let client = "swarmctl run --rm --runtime runsc --network net busybox \
        sh -c 'dmesg && wget -qO- http://web/'";
    assert!(cluster.shell("m1", client).ok().contains("gVisor"));

    let address: SocketAddr = format!("{}:8097", cluster.address("m1")).parse().unwrap();
    let targets = [Target { from: None, to: address }];
    let update = "swarmctl service update -q --force --update-order start-first web";
    let (stats, outcome) = under_load(&targets, 50, || cluster.shell("m1", update));
    outcome.ok();
    assert!(stats.total() > 0 && stats.failed.is_empty(), "{stats}\n{:#?}", stats.failed);

    cluster
        .shell("m1", "swarmctl run -d --name box --runtime runsc --tmpfs /mem busybox sleep 999")
        .ok();
    let copy = "swarmctl cp /etc/passwd box:/tmp/ && swarmctl exec box cat /tmp/passwd";
    assert!(cluster.shell("m1", copy).ok().contains("root:"));
    for dir in ["/mem", "/dev/shm"] {
        let error = cluster.shell("m1", &format!("swarmctl cp /etc/passwd box:{dir}/")).failure();
        assert!(error.contains(&format!("cannot copy into the tmpfs mount {dir}")), "{error}");
    }

    for flag in ["--pid", "--ipc"] {
        let join = format!("swarmctl run --rm {flag} container:box busybox true");
        assert!(cluster.shell("m1", &join).failure().contains("runsc does not support sharing"));
    }

    let unknown = cluster.shell("m1", "swarmctl run --rm --runtime kata busybox true");
    assert!(unknown.failure().contains("unknown or invalid runtime name: kata"));
}
