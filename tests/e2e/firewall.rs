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

#[test]
#[ignore = "needs root, iptables"]
fn new_port_is_closed_until_the_printed_command_opens_it() {
    let cluster = Cluster::with_busybox(1, 0);
    let rules = "iptables -A INPUT -i lo -j ACCEPT; iptables -A INPUT -p tcp --dport 2377 -j ACCEPT
        iptables -A INPUT -m conntrack --ctstate ESTABLISHED -j ACCEPT; iptables -P INPUT DROP";
    cluster.run_on_host("m1", rules).ok();
    let container = cluster.shell("m1", "swarmctl create --publish 8097:80 busybox true 2>&1").ok();
    assert!(container.contains("closes 8097/tcp"), "{container}");

    // The node reports its closed ports together with the blocked ports of the cluster.
    cluster.create_web("web", "");
    eventually("the node reports its firewall", || {
        let nodes = cluster.shell("m1", "swarmctl node ls 2>&1").ok();
        if nodes.contains("firewall blocks") { Ok(()) } else { Err(nodes) }
    });
    let output = cluster.shell("m1", "swarmctl service update --publish-add 8096:80 web 2>&1").ok();
    let warning = output.lines().find(|line| line.contains("closes 8096/tcp")).expect(&output);
    assert!(get(&cluster.address("m1"), 8096).is_err());

    cluster.run_on_host("m1", warning.split_once("run: ").expect(warning).1).ok();
    eventually("the published port responds", || get(&cluster.address("m1"), 8096));
}
