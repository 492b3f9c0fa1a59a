//! Non-overlay networks: each node's default network, bridge networks and macvlan networks.

use std::collections::BTreeSet;

use support::docker::Docker;
use support::{Cluster, Container, eventually, get};

fn fetch_page(from: &Container, host: &str) -> Result<String, String> {
    let addresses = from.resolve(host)?;
    let address = addresses.first().ok_or("no address")?;
    from.in_netns(|| get(address, 80)).map(|body| body.trim_end().to_owned())
}

#[test]
#[ignore = "needs root"]
fn bridge_network_scopes_dns_and_ports_to_node() {
    let cluster = Cluster::with_busybox(1, 1);
    cluster.shell("m1", "swarmctl network create -d bridge --scope swarm lan").ok();
    let publish = "--publish mode=host,published=8085,target=80";
    cluster.create_web("web", &format!("--network lan --mode global {publish}"));
    cluster.create_idle("client", "--network lan --mode global");
    cluster.wait_running("m1", "web", 2);
    cluster.wait_running("m1", "client", 2);
    for node in ["m1", "w1"] {
        let (web, client) =
            (cluster.wait_container("web", node), cluster.wait_container("client", node));
        let expected = BTreeSet::from([web.address()]);
        eventually("only the local task resolves", || match client.resolve("tasks.web") {
            Ok(actual) if actual == expected => Ok(()),
            other => Err(format!("{other:?}")),
        });
        let hostname = web.run("hostname").ok();
        for name in ["web", "web.lan", &hostname] {
            assert_eq!(fetch_page(&client, name).as_ref(), Ok(&hostname), "{name} on {node}");
        }
        let published =
            eventually("the published port responds", || get(&cluster.address(node), 8085));
        assert_eq!(published.trim_end(), hostname);
    }
    let inspect = "swarmctl network inspect -f '{{.Driver}} {{.Scope}}' lan";
    assert_eq!(cluster.shell("m1", inspect).ok(), "bridge swarm");
}

#[test]
#[ignore = "needs root"]
fn macvlan_tasks_are_reachable_on_host_network() {
    let cluster = Cluster::on_lan(1, 1);
    let machine_address = cluster.lab().machine_address().to_string();
    let (prefix, _) = machine_address.rsplit_once('.').unwrap();
    let create =
        |args: &str| cluster.shell("m1", &format!("swarmctl network create -d macvlan {args}"));
    for (flags, missing) in
        [("-o macvlan_mode=x", "expected bridge"), ("-o parent=eth0", "--subnet")]
    {
        let error = create(&format!("{flags} lan")).failure();
        assert!(error.contains(missing), "{error}");
    }
    let range =
        format!("--subnet {prefix}.0/24 --ip-range {prefix}.192/28 --gateway {machine_address}");
    create(&format!("-o parent=eth0 {range} lan")).ok();
    cluster.create_web("web", "--network lan --constraint node.hostname==w1");
    cluster.create_idle("client", "--network lan --constraint node.hostname==m1");
    cluster.wait_running("m1", "web", 1);
    cluster.wait_running("m1", "client", 1);
    let (web, client) =
        (cluster.wait_container("web", "w1"), cluster.wait_container("client", "m1"));
    assert!(web.address().starts_with(&format!("{prefix}.19")), "{}", web.address());
    let hostname = web.run("hostname").ok();
    eventually("the task is reachable over the host network", || fetch_page(&client, "web"));
    assert_eq!(fetch_page(&client, "web"), Ok(hostname.clone()));
    let external_page =
        eventually("the task is reachable from outside the cluster", || get(&web.address(), 80));
    assert_eq!(external_page.trim_end(), hostname);
    // Delete the task's link. The daemon must restore it, both before and after a restart.
    for restart in [false, true] {
        if restart {
            cluster.lab().stop("w1").unwrap();
            cluster.lab().start("w1").unwrap();
        }
        web.in_netns(|| std::process::Command::new("ip").args(["link", "del", "eth0"]).status())
            .unwrap();
        eventually("the link is restored", || match fetch_page(&client, "web") {
            Ok(actual) if actual == hostname => Ok(()),
            other => Err(format!("{other:?}")),
        });
    }
}

