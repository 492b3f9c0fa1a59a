//! Network addressing: IPv4 and IPv6, address pools, subnet expansion and overlap, and address
//! exhaustion.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use support::{Cluster, Container, eventually, get};

/// Fetches the page at `address` from inside a container.
fn fetch_page(from: &Container, address: &str) -> Result<String, String> {
    from.in_netns(|| get(address, 80)).map(|body| body.trim_end().to_owned())
}

/// Resolves the IPv6 addresses of `name` from inside a container.
fn resolve_v6(from: &Container, name: &str) -> Vec<String> {
    let output = from.run(&format!("nslookup -type=aaaa {name}")).stdout;
    let (_, addresses) = output.split_once("\n\n").unwrap_or_default();
    addresses.lines().filter_map(|line| line.strip_prefix("Address: ")).map(str::to_owned).collect()
}

fn ctl(cluster: &Cluster, line: &str) -> String {
    cluster.shell("m1", &format!("swarmctl {line}")).ok()
}

#[test]
#[ignore = "needs root"]
fn dual_stack_network_works_across_nodes() {
    let cluster = Cluster::on_lan(1, 1);
    ctl(&cluster, "network create --ipv6 --opt encrypted=false net");
    cluster.create_web("web", "--network net --replicas 2");
    cluster.create_idle("client", "--network net --constraint node.hostname==m1");
    cluster.wait_running("m1", "web", 2);
    cluster.wait_running("m1", "client", 1);
    let client = cluster.wait_container("client", "m1");
    let remote = cluster.wait_container("web", "w1");
    let hostname = remote.run("hostname").ok();
    let tasks =
        eventually("tasks.web resolves to both tasks", || match resolve_v6(&client, "tasks.web") {
            addresses if addresses.len() == 2 => Ok(addresses),
            addresses => Err(format!("{addresses:?}")),
        });
    for address in &tasks {
        client.run(&format!("ping -6 -c 1 -W 3 {address}")).ok();
        eventually("the page is served over IPv6", || fetch_page(&client, address));
    }
    let pages: BTreeSet<String> = tasks.iter().map(|a| fetch_page(&client, a).unwrap()).collect();
    assert!(pages.len() == 2 && pages.contains(&hostname), "{pages:?}");
    eventually("the page is served over IPv4", || fetch_page(&client, &remote.address()));
    let virtual_address = resolve_v6(&client, "web");
    assert_eq!(virtual_address.len(), 1);
    let pages_via_vip: BTreeSet<String> =
        (0..10).map(|_| fetch_page(&client, &virtual_address[0]).unwrap()).collect();
    assert_eq!(pages_via_vip, pages, "the VIP should balance across both tasks");
    let subnets = ctl(&cluster, "network inspect --format '{{json .IPAM.Config}}' net");
    assert!(subnets.contains("/64") && subnets.contains("\"fd"), "{subnets}");
    let inspect = ctl(&cluster, "network inspect -v net");
    assert!(inspect.contains(&format!("\"VIP6\": \"{}\"", virtual_address[0])), "{inspect}");
    assert!(inspect.contains("underlay 1500 (m1) - VXLAN 50 = 1450 -> overlay 1450"), "{inspect}");
    assert!(
        inspect.contains("\"Name\": \"w1\"") && inspect.contains("\"EndpointIP6\""),
        "{inspect}"
    );
}

