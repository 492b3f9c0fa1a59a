//! The move of a published port and a name. This needs only BusyBox, so it also runs in the emulated
//! machine, where Docker has its routing mesh and virtual IPs.

use std::net::SocketAddr;

use support::{Target, eventually, get, under_load};

use super::assert_contains;
use super::hosts::{HOSTS, Hosts, ImageStore, Side};

const PORT: u16 = 8080;
const REQUESTS_PER_SECOND: u32 = 12;

#[test]
#[ignore = "needs root, docker, docker-engine, iptables"]
fn move_without_a_failed_request() {
    let hosts = Hosts::start(ImageStore::Classic, &[]);
    let create = "docker network create -d overlay public
        docker service create -q --name client --no-resolve-image --network public \
            --endpoint-mode $ENDPOINT_MODE --constraint node.hostname==m1 busybox sleep 10000";
    hosts.run(create).ok();
    hosts.deploy("site", include_str!("stacks/site.yaml"));
    hosts.form_cluster("worker");

    let port_mode = hosts.run("echo $PORT_MODE").ok();
    eprintln!("port mode: {port_mode}");
    let nodes = if port_mode == "ingress" { &HOSTS[..] } else { &["m2"] };

    let mut targets = Vec::new();
    for address in nodes.iter().map(|node| hosts.cluster.address(node)) {
        eventually("Docker serves the port", || get(&address, PORT));
        targets.push(Target { from: None, to: SocketAddr::new(address.parse().unwrap(), PORT) });
    }

    for (destination, cli) in [(Side::Cluster, "swarmctl"), (Side::Docker, "docker")] {
        let (report, ()) =
            under_load(&targets, REQUESTS_PER_SECOND, || hosts.move_stack("site", destination));
        assert!(report.total() > 0 && report.failed.is_empty(), "{:#?}", report.failed);

        let list = format!("{cli} service ps -q --no-trunc -f desired-state=running site_app");
        let tasks = hosts.run(&list).ok();
        let by_name =
            hosts.exec(Side::Docker, "m1", "client", "timeout 10 wget -qO- http://site_app");
        assert_eq!(by_name.ok(), tasks);
        for target in &targets {
            assert_contains(&get(&target.to.ip().to_string(), PORT).unwrap(), &tasks);
        }
    }
}