#[test]
#[ignore = "needs root"]
fn each_node_resolves_its_own_config_only_network() {
    let cluster = Cluster::on_lan(1, 1);
    let configure = |node: &str, range: &str| {
        let flags = format!("-o parent=eth0 --subnet 203.0.113.0/24 --ip-range {range}");
        cluster.shell(node, &format!("swarmctl network create --config-only {flags} base")).ok();
    };
    cluster.shell("m1", "swarmctl network create -d macvlan --config-from base lan").ok();
    configure("m1", "203.0.113.16/28");
    let flags = "--network lan --restart-delay 200ms --constraint";
    cluster.create_idle("client", &format!("{flags} node.hostname==m1"));
    cluster.create_web("web", &format!("{flags} node.hostname==w1"));
    cluster.wait_task_error("m1", "web", "does not exist on this node");
    configure("w1", "203.0.113.32/28");
    cluster.wait_running("m1", "web", 1);
    cluster.wait_running("m1", "client", 1);
    let (web, client) =
        (cluster.wait_container("web", "w1"), cluster.wait_container("client", "m1"));
    assert_eq!([client.address(), web.address()], ["203.0.113.16", "203.0.113.32"]);
    eventually("the task is reachable by name", || fetch_page(&client, "web"));
    assert!(cluster.shell("w1", "swarmctl network rm base").failure().contains("is in use"));

    cluster.lab().stop("w1").unwrap();
    cluster.lab().start("w1").unwrap();
    web.in_netns(|| std::process::Command::new("ip").args(["link", "del", "eth0"]).status())
        .unwrap();
    eventually("the link is restored", || fetch_page(&client, "web"));
    cluster.shell("m1", "swarmctl service rm web").ok();
    eventually("the configuration is released", || {
        let outcome = cluster.shell("w1", "swarmctl network rm base");
        if outcome.code == Some(0) { Ok(()) } else { Err(outcome.stderr) }
    });
}

#[test]
#[ignore = "needs root"]
fn standalone_containers_use_local_macvlan_network() {
    let cluster = Cluster::with_busybox(1, 0);
    let ctl = |args: &str| cluster.shell("m1", &format!("swarmctl {args}"));
    let create = "network create --scope local -d macvlan";
    for (option, expected) in [("parent=eth9", "eth9 does not exist"), ("macvlan_mode=x", "vepa")] {
        let error = ctl(&format!("{create} -o {option} lan")).failure();
        assert!(error.contains(expected), "{error}");
    }
    ctl(&format!(
        "{create} -o parent=eth0 --subnet 203.0.113.0/24 --ip-range 203.0.113.16/28 \
         --aux-address nas=203.0.113.16 --subnet 198.51.100.0/24 --ipv6 --subnet 2001:db8::/64 lan"
    ))
    .ok();
    let server = "busybox nc -ll -p 80 -e echo up";
    let addresses = "--ip 203.0.113.99 --ip6 2001:db8::99 --mac-address 02:00:00:00:00:99";
    ctl(&format!("run -d --name one --network lan {addresses} {server}")).ok();
    ctl(&format!("run -d --name two --network lan {server}")).ok();
    let format = "'{{with .NetworkSettings.Networks.lan}}{{.IPAddress}} {{.Gateway}}{{end}}'";
    assert_eq!(ctl(&format!("inspect -f {format} two")).ok(), "203.0.113.17 203.0.113.1");
    // The addresses are free again as soon as the container has stopped.
    ctl("container restart --timeout 0 one").ok();
    assert_eq!(ctl("exec one cat /sys/class/net/eth0/address").ok(), "02:00:00:00:00:99");
    for target in ["one", "203.0.113.99", "2001:db8::99"] {
        eventually("the container is reachable", || {
            let outcome = ctl(&format!("exec two nc -w 2 {target} 80"));
            if outcome.stdout.trim() == "up" { Ok(()) } else { Err(outcome.stderr) }
        });
    }

    // The default route follows the remaining network.
    ctl("network connect bridge two").ok();
    assert!(ctl("exec two ip route").ok().contains("default via 203.0.113.1 dev eth0"));
    ctl("network disconnect lan two").ok();
    assert!(!ctl("exec two ip route").ok().contains("203.0.113."));
    ctl("network connect --ip 198.51.100.9 lan two").ok();
    ctl("network disconnect bridge two").ok();
    assert!(ctl("exec two ip route").ok().contains("default via 198.51.100.1 "));
    assert!(ctl("network rm lan").failure().contains("active endpoints"));
    ctl("container rm -f one two").ok();
    ctl("network rm lan").ok();

    let create = "swarmctl network create -d macvlan -o parent=eth9 --subnet 192.0.2.0/24 lan";
    cluster.shell("m1", create).ok();
    cluster.create_idle("web", "--network lan");
    cluster.wait_task_error("m1", "web", "parent interface eth9 does not exist");
}