#[test]
#[ignore = "needs root"]
fn exhausted_network_reports_error_and_expands_live() {
    let cluster = Cluster::on_lan(1, 1);
    ctl(&cluster, "network create --subnet 10.77.0.0/29 --opt encrypted=false tiny");
    cluster.create_web("web", "--network tiny --replicas 4");
    // The gateway, the VIP and two nodes use four of the six addresses.
    cluster.wait_running("m1", "web", 2);
    let pending = cluster.wait_task_error("m1", "web", "no free address");
    assert_eq!(
        pending.error,
        "no free address in network tiny (10.77.0.0/29, 6 of 6 in use): expand it with 'swarmctl \
         network update --add-subnet CIDR tiny', or remove services or tasks from it"
    );
    let before = cluster.service_containers("web");
    let addresses: BTreeSet<String> = before.iter().map(Container::address).collect();
    let free = ctl(&cluster, "network df --format '{{.Name}} {{.Size}} {{.Free}}' tiny");
    assert_eq!(free, "tiny 6 0");
    let output = ctl(&cluster, "network df --scale web=6 tiny");
    assert!(output.contains("web=6 requires up to 2 addresses in network tiny"), "{output}");
    assert!(output.contains("0 free, 2 short"), "{output}");
    assert_eq!(ctl(&cluster, "network update --add-subnet 10.78.0.0/24 tiny"), "tiny");
    cluster.wait_running("m1", "web", 4);
    let after = cluster.service_containers("web");
    assert!(before.iter().all(|c| after.iter().any(|a| a.task == c.task && a.pid == c.pid)));
    let new_addresses: BTreeSet<String> = after.iter().map(Container::address).collect();
    assert!(new_addresses.is_superset(&addresses), "{addresses:?} {new_addresses:?}");
    assert!(
        new_addresses.iter().any(|address| address.starts_with("10.78.0.")),
        "{new_addresses:?}"
    );
    for from in &after {
        for to in &new_addresses {
            eventually(&format!("{} reaches {to}", from.task), || fetch_page(from, to));
        }
    }
    let error = cluster.shell("m1", "swarmctl network update --subnet 10.99.0.0/16 tiny");
    assert!(error.failure().contains("contains none of the network's subnets"));
}

#[test]
#[ignore = "needs root"]
fn exhausted_network_expands_automatically_and_keeps_connections() {
    let cluster = Cluster::unjoined(2);
    // A /29 has six addresses: the gateway, the VIP, two nodes and two tasks.
    ctl(&cluster, "init --default-addr-pool 10.0.0.0/8 --default-addr-pool-mask-length 29");
    let token = ctl(&cluster, "cluster join-token -q worker");
    let manager = format!("{}:2377", cluster.address("m1"));
    cluster.ctl("m2", &["join", "--token", &token, &manager]).ok();
    cluster.load_busybox("m1");
    ctl(&cluster, "network create net");
    cluster.create_web("web", "--network net --replicas 2 --publish 8080:80");
    cluster.wait_running("m1", "web", 2);
    let before = cluster.service_containers("web");
    let [local, remote] = &before[..] else { panic!("{before:?}") };
    let listener = remote.in_netns(|| TcpListener::bind("0.0.0.0:9000")).unwrap();
    let first_address = |container: &Container| container.addresses()[0].clone();
    let target = format!("{}:9000", first_address(remote));
    let connect = || local.in_netns(|| TcpStream::connect(&target));
    let mut local_stream =
        eventually("the containers can connect", || connect().map_err(|e| e.to_string()));
    let (mut remote_stream, _) = listener.accept().unwrap();
    remote_stream.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
    let mut round_trip = |message: &[u8; 4]| {
        let mut received = [0; 4];
        local_stream.write_all(message).unwrap();
        remote_stream.read_exact(&mut received).unwrap();
        assert_eq!(&received, message);
    };
    round_trip(b"once");
    ctl(&cluster, "service scale -d web=12");
    cluster.wait_running("m1", "web", 12);
    round_trip(b"more");
    let after = cluster.service_containers("web");
    assert!(before.iter().all(|c| after.iter().any(|a| a.task == c.task && a.pid == c.pid)));
    let pages: BTreeSet<String> =
        after.iter().map(|container| container.run("hostname").ok()).collect();
    for from in [local, remote, &after[11]] {
        let actual: BTreeSet<String> = (after.iter().map(first_address))
            .map(|to| eventually(&format!("{} reaches {to}", from.task), || fetch_page(from, &to)))
            .collect();
        assert_eq!(actual, pages);
    }
    for node in ["m1", "m2"] {
        let address = cluster.address(node);
        let actual: BTreeSet<String> = (0..36)
            .map(|_| eventually("the published port responds", || get(&address, 8080)))
            .map(|page| page.trim_end().to_owned())
            .collect();
        assert_eq!(actual, pages, "{node}");
    }
    let df = ctl(&cluster, "network df --format '{{.Subnets}}|{{.Free}}' net");
    let (subnets, _) = df.split_once('|').unwrap();
    assert_eq!(subnets.split(", ").count(), 3, "6 + 6 + 14 addresses: {df}");
    let inspect = ctl(&cluster, "network inspect --format '{{json .IPAM.Config}}' net");
    assert!(subnets.split(", ").all(|subnet| inspect.contains(subnet)), "{inspect}");
}

