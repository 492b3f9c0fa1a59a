//! Tests for hosts with third-party firewall rules.

use std::process::Command;

use super::harness::*;
use crate::firewall::FirewallBlock;
use crate::kernel::netns::NetNs;
use crate::node::{EarlierWorkload, KeptPort, NetConfig, NodeNet};
use crate::table::Protocol;

const IPTABLES: [&str; 2] = ["iptables-nft", "iptables-legacy"];

/// Runs a shell script in `ns` and returns its output.
async fn shell(ns: &NetNs, script: &str) -> String {
    let mut command = Command::new("sh");
    command.args(["-ec", script]);
    let output = ns.run(move || command.output().unwrap()).await.unwrap();
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

async fn blocks(net: &NodeNet) -> Vec<FirewallBlock> {
    net.firewall_blocks(Some((underlay_address(0), 2377).into()), &[]).await.unwrap()
}

/// Creates a container with a TCP and a UDP host port, and an external server.
async fn create_workload(cluster: &TestCluster) -> NetNs {
    cluster.apply(1, &[(0, 10)], |_| {}).await;
    let ports = vec![host_port(8080, 80, Protocol::Tcp), host_port(5353, 53, Protocol::Udp)];
    let container = cluster.create_container(0, 1, 10, ports).await;
    serve_tcp(&container, 80, "a").await;
    serve_udp(&container, 53, "a").await;
    serve_tcp(&cluster.client, 80, "world").await;
    container
}

async fn assert_connectivity(cluster: &TestCluster, container: &NetNs) {
    request_tcp(&cluster.client, (underlay_address(0), 8080)).await.unwrap();
    request_udp(&cluster.client, (underlay_address(0), 5353)).await.unwrap();
    request_tcp(container, (underlay_address(99), 80)).await.unwrap();
    assert_eq!(blocks(&cluster.hosts[0].net).await, []);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root, iptables"]
async fn iptables_rules_are_added_after_docker_repaired_and_removed() {
    for tool in IPTABLES {
        let cluster = TestCluster::new(1).await;
        let Host { ns, net, .. } = &cluster.hosts[0];
        let iptables = async |args: &str| shell(ns, &format!("{tool} -w {args}")).await;
        for args in ["-P FORWARD DROP", "-N DOCKER-USER", "-A FORWARD -j DOCKER-USER"] {
            iptables(args).await;
        }
        let original = iptables("-S").await;
        let container = create_workload(&cluster).await;
        assert_connectivity(&cluster, &container).await;
        let expected = "-A FORWARD -j DOCKER-USER\n\
             -A FORWARD -j SWARMD-FORWARD\n\
             -A FORWARD -j SWARMD-OUTBOUND\n\
             -A SWARMD-FORWARD -i swarmd+ -j SWARMD-USER\n\
             -A SWARMD-FORWARD -o swarmd+ -j SWARMD-USER\n\
             -A SWARMD-FORWARD -i swarmd+ -o swarmd+ -j ACCEPT\n\
             -A SWARMD-FORWARD -i swarmd+ -m conntrack --ctstate NEW -j RETURN\n\
             -A SWARMD-FORWARD -i swarmd+ -j ACCEPT\n\
             -A SWARMD-FORWARD -o swarmd+ -m conntrack --ctstate RELATED,ESTABLISHED,DNAT -j ACCEPT\n\
             -A SWARMD-OUTBOUND -i swarmd+ -j ACCEPT\n";
        let installed = iptables("-S").await;
        assert!(installed.ends_with(expected), "{installed}");
        for damage in ["-D FORWARD 2", "-D FORWARD 3", "-F SWARMD-FORWARD", "-D SWARMD-FORWARD 1"] {
            iptables(damage).await;
            assert!(!net.repair().await.is_empty(), "{tool} {damage}");
            assert_eq!(iptables("-S").await, installed);
        }
        iptables("-A SWARMD-USER -p tcp -m conntrack --ctorigdstport 8080 -j REJECT").await;
        assert!(net.repair().await.is_empty());
        assert!(request_tcp(&cluster.client, (underlay_address(0), 8080)).await.is_err());
        iptables("-F SWARMD-USER").await;
        net.delete_sandbox("c10").await.unwrap();
        net.remove_network("net1").await.unwrap();
        assert_eq!(iptables("-S").await, original);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root, iptables"]
async fn docker_bridges_stay_isolated_unless_one_is_the_external_interface() {
    let chain = "DOCKER-ISOLATION-STAGE-2";
    for tool in IPTABLES {
        let cluster = TestCluster::new(1).await;
        let Host { ns, net, .. } = &cluster.hosts[0];
        shell(ns, &format!("{tool} -P FORWARD DROP")).await;
        let container = create_workload(&cluster).await;
        shell(ns, &format!("{tool} -N {chain}; {tool} -A {chain} -o docker0 -j DROP")).await;
        net.repair().await;
        let rules = shell(ns, &format!("{tool} -S SWARMD-FORWARD")).await;
        let expected = format!("-i swarmd+ -j {chain}\n-A SWARMD-FORWARD -i swarmd+ -o swarmd+");
        assert!(rules.contains(&expected), "{rules}");
        assert_connectivity(&cluster, &container).await;
        shell(ns, &format!("{tool} -A {chain} -o eth+ -j DROP")).await;
        net.repair().await;
        assert_connectivity(&cluster, &container).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root, iptables"]
async fn reports_an_output_chain_that_rejects_link_local_addresses() {
    for tool in IPTABLES {
        let cluster = TestCluster::new(1).await;
        let Host { ns, net, .. } = &cluster.hosts[0];
        let _container = create_workload(&cluster).await;
        assert_eq!(net.output_block().await.unwrap(), None);

        // The rules of Oracle Cloud's images.
        for args in [
            "-N InstanceServices",
            "-A OUTPUT -d 169.254.0.0/16 -j InstanceServices",
            "-A InstanceServices -d 169.254.0.2/32 -p tcp --dport 80 -j ACCEPT",
            "-A InstanceServices -d 169.254.0.0/16 -p tcp -m tcp -j REJECT --reject-with tcp-reset",
        ] {
            shell(ns, &format!("{tool} -w {args}")).await;
        }
        assert!(request_tcp(ns, (underlay_address(0), 8080)).await.is_err(), "{tool}");
        let block = net.output_block().await.unwrap().expect(tool);
        assert_eq!(block.chain, "OUTPUT");

        shell(ns, &format!("{tool} -w -I OUTPUT -d {} -j ACCEPT", block.range)).await;
        assert_eq!(net.output_block().await.unwrap(), None);
        request_tcp(ns, (underlay_address(0), 8080)).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root, iptables"]
async fn user_chain_applies_on_host_without_firewall() {
    for tool in IPTABLES {
        let cluster = TestCluster::new(1).await;
        let Host { ns, net, .. } = &cluster.hosts[0];
        create_workload(&cluster).await;
        shell(ns, &format!("{tool} -N SWARMD-USER; {tool} -A SWARMD-USER -p tcp -j REJECT")).await;
        net.repair().await;
        assert!(request_tcp(&cluster.client, (underlay_address(0), 8080)).await.is_err(), "{tool}");
        assert!(shell(ns, &format!("{tool} -S")).await.contains("-A FORWARD -j SWARMD-FORWARD"));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root, iptables"]
async fn outbound_connections_obey_forward_rules_and_a_kill_switch() {
    for tool in IPTABLES {
        let cluster = TestCluster::new(1).await;
        let Host { ns, net, .. } = &cluster.hosts[0];
        let rules = ["-N user", "-A FORWARD -j user", "-A FORWARD -j REJECT"];
        shell(ns, &rules.map(|rule| format!("{tool} -w {rule}")).join("\n")).await;
        let container = create_workload(&cluster).await;

        for (change, is_allowed) in [
            ("-A user -d 192.0.2.0/24 -j REJECT", false),
            ("-F user", true),
            ("-R FORWARD 4 -d 192.0.2.0/24 -j REJECT", false),
            ("-R FORWARD 3 -j REJECT", true),
            ("-P OUTPUT DROP", false),
            ("-A user -o eth+ -j ACCEPT", true),
        ] {
            shell(ns, &format!("{tool} -w {change}")).await;
            net.repair().await;
            let outbound = request_tcp(&container, (underlay_address(99), 80)).await;
            assert_eq!(outbound.is_ok(), is_allowed, "{tool} {change}");
            assert!(is_open(&cluster, 8080).await, "{tool} {change}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn native_chain_is_modified_only_if_it_drops_by_default() {
    let cluster = TestCluster::new(1).await;
    let Host { ns, net, .. } = &cluster.hosts[0];
    let container = create_workload(&cluster).await;
    let chain = "chain forward { type filter hook forward priority 0; ip saddr 10.9.0.0/16 drop; }";
    shell(ns, &format!("nft 'table inet filter {{ {chain}; }}'")).await;
    net.repair().await;
    assert!(!shell(ns, "nft list table inet filter").await.contains("SWARMD"));
    shell(ns, "nft 'add chain inet filter end; add rule inet filter end reject'").await;
    shell(ns, "nft add rule inet filter forward jump end").await;
    net.repair().await;
    assert_connectivity(&cluster, &container).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root, iptables"]
async fn unmanaged_firewall_is_reported_but_not_modified() {
    let cluster = TestCluster::new(1).await;
    let Host { ns, config, .. } = &cluster.hosts[0];
    let net = NodeNet::open(NetConfig { manage_firewall: false, ..config.clone() }).await.unwrap();
    shell(ns, "iptables-nft -P FORWARD DROP").await;
    net.apply(cluster.table(1, 0, &[])).await.unwrap();
    let (program, chain) = ("iptables", "FORWARD".to_owned());
    let block = FirewallBlock { program, chain, forwarding: true, ..FirewallBlock::default() };
    assert_eq!(blocks(&net).await, [block]);
    assert_eq!(shell(ns, "iptables-nft -S FORWARD").await, "-P FORWARD DROP\n");
    shell(ns, "for side in -i -o; do iptables-nft -I FORWARD $side swarmd+ -j ACCEPT; done").await;
    assert_eq!(blocks(&net).await, []);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root, iptables"]
async fn reports_cluster_ports_that_no_rule_allows() {
    let cluster = TestCluster::new(2).await;
    let Host { ns, net, .. } = &cluster.hosts[0];
    let blocked_ports = async || -> Vec<u16> {
        blocks(net).await.into_iter().flat_map(|b| [b.tcp_ports, b.udp_ports].concat()).collect()
    };
    let iptables_cases: [(&str, &[u16]); 7] = [
        ("-i lo", &[2377, 4790]),
        ("-m conntrack --ctstate RELATED,ESTABLISHED", &[2377, 4790]),
        ("-p udp --sport 67 --dport 68", &[2377, 4790]),
        ("! -s 192.0.2.0/24", &[2377, 4790]),
        ("-p tcp --dport 2377 -m comment --comment cluster", &[4790]),
        ("-p udp -m multiport --dports 53,4789:4790", &[2377]),
        ("-i eth+ -s 192.0.2.0/24", &[]),
    ];
    for tool in IPTABLES {
        shell(ns, &format!("{tool} -P INPUT DROP; {tool} -N user; {tool} -A INPUT -j user")).await;
        for (rule, expected) in iptables_cases {
            shell(ns, &format!("{tool} -F user; {tool} -A user {rule} -j ACCEPT")).await;
            assert_eq!(blocked_ports().await, expected, "{tool} {rule}");
        }
    }
    let nft_cases: [(&str, &[u16]); 7] = [
        ("iif lo accept", &[2377, 4790]),
        ("ct state vmap { established : accept, invalid : drop }", &[2377, 4790]),
        ("meta l4proto { icmp, ipv6-icmp } accept", &[2377, 4790]),
        ("tcp dport { 22, 2377 } accept", &[4790]),
        ("th dport { 22, 2000-2376, 4790-4800 } accept", &[2377]),
        ("ip saddr { 10.0.0.0/8, 192.0.2.0/28 } accept", &[]),
        ("meta mark 7 accept", &[]),
    ];
    shell(
        ns,
        "nft 'table inet t { chain c { type filter hook input priority 0; policy drop; }; }'",
    )
    .await;
    for (rule, expected) in nft_cases {
        shell(ns, &format!("nft 'flush chain inet t c; add rule inet t c {rule}'")).await;
        assert_eq!(blocked_ports().await, expected, "{rule}");
    }
}

/// The chains of ufw 0.36 that decide a new connection, with its default policies.
const UFW: &str = "-P INPUT DROP
    -N ufw-before-input
    -N ufw-not-local
    -N ufw-user-input
    -A INPUT -j ufw-before-input
    -A ufw-before-input -i lo -j ACCEPT
    -A ufw-before-input -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
    -A ufw-before-input -m conntrack --ctstate INVALID -j DROP
    -A ufw-before-input -p icmp --icmp-type echo-request -j ACCEPT
    -A ufw-before-input -p udp --sport 67 --dport 68 -j ACCEPT
    -A ufw-before-input -j ufw-not-local
    -A ufw-not-local -m addrtype --dst-type LOCAL -j RETURN
    -A ufw-not-local -j DROP
    -A ufw-before-input -j ufw-user-input";

/// The structure of firewalld's table, with the zone `public`.
const FIREWALLD: &str = "table inet firewalld {
    chain filter_IN_public_allow { tcp dport 22 accept; }
    chain filter_IN_public { jump filter_IN_public_allow; reject with icmpx admin-prohibited; }
    chain filter_INPUT_ZONES { iifname eth0 goto filter_IN_public; goto filter_IN_public; }
    chain filter_INPUT {
        type filter hook input priority filter + 10
        ct state { established, related } accept
        ct status dnat accept
        iifname lo accept
        jump filter_INPUT_ZONES
        reject with icmpx admin-prohibited
    }
}";

async fn enable_ufw(ns: &NetNs, tool: &str) {
    let commands: Vec<String> = UFW.lines().map(|rule| format!("{tool} -w {rule}")).collect();
    shell(ns, &commands.join("\n")).await;
}

/// Returns whether the external client reaches a TCP port of the first host.
async fn is_open(cluster: &TestCluster, port: u16) -> bool {
    request_tcp(&cluster.client, (underlay_address(0), port)).await.is_ok()
}

async fn reports_closed(net: &NodeNet, port: u16) -> bool {
    let closed = net.closed_ports().await.unwrap();
    closed.iter().flat_map(|chain| &chain.tcp).any(|range| range.contains(&port))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root, iptables"]
async fn published_port_obeys_the_input_rules_of_ufw() {
    for tool in IPTABLES {
        let cluster = TestCluster::new(1).await;
        let Host { ns, net, .. } = &cluster.hosts[0];
        enable_ufw(ns, tool).await;
        create_workload(&cluster).await;
        assert!(!is_open(&cluster, 8080).await, "{tool}");
        assert!(request_udp(&cluster.client, (underlay_address(0), 5353)).await.is_err());
        request_tcp(ns, (underlay_address(0), 8080)).await.unwrap();

        // The report is about a client in the internet, and the test's client is in 192.0.2.0/24.
        for (rule, admits_client, is_reported) in [
            ("-p tcp --dport 8080", true, false),
            ("-p tcp --dport 80", false, true),
            ("-p tcp -m multiport --dports 22,8000:8100 -s 192.0.2.0/24", true, true),
            ("-p tcp --dport 8080 ! -s 192.0.2.96/27", false, false),
            ("-i eth+", true, false),
        ] {
            let allow =
                format!("{tool} -F ufw-user-input; {tool} -A ufw-user-input {rule} -j ACCEPT");
            shell(ns, &allow).await;
            assert_eq!(reports_closed(net, 8080).await, is_reported, "{tool} {rule}");
            assert_eq!(is_open(&cluster, 8080).await, admits_client, "{tool} {rule}");
        }

        shell(ns, &format!("{tool} -I ufw-user-input -s 192.0.2.100 -j DROP")).await;
        net.repair().await;
        assert!(!is_open(&cluster, 8080).await, "{tool}");
        assert!(net.repair().await.is_empty());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root, iptables"]
async fn unreadable_rule_closes_the_ports_that_it_could_protect() {
    let cluster = TestCluster::new(1).await;
    let Host { ns, net, .. } = &cluster.hosts[0];
    enable_ufw(ns, "iptables-nft").await;
    shell(ns, "iptables-nft -A ufw-user-input -p tcp --dport 8080 -j ACCEPT").await;
    create_workload(&cluster).await;

    for (rule, is_closed) in [
        ("-m mark --mark 7 -j DROP", true),
        ("-p tcp --dport 8080 -m mark --mark 7 -j ufw-not-local", true),
        ("-p tcp --dport 22 -m mark --mark 7 -j DROP", false),
        ("-p tcp ! --syn -j DROP", false),
    ] {
        shell(ns, &format!("iptables-nft -I INPUT {rule}")).await;
        let closed = net.closed_ports().await.unwrap();
        let entry = closed.iter().find(|entry| entry.tcp.iter().any(|ports| ports.contains(&8080)));
        assert_eq!(entry.map(|entry| entry.program), is_closed.then_some("iptables"), "{rule}");
        assert_eq!(is_open(&cluster, 8080).await, !is_closed, "{rule}");
        shell(ns, "iptables-nft -D INPUT 1").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn published_port_obeys_the_zone_of_firewalld() {
    let cluster = TestCluster::new(1).await;
    let Host { ns, net, .. } = &cluster.hosts[0];
    shell(ns, &format!("nft '{FIREWALLD}'")).await;
    create_workload(&cluster).await;
    assert!(!is_open(&cluster, 8080).await);
    let closed = net.closed_ports().await.unwrap();
    assert_eq!((closed[0].program, &closed[0].tcp), ("firewall-cmd", &vec![0..=21, 23..=u16::MAX]));

    let allow = "tcp dport 8080 ct state { new, untracked } accept";
    shell(ns, &format!("nft 'add rule inet firewalld filter_IN_public_allow {allow}'")).await;
    net.repair().await;
    assert!(is_open(&cluster, 8080).await);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root, iptables"]
async fn upgrade_keeps_only_the_ports_that_were_open() {
    let cluster = TestCluster::new(1).await;
    let Host { ns, config, .. } = &cluster.hosts[0];
    create_workload(&cluster).await;

    // An earlier release ignores the firewall, and records nothing.
    enable_ufw(ns, "iptables-nft").await;
    std::fs::remove_file(config.host_state_dir.join("kept-ports.json")).unwrap();
    let upgraded = NodeNet::open(config.clone()).await.unwrap();
    assert!(is_open(&cluster, 8080).await);

    // The harness has the handle of the earlier release, which a restart replaces again.
    drop(upgraded);
    cluster.apply(1, &[(0, 10), (0, 11)], |_| {}).await;
    let ports = vec![host_port(8081, 80, Protocol::Tcp)];
    serve_tcp(&cluster.create_container(0, 1, 11, ports).await, 80, "b").await;
    assert!(is_open(&cluster, 8081).await);
    let _restarted = NodeNet::open(config.clone()).await.unwrap();
    assert!(is_open(&cluster, 8080).await);
    assert!(!is_open(&cluster, 8081).await);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root, iptables"]
async fn upgrade_keeps_the_connectivity_of_a_stopped_container() {
    let mut cluster = TestCluster::new(1).await;
    let host = &mut cluster.hosts[0];
    enable_ufw(&host.ns, "iptables-nft").await;
    shell(&host.ns, "iptables-nft -P FORWARD DROP; iptables-nft -P OUTPUT DROP").await;
    std::fs::remove_file(host.config.host_state_dir.join("kept-ports.json")).unwrap();

    let ports = vec![KeptPort::Container { sandbox_id: "c10".into() }];
    let earlier_workload = Some(EarlierWorkload { ports });
    drop(NodeNet::open(NetConfig { earlier_workload, ..host.config.clone() }).await.unwrap());
    host.net = NodeNet::open(host.config.clone()).await.unwrap();

    let container = create_workload(&cluster).await;
    assert!(is_open(&cluster, 8080).await);
    request_tcp(&container, (underlay_address(99), 80)).await.unwrap();
}
