//! Tests for host route and firewall detection.

use super::harness::*;
use crate::table::Protocol;

#[tokio::test(flavor = "multi_thread")]
async fn host_routes_cover_all_tables_except_uplinks() {
    let cluster = TestCluster::new(1).await;
    let host = &cluster.hosts[0];
    cluster.apply(1, &[], |_| {}).await;
    let host_routes = async || {
        let routes = host.net.host_routes().await.unwrap();
        routes.iter().map(ToString::to_string).collect::<Vec<_>>()
    };
    assert_eq!(host_routes().await, ["192.0.2.0/24"]);
    for command in [
        "ip route add default via 192.0.2.100",
        "ip route add 0.0.0.0/1 via 192.0.2.100",
        "ip route add 10.0.32.0/24 via 192.0.2.100",
        "ip route add 10.5.0.0/16 nexthop via 192.0.2.100 nexthop via 192.0.2.101",
        "ip route add 10.9.0.0/16 via 192.0.2.100 table 52",
        "ip address add 10.7.0.1/32 dev lo",
        "ip route add blackhole 10.8.0.0/16",
    ] {
        run_command(&host.ns, command).await;
    }
    let expected = ["10.0.32.0/24", "10.5.0.0/16", "10.7.0.1/32", "10.9.0.0/16", "192.0.2.0/24"];
    assert_eq!(host_routes().await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_drop_policy_until_uplinks_are_allowed() {
    let cluster = TestCluster::new(1).await;
    let host = &cluster.hosts[0];
    cluster.apply(1, &[(0, 10)], |_| {}).await;
    let port = host_port(8080, 80, Protocol::Tcp);
    let container = cluster.create_container(0, 1, 10, vec![port]).await;
    serve_tcp(&container, 80, "a").await;
    let request = async || request_tcp(&cluster.client, (underlay_address(0), 8080)).await;
    assert!(request().await.is_ok());
    assert!(host.net.chains_blocking_containers().await.unwrap().is_empty());
    run_command(&host.ns, "nft add table ip filter").await;
    let chain =
        "nft add chain ip filter FORWARD { type filter hook forward priority 0; policy drop; }";
    run_command(&host.ns, chain).await;
    assert_eq!(host.net.chains_blocking_containers().await.unwrap(), ["ip filter FORWARD"]);
    assert!(request().await.is_err());
    for side in ["iifname", "oifname"] {
        run_command(&host.ns, &format!("nft add rule ip filter FORWARD {side} su* accept")).await;
    }
    assert!(host.net.chains_blocking_containers().await.unwrap().is_empty());
    assert!(request().await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_chains_with_trailing_reject() {
    let cluster = TestCluster::new(1).await;
    let host = &cluster.hosts[0];
    cluster.apply(1, &[], |_| {}).await;
    let forward_blockers = async || host.net.chains_blocking_containers().await.unwrap();
    let input_blockers = async || host.net.chains_blocking_nodes(false).await.unwrap();
    for command in [
        "nft add table inet firewalld",
        "nft add chain inet firewalld filter_FORWARD { type filter hook forward priority 10; }",
        "nft add chain inet firewalld filter_INPUT { type filter hook input priority 10; }",
        "nft add rule inet firewalld filter_INPUT ct state established accept",
        "nft add rule inet firewalld filter_FORWARD ct state invalid drop",
    ] {
        run_command(&host.ns, command).await;
    }
    assert_eq!((forward_blockers().await.len(), input_blockers().await.len()), (0, 0));
    for chain in ["filter_FORWARD", "filter_INPUT"] {
        let rule = format!("nft add rule inet firewalld {chain} counter reject with icmpx 3");
        run_command(&host.ns, &rule).await;
    }
    assert_eq!(forward_blockers().await, ["inet firewalld filter_FORWARD"]);
    assert_eq!(input_blockers().await, ["inet firewalld filter_INPUT"]);
    let rule = "nft insert rule inet firewalld filter_INPUT udp dport 4789 accept";
    run_command(&host.ns, rule).await;
    assert!(input_blockers().await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_legacy_iptables_chains() {
    let cluster = TestCluster::new(1).await;
    let host = &cluster.hosts[0];
    cluster.apply(1, &[], |_| {}).await;
    assert!(is_installed("iptables-legacy"), "iptables is not installed: run cargo xtask setup");
    let forward_blockers = async || host.net.chains_blocking_containers().await.unwrap();
    let input_blockers = async || host.net.chains_blocking_nodes(false).await.unwrap();
    assert!(forward_blockers().await.is_empty());
    run_command(&host.ns, "iptables-legacy -w -A FORWARD -s 10.0.0.0/8 -j DROP").await;
    assert!(
        forward_blockers().await.is_empty(),
        "a rule that matches only some sources should be ignored"
    );
    run_command(&host.ns, "iptables-legacy -w -A FORWARD -j REJECT").await;
    assert_eq!(forward_blockers().await, ["iptables-legacy filter FORWARD"]);
    run_command(&host.ns, "iptables-legacy -w -I FORWARD -i su+ -j ACCEPT").await;
    assert!(forward_blockers().await.is_empty());
    run_command(&host.ns, "iptables-legacy -w -P INPUT DROP").await;
    assert_eq!(input_blockers().await, ["iptables-legacy filter INPUT"]);
    run_command(&host.ns, "iptables-legacy -w -A INPUT -p udp --dport 4789 -j ACCEPT").await;
    assert!(input_blockers().await.is_empty());
}
