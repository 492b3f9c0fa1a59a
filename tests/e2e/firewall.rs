//! Nodes report the traffic that their firewall blocks, with a command that allows it.

use support::{Cluster, eventually, get};

#[test]
#[ignore = "needs root, iptables"]
fn reports_blocked_traffic_with_working_commands() {
    let cluster = Cluster::with_flags(1, 0, "--iptables=false");
    let rules =
        "iptables -P FORWARD DROP; iptables -A INPUT -i lo -j ACCEPT; iptables -P INPUT DROP";
    cluster.run_on_host("m1", rules).ok();
    let container = cluster.shell("m1", "swarmctl create --publish 8097:80 busybox true 2>&1").ok();
    assert!(container.contains("chain FORWARD blocks container traffic"), "{container}");
    cluster.create_web("web", "--publish 8096:80");
    cluster.wait_running("m1", "web", 1);
    let list_nodes = || cluster.shell("m1", "swarmctl node ls 2>&1").ok();
    let nodes = eventually("node ls reports both chains", || {
        let nodes = list_nodes();
        let is_complete = nodes.contains("firewall blocks container traffic")
            && nodes.contains("firewall blocks 2377/tcp, 4790/udp");
        if is_complete { Ok(nodes) } else { Err(nodes) }
    });
    let update =
        cluster.shell("m1", "swarmctl service update --detach --label-add a=b web 2>&1").ok();
    assert!(update.contains("node m1: iptables chain FORWARD blocks"), "{update}");
    for (_, command) in nodes.lines().filter_map(|line| line.split_once("run: ")) {
        cluster.run_on_host("m1", command).ok();
    }
    eventually("the published port responds", || get(&cluster.address("m1"), 8096));
    eventually("the warnings disappear", || {
        let nodes = list_nodes();
        if nodes.contains("blocks") { Err(nodes) } else { Ok(()) }
    });
}
