//! Node-local networks, published ports, links and name files.

use serde_json::{Map, Value, json};
use support::docker::Docker;
use support::{Outcome, eventually};

use super::start_host;

/// Serves the text `up` on port 80 of a container.
const SERVER: &str = "busybox nc -ll -p 80 -e echo up";

/// Returns the standard error of a failed command, to which the Docker CLI may add hints.
fn error_of(outcome: Outcome) -> String {
    assert_ne!(outcome.code, Some(0), "{outcome:?}");
    outcome.stderr
}

#[test]
#[ignore = "needs root, docker"]
fn network_and_endpoint_options_take_effect() {
    let (cluster, docker) = start_host();
    let gateway = docker("network inspect -f '{{(index .IPAM.Config 0).Gateway}}' bridge").ok();
    let option = "-o com.docker.network";
    docker(&format!(
        "network create --config-only --subnet 10.71.0.0/24 --ipam-opt a=b -o other=x \
         {option}.driver.mtu=1400 {option}.bridge.enable_icc=false \
         {option}.bridge.host_binding_ipv4=127.0.0.1 base"
    ))
    .ok();
    docker("network create --config-from base front").ok();
    let format = "'{{.ConfigFrom.Network}} {{.IPAM.Options}} {{.Options.other}}'";
    assert_eq!(docker(&format!("network inspect -f {format} front")).ok(), "base map[a:b] x");
    assert!(error_of(docker("network rm base")).contains("is in use"));
    assert!(error_of(docker("network create --subnet 10.71.0.0/25 x")).contains("Pool overlaps"));
    docker("network create --internal closed").ok();
    docker("network create --subnet 10.72.0.0/24 back").ok();

    // Ports are published once the container has an external network, and follow the default route.
    docker(&format!("run -d --name web -h db1 --network closed -p 8080:80 {SERVER}")).ok();
    assert_eq!(docker("port web").ok(), "");
    docker("network connect front web").ok();
    assert_eq!(docker("port web").ok(), "80/tcp -> 127.0.0.1:8080");
    let endpoint = "--driver-opt com.docker.network.endpoint";
    let taken = error_of(docker(&format!("network connect {endpoint}.ifname=eth0 back web")));
    assert!(taken.contains("file exists"), "{taken}");
    docker(&format!(
        "network connect --gw-priority 1 --ip 10.72.0.9 {endpoint}.ifname=lan \
         {endpoint}.sysctls=net.ipv4.conf.IFNAME.log_martians=1 back web"
    ))
    .ok();
    let script = "ip route; ip link show eth1; cat /proc/sys/net/ipv4/conf/lan/log_martians";
    let state = docker(&format!("exec web sh -c '{script}'")).ok();
    assert!(state.contains("default via 10.72.0.1 dev lan"), "{state}");
    assert!(state.contains("mtu 1400") && state.ends_with("\n1"), "{state}");
    let reaches = |network: &str, target: &str| {
        let outcome = docker(&format!("run --rm --network {network} busybox nc -w 2 {target}"));
        if outcome.stdout.trim() == "up" { Ok(()) } else { Err(outcome.stderr) }
    };
    eventually("the port is published", || reaches("host", "127.0.0.1 8080"));
    assert_eq!(reaches("back", "db1 80"), Ok(()));
    assert!(reaches("front", "web 80").is_err());

    // The gateway of the default network stands for the host on every network.
    docker(&format!("run -d --network back -p {gateway}:8099:80 {SERVER}")).ok();
    for network in ["host", "bridge", "back"] {
        eventually("the gateway forwards the port", || {
            reaches(network, &format!("{gateway} 8099"))
        });
    }
    docker("create --name second -p 8080:80 busybox true").ok();
    error_of(docker("start second"));
    let error = docker("inspect -f '{{.State.Error}}' second").ok();
    assert!(error.contains("port is already allocated"), "{error}");

    let binding = |port: u16| (format!("{port}/udp"), json!([{"HostPort": port.to_string()}]));
    let bindings: Map<String, Value> = (10_000..12_000).map(binding).collect();
    let host_config = json!({"PortBindings": bindings});
    let request = json!({"Image": "busybox", "Cmd": ["top"], "HostConfig": host_config});
    let api = Docker::new(&cluster.docker_socket("m1"));
    assert_eq!(api.post("/containers/create?name=rtp", &request).unwrap().status, 201);
    docker("start rtp").ok();
    assert_eq!(docker("port rtp").ok().lines().count(), 2000);
    docker("rm -f rtp").ok();
}

#[test]
#[ignore = "needs root, docker"]
fn links_and_network_modes_match_docker() {
    let (cluster, docker) = start_host();
    docker("run -d --name db -h db.example.com busybox top").ok();
    docker("create --name app --link /db:/old/sql --dns 192.0.2.53 busybox top").ok();
    docker("rename db store").ok();
    docker("start app").ok();
    assert_eq!(docker("inspect -f '{{.HostConfig.Links}}' app").ok(), "[/store:/app/sql]");
    assert_eq!(docker("ps --no-trunc --format '{{.Names}}'").ok(), "app\nstore,app/sql");
    assert_eq!(docker("inspect -f '{{.Name}}' app/sql").ok(), "/store");
    assert!(docker("exec app cat /etc/hosts").ok().ends_with("\tsql db.example.com store"));
    assert!(docker("exec store cat /etc/hosts").ok().ends_with("\tdb.example.com db"));
    docker("rm --link app/sql").ok();
    assert_eq!(docker("inspect -f '{{json .HostConfig.Links}}' app").ok(), "null");

    docker("network create net").ok();
    assert!(docker("exec app cat /etc/resolv.conf").ok().starts_with("nameserver 192.0.2.53"));
    docker("network connect net app").ok();
    assert!(docker("exec app cat /etc/resolv.conf").ok().starts_with("nameserver 127.0.0.11"));
    let hosts = cluster.run_on_host("m1", "cat /etc/hosts").ok();
    assert_eq!(docker("run --rm --network host busybox cat /etc/hosts").ok(), hosts);

    docker("run -d --name alone --network none busybox top").ok();
    let members = "network inspect -f '{{range .Containers}}{{.Name}}{{end}}'";
    assert_eq!(docker(&format!("{members} none")).ok(), "alone");
    for (line, expected) in [
        ("network connect net alone", "private (none) mode"),
        ("network connect host app", "must be created in host network mode"),
        ("network connect net app", "already exists in network net"),
        ("create --link missing busybox true", "could not get container for missing"),
        ("create --network host --link app busybox true", "can't be used with links"),
        ("create --network container:app -p 80 busybox true", "port publishing"),
        ("create --network container:app --dns 192.0.2.1 busybox true", "dns and the network"),
        ("run --name me --network container:me busybox true", "cannot join own network"),
    ] {
        let error = error_of(docker(line));
        assert!(error.contains(expected), "{line}: {error}");
    }
    docker("network disconnect none alone").ok();
    docker("network connect net alone").ok();
    docker("exec alone ping -c1 app").ok();
}
