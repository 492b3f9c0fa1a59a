//! Nodes repair network state modified by other processes, and keep working without a manager.

use support::{Cluster, eventually, get};

/// Creates a cluster with a web service on the worker and a client on each node.
fn web_cluster() -> Cluster {
    let cluster = Cluster::with_busybox(1, 1);
    cluster.shell("m1", "swarmctl network create net").ok();
    cluster.create_web("web", "--network net --publish 8096:80 --constraint node.hostname==w1");
    cluster.create_idle("client", "--network net --mode global");
    cluster.wait_running("m1", "web", 1);
    cluster.wait_running("m1", "client", 2);
    cluster
}

fn fetch_page(cluster: &Cluster, node: &str) -> Result<(), String> {
    let client = cluster.wait_container("client", node);
    let address = client.resolve("web")?.pop_first().unwrap_or_default();
    client.in_netns(|| get(&address, 80)).map(drop)
}

#[test]
#[ignore = "needs root"]
fn repairs_and_logs_external_network_changes() {
    let cluster = web_cluster();
    eventually("the web service responds", || fetch_page(&cluster, "m1"));
    let network = cluster.shell("m1", "swarmctl network inspect -f '{{.Id}}' net").ok();
    let run_in_netns = |line: &str| {
        let netns_path = format!("/run/swarmd/net/net/network/{network}");
        cluster.run_on_host("m1", &format!("nsenter --net={netns_path} sh -c '{line}'")).ok()
    };
    for (line, logged) in [
        ("ip route flush root 10.0.0.0/8", "network net: route "),
        ("nft flush ruleset", "network net: nftables object "),
        (
            "ip -br link | while read l rest; do ip link del ${l%@*}; done 2>/dev/null; true",
            "link ",
        ),
    ] {
        run_in_netns(line);
        eventually(&format!("repaired after {line}"), || {
            let log = std::fs::read_to_string(cluster.lab().log_path("m1").unwrap()).unwrap();
            let is_logged =
                log.lines().any(|l| l.contains("repaired external change") && l.contains(logged));
            if is_logged {
                fetch_page(&cluster, "m1")
            } else {
                Err(format!("no {logged:?} in the log"))
            }
        });
    }
}

#[test]
#[ignore = "needs root"]
fn restart_without_manager_preserves_dns_routes_and_ports() {
    let cluster = web_cluster();
    eventually("the web service responds", || fetch_page(&cluster, "w1"));
    cluster.lab().kill("m1").unwrap();
    cluster.lab().kill("w1").unwrap();
    cluster.lab().start("w1").unwrap();
    eventually("the web service is reachable by name", || fetch_page(&cluster, "w1"));
    let fetch_published_port = || {
        cluster.lab().run_in_netns("w1", || get("127.0.0.1", 8096)).map_err(|e| e.to_string())?
    };
    eventually("the published port responds", fetch_published_port);
    let network =
        std::fs::read_dir(cluster.state_dir("w1").with_file_name("run").join("net/net/network"));
    let names: Vec<_> = network.unwrap().flatten().map(|e| e.file_name()).collect();
    for name in names {
        let netns_path = format!("/run/swarmd/net/net/network/{}", name.to_string_lossy());
        cluster.run_on_host("w1", &format!("nsenter --net={netns_path} nft flush ruleset")).ok();
    }
    eventually("the network is repaired without a manager", || fetch_page(&cluster, "w1"));
    eventually("the published port responds again", fetch_published_port);
}
