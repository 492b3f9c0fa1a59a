//! No request to a published port or a virtual address fails while tasks are replaced or moved.

use std::net::SocketAddr;

use support::{Cluster, Container, Target, eventually, get, under_load};

const NODES: [&str; 3] = ["m1", "w1", "w2"];
const HEALTH_FLAGS: &str = "--health-cmd 'wget -qO- http://127.0.0.1/' --health-interval 1s \
    --health-start-period 30s --health-start-interval 100ms";

/// Creates a service with three tasks on published port 8097, and returns a client container.
fn create_web_and_client(cluster: &Cluster, flags: &str) -> Container {
    cluster.shell("m1", "swarmctl network create net").ok();
    cluster.create_idle("client", "--network net --constraint node.hostname==m1");
    let flags = format!("--network net --publish 8097:80 --replicas 3 {HEALTH_FLAGS} {flags}");
    cluster.create_web("web", &flags);
    cluster.wait_running("m1", "client", 1);
    cluster.wait_running("m1", "web", 3);
    for node in NODES {
        eventually("every node responds", || get(&cluster.address(node), 8097));
    }
    cluster.wait_container("client", "m1")
}

/// Returns the addresses of the service: the published port on every node, and the virtual IP.
fn load_targets<'c>(cluster: &Cluster, client: &'c Container) -> Vec<Target<'c>> {
    let published = NODES.map(|node| format!("{}:8097", cluster.address(node)));
    let parse_addr = |address: &str| address.parse::<SocketAddr>().unwrap();
    let mut targets: Vec<Target<'_>> =
        published.iter().map(|address| Target { from: None, to: parse_addr(address) }).collect();
    let virtual_address =
        eventually("the service name resolves", || client.resolve("web")).pop_first().unwrap();
    targets.push(Target { from: Some(client), to: parse_addr(&format!("{virtual_address}:80")) });
    targets
}

#[test]
#[ignore = "needs root"]
fn rolling_updates_drop_no_requests() {
    let cluster = Cluster::with_busybox(1, 2);
    let client = create_web_and_client(&cluster, "--update-monitor 1ms");
    let targets = load_targets(&cluster, &client);
    for order in ["start-first", "stop-first"] {
        let update = format!("swarmctl service update -q --force --update-order {order} web");
        let (stats, updates) =
            under_load(&targets, 200, || [(); 2].map(|()| cluster.shell("m1", &update)));
        updates.into_iter().for_each(|update| drop(update.ok()));
        println!("{order}: {stats}");
        assert!(stats.total() > 100, "{stats}");
        assert!(stats.failed.is_empty(), "{order}: {stats}\n{:#?}", stats.failed);
    }
}

#[test]
#[ignore = "needs root"]
fn draining_nodes_drops_no_requests() {
    let cluster = Cluster::with_busybox(1, 2);
    let client = create_web_and_client(&cluster, "");
    let targets = load_targets(&cluster, &client);
    let (stats, remaining) = under_load(&targets, 200, || {
        // The client runs on m1, so m1 is not drained.
        ["w1", "w2"].map(|node| {
            let drain = format!("swarmctl node update --availability drain --wait {node}");
            cluster.shell("m1", &drain).ok();
            let remaining =
                cluster.task_hosts("m1", "web").iter().filter(|host| *host == node).count();
            cluster.shell("m1", &format!("swarmctl node update --availability active {node}")).ok();
            remaining
        })
    });
    println!("{stats}");
    assert_eq!(remaining, [0; 2], "tasks remain on drained nodes");
    assert!(stats.failed.is_empty(), "{stats}\n{:#?}", stats.failed);
}