#[test]
#[ignore = "needs root"]
fn subnet_allocation_avoids_host_routes_and_reports_overlaps() {
    let cluster = Cluster::unjoined(1);
    let add_route = |subnet: &str| {
        cluster.run_on_host("m1", &format!("ip route add {subnet} dev eth0")).ok();
    };
    add_route("10.0.0.0/24");
    add_route("10.0.2.0/24");
    ctl(&cluster, "init");
    cluster.load_busybox("m1");
    ctl(&cluster, "network create one");
    for (network, subnet) in [("ingress", "10.0.1.0/24"), ("one", "10.0.3.0/24")] {
        eventually(&format!("{network} has {subnet}"), || {
            let line = format!("network inspect --format '{{{{json .IPAM.Config}}}}' {network}");
            let inspect = ctl(&cluster, &line);
            if inspect.contains(subnet) { Ok(()) } else { Err(inspect) }
        });
    }
    let created = cluster.shell("m1", "swarmctl network create --subnet 10.0.2.0/25 db");
    let warning = "subnet 10.0.2.0/25 overlaps with host route 10.0.2.0/24 on node m1";
    assert!(created.stderr.contains(warning), "{created:?}");
    cluster.create_idle("user", "--network one");
    cluster.wait_running("m1", "user", 1);
    add_route("10.0.3.128/25");
    let doctor = cluster.ctl("m1", &["doctor"]);
    let output = format!("{}{}", doctor.stdout, doctor.stderr);
    assert!(output.contains("subnet 10.0.3.0/24 overlaps host route 10.0.3.128/25"), "{output}");
    // New networks must avoid this route without a daemon restart.
    add_route("10.0.4.0/24");
    eventually("the route is reported to the managers", || {
        let created = cluster.shell("m1", "swarmctl network create --subnet 10.0.4.0/24 probe");
        ctl(&cluster, "network rm probe");
        if created.stderr.contains("10.0.4.0/24 on node m1") { Ok(()) } else { Err(created.stderr) }
    });
}

#[test]
#[ignore = "needs root"]
fn networks_with_same_subnet_are_isolated() {
    let cluster = Cluster::on_lan(1, 1);
    for network in ["red", "blue"] {
        let line = format!(
            "swarmctl network create --subnet 10.77.0.0/24 --opt encrypted=false {network}"
        );
        let output = cluster.shell("m1", &line);
        let warned = output.stderr.contains("a service cannot attach to both");
        assert_eq!(warned, network == "blue", "{output:#?}");
        output.ok();
        cluster.create_web(network, &format!("--network {network} --constraint node.hostname==w1"));
        cluster.create_idle(
            &format!("{network}-client"),
            &format!("--network {network} --constraint node.hostname==m1"),
        );
    }
    for network in ["red", "blue"] {
        cluster.wait_running("m1", network, 1);
        cluster.wait_running("m1", &format!("{network}-client"), 1);
        let client = cluster.wait_container(&format!("{network}-client"), "m1");
        let web = cluster.wait_container(network, "w1");
        let actual = eventually("the service on the same network responds", || {
            fetch_page(&client, &web.address())
        });
        assert_eq!(actual, web.run("hostname").ok(), "{network}");
    }
    let (red, blue) = (cluster.wait_container("red", "w1"), cluster.wait_container("blue", "w1"));
    assert_eq!(red.address(), blue.address(), "both networks should assign the same address");
    let line = "swarmctl service create -d --network red --network blue busybox sleep 9";
    let error = cluster.shell("m1", line).failure();
    assert!(error.contains("red") && error.contains("blue"), "{error}");
}

