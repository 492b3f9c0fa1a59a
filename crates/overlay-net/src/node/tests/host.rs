//! Tests for host route detection.

use super::harness::*;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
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