#[test]
#[ignore = "needs root"]
fn predefined_networks_are_listed_and_usable() {
    let cluster = Cluster::with_busybox(1, 0);
    let list = "swarmctl network ls -f scope=local --format '{{.Name}} {{.Driver}} {{.Scope}}'";
    let all = "bridge bridge local\nhost host local\nnone null local";
    assert_eq!(cluster.shell("m1", list).ok(), all);
    let inspect = "swarmctl network inspect -f '{{.Name}} {{.Scope}}' host";
    assert_eq!(cluster.shell("m1", inspect).ok(), "host local");
    cluster.shell("m1", "swarmctl network create net").ok();
    cluster.create_idle("both", "--network bridge --network net");
    cluster.create_idle("none", "--network none");
    cluster.wait_running("m1", "both", 1);
    cluster.wait_running("m1", "none", 1);
    assert_eq!(cluster.wait_container("both", "m1").addresses().len(), 2);
    assert!(cluster.wait_container("none", "m1").addresses().is_empty());
}

#[test]
#[ignore = "needs root"]
fn hosts_file_contains_container_hostname() {
    let cluster = Cluster::with_busybox(1, 0);
    for (service, flags) in [("plain", "--hostname foo"), ("hosted", "--network host")] {
        cluster.create_idle(service, flags);
        cluster.wait_running("m1", service, 1);
        let container = cluster.wait_container(service, "m1");
        let name = container.run("hostname").ok();
        let hosts = container.run("cat /etc/hosts").ok();
        let address = hosts.lines().find_map(|line| line.strip_suffix(&format!("\t{name}")));
        let addresses = container.addresses();
        assert!(address.is_some_and(|address| addresses.iter().any(|a| a == address)), "{hosts}");
    }
}

#[test]
#[ignore = "needs root"]
fn tasks_and_standalone_containers_share_default_bridge() {
    let cluster = Cluster::with_busybox(1, 0);
    let shell = |line: &str| cluster.shell("m1", line);
    let api = Docker::new(&cluster.docker_socket("m1"));
    let inspect = |path: &str| api.get(path).unwrap().body;
    let bridge_address = |container: &str| {
        let details = inspect(&format!("/containers/{container}/json"));
        details["NetworkSettings"]["Networks"]["bridge"]["IPAddress"].as_str().unwrap().to_owned()
    };
    cluster.create_idle("joined", "--network bridge");
    cluster.create_idle("plain", "--replicas 2");
    shell("swarmctl run -d --name box busybox sleep 1000").ok();
    cluster.wait_running("m1", "joined", 1);
    cluster.wait_running("m1", "plain", 2);
    let (joined, plain) =
        (cluster.wait_container("joined", "m1"), cluster.service_containers("plain"));
    let standalone = bridge_address("box");
    let ping = |address: &str| format!("ping -c 1 -W 1 {address}");
    joined.run(&ping(&standalone)).ok();
    shell(&format!("swarmctl exec box {}", ping(&joined.address()))).ok();
    // Tasks without networks reach the host, but no other container.
    plain[0].run(&ping(&cluster.address("m1"))).ok();
    for address in [standalone.clone(), joined.address(), plain[1].address()] {
        assert_eq!(plain[0].run(&ping(&address)).code, Some(1), "{address}");
    }
    assert_eq!(shell(&format!("swarmctl exec box {}", ping(&plain[0].address()))).code, Some(1));
    let dns_server = cluster.find_pid("m1", "swarmd-dns").unwrap();
    // A new daemon retains the addresses and does not allocate them again.
    cluster.lab().kill("m1").unwrap();
    cluster.lab().start("m1").unwrap();
    cluster.wait_running("m1", "joined", 1);
    shell("swarmctl run -d --name later busybox sleep 1000").ok();
    let mut expected = BTreeSet::from([standalone, bridge_address("later")]);
    for task in plain.iter().chain([&joined]) {
        assert_eq!(bridge_address(&task.task), task.address());
        expected.insert(task.address());
    }
    let network = inspect("/networks/bridge");
    let members = network["Containers"].as_object().unwrap().values();
    let listed = members.map(|member| member["IPv4Address"].as_str().unwrap().replace("/16", ""));
    assert_eq!(listed.collect::<BTreeSet<_>>(), expected);
    assert_eq!(expected.len(), 5, "addresses should be unique");
    // Standalone containers keep the shared network and DNS server when the node leaves the
    // cluster.
    shell("swarmctl cluster leave --force").ok();
    shell(&format!("swarmctl exec box {}", ping(&bridge_address("later")))).ok();
    assert_eq!(cluster.find_pid("m1", "swarmd-dns"), Ok(dns_server));
}