#[test]
#[ignore = "needs root"]
fn networks_are_listed_and_pruned() {
    let cluster = Cluster::with_busybox(1, 0);
    for line in ["--label a=b one", "--attachable two", "--label a=b three"] {
        ctl(&cluster, &format!("network create --opt encrypted=false {line}"));
    }
    cluster.create_idle("user", "--network three");
    let names = |filter: &str| {
        let line = format!("network ls {filter} --format '{{{{.Name}}}}'");
        ctl(&cluster, &line).lines().map(str::to_owned).collect::<Vec<_>>()
    };
    assert_eq!(names("-f type=builtin"), ["bridge", "host", "none"]);
    assert_eq!(names("-f type=custom"), ["ingress", "one", "three", "two"]);
    assert_eq!(names("-f dangling=true"), ["one", "two"]);
    assert_eq!(names("-f label=a=b -f name=th"), ["three"]);
    let output = ctl(&cluster, "network prune -f --filter label=a");
    assert_eq!(output, "Deleted Networks:\none");
    assert_eq!(ctl(&cluster, "network prune -f"), "Deleted Networks:\ntwo");
    assert_eq!(names("-f type=custom"), ["ingress", "three"]);
    let error = cluster.shell("m1", "swarmctl network create --opt mtu=9000 wide").failure();
    assert!(error.contains("mtu 9000 is out of range") && error.contains("1390"), "{error}");
    let error = cluster.shell("m1", "swarmctl network create bridge").failure();
    assert!(error.contains("network with name bridge already exists"), "{error}");
}

#[test]
#[ignore = "needs root"]
fn custom_address_pool_is_used_and_exhaustion_reported() {
    let cluster = Cluster::unjoined(1);
    let init = "swarmctl init --default-addr-pool 10.20.0.0/23 --default-addr-pool-mask-length";
    let error = cluster.shell("m1", &format!("{init} 30")).failure();
    assert!(error.contains("subnet size is out of range"), "{error}");
    let error = cluster.shell("m1", &format!("{init} 20")).failure();
    assert!(error.contains("Subnet size 20 is too small for pool"), "{error}");
    cluster.shell("m1", &format!("{init} 24")).ok();
    cluster.load_busybox("m1");
    let info = ctl(&cluster, "info");
    assert!(info.contains("Default Address Pools:\n  10.20.0.0/23 (subnet size /24)"), "{info}");
    ctl(&cluster, "network create --opt encrypted=false second");
    eventually("the second subnet is allocated", || {
        let line = "network inspect --format '{{json .IPAM.Config}}' second";
        let inspect = ctl(&cluster, line);
        if inspect.contains("10.20.1.0/24") { Ok(()) } else { Err(inspect) }
    });
    let df = ctl(&cluster, "network df");
    let pool = df.lines().find(|line| line.starts_with("10.20.0.0/23")).unwrap();
    let fields: Vec<&str> = pool.split_whitespace().collect();
    assert_eq!(fields[1..], ["/24", "2", "2", "0"], "{df}");
    ctl(&cluster, "network create --opt encrypted=false third");
    cluster.create_idle("lost", "--network third");
    let pending = cluster.wait_task_error("m1", "lost", "no free subnet for network third");
    assert!(pending.error.contains("pool 10.20.0.0/23, /24 each"), "{pending:?}");
}
