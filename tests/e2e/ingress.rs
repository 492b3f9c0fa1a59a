//! Published ports in ingress and host mode.

use std::collections::BTreeSet;
use std::net::{TcpStream, UdpSocket};
use std::time::Duration;

use support::{Cluster, eventually, get};

/// Fetches the page at `address:port` from the node's network namespace.
fn get_from_node(
    cluster: &Cluster,
    node: &str,
    address: &str,
    port: u16,
) -> Result<String, String> {
    cluster.lab().run_in_netns(node, || get(address, port)).map_err(|error| error.to_string())?
}

/// Succeeds if a connection to the port cannot be established.
fn check_closed(address: &str, port: u16) -> Result<(), String> {
    match TcpStream::connect_timeout(
        &format!("{address}:{port}").parse().unwrap(),
        Duration::from_secs(1),
    ) {
        Ok(_) => Err(format!("{address}:{port} is open")),
        Err(_) => Ok(()),
    }
}

fn hostnames(cluster: &Cluster, service: &str) -> BTreeSet<String> {
    cluster.service_containers(service).iter().map(|c| c.run("hostname").ok()).collect()
}

#[test]
#[ignore = "needs root"]
fn ingress_port_is_reachable_on_every_node() {
    let cluster = Cluster::on_lan(1, 2);
    cluster.create_web("web", "--publish 8080:80 --replicas 2 --constraint node.hostname!=w2");
    cluster.wait_running("m1", "web", 2);
    let names = hostnames(&cluster, "web");
    for node in ["m1", "w1", "w2"] {
        let address = cluster.address(node);
        eventually(&format!("all tasks respond through {node}"), || {
            let pages: Result<BTreeSet<String>, String> =
                (0..12).map(|_| get(&address, 8080).map(|p| p.trim_end().to_owned())).collect();
            let pages = pages?;
            if pages == names { Ok(()) } else { Err(format!("{pages:?} of {names:?}")) }
        });
        for target in [address.as_str(), "127.0.0.1"] {
            let page = get_from_node(&cluster, node, target, 8080);
            assert!(page.is_ok(), "{target} on {node} itself: {page:?}");
        }
        // Send a request from another host in the cluster.
        let other = if node == "m1" { "w1" } else { "m1" };
        get_from_node(&cluster, other, &address, 8080).unwrap();
    }
    let list = "swarmctl service ls --format '{{.Ports}}'";
    assert_eq!(cluster.shell("m1", list).ok(), "*:8080->80/tcp");
}

#[test]
#[ignore = "needs root"]
fn host_port_binds_only_task_node_and_address() {
    let cluster = Cluster::with_busybox(1, 1);
    let publish = "--publish mode=host,published=8082,target=80";
    cluster.create_web("web", &format!("{publish} --constraint node.hostname==w1"));
    cluster.wait_running("m1", "web", 1);
    eventually("the task's node responds", || get(&cluster.address("w1"), 8082));
    get_from_node(&cluster, "w1", "127.0.0.1", 8082).unwrap();
    check_closed(&cluster.address("m1"), 8082).unwrap();
    let ports = "swarmctl service ps --format '{{.Ports}}' web";
    assert_eq!(cluster.shell("m1", ports).ok(), "*:8082->80/tcp");
    let publish = "--publish mode=host,published=8083,target=80,host_ip=127.0.0.1";
    cluster.create_web("inner", &format!("{publish} --constraint node.hostname==w1"));
    cluster.wait_running("m1", "inner", 1);
    eventually("the configured address responds", || {
        get_from_node(&cluster, "w1", "127.0.0.1", 8083)
    });
    check_closed(&cluster.address("w1"), 8083).unwrap();
    cluster.shell("m1", "swarmctl service rm web inner").ok();
    eventually("the port is closed again", || check_closed(&cluster.address("w1"), 8082));
}

#[test]
#[ignore = "needs root"]
fn ports_are_assigned_dynamically_and_released() {
    let cluster = Cluster::with_busybox(1, 0);
    cluster.create_web("any", "--publish 80");
    cluster.create_web("fixed", "--publish 8084:80");
    cluster.wait_running("m1", "any", 1);
    cluster.wait_running("m1", "fixed", 1);
    let list = "swarmctl service ls --format '{{.Ports}}' --filter name=any";
    let output = cluster.shell("m1", list).ok();
    let port: u16 = output.split([':', '-']).nth(1).unwrap().parse().unwrap();
    assert!((30_000..=32_767).contains(&port), "{output}");
    assert_eq!(output, format!("*:{port}->80/tcp"));
    eventually("the assigned port responds", || get(&cluster.address("m1"), port));
    let duplicate = "swarmctl service create -d --name again --publish 8084:80 busybox sleep 1";
    let error = cluster.shell("m1", duplicate).failure();
    assert!(error.contains("8084") && error.contains("fixed"), "{error}");
    cluster.shell("m1", "swarmctl service rm any fixed").ok();
    for port in [port, 8084] {
        eventually("the port is closed", || check_closed(&cluster.address("m1"), port));
    }
    cluster.create_web("again", "--publish 8084:80");
    cluster.wait_running("m1", "again", 1);
    eventually("the new service responds on the port", || get(&cluster.address("m1"), 8084));
}

#[test]
#[ignore = "needs root"]
fn dynamic_ports_avoid_host_sockets_among_many_mappings() {
    let cluster = Cluster::with_busybox(1, 0);
    let publish = |port| format!("-p mode=host,published={port},target=9,protocol=udp ");
    cluster.create_idle("crowd", &(2000..2300).map(publish).collect::<String>());
    cluster.wait_running("m1", "crowd", 1);
    let socket = cluster.lab().run_in_netns("m1", || UdpSocket::bind("0.0.0.0:30000"));
    let _socket = socket.unwrap().unwrap();
    eventually("the host's port is reported to the managers", || {
        cluster.create_idle("any", "--replicas 0 --publish 9/udp");
        let list = "swarmctl service ls --format '{{.Ports}}' --filter name=any";
        let output = cluster.shell("m1", list).ok();
        cluster.shell("m1", "swarmctl service rm any").ok();
        if output == "*:30001->9/udp" { Ok(()) } else { Err(output) }
    });
}

#[test]
#[ignore = "needs root"]
fn update_publishes_and_unpublishes_ports() {
    let cluster = Cluster::with_busybox(1, 0);
    cluster.create_web("web", "--update-monitor 1ms");
    cluster.wait_running("m1", "web", 1);
    check_closed(&cluster.address("m1"), 8085).unwrap();
    cluster.shell("m1", "swarmctl service update -q --publish-add 8085:80 web").ok();
    eventually("the port is open", || get(&cluster.address("m1"), 8085));
    cluster.shell("m1", "swarmctl service update -q --publish-rm 80 web").ok();
    eventually("the port is closed", || check_closed(&cluster.address("m1"), 8085));
}
