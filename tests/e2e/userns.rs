//! Containers with private user namespaces.

mod compatibility;

use std::fs;
use std::os::unix::fs::MetadataExt;

use support::{Cluster, Container, eventually, get};

/// Returns the host UID of a container's main process.
fn host_uid(container: &Container) -> u32 {
    fs::metadata(format!("/proc/{}", container.pid)).expect("process should be running").uid()
}

#[test]
#[ignore = "needs root"]
fn private_userns_supports_ports_health_checks_and_net_admin() {
    let cluster = Cluster::with_busybox(1, 0);
    // A single service covers a privileged port, a non-root user, a health check, DNS and
    // `CAP_NET_ADMIN`.
    let line = "ip link add left type veth peer name right && ip link set left up && \
                mkdir -p /www && echo mine > /www/index.html && \
                exec httpd -f -p 80 -u 33:33 -h /www";
    let flags = "--userns private --cap-add NET_ADMIN --mount type=volume,source=site,target=/www \
                 --health-cmd 'wget -qO- http://127.0.0.1/ && test $(id -u) = 0' \
                 --health-interval 100ms -p 8080:80";
    let create = format!("swarmctl service create -d --name site {flags} busybox sh -c '{line}'");
    cluster.shell("m1", &create).ok();
    cluster.wait_running("m1", "site", 1);
    let first = cluster.wait_container("site", "m1");
    assert!(host_uid(&first) >= 1 << 16, "{}", host_uid(&first));
    let page = || get(&cluster.address("m1"), 8080);
    assert_eq!(eventually("the service responds", page), "mine\n");
    // The container survives a daemon restart, and the new daemon resumes its health check.
    cluster.lab().kill("m1").expect("failed to kill daemon");
    cluster.lab().start("m1").expect("failed to start daemon");
    eventually("the daemon has restarted", || match cluster.ctl("m1", &["node", "ls"]).code {
        Some(0) => Ok(()),
        _ => Err(String::new()),
    });
    cluster.wait_running("m1", "site", 1);
    assert_eq!(cluster.wait_container("site", "m1").pid, first.pid);
    assert_eq!(page().unwrap_or_default(), "mine\n");
    // Reuse the same volume without a user namespace.
    cluster.shell("m1", "swarmctl service update --userns host site").ok();
    let second = cluster.wait_container("site", "m1");
    assert_eq!(host_uid(&second), 33, "expected the UID passed to httpd");
    assert_eq!(eventually("the service responds", page), "mine\n");
    assert_eq!(second.run("stat -c %u:%g /www/index.html").ok(), "0:0");
}

#[test]
#[ignore = "needs root"]
fn cluster_default_applies_when_userns_is_unset() {
    let cluster = Cluster::with_busybox(1, 0);
    let assert_default = |default: &str| {
        let output = cluster.shell("m1", "swarmctl info --format '{{.DefaultUserns}}'").ok();
        assert_eq!(output.trim(), default);
    };
    cluster.shell("m1", "swarmctl cluster update --default-userns host").ok();
    assert_default("host");
    cluster.create_idle("old", "");
    cluster.wait_running("m1", "old", 1);
    cluster.shell("m1", "swarmctl cluster update --default-userns auto").ok();
    assert_default("auto");
    cluster.create_idle("new", "--replicas 2");
    cluster.create_idle("needy", "--cap-add SYS_TIME");
    cluster.create_idle("alone", "--network none");
    for (service, count) in [("new", 2), ("needy", 1), ("alone", 1)] {
        cluster.wait_running("m1", service, count);
    }
    let uids =
        |service| cluster.service_containers(service).iter().map(host_uid).collect::<Vec<_>>();
    assert_eq!((uids("old"), uids("needy")), (vec![0], vec![0]));
    let new = uids("new");
    assert!(new[0] != new[1] && !new.contains(&0), "{new:?}");
    assert_ne!(uids("alone"), [0]);
    let create = "swarmctl service create --name no --userns private --cap-add SYS_TIME busybox";
    let error = cluster.shell("m1", create).failure();
    assert!(error.contains("capability CAP_SYS_TIME requires the host user namespace"), "{error}");
}
